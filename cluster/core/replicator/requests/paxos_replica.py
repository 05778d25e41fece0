"""The owner's side of LINEARIZABLE operations, which answers proposers on other nodes.

The Paxos rules are in `Acceptor`. This module first checks the ring, the deadline, the records, the
replica's vote and the free memory.

A *look* is a prepare with an empty ballot, which reads the key without making a promise. A
recovering replica has no vote, and reports this in the reply's `warming` field.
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
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.replicator.requests.replica import Replica
from cluster.core.storage import record as rec
from cluster.core.types import ITEM_BYTES


class PaxosReplica:
    """Serves the registers of one node to other nodes."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        replicas: OwnReplicas,
        counters: Counters,
        acceptor: Acceptor,
        replica: Replica,
    ) -> None:
        """`acceptor` is shared with this node's coordinator. `replica` validates the messages."""
        self._settings: Final = settings
        self._time: Final = time
        self._replicas: Final = replicas
        self._counters: Final = counters
        self._boot: Final = self._settings.boot
        self._acceptor: Final = acceptor
        self._replica: Final = replica

    def serve(self, message: RegisterRequest, *, same_ring: bool) -> RegisterReply | None:
        """Answer a prepare or an accept.

        Return None if the deadline has passed. An accept also gets no answer while this node is a
        new owner that does not accept writes yet, or if a lock is above `OwnReplicas.ceiling`.
        """
        if message.deadline <= self._time.now:
            self._replica.counters.replica_expired += 1
            return None
        if isinstance(message, RegisterAccept):
            return self._accept(message, same_ring=same_ring)
        return self._prepare(message, same_ring=same_ring)

    def _accept(self, message: RegisterAccept, *, same_ring: bool) -> RegisterAccepted | None:
        """Accept the records that no higher ballot blocks. A non-voting replica merges them."""
        replica = self._replica
        keys, records = message.keys, message.records
        refused = (
            replica.refusal(same_ring=same_ring)
            or replica.refusal_of_records(keys, records, Origin.CLIENT)
            or replica.no_room(keys, records, Origin.CLIENT)
        )
        if refused:
            return RegisterAccepted(message.round_id, self._boot, higher=[], refused=refused)
        if replica.is_write_refused(keys) or self._replicas.is_above_ceiling(records):
            return None  # both conditions are brief, and the proposer will resend
        non_voting = replica.non_voting_in(keys)
        if non_voting and not replica.answers(keys):  # the replica counts for no quorum
            self._replicas.table.apply_many(keys, records)
            return RegisterAccepted(message.round_id, self._boot, higher=[], warming=non_voting)
        higher = self._acceptor.accept_many(keys, records, message.ancestries)
        return RegisterAccepted(message.round_id, self._boot, higher, warming=non_voting)

    def _prepare(self, message: RegisterPrepare, *, same_ring: bool) -> RegisterPromise:
        """Answer a prepare or a look, unless this owner has to refuse it."""
        replica = self._replica
        ballots = [ballot for ballot in message.ballots if ballot]
        refused = replica.refusal(same_ring=same_ring) or replica.refusal_of_ballots(ballots)
        non_voting = replica.non_voting_in(message.keys)
        if not refused and non_voting and not replica.answers(message.keys):
            replica.counters.replica_refused_warming += 1
            refused = FailureCode.WARMING
        reply = RegisterPromise(
            message.round_id,
            self._boot,
            promised=[],
            records=[],
            ancestries=[],
            refused=refused,
            warming=non_voting,
        )
        if not refused:
            self._promise_all(message, reply)
        return reply

    def _promise_all(self, message: RegisterPrepare, reply: RegisterPromise) -> None:
        """Add each key's answer to the reply, until it is full or a promise is refused."""
        size = 0
        rows = zip(message.keys, message.ballots, message.versions, strict=True)
        for key, ballot, version in rows:
            if ballot:
                told = self._acceptor.prepare(key, ballot, settles=bool(message.settles))
            else:
                told = self._acceptor.promise_and_record(key)
            if told is None:  # too many promises are open
                self._counters.register_prepares_refused += 1
                # The keys so far are a valid partial answer. The proposer asks for the rest.
                reply.refused = 0 if reply.records else FailureCode.OVERLOADED
                return
            promised, held = told
            record = None if self._is_known(key, held, version) else held
            ancestry = self._acceptor.ancestry_of(key, held)
            size += ITEM_BYTES + len(ancestry) + len(record or b"")
            if size > self._settings.reply_bytes_max and reply.records:
                return
            reply.promised.append(promised)
            reply.records.append(record)
            reply.ancestries.append(ancestry)

    def _is_known(self, key: bytes, held: bytes, version: bytes) -> bool:
        """Return whether the proposer's version matches the record held or retired here."""
        if held:
            return version == rec.version(held)
        if not version:
            return True  # neither node has a record
        return rec.stamp_of(version) == self._replicas.table.retired_registers.of(key)
