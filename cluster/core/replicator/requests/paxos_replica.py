"""The owner's side of level LINEARIZABLE: answers the proposers of other nodes.

`Acceptor` has the rules. This module checks the conditions first: the same ring, time left, valid
records, a copy that votes, and memory.
"""

from typing import Final

from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.messages.paxos import (
    RegisterAccept,
    RegisterAccepted,
    RegisterPrepare,
    RegisterPromise,
    RegisterReply,
    RegisterRequest,
)
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.own_copies import OwnCopies
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.replicator.requests.replica import Replica
from cluster.core.storage import record as rec
from cluster.core.values import ITEM_BYTES


class PaxosReplica:
    """Serves the registers of one node to other nodes."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        copies: OwnCopies,
        counters: Counters,
        acceptor: Acceptor,
        replica: Replica,
    ) -> None:
        """Serve the registers of this node.

        Its coordinator uses the same `acceptor`. `replica` checks the records of other nodes.
        """
        self._settings: Final = settings
        self._time: Final = time
        self._copies: Final = copies
        self._counters: Final = counters
        self._boot: Final = self._settings.boot
        self._acceptor: Final = acceptor
        self._replica: Final = replica

    def serve(self, message: RegisterRequest, *, same_ring: bool) -> RegisterReply | None:
        """Answer a prepare or an accept; None for the same reasons as in `Replica.write`."""
        if message.deadline <= self._time.now:
            self._replica.counters.replica_expired += 1
            return None
        if isinstance(message, RegisterAccept):
            return self._accept(message, same_ring=same_ring)
        return self._prepare(message, same_ring=same_ring)

    def _accept(self, message: RegisterAccept, *, same_ring: bool) -> RegisterAccepted | None:
        replica, keys, records = self._replica, message.keys, message.records
        refused = (
            replica.refusal(same_ring=same_ring)
            or replica.bad(keys, records, Origin.CLIENT)
            or replica.no_room(keys, records, Origin.CLIENT)
        )
        if refused:
            return RegisterAccepted(message.round_id, self._boot, [], refused)
        if replica.is_write_refused(keys) or self._copies.is_above_ceiling(records):
            return None
        uncounted = replica.non_voting_in(keys)
        if uncounted and not replica.answers(keys):
            self._copies.table.apply_many(keys, records)
            return RegisterAccepted(message.round_id, self._boot, [], warming=uncounted)
        higher = self._acceptor.accept_many(keys, records, message.ancestries)
        return RegisterAccepted(message.round_id, self._boot, higher, warming=uncounted)

    def _prepare(self, message: RegisterPrepare, *, same_ring: bool) -> RegisterPromise:
        replica, acceptor = self._replica, self._acceptor
        ballots = [ballot for ballot in message.ballots if ballot]
        refused = replica.refusal(same_ring=same_ring) or replica.bad_ballots(ballots)
        uncounted = replica.non_voting_in(message.keys)
        if not refused and uncounted and not replica.answers(message.keys):
            replica.counters.replica_refused_warming += 1
            refused = FailureCode.WARMING
        reply = RegisterPromise(
            message.round_id, self._boot, [], [], [], refused, warming=uncounted
        )
        if refused:
            return reply
        size, settles = 0, bool(message.settles)
        rows = zip(message.keys, message.ballots, message.versions, strict=True)
        for key, ballot, version in rows:
            told = (
                acceptor.prepare(key, ballot, settles=settles)
                if ballot
                else acceptor.promise_and_record(key)
            )
            if told is None:
                self._counters.register_prepares_refused += 1
                reply.refused = 0 if reply.records else FailureCode.OVERLOADED
                break
            promised, held = told
            is_known = version == (rec.version(held) if held else b"")
            if version and not held:  # compare with the retired register, if any
                is_known = rec.stamp_of(version) == self._copies.table.retired_registers.of(key)
            ancestry = acceptor.ancestry_of(key, held)
            size += ITEM_BYTES + len(ancestry) + (0 if is_known else len(held))
            if size > self._settings.reply_bytes_max and reply.records:
                break
            reply.promised.append(promised)
            reply.records.append(None if is_known else held)
            reply.ancestries.append(ancestry)
        return reply
