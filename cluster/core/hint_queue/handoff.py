"""Hinted handoff: keeps the writes that a peer missed, and replays them once it is reachable.

This follows Dynamo (DeCandia et al., SOSP 2007, section 4.6), but stores dirty keys instead of a
log (`store`) and throttles the replay in favour of clients (`pace`). A hint is not an
acknowledgement and never counts towards a quorum. A late replay is harmless, because the higher
stamp wins.

A hint is dropped if it exceeds a limit or expires, if the peer permanently rejects it, or if its
record is gone. The drop is then counted and the partition is marked for anti-entropy, so no loss
goes unnoticed.

The caller passes in events through `on_*`, `set_view` and `tick`, collects the resulting actions
with `take_output`, and calls `tick` at `wake_at`. The replicator sends the deliveries, resends them
and enforces their timeout.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

import attrs

from cluster.core.evidence import Evidence, Field, Reason
from cluster.core.hint_queue.pace import WINDOW_MAX, ReplayPace
from cluster.core.hint_queue.store import HintBatch, HintLedger, HintLimits, HintStore
from cluster.core.messages.operations import FailureCode
from cluster.core.progress import ResendTimer
from cluster.core.ring.ring import RingView
from cluster.core.snapshot import StateSnapshot, StateTable
from cluster.core.types import VALUE_BYTES_MAX, NodeId, partition_of, partition_shift

DELIVERY_S: Final = 2.0
"""How long the replicator keeps resending a batch."""

UNANSWERED_S: Final = 1.0
"""Extra time to wait for the outcome of a delivery before counting it as failed."""

RESUME_S: Final = 0.2
"""Delay before replaying to a peer that has just become reachable."""

BATCH_BYTES_MAX: Final = 256 << 10
"""Approximate size limit for the keys and records in one batch. A larger batch would block the
event loop for too long."""

PEERS_AT_ONCE: Final = 4
"""Maximum number of peers with a batch in flight."""

EXPIRED_MAX: Final = 2_000
"""Approximate maximum number of expired hints to drop in one step."""

EXPIRED: Final = "expired"
REFUSED: Final = "refused"
MOVED: Final = "moved"
NO_OWNER: Final = "no_owner"
GONE: Final = "gone"
MAILBOX: Final = "mailbox"
CRASHED: Final = "crashed"
"""Reasons for dropping hints, in addition to the limits in `store`."""

_DROP_REASONS: Final = {
    REFUSED: Reason.HINTS_REFUSED,
    NO_OWNER: Reason.NO_KEEPER,
    GONE: Reason.RECORDS_GONE,
    MAILBOX: Reason.MAILBOX_FULL,
    CRASHED: Reason.ACTOR_CRASHED,
}

_ALL_PEERS: Final = ""

_PERMANENT_FAILURES: Final = frozenset((FailureCode.INVALID, FailureCode.TOO_OLD))
"""Failure codes after which resending the same hints would fail again."""


@attrs.frozen
class HintDelivery:
    """Keys whose local records are to be sent to a peer.

    Report the outcome to `HintedHandoff.on_delivered`.

    Attributes:
        token: identifies this delivery.
        node: the peer.
        keys: the keys whose writes the peer missed.
        ring: digest of the ring in which the peer owns the keys; None if no ring is known.
    """

    token: int
    node: NodeId
    keys: list[bytes]
    ring: int | None = None


@attrs.define
class HintCounts:
    """Hint counts since the last output, by peer or by reason."""

    queued: Counter[NodeId] = attrs.field(factory=Counter)
    replayed: Counter[NodeId] = attrs.field(factory=Counter)
    failed: Counter[NodeId] = attrs.field(factory=Counter)
    """Failed deliveries, counted in batches rather than hints."""
    dropped_for: Counter[tuple[NodeId, str]] = attrs.field(factory=Counter)
    """Dropped hints, by peer and reason. The peer is empty for hints that were lost in a crash."""
    marked: int = 0
    """Partitions marked for comparison, including repeats."""

    @property
    def dropped(self) -> Counter[str]:
        """The dropped hints of all peers, by reason."""
        by_reason = Counter[str]()
        for (_, reason), count in self.dropped_for.items():
            by_reason[reason] += count
        return by_reason


@attrs.define
class HintOutput:
    """The actions that follow from an event.

    Attributes:
        deliveries: deliveries to start.
        handed_over: missed writes for keys that this node does not own. Each entry holds the owners
            that should keep the hints, the peer that missed the writes, and the keys.
        marks: the partitions to compare with each peer.
        drained: whether a peer has run out of hints, so that waiters should be rechecked.
        counts: increments of the metrics.
    """

    deliveries: list[HintDelivery] = attrs.field(factory=list)
    handed_over: list[tuple[tuple[NodeId, ...], NodeId, list[bytes]]] = attrs.field(factory=list)
    marks: dict[NodeId, dict[int, None]] = attrs.field(factory=dict)
    drained: bool = False
    counts: HintCounts = attrs.field(factory=HintCounts)


@attrs.define
class _Batch:
    """A batch in flight to a peer."""

    token: int
    taken: HintBatch
    timer: ResendTimer


class HintedHandoff:
    """Stores and replays one node's hints. Times are seconds on the node's clock."""

    def __init__(
        self,
        node_id: NodeId,
        partitions: int,
        limits: HintLimits,
        ledger: HintLedger,
        *,
        window_max: int = WINDOW_MAX,
    ) -> None:
        """Start without hints.

        Args:
            node_id: this node.
            partitions: number of partitions in the ring.
            limits: the limits of the hint store.
            ledger: hint counts that survive a crash of the actor.
            window_max: maximum number of hints per batch.
        """
        self._node_id: Final = node_id
        self._partitions: Final = partitions
        self._shift: Final = partition_shift(partitions)
        self._limits: Final = limits
        self._ttl_s: Final = limits.ttl_s
        self._window_max: Final = window_max
        self._ledger: Final = ledger
        self._store: Final = HintStore(limits, ledger)
        self._view: RingView | None = None
        self._paces: dict[NodeId, ReplayPace] = {}
        """The replay pace for each reachable peer."""
        self._batches: dict[NodeId, _Batch] = {}
        self._output = HintOutput()

    # ------------------------------------------------------------------ events

    def start(self) -> None:
        """Mark all partitions for each peer whose hints were lost when this actor crashed."""
        nodes, count = self._ledger.lost()
        for node in nodes:
            self._mark(node, range(self._partitions))
        if count:
            self._count_dropped(_ALL_PEERS, CRASHED, count)

    def set_view(self, view: RingView) -> None:
        """Use a new ring, and drop the hints that can no longer be replayed.

        A hint is dropped if the peer or this node no longer owns the partition.
        """
        self._view = view
        for node, partition in self._store.buckets():
            owners = self._owners(partition)
            if node not in owners or self._node_id not in owners:
                self._drop(node, partition, MOVED, marks=node in owners)

    def peer_up(self, node: NodeId, now: float) -> None:
        """Start replaying to a peer that has become reachable.

        The replay includes hints for the peer's earlier boots, because they remain valid.
        """
        self._paces[node] = ReplayPace(now + RESUME_S, self._window_max)

    def peer_progressed(self, node: NodeId, now: float) -> None:
        """Extend the deadline of a peer's batch while a large message is making progress."""
        if (batch := self._batches.get(node)) is not None:
            batch.timer.note_progress(now, DELIVERY_S + UNANSWERED_S)

    def peer_down(self, node: NodeId) -> None:
        """Stop replaying to a peer that has become unreachable."""
        self._paces.pop(node, None)

    def on_missed(
        self,
        node: NodeId,
        keys: Sequence[bytes],
        records: Sequence[bytes],
        partitions: Sequence[int],
        now: float,
    ) -> None:
        """Keep hints for an owner that has not acknowledged completed writes.

        Hints are replayed from the local replica, so hints for keys that this node does not own are
        handed over to the other owners.

        Args:
            node: the owner that missed the writes.
            keys: the keys of these writes.
            records: the record written for each key.
            partitions: partitions in which the owner missed more writes than could be listed.
            now: the current time.
        """
        self._ledger.in_hand = node
        self._mark(node, partitions)
        before = self._store.count
        elsewhere: dict[tuple[NodeId, ...], list[bytes]] = {}
        for key, record in zip(keys, records, strict=True):
            partition = partition_of(key, self._shift)
            owners = self._owners(partition)
            if owners and node not in owners:
                # The peer owns the key only in an earlier or later ring.
                self._count_dropped(node, MOVED, count=1)
                self._mark(node, (partition,))
                continue
            if owners and self._node_id not in owners:
                elsewhere.setdefault(owners, []).append(key)
                continue
            limit = self._store.add(node, partition, key, record, now)
            if limit:
                self._count_dropped(node, limit, count=1)
                self._mark(node, (partition,))
        if self._store.count > before:
            self._output.counts.queued[node] += self._store.count - before
        for owners, some in elsewhere.items():
            self._hand_over(node, owners, some)
        self._ledger.in_hand = None

    def _hand_over(self, node: NodeId, owners: Sequence[NodeId], keys: list[bytes]) -> None:
        """Hand the hints for `node` to other owners. Drop the hints if no owner can keep them."""
        keepers = tuple(each for each in owners if each in self._paces and each != node)
        if keepers:
            self._output.handed_over.append((keepers, node, keys))
        else:
            self._count_dropped(node, NO_OWNER, len(keys))

    def refuse(self, node: NodeId, keys: Sequence[bytes]) -> None:
        """Drop hints that did not fit into the mailbox, and mark their partitions."""
        self._mark(node, [partition_of(key, self._shift) for key in keys])
        self._count_dropped(node, MAILBOX, len(keys))

    def on_delivered(
        self, token: int, *, failure: int, took_s: float, keys: int, now: float
    ) -> NodeId | None:
        """Handle the outcome of a delivery.

        Args:
            token: the token of the `HintDelivery`.
            failure: a `FailureCode`; 0 if the peer acknowledged the batch.
            took_s: how long the delivery took.
            keys: how many keys were sent.
            now: the current time.

        Returns:
            The delivery's peer, or None if the delivery is no longer pending, as after a timeout.
        """
        node = next((each for each, batch in self._batches.items() if batch.token == token), None)
        if node is None:
            return None
        taken = self._batches.pop(node).taken
        pace = self._paces.get(node)
        if failure:
            self._output.counts.failed[node] += 1
            if failure in _PERMANENT_FAILURES:
                self._count_dropped(node, REFUSED, self._store.done(node, taken))
                self._mark(node, taken.hints)
            if pace is not None:
                pace.failed(now, FailureCode(failure).name.lower())
        else:
            self._on_acked(node, taken, keys)
            if pace is not None:
                pace.done(taken.count, took_s, now, self._store.count_of(node))
        self._check_drained(node)
        return node

    def _on_acked(self, node: NodeId, taken: HintBatch, keys: int) -> None:
        """Remove the hints of an acknowledged batch. `keys` is the number actually sent."""
        gone = max(0, taken.count - keys)  # hints whose records the table no longer holds
        done = self._store.done(node, taken)
        if gone:
            gone = min(gone, done)
            self._count_dropped(node, GONE, gone)
            self._mark(node, taken.hints)
        if done > gone:
            self._output.counts.replayed[node] += done - gone

    def not_begun(self, token: int, now: float) -> None:
        """Record a failure for a delivery that could not be started."""
        self.on_delivered(token, failure=FailureCode.OVERLOADED, took_s=0.0, keys=0, now=now)

    # ------------------------------------------------------------------ timers

    def tick(self, now: float) -> None:
        """Drop expired hints, fail overdue batches and continue the replay."""
        self._expire(now)
        self._fail_overdue_batches(now)
        self._replay(now)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is next due; None if no hints are held."""
        since = self._store.oldest_since
        if since is None:
            return None
        times = [since + self._ttl_s, *(batch.timer.due_at for batch in self._batches.values())]
        if len(self._batches) < PEERS_AT_ONCE:
            times += [self._paces[node].next_at for node in self._waiting()]
        return min(times)

    def _waiting(self) -> list[NodeId]:
        """Return the reachable peers that have hints and no batch in flight."""
        return [each for each in self._paces if each in self._store and each not in self._batches]

    def _expire(self, now: float) -> None:
        """Drop expired hints, one partition at a time."""
        expired = 0
        while expired < EXPIRED_MAX:
            oldest = min(self._store.oldest(), default=None)
            if oldest is None:
                break
            since, node, partition = oldest
            if since + self._ttl_s > now:
                break
            expired += self._drop(node, partition, EXPIRED, marks=True)

    def _fail_overdue_batches(self, now: float) -> None:
        for node, batch in list(self._batches.items()):
            if batch.timer.due_at <= now:
                del self._batches[node]
                self._output.counts.failed[node] += 1
                if node in self._paces:
                    self._paces[node].failed(now)

    def _replay(self, now: float) -> None:
        due = [node for node in self._waiting() if self._paces[node].next_at <= now]
        due.sort(key=lambda node: (self._paces[node].next_at, node))
        for node in due[: PEERS_AT_ONCE - len(self._batches)]:
            self._begin(node, now)

    def _begin(self, node: NodeId, now: float) -> None:
        taken = self._store.take(node, self._paces[node].window, BATCH_BYTES_MAX)
        token = self._ledger.new_token()
        timer = ResendTimer(now + DELIVERY_S + UNANSWERED_S)
        # Allow for the largest value, because only the replicator knows the current sizes.
        timer.allow(now, VALUE_BYTES_MAX)
        self._batches[node] = _Batch(token, taken, timer)
        ring = None if self._view is None else self._view.digest
        delivery = HintDelivery(token, node, taken.keys(), ring)
        self._output.deliveries.append(delivery)

    # ------------------------------------------------------------------ output

    def take_output(self) -> HintOutput:
        """Return and clear the actions collected since the last call."""
        output = self._output
        self._output = HintOutput()
        return output

    def _owners(self, partition: int) -> tuple[NodeId, ...]:
        """Return a partition's current and target owners; empty if no ring is known."""
        return () if self._view is None else self._view.rows[partition]

    def _drop(self, node: NodeId, partition: int, reason: str, *, marks: bool) -> int:
        count = self._store.drop(node, partition)
        self._count_dropped(node, reason, count)
        if marks:
            self._mark(node, (partition,))
        self._check_drained(node)
        return count

    def _mark(self, node: NodeId, partitions: Iterable[int]) -> None:
        """Mark partitions for anti-entropy to compare with a peer."""
        marks = dict.fromkeys(partitions)
        if marks:
            self._output.marks.setdefault(node, {}).update(marks)
            self._output.counts.marked += len(marks)

    def _count_dropped(self, node: NodeId, reason: str, count: int) -> None:
        self._output.counts.dropped_for[node, reason] += count

    def _check_drained(self, node: NodeId) -> None:
        if node not in self._store:
            self._output.drained = True

    # ------------------------------------------------------------------ status

    @property
    def count(self) -> int:
        """The number of hints held."""
        return self._store.count

    @property
    def size_bytes(self) -> int:
        """The estimated memory used by the hints."""
        return self._store.size_bytes

    def counts(self) -> dict[NodeId, int]:
        """Return the number of hints for each peer that has any."""
        return self._store.counts()

    def count_of(self, node: NodeId) -> int:
        """Return the number of hints for one peer."""
        return self._store.count_of(node)

    def is_drained(self, node: NodeId | None) -> bool:
        """Return whether no hints are left for a peer, or for any peer if `node` is None."""
        return not self._store.count if node is None else node not in self._store

    def oldest_age_s(self, now: float) -> float:
        """Return an upper bound on the age of the oldest hint; 0 if there is none."""
        since = self._store.oldest_since
        return 0.0 if since is None else max(0.0, now - since)

    def eta_s(self) -> float:
        """Estimate the seconds to replay all hints to reachable peers; 0 if done or unknown."""
        return max(
            (pace.eta_s(self.count_of(node)) for node, pace in self._paces.items()), default=0.0
        )

    def describe(self, now: float) -> StateSnapshot:
        """Describe the hints for each peer and their replay, the oldest first."""
        oldest = sorted(self._store.oldest())
        rows = (self._row(node, now - since, now) for since, node, _ in oldest)
        facts = {"hints": self.count, "memory_bytes": self.size_bytes}
        return StateSnapshot.of(facts, peers=StateTable.of(rows, len(oldest)))

    def _row(self, node: NodeId, age_s: float, now: float) -> dict[str, Field]:
        pace, is_sending = self._paces.get(node), node in self._batches
        if pace is None:
            replay = f"{RESUME_S:g} s after {node} is reachable again"
        elif pace.failure:
            replay = f"retrying after a failed batch ({pace.failure})"
        else:
            replay = "in progress" if is_sending or pace.hint_s else "about to begin"
        return {
            "peer": node,
            "hints": self.count_of(node),
            "oldest_s": age_s,
            "expires_in_s": max(0.0, self._ttl_s - age_s),
            "next_batch_in_s": max(0.0, pace.next_at - now) if pace else None,
            "done_in_s": pace.eta_s(self.count_of(node)) if pace and pace.hint_s else None,
            "replay": replay,
        }

    # ------------------------------------------------------------------ evidence

    def why_kept(self, node: NodeId) -> Evidence:
        """Return why a peer needs hints."""
        if node in self._paces:
            return Reason.UNACKNOWLEDGED.given()
        return Reason.AWAITS_RETURN.given(ttl_s=self._ttl_s)

    def why_failed(self, node: NodeId) -> Evidence:
        """Return why the last batch for a peer failed."""
        if (pace := self._paces.get(node)) is None:
            return Reason.UNREACHABLE.given()
        failure = pace.failure or "reconnected"  # a new connection has replaced the pace
        return Reason.DELIVERY_FAILED.given(failure=failure, left=self.count_of(node))

    def why_dropped(self, cause: str) -> Evidence:
        """Return the evidence for one of the causes in `HintCounts.dropped`."""
        if cause == EXPIRED:
            return Reason.HINTS_EXPIRED.given(ttl_s=self._ttl_s)
        if cause == MOVED:
            return Reason.OWNERS_CHANGED.given(epoch=self._view.epoch if self._view else None)
        if cause in _DROP_REASONS:
            return _DROP_REASONS[cause].given()
        return Reason.HINT_LIMIT.given(limit=self._limits.named(cause))
