"""The owner's side of the direct path, on which clients count the owners' answers themselves.

Such a client acts as an untrusted coordinator without replicas. It is served by the same code as
peers are (`replica`), with these additional checks:

* The client may write only values and tombstones, not registers, and only for keys that this node
  owns.
* Its stamps must carry its own id (`clock.client_boot`), so that they never collide with others.
* Its stamps must be recent. As in client frame headers, they may be ahead by half the offset
  allowed for peers. A stamp older than `AGE_MAX_MS` was delayed in transit, or comes from a stalled
  client clock, and could restore a value whose tombstone has been purged.
* A write that would have to wait for memory is refused. The client then sends it to a coordinator,
  which queues it.
* A write is also refused while any owner of its keys is recovering, because its stamp should not be
  guessed then.

A client that cannot complete a write hands it over to a coordinator, along with the stamps that it
has tried. The coordinator continues with the latest one (`may_continue`), so that nodes which have
already seen the write recognise it as the same write.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.key_limits import REQUEST_KEYS_MAX
from cluster.core.messages.operations import (
    NOT_REFUSED,
    DirectMissed,
    DirectRead,
    DirectWrite,
    FailureCode,
    Poll,
    PollReply,
    Refused,
    ReplicaReadReply,
    ReplicaReply,
    ReplicaWriteReply,
)
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.output import Output
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.replication.admission import TTL_MS_MAX
from cluster.core.replicator.requests.polls import answer_poll
from cluster.core.replicator.requests.replica import Replica
from cluster.core.reserved_keys import PREFIX, any_reserved
from cluster.core.storage import record as rec
from cluster.core.storage.change_log import POLL_KEYS_MAX
from cluster.core.storage.clock import (
    READING_BYTES,
    HybridClock,
    boot_of,
    client_boot,
    client_boot_bytes,
    hlc_of,
    is_ballot,
    wall_ms_of,
)
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import COUNTER_BITS, KEY_BYTES_MAX, CoreError, Stamp

AGE_MAX_MS: Final = 10_000
"""Maximum age of a client's stamp when an owner receives it."""

_WITHOUT_EXPIRY: Final = frozenset((rec.BYTES, rec.STR, rec.MSGPACK, rec.CUSTOM, rec.TOMBSTONE))
"""Flags of records that do not expire."""

BEGUN_MAX_MS: Final = 60_000
"""Maximum age of a write that a coordinator takes over. It equals the longest request timeout."""


class DirectOwner:
    """Serves one node's clients on the direct path."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        clock: HybridClock,
        routes: Routes,
        replicas: OwnReplicas,
        output: Output,
        counters: Counters,
        replica: Replica,
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._clock: Final = clock
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._output: Final = output
        self._counters: Final = counters
        self._replica: Final = replica
        self._small_bytes: Final = settings.small_record_bytes
        self._age_max_ms: Final = min(AGE_MAX_MS, replica.age_max_ms)

    def serve(
        self, session_id: int, message: DirectRead | DirectWrite, *, same_ring: bool
    ) -> ReplicaReply | None:
        """Execute a request that a client has sent directly to this owner.

        Args:
            session_id: the client's session.
            message: the request. Its `heard` field is a checksum of the boots known to the client.
            same_ring: whether the client has this node's ring, and this node trusts its own clock.
                If not, the request is refused.

        Returns:
            The reply, or None if the deadline has passed.
        """
        counters = self._counters
        replica = self._replica
        refused = replica.refusal(same_ring=same_ring) or self._refusal_of_keys(message.keys)
        reply: ReplicaReply | None
        if isinstance(message, DirectWrite):
            counters.direct_writes += 1
            reply = self._write(session_id, message, refused)
        else:
            if message.is_at_one:
                counters.direct_reads_at_one += 1
            else:
                counters.direct_reads += 1
            reply = replica.look_up(message.request_id, message.deadline, message.keys, refused)
            if reply is None:
                return None
            if message.known:  # omit the values that the client already has
                reply.records = rec.without_known(reply.records, message.known)
            if max(map(len, filter(None, reply.records)), default=0) > self._small_bytes:
                self._omit_large_values(message, reply)
        if reply is not None:
            if reply.refused:
                counters.direct_refused += 1
            # The client needs the latest boots to discard answers from owners that have restarted.
            reply.boots = self._routes.boots_unlike(message.heard, self._settings.boot)
        return reply

    def _omit_large_values(self, message: DirectRead, reply: ReplicaReadReply) -> None:
        """Strip the large values that the client will get from another node.

        If some keys did not fit into the reply, the client rereads all keys through a coordinator.
        """
        own = self._settings.node_id.encode()
        is_partial = reply.covered < len(message.keys)
        for at, (record, reader) in enumerate(zip(reply.records, message.readers, strict=False)):
            is_sent_elsewhere = is_partial or reader != own
            if is_sent_elsewhere and record is not None and len(record) > self._small_bytes:
                reply.records[at] = rec.head_of(record)

    def _write(
        self, session_id: int, message: DirectWrite, refused: int
    ) -> ReplicaWriteReply | None:
        """Check and merge a client's records. `refused` is the result of the earlier checks."""
        replica = self._replica
        keys, records = message.keys, message.records
        replica.counters.replica_writes += 1
        if message.deadline <= self._time.now:
            replica.counters.replica_expired += 1
            return None
        refused = refused or self._refusal_of_records(session_id, keys, records)
        if not refused and (replica.is_write_refused(keys) or self._routes.any_recovering(keys)):
            refused = FailureCode.WARMING
        if refused:
            return ReplicaWriteReply(
                message.request_id, self._settings.boot, higher=[], refused=refused
            )
        return replica.write_checked(message.request_id, keys, records)

    def poll(self, message: Poll, *, same_ring: bool) -> PollReply | Refused:
        """Answer the poll of a shared near cache."""
        view, settings = self._routes.view, self._settings
        if not same_ring or view is None or view.digest != message.ring:
            return Refused(message.request_id, FailureCode.NOT_OWNER, "this node has another ring")
        if len(message.prefixes) > POLL_KEYS_MAX:
            return Refused(message.request_id, FailureCode.INVALID, "too many key prefixes")
        reply = answer_poll(
            message,
            self._replicas.table,
            view,
            node=settings.node_id,
            boot=settings.boot,
            wall_ms=self._time.wall_ms,
            non_voting_in=self._replica.non_voting_in,
        )
        if reply.has_gap:
            self._counters.polls_with_gap += 1
        elif reply.has_more:
            self._counters.polls_behind += 1
        else:
            self._counters.polls_complete += 1
        return reply

    def report_missed(self, message: DirectMissed, *, same_ring: bool) -> list[bytes]:
        """Report the local records of some keys as missed by the owners listed in the message.

        They are then repaired as if this node had coordinated the write. Both clients and
        coordinators without a replica send this message. Return the records.
        """
        if not same_ring or self._refusal_of_keys(message.keys):
            return []
        records = self._replicas.table.get_many(message.keys)
        for key, record in zip(message.keys, records, strict=True):
            if record is not None:
                owners = self._routes.of_key(key).owners
                for node in owners:
                    if node in message.nodes and node != self._settings.node_id:
                        self._output.missed(node, [key], [record])
        return list(filter(None, records))

    # ------------------------------------------------------------------ refusals

    def _refusal_of_keys(self, keys: Sequence[bytes]) -> int:
        """Return a `FailureCode` if the keys are invalid or not owned here, else `NOT_REFUSED`."""
        if len(keys) == 1:  # a fast path for `_are_valid`
            are_valid = 0 < len(keys[0]) <= KEY_BYTES_MAX and not keys[0].startswith(PREFIX)
        else:
            are_valid = _are_valid(keys)
        if not are_valid:  # the client falls back to a coordinator, which reports the details
            return FailureCode.INVALID
        routes = self._routes
        for group in routes.groups_of(keys):
            if not routes.route(group).local:
                return FailureCode.NOT_OWNER
        return NOT_REFUSED

    def _refusal_of_records(
        self, session_id: int, keys: Sequence[bytes], records: Sequence[bytes]
    ) -> int:
        """Return a `FailureCode` if a client's records cannot be merged, else `NOT_REFUSED`."""
        if len(records) != len(keys):
            return FailureCode.INVALID
        try:
            lowest, highest = rec.check_many(records, self._settings.value_max)
        except CoreError:
            return FailureCode.INVALID
        boot = client_boot_bytes(session_id)
        wall_ms = self._time.wall_ms
        latest_ms = wall_ms + self._clock.offset_max_ms // 2
        for each in sorted(_stamps_of(records, lowest, highest)):
            if each[READING_BYTES:] != boot or is_ballot(each):
                return FailureCode.INVALID
            if not wall_ms - self._age_max_ms <= wall_ms_of(each) <= latest_ms:
                return FailureCode.CLOCK_SKEW
        flags = set(map(rec.flags_of, records))
        if not flags <= _WITHOUT_EXPIRY:
            has_marker = rec.EXPIRES in flags  # only nodes may write expiry markers
            if has_marker or max(map(rec.expiry_of, records)) > latest_ms + TTL_MS_MAX:
                return FailureCode.INVALID
        self._clock.observe(hlc_of(highest), wall_ms)  # not too far ahead, as checked above
        return self._no_room(keys, records)

    def _no_room(self, keys: Sequence[bytes], records: Sequence[bytes]) -> int:
        """Return `FULL` if the write would have to wait for memory, else `NOT_REFUSED`."""
        memory_limit = self._replicas.memory_limit
        if memory_limit is None or not memory_limit.evicts:
            return NOT_REFUSED
        grows_max = sum(map(len, keys)) + sum(map(len, records)) + RECORD_OVERHEAD_BYTES * len(keys)
        if (
            memory_limit.taken_bytes + grows_max <= memory_limit.begins_max
            or self._replicas.table.growth(keys, records) <= 0
        ):
            return NOT_REFUSED
        return FailureCode.FULL


def _are_valid(keys: Sequence[bytes]) -> bool:
    """Return whether a client may use these keys in one request."""
    if not 0 < len(keys) <= REQUEST_KEYS_MAX or len(set(keys)) < len(keys):
        return False
    return all(keys) and max(map(len, keys)) <= KEY_BYTES_MAX and not any_reserved(keys)


def _stamps_of(records: Sequence[bytes], lowest: bytes, highest: bytes) -> set[Stamp]:
    """Return the records' distinct stamps. Records sort by stamp, and usually share one."""
    stamp = rec.stamp_of(lowest)
    is_shared = lowest is highest or stamp == rec.stamp_of(highest)
    return {stamp} if is_shared else set(map(rec.stamp_of, records))


def may_continue(clock: HybridClock, wall_ms: int, session_id: int, tried: Stamp) -> bool:
    """Return whether a coordinator can continue a write under the last stamp its client tried.

    If not, the outcome is unknown. An owner with a different clock may have accepted that stamp, so
    a new stamp could make the write take effect twice.
    """
    reading = hlc_of(tried)
    offset_max_ms = clock.offset_max_ms
    ahead_ms = (reading >> COUNTER_BITS) - wall_ms
    set_back_ms = (clock.last >> COUNTER_BITS) - wall_ms
    if set_back_ms > offset_max_ms:
        # The wall clock was set back, but clients still follow the nodes' last clock reading.
        ahead_max_ms = set_back_ms + BEGUN_MAX_MS
    else:
        ahead_max_ms = offset_max_ms + offset_max_ms // 2
    is_recent = -BEGUN_MAX_MS <= ahead_ms <= ahead_max_ms
    if boot_of(tried) != client_boot(session_id) or not is_recent:
        return False
    clock.observe_client(reading, wall_ms)
    return True
