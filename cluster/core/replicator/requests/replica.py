"""The replica: merges records from coordinators into the local replicas, and answers reads of them.

It refuses a sender that has another ring, so that no write is acknowledged and then dropped. It
also refuses malformed records, and stamps too far ahead of its clock. Messages that are past their
deadline get no answer.

A replica that is being recovered accepts writes, but has no vote; replies say so in `warming`.
While the ring changes, a replica may count only in the current table of owners, or only in the
target table. In a reply to a write, `higher` lists the records that lost to a newer record or a
promise.
"""

from collections.abc import Sequence
from typing import Final

import attrs

from cluster.core.messages.operations import (
    FULL_VOTE,
    NOT_REFUSED,
    FailureCode,
    Origin,
    ReplicaRead,
    ReplicaReadReply,
    ReplicaWrite,
    ReplicaWriteReply,
)
from cluster.core.owners.release_0_2 import OldPeers
from cluster.core.owners.routes import Routes
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import (
    STAMP_BYTES,
    HybridClock,
    highest_reading,
    hlc_of,
    is_ballot,
    stamp,
)
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.limit import NoRoomError
from cluster.core.storage.promises import AWAITED
from cluster.core.storage.record import (
    NO_VERSION,
    InvalidRecordError,
    check_many,
    tombstone,
    version,
)
from cluster.core.types import (
    COUNTER_BITS,
    ITEM_BYTES,
    NO_STAMP,
    CoreError,
    NodeId,
    check_key,
)

TOMBSTONE_TTL_MS_DEFAULT: Final = 4 * 60 * 60 * 1000

_FIRST_KEY: Final = 0
"""The position of the only record in a reply."""

ROOM_BYTES_MAX: Final = 1 << 30
"""The most room that an owner reports: more than any request needs."""


@attrs.define
class ReplicaCounters:
    """Events since the start; the names are those of the statistics.

    Attributes:
        replica_writes: messages with writes that were served for other coordinators.
        replica_reads: messages with reads that were served for other coordinators.
        replica_records_merged: records of other coordinators that were stored.
        replica_records_behind: records of other coordinators that were older than the local
            replica.
        replica_expired: messages that came after their deadline.
        replica_refused_not_owner: messages refused because the sender has another ring.
        replica_refused_skewed: messages refused because a stamp was too far ahead.
        replica_refused_invalid: messages refused as invalid.
        replica_refused_too_old: messages refused because a stamp was too old.
        replica_hints_too_old: hints skipped, because a delete that they would undo may have been
            purged.
        replica_refused_full: messages refused for lack of memory.
        replica_refused_warming: reads refused because the local replica is being recovered.
        replica_acks_warming: acknowledgements sent that do not count, because the local replica is
            being recovered.
        replica_closed: writes that a new replica neither accepted nor answered yet, because it had
            not heard from an earlier replica in the new ring.
    """

    replica_writes: int = 0
    replica_reads: int = 0
    replica_records_merged: int = 0
    replica_records_behind: int = 0
    replica_expired: int = 0
    replica_refused_not_owner: int = 0
    replica_refused_skewed: int = 0
    replica_refused_invalid: int = 0
    replica_refused_too_old: int = 0
    replica_hints_too_old: int = 0
    replica_refused_full: int = 0
    replica_refused_warming: int = 0
    replica_acks_warming: int = 0
    replica_closed: int = 0


class Replica:
    """Replica operations of one node."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        clock: HybridClock,
        routes: Routes,
        replicas: OwnReplicas,
        old_peers: OldPeers,
        voting: VotingReplicas | None = None,
        *,
        tombstone_ttl_ms: int = TOMBSTONE_TTL_MS_DEFAULT,
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._clock: Final = clock
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._old_peers: Final = old_peers
        self._voting: Final = voting
        self._boot: Final = self._settings.boot
        self.age_max_ms: Final = tombstone_ttl_ms // 2
        """Greatest age of a client's write, in milliseconds: an older one might undo a purged
        delete."""
        self.counters: Final = ReplicaCounters()

    def write(
        self, message: ReplicaWrite, *, same_ring: bool, sender: NodeId = ""
    ) -> ReplicaWriteReply | None:
        """Merge records.

        Args:
            message: what the coordinator sent.
            same_ring: whether the sender's frame named the ring that this node has.
            sender: the node that sent it; only hints need it.

        Returns:
            The reply, or None if there is none. Either the deadline has passed, so that the
            coordinator no longer waits. Or this new owner takes no writes yet
            (`VotingReplicas.accept_writes`), and the coordinator will resend.
        """
        counters = self.counters
        counters.replica_writes += 1
        if message.deadline <= self._time.now:
            counters.replica_expired += 1
            return None
        keys, records = message.keys, message.records
        refused = self.refusal(same_ring=same_ring) or self.refusal_of_records(
            keys, records, message.origin
        )
        if not refused and self.is_write_refused(keys):
            return None
        fresh: Sequence[int] = ()
        if message.origin == Origin.HINT and not refused:
            fresh = self._fresh_hints(keys, records, sender)
            if len(fresh) < len(keys):
                counters.replica_hints_too_old += len(keys) - len(fresh)
                keys = [keys[at] for at in fresh]
                records = [records[at] for at in fresh]
        refused = refused or self.no_room(keys, records, message.origin)
        if refused:
            return ReplicaWriteReply(message.round_id, self._boot, higher=[], refused=refused)
        if message.left_out:  # only coordinators of release 0.2.0 leave owners out
            self._old_peers.note_write(message, self._time.now)
        reply = self._merge(
            message.round_id, keys, records, message.origin, is_recount=message.is_recount
        )
        if len(keys) < len(message.keys):  # hints were skipped: use the positions in the message
            reply.higher = [(fresh[at], newer) for at, newer in reply.higher]
        if reply.warming or message.origin != Origin.CLIENT:  # matters only for release 0.2.0
            self._old_peers.note_ack(message, reply, self._time.now)
        return reply

    def _fresh_hints(
        self, keys: Sequence[bytes], records: Sequence[bytes], sender: NodeId
    ) -> list[int]:
        """The positions of hints that cannot restore a value whose delete was purged.

        The others are skipped and acknowledged with the batch: their records come from the owners
        that have them. An owner replays the record that it holds at that moment, which was compared
        with the other replicas before any purge. Older releases also replay records that a
        coordinator without a replica once wrote, however old they are.
        """
        view = self._routes.view
        assert view is not None, "nobody has the same ring as a node without one"
        oldest = max(0, self._time.wall_ms - self.age_max_ms) << COUNTER_BITS
        return [
            at
            for at, (key, record) in enumerate(zip(keys, records, strict=True))
            if hlc_of(record) >= oldest and sender in view.rows[view.partition_of(key)]
        ]

    def write_checked(
        self, request_id: int, keys: Sequence[bytes], records: Sequence[bytes]
    ) -> ReplicaWriteReply:
        """Merge records of a client that `DirectOwner` has checked."""
        refused = self.no_room(keys, records, Origin.CLIENT)
        if refused:
            return ReplicaWriteReply(request_id, self._boot, higher=[], refused=refused)
        return self._merge(request_id, keys, records, Origin.CLIENT)

    def _merge(
        self,
        round_id: int,
        keys: Sequence[bytes],
        records: Sequence[bytes],
        origin: int,
        *,
        is_recount: bool = False,
    ) -> ReplicaWriteReply:
        """Merge records that have passed the checks, and make the reply."""
        counters = self.counters
        higher = self._replicas.write(keys, records, origin, is_recount=is_recount)
        if higher and origin != Origin.CLIENT and isinstance(self._replicas.table, EvictingTable):
            # The sender still has values that were evicted here, so it gets their markers.
            self._replicas.table.queue_markers(keys, records, higher)
        counters.replica_records_merged += len(keys) - len(higher)
        counters.replica_records_behind += len(higher)
        forgotten = NO_STAMP
        if higher and origin in AWAITED:
            # A record that this replica held before a newer one replaced it counts as acked.
            higher, forgotten = self._replicas.table.overwritten.refused_among(
                keys, records, higher
            )
        non_voting = self.non_voting_in(keys)
        if non_voting:
            counters.replica_acks_warming += 1
        return ReplicaWriteReply(
            round_id, self._boot, higher, warming=non_voting, forgotten=forgotten
        )

    def merge_requested(self, keys: Sequence[bytes], records: Sequence[bytes]) -> int:
        """Merge records that an owner has sent on request.

        Returns:
            How many of them were new here.

        Raises:
            NoRoomError: they would make the table larger than `MemoryLimit` allows; those that make
                it no larger were merged, and those of reserved keys unless the node is undersized.
            CoreError: one is malformed, or has a stamp too far ahead of this node's clock; nothing
                was merged.
        """
        check_many(records)
        for key in keys:
            check_key(key)
        if records and self._is_too_far_ahead(records):
            self.counters.replica_refused_skewed += 1
            raise InvalidRecordError("a stamp too far ahead of this node's clock")
        memory_limit, table = self._replicas.memory_limit, self._replicas.table
        if memory_limit is not None and not memory_limit.has_room_for(keys, records, Origin.REPAIR):
            self.counters.replica_refused_full += 1
            for key, record in zip(keys, records, strict=True):
                is_exempt = key.startswith(PREFIX) and not memory_limit.is_undersized
                if is_exempt or table.growth([key], [record]) <= 0:
                    table.apply(key, record)
            raise NoRoomError(f"{self._settings.node_id} {memory_limit.why_full()}")
        self._replicas.check_replaced(keys, records)
        held = table.peek_many(keys)
        lost = table.apply_many(keys, records)
        if isinstance(table, EvictingTable):
            table.queue_markers(keys, records, lost)
        pairs = zip(held, records, strict=True)
        newer = sum(1 for before, record in pairs if before is None or before < record)
        # A record can lose although its key is absent, as it does after an eviction.
        lost_while_absent = sum(1 for at, _ in lost if held[at] is None)
        return newer - lost_while_absent

    def read(self, message: ReplicaRead, *, same_ring: bool) -> ReplicaReadReply | None:
        """Answer a coordinator with the local records that differ from the versions it sent.

        Returns:
            The reply; None if the deadline has passed.
        """
        keys, versions = message.keys, message.versions
        refused = self.refusal(same_ring=same_ring)
        if not refused and versions and len(versions) != len(keys):
            self.counters.replica_refused_invalid += 1
            refused = FailureCode.INVALID
        return self.look_up(
            message.round_id, message.deadline, keys, refused, versions, message.after,
            stamps_only=message.stamps_only,
        )  # fmt: skip

    def look_up(
        self,
        round_id: int,
        deadline: float,
        keys: Sequence[bytes],
        refused: int,
        versions: Sequence[bytes] = (),
        after: int = 0,
        *,
        stamps_only: bool = False,
    ) -> ReplicaReadReply | None:
        """Answer with the local records that differ from these versions, as far as they fit.

        Args:
            round_id: identifies the reply.
            deadline: the time after which no answer is needed.
            keys: the keys to read.
            refused: the `FailureCode` with which to refuse instead, if any.
            versions: one for each key, or none at all if the asking node or client has none.
            after: how many keys of the round come before these; repeated in the reply.
            stamps_only: whether a write asks, which needs only the highest stamp and the free room.

        Returns:
            The reply; None if the deadline has passed.
        """
        counters = self.counters
        counters.replica_reads += 1
        if deadline <= self._time.now:
            counters.replica_expired += 1
            return None
        non_voting = FULL_VOTE if refused else self.non_voting_in(keys)
        if non_voting and not self.answers(keys):
            counters.replica_refused_warming += 1
            refused = FailureCode.WARMING
        if refused:
            return ReplicaReadReply(
                round_id,
                self._boot,
                covered=0,
                indices=[],
                records=[],
                refused=refused,
                after=after,
            )
        covered, indices, records = (
            self._highest(keys) if stamps_only else self._differing(keys, versions)
        )
        promises = self._replicas.promises
        # The reader must know the unreliable replicas: those with an open Paxos promise, and
        # those of owners that a coordinator of release 0.2.0 has left out of a write.
        promised = promises.with_open_promise(keys[:covered]) if promises.open else []
        left_out = self._old_peers.left_out(keys, self._time.now)
        return ReplicaReadReply(
            round_id, self._boot, covered, indices, records, after=after, promised=promised,
            warming=non_voting, left_out=left_out,
            room_bytes=self._room_bytes() if stamps_only else 0,
        )  # fmt: skip

    def _room_bytes(self) -> int:
        """By how many bytes a client's write may make the local replicas larger."""
        memory_limit = self._replicas.memory_limit
        if memory_limit is None or memory_limit.can_make_room:
            return ROOM_BYTES_MAX
        return min(max(memory_limit.bytes_max - memory_limit.held_bytes, 0), ROOM_BYTES_MAX)

    def _highest(self, keys: Sequence[bytes]) -> tuple[int, list[int], list[bytes | None]]:
        """Answer for all keys with one tombstone that has their highest clock reading.

        The result has the form of `_differing`.
        """
        replicas = zip(keys, self._replicas.table.peek_many(keys), strict=True)
        held = [
            record for key, replica in replicas if (record := replica or self._eviction_marker(key))
        ]
        if not held:
            return len(keys), [], []
        return len(keys), [_FIRST_KEY], [tombstone(stamp(highest_reading(held), self._boot))]

    def _differing(
        self, keys: Sequence[bytes], versions: Sequence[bytes]
    ) -> tuple[int, list[int], list[bytes | None]]:
        """Find the local records that differ from these versions, as many as fit into a reply.

        Returns:
            The number of keys that were compared, then the positions and the records that differ.
        """
        held = self._replicas.table.read_many(keys)
        bytes_max = self._settings.reply_bytes_max
        if not versions and len(held) == 1:  # the first record always fits
            return len(held), [_FIRST_KEY], held
        if not versions and sum(map(len, filter(None, held))) + ITEM_BYTES * len(held) <= bytes_max:
            return len(held), list(range(len(held))), held
        indices: list[int] = []
        records: list[bytes | None] = []
        size = 0
        for index, record in enumerate(held):
            if versions and versions[index] == (NO_VERSION if record is None else version(record)):
                continue
            size += ITEM_BYTES + (0 if record is None else len(record))
            if size > bytes_max and index > 0:  # the first record always fits
                return index, indices, records
            indices.append(index)
            records.append(record)
        return len(keys), indices, records

    def _eviction_marker(self, key: bytes) -> bytes:
        """The marker that stands for an absent key which may have been evicted; else empty."""
        table = self._replicas.table
        return table.watermarks.marker_for(key) if isinstance(table, EvictingTable) else b""

    def non_voting_in(self, keys: Sequence[bytes]) -> int:
        """Where answers about these keys do not count: a set of `NonVoting`, usually empty."""
        voting = self._voting
        if voting is None or not voting.non_voting_bits:
            return FULL_VOTE
        return voting.non_voting_in(keys)

    def answers(self, keys: Sequence[bytes]) -> bool:
        """Whether the local replicas of all these keys count in the current or the target table."""
        return self._voting is None or self._voting.answers(keys)

    def is_write_refused(self, keys: Sequence[bytes]) -> bool:
        """Whether a key is in a partition for which this new owner takes no writes yet."""
        voting = self._voting
        if voting is None or not voting.refusing_bits:
            return False
        if not voting.any_of(voting.refusing_bits, keys):
            return False
        self.counters.replica_closed += 1
        return True

    def refusal(self, *, same_ring: bool) -> int:
        """`NOT_OWNER` if the sender has another ring, else `NOT_REFUSED`.

        Only nodes with the same ring agree on what this node owns.
        """
        if same_ring and self._routes.view is not None:
            return NOT_REFUSED
        self.counters.replica_refused_not_owner += 1
        return FailureCode.NOT_OWNER

    def refusal_of_records(
        self,
        keys: Sequence[bytes],
        records: Sequence[bytes],
        origin: int,
    ) -> int:
        """The `FailureCode` for malformed, skewed or outdated records of another node, if any.

        The clock observes their stamps.
        """
        try:
            lowest, highest = check_many(records)
        except CoreError:
            self.counters.replica_refused_invalid += 1
            return FailureCode.INVALID
        if len(records) != len(keys):
            self.counters.replica_refused_invalid += 1
            return FailureCode.INVALID
        if not records:
            return NOT_REFUSED
        # Ballots sort above ordinary stamps, whatever their readings. So if there are both, the
        # highest record need not have the highest reading.
        is_mixed = is_ballot(highest) and not is_ballot(lowest)
        reading = highest_reading(records if is_mixed else (highest,))
        if self._clock.observe(reading, self._time.wall_ms) is not None:
            self.counters.replica_refused_skewed += 1
            return FailureCode.CLOCK_SKEW
        # A client's write is no older than its deadline allows. The age of a record that an owner
        # holds now does not matter: its replica was compared before any owner purged.
        oldest = max(0, self._time.wall_ms - self.age_max_ms) << COUNTER_BITS
        oldest = max(oldest, self._replicas.table.purge_cutoffs.latest_reading + 1)
        if origin == Origin.CLIENT and hlc_of(lowest) < oldest:
            self.counters.replica_refused_too_old += 1
            return FailureCode.TOO_OLD
        return NOT_REFUSED

    def refusal_of_ballots(self, ballots: Sequence[bytes]) -> int:
        """The `FailureCode` for invalid ballots of another node, if any."""
        if not all(len(each) == STAMP_BYTES and is_ballot(each) for each in ballots):
            self.counters.replica_refused_invalid += 1
            return FailureCode.INVALID
        if ballots and self._is_too_far_ahead(ballots):
            self.counters.replica_refused_skewed += 1
            return FailureCode.CLOCK_SKEW
        return NOT_REFUSED

    def _is_too_far_ahead(self, stamps: Sequence[bytes]) -> bool:
        """Let the clock observe these stamps or records; True if it cannot follow one of them."""
        return self._clock.observe(highest_reading(stamps), self._time.wall_ms) is not None

    def no_room(self, keys: Sequence[bytes], records: Sequence[bytes], origin: int) -> int:
        """`FULL` if there is no memory for these records, else `NOT_REFUSED`."""
        memory_limit = self._replicas.memory_limit
        if memory_limit is None or memory_limit.has_room_for(keys, records, origin):
            return NOT_REFUSED
        self.counters.replica_refused_full += 1
        return FailureCode.FULL
