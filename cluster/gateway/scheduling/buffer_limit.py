"""One memory budget for all the bytes that a node buffers for clients, across all ports.

A *transfer* can wait for room (`keeping`): a large message is received, or a large reply encoded,
only once there is room for all of it. Transfers use at most half of the budget, and share it
through a `SharedCapacity`.

Other bytes cannot wait, such as a subscriber's messages or a transaction's commands. A client holds
them in a `Reservation`, and reservations may use the rest of the budget. When it is exceeded, the
tenant that holds the most loses its largest reservation. Stalled reservations are weighted more.

Ordered databases enforce their own share of the budget (`redis.core.ordered.budget`). What they use
is not available to reservations, apart from the guaranteed minimum (`ORDERED_EIGHTHS`).
"""

import enum
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from itertools import islice
from typing import Final

import attrs
import trio

from cluster.core.scheduling.shared_capacity import SharedCapacity
from cluster.core.telemetry.metrics import Registry

KEPT_BYTES_MAX: Final = 64 << 20
KEPT_VALUES_MAX: Final = 64
"""Transfers are limited to the larger of this many bytes and this many maximum-size values."""

BUDGET_BYTES_MAX: Final = 2 << 30
"""The budget of a node that has plenty of memory."""

REFERENCE_BYTES: Final = 160
"""The memory overhead of each reservation's reference to shared bytes."""

STALLED_FACTOR: Final = 16
"""The weight of a stalled reservation, both on its own and in its tenant's total."""

STALLED_MESSAGES_BYTES: Final = 32 << 20
"""The maximum bytes queued for a stalled subscriber, however much memory is free."""

SPARED_SHARE: Final = 8
"""Reservations are guaranteed the budget divided by this, even if pinned ones use all of it."""
ORDERED_EIGHTHS: Final = 3
"""That guarantee grows by what ordered databases use, up to this many eighths of the budget. They
admit one large command even if it does not fit, and copies of it must not get its reply evicted.
"""

BUGGIFIED_RATE: Final = 0.01
"""The probability that buggify simulates an exhausted budget when a reservation grows."""

_TRANSFER: Final = "transfer"
"""The `losses` label for an evicted transfer."""

REMEDY: Final = "give the node more memory, or raise --client-memory-max"

LEAST_S: Final = 0.25
"""The minimum time for which a new transfer or reply is protected from eviction."""
USUAL_S: Final = 5.0
USUAL_BYTES_PER_S: Final = 1 << 20
"""A transfer is slow after `USUAL_S`, plus one second per `USUAL_BYTES_PER_S` bytes. It can then be
evicted even by transfers of the same tenant.
"""

LOOK_AGAIN_S: Final = 0.25
"""How often a waiting transfer checks whether others have become slow."""
TURN_S: Final = 1.0
"""Once a transfer has waited this long, new transfers of the same tenant cannot overtake it. Nor
can those of other tenants, if the waiting tenant has no transfer in progress.
"""
WOKEN: Final = 8
"""The number of longest-waiting transfers that are considered when memory is freed."""


@attrs.frozen(eq=False)
class Kept:
    """A transfer that holds part of the budget.

    Attributes:
        due: the time after which any new transfer may evict it; see `SharedCapacity`.
        end: called if it is evicted.
    """

    due: float
    end: Callable[[], None]


@attrs.define(eq=False)
class _Waiting:
    """A transfer that is waiting for room."""

    tenant: str
    since: float
    freed: trio.Event = attrs.field(factory=trio.Event)


class Held(enum.StrEnum):
    """The kind of data in a reservation."""

    ANSWERS = "answers"
    MESSAGES = "messages"
    PIPELINE = "pipeline"
    SUBSCRIPTIONS = "subscriptions"
    TRANSACTION = "transaction"


@attrs.define(eq=False)
class SharedBytes:
    """Bytes that several reservations refer to. The budget counts them once."""

    data: bytes
    holders: int = 0


class Reservation:
    """One client's buffered bytes that cannot wait for room. `KeptBytes.reservation` creates it.

    Attributes:
        size_bytes: its size, including shared bytes.
        is_pinned: whether the node is processing the bytes, so that eviction would free nothing.
        began_at: when it was last empty.
    """

    def __init__(
        self, kept: "KeptBytes", kind: Held, tenant: Callable[[], str], end: Callable[[], None]
    ) -> None:
        self._kept: Final = kept
        self.kind: Final = kind
        self.tenant: Final = tenant
        self.end: Final = end
        self.size_bytes = 0
        self.is_pinned = False
        self._own_bytes = 0
        self._shared: Final[dict[SharedBytes, None]] = {}
        self.began_at = 0.0
        self._progressed_at = 0.0

    def grow(self, size_bytes: int) -> bool:
        """Reserve more bytes, evicting others if necessary. Return False if there is no room."""
        if self.kind is Held.TRANSACTION:  # other kinds make progress by shrinking
            self.note_progress()
        self.add(size_bytes)
        if self._kept.make_room(self):
            return True
        self._own_bytes -= size_bytes
        self._count(-size_bytes, -size_bytes)
        return False

    def add(self, size_bytes: int) -> None:
        """Count bytes that are already in memory. The next `grow` makes room for them."""
        self._own_bytes += size_bytes
        self._count(size_bytes, size_bytes)

    def shrink(self, size_bytes: int) -> None:
        """Release bytes. A reservation that was cleared stays empty."""
        size_bytes = min(size_bytes, self._own_bytes)
        self._own_bytes -= size_bytes
        self._count(-size_bytes, -size_bytes)
        self.note_progress()

    def share(self, shared: SharedBytes) -> None:
        """Like `add`, but for bytes that other reservations may also refer to."""
        assert shared not in self._shared, "a reservation refers to them once"
        self._shared[shared] = None
        shared.holders += 1
        size_bytes = len(shared.data) + REFERENCE_BYTES
        self._count(size_bytes, size_bytes if shared.holders == 1 else REFERENCE_BYTES)

    def unshare(self, some: Iterable[SharedBytes]) -> None:
        """Release those of the shared byte strings that this reservation still holds."""
        size_bytes = freed_bytes = 0
        for shared in some:
            if shared in self._shared:
                del self._shared[shared]
                shared.holders -= 1
                size_bytes += len(shared.data) + REFERENCE_BYTES
                freed_bytes += REFERENCE_BYTES + (0 if shared.holders else len(shared.data))
        self._count(-size_bytes, -freed_bytes)
        self.note_progress()

    def clear(self) -> None:
        """Release all bytes."""
        if self.size_bytes:
            self.unshare(list(self._shared))
            self.shrink(self._own_bytes)

    def note_progress(self) -> None:
        """Record that the client has made progress, which resets the stall timer."""
        self._progressed_at = trio.current_time()

    def has_stalled(self, now: float) -> bool:
        """Whether the client has made no progress for `USUAL_S`. Subscriptions never stall."""
        return self.kind is not Held.SUBSCRIPTIONS and now >= self._progressed_at + USUAL_S

    @staticmethod
    def bytes_of(some: Collection["Reservation"]) -> int:
        """Return the total memory of these reservations, counting shared bytes once."""
        shared = set[SharedBytes]().union(*(each._shared for each in some))  # noqa: SLF001
        own_bytes = sum(each._unshared_bytes() for each in some)  # noqa: SLF001
        return own_bytes + sum(len(each.data) for each in shared)

    def _unshared_bytes(self) -> int:
        return self._own_bytes + REFERENCE_BYTES * len(self._shared)

    @contextmanager
    def pinned(self) -> Iterator[None]:
        """Protect the reservation from eviction during the block. It may still fail to grow."""
        self.is_pinned = True
        try:
            yield
        finally:
            self.is_pinned = False
            self.note_progress()

    def _count(self, more_bytes: int, more_in_budget: int) -> None:
        """Adjust the reservation's size and the budget usage, which counts shared bytes once."""
        if not self.size_bytes:
            self.began_at = self._progressed_at = trio.current_time()
        self.size_bytes += more_bytes
        self._kept.count(self, more_in_budget)


class KeptBytes:
    """The budget for one node's client buffers; see the module docstring.

    Args:
        value_bytes_max: the maximum value size.
        budget: returns the current budget in bytes.
        buggify: see `Environment.buggify`.

    Attributes:
        waiting_max: the maximum total size of transfers, if the budget is large enough.
        losses: the number of evictions and failed attempts to grow, by kind.
    """

    def __init__(
        self,
        value_bytes_max: int,
        budget: Callable[[], int] = lambda: BUDGET_BYTES_MAX,
        buggify: Callable[[str, float], bool] = lambda _site, _rate: False,
    ) -> None:
        self.budget = budget
        self._buggify: Final = buggify
        self.waiting_max = max(KEPT_BYTES_MAX, KEPT_VALUES_MAX * value_bytes_max)
        self._capacity: Final = SharedCapacity[Kept](
            self.waiting_max, due=lambda kept: kept.due, end=self._end, least_s=LEAST_S
        )
        self._waiting: Final[dict[_Waiting, None]] = {}
        """The transfers that are waiting for room, oldest first."""
        self._reservations: Final[dict[Reservation, None]] = {}
        """The non-empty reservations."""
        self._held_bytes = 0
        self._ordered_bytes = 0
        self.losses: Final = Counter[str]()

    def add_metrics(self, registry: Registry) -> None:
        """Register metrics for the budget and its use."""
        registry.gauge(
            "hypercache_dist_client_memory_bytes",
            "Client memory: partial commands, transactions, subscriptions, unread replies and "
            "messages, and ordered databases' large commands.",
        ).follow(lambda: self.used_bytes)
        registry.gauge(
            "hypercache_dist_client_memory_limit_bytes", "Current client memory budget."
        ).follow(self.budget)
        losses = registry.counter(
            "hypercache_dist_client_memory_losses_total",
            "Rejections and disconnects caused by the client memory budget.",
            ("kind",),
        )
        for kind in (*map(str, Held), _TRANSFER):
            losses.follow(partial(self.losses.__getitem__, kind), kind)

    @property
    def size(self) -> int:
        """The bytes currently buffered, excluding those of ordered databases."""
        return self._capacity.taken + self._held_bytes

    @property
    def used_bytes(self) -> int:
        """How much of the budget is used now."""
        return self._capacity.taken + self._held_bytes + self._ordered_bytes

    def note_ordered(self, size_bytes: int) -> None:
        """Record how many bytes ordered databases currently use."""
        self._ordered_bytes = size_bytes

    @property
    def free_bytes(self) -> int:
        """The unused part of the budget. It is negative if the budget is exceeded."""
        return self.budget() - self.used_bytes

    def has_room(self, tenant: str, size_bytes: int) -> bool:
        """Whether a transfer of this size can start without waiting or evicting others."""
        has_turn = not self._waiting or self._has_turn(tenant)
        fits = self._capacity.taken + size_bytes <= self._capacity_bytes()
        return has_turn and fits and size_bytes <= self.free_bytes

    def enter(self, tenant: str, size_bytes: int, end: Callable[[], None]) -> Kept | None:
        """Start a transfer, evicting others if necessary. Return None if there is no room.

        `end` is called if this transfer is evicted later.
        """
        now = trio.current_time()
        kept = Kept(now + USUAL_S + size_bytes / USUAL_BYTES_PER_S, end)
        self._capacity.size = self._capacity_bytes()
        if not self._capacity.enter(tenant, kept, now, size_bytes):
            return None
        losers = self._losers(tenant)
        while self.free_bytes < 0 and (loser := next(losers, None)) is not None:
            self._drop(loser)
        return kept

    def _capacity_bytes(self) -> int:
        return min(self.waiting_max, self.budget() // 2)

    def _end(self, kept: Kept) -> None:
        self.losses[_TRANSFER] += 1
        kept.end()

    def leave(self, kept: Kept) -> None:
        """Finish a transfer and release its bytes."""
        self._capacity.leave(kept)
        self._wake()

    @asynccontextmanager
    async def keeping(
        self,
        tenant: str,
        size_bytes: int,
        on_loss: Callable[[trio.CancelScope], None] = trio.CancelScope.cancel,
    ) -> AsyncIterator[trio.CancelScope]:
        """Wait for room, and hold `size_bytes` for a transfer during the block.

        If the transfer is evicted, `on_loss` is called with the block's cancel scope.
        """
        with trio.CancelScope() as scope:
            end = partial(on_loss, scope)
            kept = self.enter(tenant, size_bytes, end) if self._has_turn(tenant) else None
            if kept is None:
                kept = await self._wait(tenant, size_bytes, end)
            self._wake()  # there may be room for more
            try:
                yield scope
            finally:
                self.leave(kept)

    async def _wait(self, tenant: str, size_bytes: int, end: Callable[[], None]) -> Kept:
        own = _Waiting(tenant, trio.current_time())
        self._waiting[own] = None
        try:
            while True:
                with trio.move_on_after(LOOK_AGAIN_S):
                    await own.freed.wait()
                own.freed = trio.Event()
                if self._has_turn(tenant, own):
                    kept = self.enter(tenant, size_bytes, end)
                    if kept is not None:
                        return kept
        finally:
            del self._waiting[own]

    def _wake(self) -> None:
        for each in islice(self._waiting, WOKEN):
            each.freed.set()

    def _has_turn(self, tenant: str, own: _Waiting | None = None) -> bool:
        """Whether a new or waiting transfer may go ahead of the other waiters; see `TURN_S`."""
        overdue_if_since = trio.current_time() - TURN_S
        for other in islice(self._waiting, WOKEN):
            if other is own or other.since > overdue_if_since:
                return True
            if other.tenant == tenant or not self._capacity.has(other.tenant):
                return False
        return True

    # ------------------------------------------------------------------ reservations

    def reservation(
        self, kind: Held, tenant: Callable[[], str], end: Callable[[], None]
    ) -> Reservation:
        """Create an empty reservation.

        Args:
            kind: the kind of data that it holds.
            tenant: returns the identity or address that its bytes are charged to.
            end: called if it is evicted. It is already cleared, and `end` must free the data.
        """
        return Reservation(self, kind, tenant, end)

    def count(self, reservation: Reservation, more_bytes: int) -> None:
        """Record that a reservation has changed the total usage by `more_bytes`."""
        self._held_bytes += more_bytes
        if reservation.size_bytes:
            self._reservations[reservation] = None
        else:
            self._reservations.pop(reservation, None)

    def make_room(self, grown: Reservation) -> bool:
        """Evict reservations to meet the budget. Return False if `grown` would be evicted next."""
        feigns_shortage = self._buggify("clients_run_out_of_memory", BUGGIFIED_RATE)
        if not feigns_shortage and self.free_bytes >= 0:
            return True
        for loser in self._losers(grown.tenant(), grown, spares=not feigns_shortage):
            if loser is grown:
                self.losses[grown.kind] += 1
                return False
            self._drop(loser)
            if self.free_bytes >= 0:
                break
        return True

    async def watch_stalled(self) -> None:
        """Periodically evict stalled reservations. Otherwise, only new bytes trigger eviction."""
        while True:
            await trio.sleep(USUAL_S)
            self._drop_stalled()

    def _drop_stalled(self) -> None:
        """Evict stalled reservations that are too large, or that no longer fit in the budget."""
        now = trio.current_time()
        stalled = [
            each for each in self._reservations if not each.is_pinned and each.has_stalled(now)
        ]
        for each in sorted(stalled, key=lambda each: each.size_bytes, reverse=True):
            is_large = each.kind is Held.MESSAGES and each.size_bytes > STALLED_MESSAGES_BYTES
            if is_large or (each.size_bytes and self.free_bytes < 0):
                self._drop(each)

    def _losers(
        self, tenant: str, grown: Reservation | None = None, *, spares: bool = True
    ) -> Iterator[Reservation]:
        """Yield the reservations to evict for a tenant, in order.

        The caller must drop each one before taking the next. A tenant's replies that are still
        being read are not evicted for that same tenant, which would only repeat the work. `grown`
        is the reservation that needs the room. With `spares`, reservations keep their guaranteed
        share.
        """
        now = trio.current_time()
        pinned = {each for each in self._reservations if each.is_pinned and each is not grown}
        spared_bytes = (
            Reservation.bytes_of(pinned) + self._least_for_reservations() if spares else 0
        )
        if self._held_bytes <= spared_bytes:
            return
        by_tenant = defaultdict[str, list[Reservation]](list)
        for each in self._reservations:
            if each not in pinned:
                by_tenant[each.tenant()].append(each)

        def may_lose(each: Reservation) -> bool:
            if each is grown or each.kind is not Held.ANSWERS or each.has_stalled(now):
                return True
            return each.tenant() != tenant and now >= each.began_at + LEAST_S

        def factor(each: Reservation) -> int:
            return STALLED_FACTOR if each.has_stalled(now) else 1

        def weight(each: Reservation) -> int:
            return each.size_bytes * factor(each)

        weights = {name: _weight_of(some, now) for name, some in by_tenant.items()}
        lightest_first = {
            name: sorted(filter(may_lose, reversed(some)), key=weight)
            for name, some in by_tenant.items()
        }
        while self._held_bytes > spared_bytes and any(lightest_first.values()):
            heaviest = max(
                filter(lightest_first.__getitem__, lightest_first), key=weights.__getitem__
            )
            loser = lightest_first[heaviest].pop()
            if loser.size_bytes:  # an earlier eviction may have closed its client
                loser_factor = factor(loser)
                before_bytes = self._held_bytes
                yield loser
                weights[heaviest] -= (before_bytes - self._held_bytes) * loser_factor

    def _least_for_reservations(self) -> int:
        budget = self.budget()
        return budget // SPARED_SHARE + min(self._ordered_bytes, budget * ORDERED_EIGHTHS // 8)

    def _drop(self, reservation: Reservation) -> None:
        self.losses[reservation.kind] += 1
        reservation.clear()
        reservation.end()

    @contextmanager
    def making(self, tenant: str, scope: trio.CancelScope) -> Iterator[Reservation]:
        """Provide a reservation during the block for replies that cannot be regenerated.

        Args:
            tenant: the identity or network address that the bytes are charged to.
            scope: cancelled if the reservation is evicted.
        """
        reservation = self.reservation(Held.ANSWERS, lambda: tenant, scope.cancel)
        try:
            yield reservation
        finally:
            reservation.clear()


def _weight_of(some: Collection[Reservation], now: float) -> int:
    """Return the eviction weight of one tenant's reservations."""
    stalled = [each for each in some if each.has_stalled(now)]
    return Reservation.bytes_of(some) + Reservation.bytes_of(stalled) * (STALLED_FACTOR - 1)
