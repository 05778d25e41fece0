"""Hinted handoff: keeps the writes that a peer missed, and replays them once it is reachable.

The idea is Dynamo's (DeCandia et al., SOSP 2007, section 4.6), with dirty keys in place of a log
(`store`) and a pace that yields to clients (`pace`). A hint is no acknowledgement: it counts
towards no quorum. A hint replayed late does no harm, since the record with the higher stamp wins.

No loss goes unnoticed. A hint is dropped if it does not fit, waits for too long, is refused by the
peer or can no longer be read. Then its partition is marked for a comparison of replicas, and the
loss is counted.

`on_...`, `set_view` and `tick` take events; `take_output` returns what to do; `wake_at` says when
`tick` is due. Other modules send the deliveries, resend them and watch their deadline.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

import attrs

from cluster.core.hint_queue.pace import WINDOW_MAX, ReplayPace
from cluster.core.hint_queue.store import HintBatch, HintLedger, HintLimits, HintStore
from cluster.core.messages.operations import FailureCode
from cluster.core.progress import ResendTimer
from cluster.core.ring.ring import RingView
from cluster.core.values import VALUE_BYTES_MAX, NodeId, partition_of, partition_shift

DELIVERY_S: Final = 2.0
"""How long a batch is resent."""

UNANSWERED_S: Final = 1.0
"""How much longer to wait for the outcome of a delivery; after that, none is reported."""

RESUME_S: Final = 0.2
"""Pause before the replay to a peer that has just become reachable."""

BATCH_BYTES_MAX: Final = 256 << 10
"""Approximate limit of the keys and records in one batch; more in one step would keep an event loop
busy."""

PEERS_AT_ONCE: Final = 4
"""Peers that get hints at the same time."""

EXPIRED_MAX: Final = 2_000
"""Approximate number of hints that one step drops because of their age."""

EXPIRED: Final = "expired"
REFUSED: Final = "refused"
MOVED: Final = "moved"
NO_OWNER: Final = "no_owner"
GONE: Final = "gone"
MAILBOX: Final = "mailbox"
CRASHED: Final = "crashed"
"""Reasons why hints are dropped, besides the limits of the store."""

_ALL_PEERS: Final = ""

_FOR_GOOD: Final = frozenset((FailureCode.INVALID, FailureCode.TOO_OLD))
"""Refusals that a peer would repeat for the same hints."""


@attrs.frozen
class HintDelivery:
    """Keys whose local records are to be sent to a peer.

    `HintedHandoff.on_delivered` takes the outcome.

    Attributes:
        token: number of this delivery.
        node: the peer.
        keys: the keys whose writes it missed.
        ring: digest of the ring by which the peer owns the keys; None if no ring is known.
    """

    token: int
    node: NodeId
    keys: list[bytes]
    ring: int | None = None


@attrs.define
class HintCounts:
    """Events since the last output: numbers of hints, by peer or by reason."""

    queued: Counter[NodeId] = attrs.field(factory=Counter)
    replayed: Counter[NodeId] = attrs.field(factory=Counter)
    failed: Counter[NodeId] = attrs.field(factory=Counter)
    """Failed batches."""
    dropped_for: Counter[tuple[NodeId, str]] = attrs.field(factory=Counter)
    """By peer and reason. The peer is empty if a crash has lost the hints of all."""
    marked: int = 0
    """Partitions that were marked; each time counts."""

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
        deliveries: deliveries to begin.
        handed_over: missed writes of which this node owns no replica: the owners that are to keep
            the hints, the peer that missed the writes, and the keys.
        marks: by peer, the partitions whose replicas are to be compared with it.
        drained: whether some peer has no hints left, so that code waiting for this should check.
        counts: increments of the metrics.
    """

    deliveries: list[HintDelivery] = attrs.field(factory=list)
    handed_over: list[tuple[tuple[NodeId, ...], NodeId, list[bytes]]] = attrs.field(factory=list)
    marks: dict[NodeId, dict[int, None]] = attrs.field(factory=dict)
    drained: bool = False
    counts: HintCounts = attrs.field(factory=HintCounts)


@attrs.define
class _Batch:
    """A batch on its way to a peer."""

    token: int
    taken: HintBatch
    timer: ResendTimer


class HintedHandoff:
    """The hints of one node; see the module. Times are seconds on the node's clock."""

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
            partitions: how many the ring has.
            limits: of the store.
            ledger: counts the hints, and outlives this object if its actor crashes.
            window_max: most hints in one batch.
        """
        self._node_id: Final = node_id
        self._partitions: Final = partitions
        self._shift: Final = partition_shift(partitions)
        self._ttl_s: Final = limits.ttl_s
        self._window_max: Final = window_max
        self._ledger: Final = ledger
        self._store: Final = HintStore(limits, ledger)
        self._view: RingView | None = None
        self._paces: dict[NodeId, ReplayPace] = {}
        """For each reachable peer, how fast hints are replayed to it."""
        self._keepers: set[NodeId] = set()
        """Reachable peers that keep hints for coordinators that own no replica."""
        self._batches: dict[NodeId, _Batch] = {}
        self._output = HintOutput()

    # ------------------------------------------------------------------ what happened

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

    def peer_up(self, node: NodeId, now: float, *, keeps_hints: bool = True) -> None:
        """Start the replay to a peer that is reachable now.

        It may be in another boot, for which the hints are just as valid.

        Args:
            node: the peer.
            now: the time.
            keeps_hints: whether it keeps hints for coordinators that own no replica.
        """
        self._paces[node] = ReplayPace(now + RESUME_S, self._window_max)
        if keeps_hints:
            self._keepers.add(node)

    def peer_progressed(self, node: NodeId, now: float) -> None:
        """Keep waiting for the batch of a peer while a large message makes progress."""
        if (batch := self._batches.get(node)) is not None:
            batch.timer.note_progress(now, DELIVERY_S + UNANSWERED_S)

    def peer_down(self, node: NodeId) -> None:
        """Stop the replay to a peer that is unreachable now."""
        self._paces.pop(node, None)
        self._keepers.discard(node)

    def on_missed(
        self,
        node: NodeId,
        keys: Sequence[bytes],
        records: Sequence[bytes],
        partitions: Sequence[int],
        now: float,
    ) -> None:
        """Keep hints for an owner that has not acknowledged completed writes.

        Hints are replayed from the local replica. If this node owns none, the other owners are to
        keep them.

        Args:
            node: the owner.
            keys: the keys of these writes.
            records: as they were written.
            partitions: partitions in which it missed more writes than could be listed.
            now: the time.
        """
        self._ledger.in_hand = node
        self._mark(node, partitions)
        before = self._store.count
        elsewhere: dict[tuple[NodeId, ...], list[bytes]] = {}
        for key, record in zip(keys, records, strict=True):
            partition = partition_of(key, self._shift)
            owners = self._owners(partition)
            if owners and node not in owners:  # no longer, or not yet in the known ring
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
        """Have other owners keep the hints for `node`; they are dropped if none can."""
        keepers = tuple(each for each in owners if each in self._keepers and each != node)
        if keepers:
            self._output.handed_over.append((keepers, node, keys))
        else:
            self._count_dropped(node, NO_OWNER, len(keys))

    def refuse(self, node: NodeId, keys: Sequence[bytes]) -> None:
        """Mark the partitions of missed writes that did not fit into the mailbox."""
        self._mark(node, [partition_of(key, self._shift) for key in keys])
        self._count_dropped(node, MAILBOX, len(keys))

    def on_delivered(
        self, token: int, *, failure: int, took_s: float, keys: int, now: float
    ) -> NodeId | None:
        """Register the outcome of a delivery.

        Args:
            token: number of the delivery.
            failure: a `FailureCode`; 0 if the peer acknowledged the batch.
            took_s: seconds that the delivery took.
            keys: how many keys were sent.
            now: the time.

        Returns:
            The peer, or None if the delivery was given up before.
        """
        node = next((each for each, batch in self._batches.items() if batch.token == token), None)
        if node is None:
            return None
        taken = self._batches.pop(node).taken
        pace = self._paces.get(node)
        if failure:
            self._output.counts.failed[node] += 1
            if failure in _FOR_GOOD:
                self._count_dropped(node, REFUSED, self._store.done(node, taken))
                self._mark(node, taken.hints)
            if pace is not None:
                pace.failed(now)
        else:
            self._on_acked(node, taken, keys)
            if pace is not None:
                pace.done(taken.count, took_s, now, self._store.count_of(node))
        self._look_if_drained(node)
        return node

    def _on_acked(self, node: NodeId, taken: HintBatch, keys: int) -> None:
        """Remove the hints of an acknowledged batch, of which `keys` many were sent."""
        gone = max(0, taken.count - keys)  # hints whose records the table no longer holds
        done = self._store.done(node, taken)
        if gone:
            gone = min(gone, done)
            self._count_dropped(node, GONE, gone)
            self._mark(node, taken.hints)
        if done > gone:
            self._output.counts.replayed[node] += done - gone

    def not_begun(self, token: int, now: float) -> None:
        """Register that a delivery could not be started."""
        self.on_delivered(token, failure=FailureCode.OVERLOADED, took_s=0.0, keys=0, now=now)

    # ------------------------------------------------------------------ time

    def tick(self, now: float) -> None:
        """Drop hints that are too old, and continue the replay."""
        self._expire(now)
        self._fail_overdue_batches(now)
        self._replay(now)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is due; None if it is not due before the next event."""
        since = self._store.oldest_since
        if since is None:
            return None
        times = [since + self._ttl_s, *(batch.timer.due_at for batch in self._batches.values())]
        if len(self._batches) < PEERS_AT_ONCE:
            times += [self._paces[node].next_at for node in self._waiting()]
        return min(times)

    def _waiting(self) -> list[NodeId]:
        """Reachable peers that have hints and no batch under way."""
        return [each for each in self._paces if each in self._store and each not in self._batches]

    def _expire(self, now: float) -> None:
        """Drop hints that are too old, partition by partition."""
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
        """Send the next batch to a peer."""
        taken = self._store.take(node, self._paces[node].window, BATCH_BYTES_MAX)
        token = self._ledger.new_token()
        timer = ResendTimer(now + DELIVERY_S + UNANSWERED_S)
        timer.allow(now, VALUE_BYTES_MAX)  # only the replicator knows the current values
        self._batches[node] = _Batch(token, taken, timer)
        ring = None if self._view is None else self._view.digest
        delivery = HintDelivery(token, node, taken.keys(), ring)
        self._output.deliveries.append(delivery)

    # ------------------------------------------------------------------ what is to be done

    def take_output(self) -> HintOutput:
        """Return and clear what there is to do since the last call."""
        output = self._output
        self._output = HintOutput()
        return output

    def _owners(self, partition: int) -> tuple[NodeId, ...]:
        """The current and target owners; none if no ring is known."""
        return () if self._view is None else self._view.rows[partition]

    def _drop(self, node: NodeId, partition: int, reason: str, *, marks: bool) -> int:
        count = self._store.drop(node, partition)
        self._count_dropped(node, reason, count)
        if marks:
            self._mark(node, (partition,))
        self._look_if_drained(node)
        return count

    def _mark(self, node: NodeId, partitions: Iterable[int]) -> None:
        """Mark partitions for a comparison of replicas with a peer."""
        marks = dict.fromkeys(partitions)
        if marks:
            self._output.marks.setdefault(node, {}).update(marks)
            self._output.counts.marked += len(marks)

    def _count_dropped(self, node: NodeId, reason: str, count: int) -> None:
        self._output.counts.dropped_for[node, reason] += count

    def _look_if_drained(self, node: NodeId) -> None:
        if node not in self._store:
            self._output.drained = True

    # ------------------------------------------------------------------ looking in

    @property
    def count(self) -> int:
        """How many hints are held."""
        return self._store.count

    @property
    def size_bytes(self) -> int:
        """Memory that the hints take."""
        return self._store.size_bytes

    def counts(self) -> dict[NodeId, int]:
        """How many hints there are for each peer that has missed something."""
        return self._store.counts()

    def count_of(self, node: NodeId) -> int:
        """How many hints there are for one peer."""
        return self._store.count_of(node)

    def is_drained(self, node: NodeId | None) -> bool:
        """Whether a peer has no hints left; for None, whether there are no hints at all."""
        return not self._store.count if node is None else node not in self._store

    def oldest_age_s(self, now: float) -> float:
        """Longest time in seconds that a hint may have waited; 0 if there is none."""
        since = self._store.oldest_since
        return 0.0 if since is None else max(0.0, now - since)

    def eta_s(self) -> float:
        """Seconds until the hints for reachable peers are replayed; 0 if that is unknown."""
        return max(
            (pace.eta_s(self.count_of(node)) for node, pace in self._paces.items()), default=0.0
        )
