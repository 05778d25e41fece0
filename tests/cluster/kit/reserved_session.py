"""Reads and writes reserved keys through a node's replicator, as the `ordered` actor does."""

import itertools

import trio

from cluster.core.messages.operations import Atomic, AtomicKind, FailureCode, Read, Refused, Write
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.integers import integer_of_body
from cluster.core.types import Level
from cluster.services.messages.replicator import ClientBatch, GetRecord
from cluster.wire.client_messages import FrameHeader

COUNTER = PREFIX + b"test:counter"
TIMEOUT_S = 3.0
_IDS = itertools.count(1)


def page(number):
    return PREFIX + b"test:page:%d" % number


def failure_of(reply):
    """Return a reply's first `FailureCode`, or None on success. A missing reply is a timeout."""
    if reply is None:
        return FailureCode.TIMEOUT
    return (
        reply.code if isinstance(reply, Refused) else next((f.code for f in reply.failures), None)
    )


class ReservedSession:
    """A session at one node. `ask` returns None if no reply arrives in time."""

    def __init__(self, cluster, name):
        self._replicator = cluster[name].node.system.ref("replicator")
        self._session_id = next(_IDS)
        self._ids = itertools.count(1)
        self._waiting = {}

    def hand_over(self, message):
        for reply in message.replies:
            self._waiting[reply.request_id].send_nowait(reply)
        return True

    async def ask(self, kind, level, *fields):
        request = kind(next(self._ids), level, trio.current_time() + TIMEOUT_S, *fields)
        self._waiting[request.request_id], replies = trio.open_memory_channel(1)
        header = FrameHeader(0, 0, 0)
        self._replicator.tell(
            ClientBatch(self._session_id, self, header, [request], 0, 1, is_ordered=True)
        )
        with trio.move_on_after(TIMEOUT_S + 1):
            return await replies.receive()
        return None

    async def write(self, keys, value=b"page", ttl_ms=0):
        """Write keys, and return the `FailureCode`, or None on success."""
        bodies = [bytes((rec.BYTES,)) + value] * len(keys)
        return failure_of(await self.ask(Write, Level.QUORUM, keys, bodies, ttl_ms))

    async def read(self, keys):
        """Return the value of each key, or b"" for a key without a record."""
        reply = await self.ask(Read, Level.QUORUM, keys)
        assert failure_of(reply) is None, reply
        return [rec.value_of(each) if each else b"" for each in reply.records]

    async def count(self):
        """Increment a register, and return its new value, or None on failure."""
        one = bytes((rec.MSGPACK, 1))
        reply = await self.ask(
            Atomic, Level.LINEARIZABLE, [COUNTER], AtomicKind.INCREMENT, [one], []
        )
        return None if failure_of(reply) else integer_of_body(rec.body_of(reply.records[0]))

    async def own(self, key):
        return await self._replicator.ask(GetRecord(key), timeout_s=TIMEOUT_S)
