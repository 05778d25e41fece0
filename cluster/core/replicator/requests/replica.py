"""The replica side of reads and writes, which serves coordinators from the local table.

It refuses a sender with a different ring, so that no write is acknowledged and then dropped. It
also refuses malformed records, and stamps too far ahead of its clock. Messages that are past their
deadline get no answer.

A recovering replica accepts writes but has no vote, and reports this in the reply's `warming`
field. During a ring change, a replica may count only among the current owners, or only among the
target owners. In a write reply, `higher` lists the records that lost to a newer record or a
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
"""The upper limit on the free memory that an owner reports. It is more than any request needs."""


@attrs.define
class ReplicaCounters:
    """Event counts since the node started. The attribute names appear in the statistics.

    Attributes:
        replica_writes: write messages served for other coordinators.
        replica_reads: read messages served for other coordinators.
        replica_records_merged: records from other coordinators that were stored.
        replica_records_behind: records from other coordinators that were older than the local
            replica.
        replica_expired: messages that arrived after their deadline.
        replica_refused_not_owner: messages refused because the sender had a different ring.
        replica_refused_skewed: messages refused because a stamp was too far ahead.
        replica_refused_invalid: messages refused as invalid.
        replica_refused_too_old: messages refused because a stamp was too old.
        replica_hints_too_old: hints skipped because they could undo a purged delete.
        replica_refused_full: messages refused for lack of memory.
        replica_refused_warming: reads refused because the local replica was recovering.
        replica_acks_warming: acknowledgements sent that did not count because the local replica was
            recovering.
        replica_closed: writes that a new replica left unanswered, because too few previous owners
            had contacted it under the new ring.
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
    """Serves reads and writes from one node's local replicas."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        clock: HybridClock,
        routes: Routes,
        replicas: OwnReplicas,
        voting: VotingReplicas | None = None,
        *,
        tombstone_ttl_ms: int = TOMBSTONE_TTL_MS_DEFAULT,
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._clock: Final = clock
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._voting: Final = voting
        self._boot: Final = self._settings.boot
        self.age_max_ms: Final = tombstone_ttl_ms // 2
        """Maximum age of a client write, because an older one could undo a purged delete."""
        self.counters: Final = ReplicaCounters()

    def write(
        self, message: ReplicaWrite, *, same_ring: bool, sender: NodeId = ""
    ) -> ReplicaWriteReply | None:
        """Check and merge the records of a write.

        Args:
            message: the coordinator's message.
            same_ring: whether the sender has the same ring as this node.
            sender: the sending node. Only hints need it.

        Returns:
            The reply, or None in two cases. Either the deadline has passed and the coordinator has
            stopped waiting, or this node is a new owner that does not accept writes yet
            (`VotingReplicas.accept_writes`) and the coordinator will resend.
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
        reply = self._merge(
            message.round_id, keys, records, message.origin, is_recount=message.is_recount
        )
        if len(keys) < len(message.keys):  # hints were skipped, so restore the original positions
            reply.higher = [(fresh[at], newer) for at, newer in reply.higher]
        return reply

    def _fresh_hints(
        self, keys: Sequence[bytes], records: Sequence[bytes], sender: NodeId
    ) -> list[int]:
        """Return the positions of the hints that cannot undo a purged delete.

        The other hints are skipped but acknowledged with the batch, and the owners that have their
        records will supply them. An owner replays the record that it currently holds, which was
        compared with the other replicas before any purge.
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
        """Merge client records that `DirectOwner` has already checked."""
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
        """Merge records that have passed the checks, and build the reply."""
        counters = self.counters
        higher = self._replicas.write(keys, records, origin, is_recount=is_recount)
        if higher and origin != Origin.CLIENT and isinstance(self._replicas.table, EvictingTable):
            # The sender may still have values that were evicted here, so queue their markers.
            self._replicas.table.queue_markers(keys, records, higher)
        counters.replica_records_merged += len(keys) - len(higher)
        counters.replica_records_behind += len(higher)
        forgotten = NO_STAMP
        if higher and origin in AWAITED:
            # A record counts as acked if this replica held it before a newer one replaced it.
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
        """Merge records that this node requested from another owner.

        Returns:
            The number of records that were new to this node.

        Raises:
            NoRoomError: the records would exceed the `MemoryLimit`. Those that need no extra memory
                were still merged, as were those of reserved keys unless the node is undersized.
            CoreError: a record is malformed, or its stamp is too far ahead of this node's clock.
                Nothing was merged.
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
        # A record can lose even if its key is absent, for example after an eviction.
        lost_while_absent = sum(1 for at, _ in lost if held[at] is None)
        return newer - lost_while_absent

    def read(self, message: ReplicaRead, *, same_ring: bool) -> ReplicaReadReply | None:
        """Answer a coordinator with the local records that differ from the versions it sent.

        Returns:
            The reply, or None if the deadline has passed.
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
        """Answer with as many of the local records that differ from `versions` as fit.

        Args:
            round_id: the id to put in the reply.
            deadline: the time after which no answer is needed.
            keys: the keys to read.
            refused: a `FailureCode` with which to refuse the read, or `NOT_REFUSED`.
            versions: the asker's version of each key, or empty if it has no replicas.
            after: the number of the round's keys that precede `keys`. The reply echoes it.
            stamps_only: whether to return only the highest stamp and the free memory, for a write.

        Returns:
            The reply, or None if the deadline has passed.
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
        # The reader must know which replicas do not vote because of an open Paxos promise.
        promised = promises.with_open_promise(keys[:covered]) if promises.open else []
        return ReplicaReadReply(
            round_id, self._boot, covered, indices, records, after=after, promised=promised,
            warming=non_voting, room_bytes=self._room_bytes() if stamps_only else 0,
        )  # fmt: skip

    def _room_bytes(self) -> int:
        """Return how many bytes a client write may add to the local replicas."""
        memory_limit = self._replicas.memory_limit
        if memory_limit is None or memory_limit.can_make_room:
            return ROOM_BYTES_MAX
        return min(max(memory_limit.bytes_max - memory_limit.held_bytes, 0), ROOM_BYTES_MAX)

    def _highest(self, keys: Sequence[bytes]) -> tuple[int, list[int], list[bytes | None]]:
        """Answer for all keys with a single tombstone that carries their highest clock reading.

        The result has the same form as that of `_differing`.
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
        """Find the local records that differ from `versions`, until the reply is full.

        Returns:
            The number of keys compared, the positions that differ, and their records.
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
        """Return the implied marker of an absent key that may have been evicted, or b""."""
        table = self._replicas.table
        return table.watermarks.marker_for(key) if isinstance(table, EvictingTable) else b""

    def non_voting_in(self, keys: Sequence[bytes]) -> int:
        """Return the `NonVoting` flags of the quorums in which an answer would not count."""
        voting = self._voting
        if voting is None or not voting.non_voting_bits:
            return FULL_VOTE
        return voting.non_voting_in(keys)

    def answers(self, keys: Sequence[bytes]) -> bool:
        """Return whether the local replicas of all keys vote in the current or target table."""
        return self._voting is None or self._voting.answers(keys)

    def is_write_refused(self, keys: Sequence[bytes]) -> bool:
        """Return whether any key is in a new partition that does not accept writes yet."""
        voting = self._voting
        if voting is None or not voting.refusing_bits:
            return False
        if not voting.any_of(voting.refusing_bits, keys):
            return False
        self.counters.replica_closed += 1
        return True

    def refusal(self, *, same_ring: bool) -> int:
        """Return `NOT_OWNER` if the sender has a different ring, else `NOT_REFUSED`.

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
        """Return a `FailureCode` if a peer's records are malformed, skewed or too old.

        Otherwise return `NOT_REFUSED`. The clock observes the records' stamps.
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
        # Ballots sort above ordinary stamps, regardless of their readings. If both kinds are
        # present, the highest record may not have the highest reading.
        is_mixed = is_ballot(highest) and not is_ballot(lowest)
        reading = highest_reading(records if is_mixed else (highest,))
        if self._clock.observe(reading, self._time.wall_ms) is not None:
            self.counters.replica_refused_skewed += 1
            return FailureCode.CLOCK_SKEW
        # A legitimate client write is no older than its deadline allows. A record copied from an
        # owner may have any age, because its replica was compared before any owner purged.
        oldest = max(0, self._time.wall_ms - self.age_max_ms) << COUNTER_BITS
        oldest = max(oldest, self._replicas.table.purge_cutoffs.latest_reading + 1)
        if origin == Origin.CLIENT and hlc_of(lowest) < oldest:
            self.counters.replica_refused_too_old += 1
            return FailureCode.TOO_OLD
        return NOT_REFUSED

    def refusal_of_ballots(self, ballots: Sequence[bytes]) -> int:
        """Return a `FailureCode` if a peer's ballots are invalid, else `NOT_REFUSED`."""
        if not all(len(each) == STAMP_BYTES and is_ballot(each) for each in ballots):
            self.counters.replica_refused_invalid += 1
            return FailureCode.INVALID
        if ballots and self._is_too_far_ahead(ballots):
            self.counters.replica_refused_skewed += 1
            return FailureCode.CLOCK_SKEW
        return NOT_REFUSED

    def _is_too_far_ahead(self, stamps: Sequence[bytes]) -> bool:
        """Return True if a stamp is too far ahead. Otherwise advance the clock past them all."""
        return self._clock.observe(highest_reading(stamps), self._time.wall_ms) is not None

    def no_room(self, keys: Sequence[bytes], records: Sequence[bytes], origin: int) -> int:
        """Return `FULL` if there is no memory for the records, else `NOT_REFUSED`."""
        memory_limit = self._replicas.memory_limit
        if memory_limit is None or memory_limit.has_room_for(keys, records, origin):
            return NOT_REFUSED
        self.counters.replica_refused_full += 1
        return FailureCode.FULL
