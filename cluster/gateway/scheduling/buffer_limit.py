"""One budget for the bytes that a node keeps for its clients, whatever their port.

Some bytes can wait for room (`keeping`): a large message is received, and a large answer encoded,
once there is room for the whole of it. These take half of the budget at most, and share it as a
`SharedCapacity`.

Other bytes cannot wait, such as the messages for a subscriber or the commands of a transaction. A
client holds them in a `Reservation`. Reservations may take all that is left. Beyond that, the
tenant that holds the most makes room: it loses its largest reservation. One that has stalled counts
many times.

Ordered databases keep to their parts of the budget by themselves (`redis.core.ordered.budget`).
What they use is not left for reservations.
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
"""Most bytes of things that can wait for room: the larger of this many, and this many values of the
largest size."""

BUDGET_BYTES_MAX: Final = 2 << 30
"""The budget of a node that has plenty of memory."""

REFERENCE_BYTES: Final = 160
"""Memory that each reservation of shared bytes takes beside them."""

STALLED_FACTOR: Final = 16
"""A reservation that has stalled counts this many times, by itself and for its tenant."""

STALLED_MESSAGES_BYTES: Final = 32 << 20
"""Most bytes of messages for a subscriber that has stalled, however much room the node has."""

SPARED_SHARE: Final = 8
"""Reservations may take this part of the budget even while pinned ones take all of it."""
ORDERED_EIGHTHS: Final = 3
"""They may take up to so many eighths more while ordered databases use that. These always work on
one large command, and its answer must not be lost for its own replicas."""

BUGGIFIED_RATE: Final = 0.01
"""How often a reservation that grows finds the budget used up, if buggify chooses that."""

_TRANSFER: Final = "transfer"
"""The kind of loss of something that had waited for its room."""

REMEDY: Final = "give the node more memory, or raise --client-memory-max"

LEAST_S: Final = 0.25
"""How long something is kept in any case."""
USUAL_S: Final = 5.0
USUAL_BYTES_PER_S: Final = 1 << 20
"""A client is slow after `USUAL_S`, and another second for each `USUAL_BYTES_PER_S` bytes. Others
then get the room even if they belong to the same tenant."""

LOOK_AGAIN_S: Final = 0.25
"""How often something that waits for room looks whether others have become slow."""
TURN_S: Final = 1.0
"""After this wait for room, newcomers of the same tenant no longer pass. Those of other tenants do
not either, if the tenant that waits has no room at all."""
WOKEN: Final = 8
"""How many of those that have waited for longest are looked at when room becomes free."""


@attrs.frozen(eq=False)
class Kept:
    """Something that is kept.

    Attributes:
        due: the time from which it makes room for any newcomer; see `SharedCapacity`.
        end: called if others get its room.
    """

    due: float
    end: Callable[[], None]


@attrs.define(eq=False)
class _Waiting:
    """Something that waits for room."""

    tenant: str
    since: float
    freed: trio.Event = attrs.field(factory=trio.Event)


class Held(enum.StrEnum):
    """What a reservation consists of."""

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
    """Bytes of one client that cannot wait for room. `KeptBytes.reservation` creates it.

    Attributes:
        size_bytes: how many there are, including those that it shares.
        is_pinned: whether the node works on them, so that their loss would free nothing.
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
        """Hold more bytes, at the cost of others if need be. Returns False if there is no room."""
        if self.kind is Held.TRANSACTION:  # in all others, progress makes a reservation smaller
            self.note_progress()
        self.add(size_bytes)
        if self._kept.make_room(self):
            return True
        self._own_bytes -= size_bytes
        self._count(-size_bytes, -size_bytes)
        return False

    def add(self, size_bytes: int) -> None:
        """Count bytes held already. The next reservation that grows makes room for them."""
        self._own_bytes += size_bytes
        self._count(size_bytes, size_bytes)

    def shrink(self, size_bytes: int) -> None:
        """Hold fewer bytes. A reservation that was cleared stays empty."""
        size_bytes = min(size_bytes, self._own_bytes)
        self._own_bytes -= size_bytes
        self._count(-size_bytes, -size_bytes)
        self.note_progress()

    def share(self, shared: SharedBytes) -> None:
        """Count bytes that other reservations may refer to as well; as `add`."""
        assert shared not in self._shared, "a reservation refers to them once"
        self._shared[shared] = None
        shared.holders += 1
        size_bytes = len(shared.data) + REFERENCE_BYTES
        self._count(size_bytes, size_bytes if shared.holders == 1 else REFERENCE_BYTES)

    def unshare(self, some: Iterable[SharedBytes]) -> None:
        """Hold these shared bytes no longer, as far as it still does."""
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
        """Hold nothing any more."""
        if self.size_bytes:
            self.unshare(list(self._shared))
            self.shrink(self._own_bytes)

    def note_progress(self) -> None:
        """Note that the client has not stalled."""
        self._progressed_at = trio.current_time()

    def has_stalled(self, now: float) -> bool:
        """Whether the client has made no progress for `USUAL_S`. Subscriptions need none."""
        return self.kind is not Held.SUBSCRIPTIONS and now >= self._progressed_at + USUAL_S

    @staticmethod
    def bytes_of(some: Collection["Reservation"]) -> int:
        """The memory that these reservations take together; what they share counts once."""
        shared = set[SharedBytes]().union(*(each._shared for each in some))  # noqa: SLF001
        own_bytes = sum(each._unshared_bytes() for each in some)  # noqa: SLF001
        return own_bytes + sum(len(each.data) for each in shared)

    def _unshared_bytes(self) -> int:
        return self._own_bytes + REFERENCE_BYTES * len(self._shared)

    @contextmanager
    def pinned(self) -> Iterator[None]:
        """Let no other reservation have its room during the block. It may still fail to grow."""
        self.is_pinned = True
        try:
            yield
        finally:
            self.is_pinned = False
            self.note_progress()

    def _count(self, more_bytes: int, more_in_budget: int) -> None:
        """Change its size, and the use of the budget, in which shared bytes count only once."""
        if not self.size_bytes:
            self.began_at = self._progressed_at = trio.current_time()
        self.size_bytes += more_bytes
        self._kept.count(self, more_in_budget)


class KeptBytes:
    """The bytes that one node keeps for clients; see the module.

    Args:
        value_bytes_max: the largest value.
        budget: returns the most bytes that may be kept now.
        buggify: see `Environment.buggify`.

    Attributes:
        waiting_max: most bytes of things that can wait for room, if the budget is large enough.
        losses: how often a client has lost a reservation or could not enlarge it, by kind.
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
        """What waits for room, oldest first."""
        self._reservations: Final[dict[Reservation, None]] = {}
        """Those that are not empty."""
        self._held_bytes = 0
        self._ordered_bytes = 0
        self.losses: Final = Counter[str]()

    def add_metrics(self, registry: Registry) -> None:
        """Publish the budget and its use in the metrics of a node."""
        registry.gauge(
            "hypercache_dist_client_memory_bytes",
            "Client memory: partial commands, transactions, subscriptions, unread replies and "
            "messages, and ordered databases' cached pages and large commands.",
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
        """How many bytes are kept now, without those of ordered databases."""
        return self._capacity.taken + self._held_bytes

    @property
    def used_bytes(self) -> int:
        """How much of the budget is used now."""
        return self._capacity.taken + self._held_bytes + self._ordered_bytes

    def note_ordered(self, size_bytes: int) -> None:
        """Count the bytes that ordered databases use from now on."""
        self._ordered_bytes = size_bytes

    @property
    def free_bytes(self) -> int:
        """How many more bytes can be kept without a loss for any client; negative: too many are."""
        return self.budget() - self.used_bytes

    def has_room(self, tenant: str, size_bytes: int) -> bool:
        """Whether something can be kept without a wait, and without an end for others."""
        has_turn = not self._waiting or self._has_turn(tenant)
        fits = self._capacity.taken + size_bytes <= self._capacity_bytes()
        return has_turn and fits and size_bytes <= self.free_bytes

    def enter(self, tenant: str, size_bytes: int, end: Callable[[], None]) -> Kept | None:
        """Keep bytes from now on, at the cost of others if need be; None if there is no room.

        `end` is called if others get their room later.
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
        """Keep something no longer."""
        self._capacity.leave(kept)
        self._wake()

    @asynccontextmanager
    async def keeping(
        self,
        tenant: str,
        size_bytes: int,
        on_loss: Callable[[trio.CancelScope], None] = trio.CancelScope.cancel,
    ) -> AsyncIterator[trio.CancelScope]:
        """Wait for room, and keep something during the block.

        If others get its room, `on_loss` is called with the scope of the block.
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
        """Whether a newcomer, or one that waits, need not let others go first; see `TURN_S`."""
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
            kind: what it consists of.
            tenant: returns the identity or address that its bytes count for.
            end: called if others get its room. It is empty by then, and its bytes are to be freed.
        """
        return Reservation(self, kind, tenant, end)

    def count(self, reservation: Reservation, more_bytes: int) -> None:
        """Note that a reservation has changed, and all of them together by this many bytes."""
        self._held_bytes += more_bytes
        if reservation.size_bytes:
            self._reservations[reservation] = None
        else:
            self._reservations.pop(reservation, None)

    def make_room(self, grown: Reservation) -> bool:
        """End other reservations until the budget is kept; False if the grown one is next."""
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
        """Look for stalled reservations until cancelled: else only new bytes end them."""
        while True:
            await trio.sleep(USUAL_S)
            self._drop_stalled()

    def _drop_stalled(self) -> None:
        """End stalled reservations that are too large, or for which the budget is now too small."""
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
        """Yield the reservations that make room for a tenant, while reservations cause the excess.

        The caller drops each one before it takes the next. Answers that are being read stay for
        their own tenant, which would only repeat the work. `grown` is the reservation that needs
        the room. With `spares`, reservations keep their least share of the budget.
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
            if loser.size_bytes:  # else it has ended with another reservation of its client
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
        """Hold answers that cannot be made again during the block.

        Args:
            tenant: the identity or network address that the bytes count for.
            scope: cancelled if others get their room.
        """
        reservation = self.reservation(Held.ANSWERS, lambda: tenant, scope.cancel)
        try:
            yield reservation
        finally:
            reservation.clear()


def _weight_of(some: Collection[Reservation], now: float) -> int:
    """How much the reservations of one tenant count when room has to be made."""
    stalled = [each for each in some if each.has_stalled(now)]
    return Reservation.bytes_of(some) + Reservation.bytes_of(stalled) * (STALLED_FACTOR - 1)
