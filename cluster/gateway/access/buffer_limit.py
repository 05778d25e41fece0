"""Limits the bytes that a node keeps for clients until they send or take the rest.

These are parts of large messages, and large answers that a client has not taken yet. They share one
`SharedCapacity`: the party that has the most makes room for others. A large message is received,
and a large answer encoded, once there is room for the whole of it.

Answers that cannot be made again, such as those to a transaction, do not wait for that room. They
have more room of their own, and clients are disconnected if it is not enough.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from itertools import islice
from typing import Final

import attrs
import trio

from cluster.core.identity.shared_capacity import SharedCapacity

KEPT_BYTES_MAX: Final = 64 << 20
KEPT_VALUES_MAX: Final = 64
"""Most bytes that a node keeps: the larger of this many, and this many values of the largest
size."""

MADE_FACTOR: Final = 4
"""How many times as much room there is for answers that cannot be made again."""

LEAST_S: Final = 0.25
"""How long something is kept in any case."""
USUAL_S: Final = 5.0
USUAL_BYTES_PER_S: Final = 1 << 20
"""A client is slow after `USUAL_S`, and another second for each `USUAL_BYTES_PER_S` bytes. Others
then get the room even if they belong to the same party."""

LOOK_AGAIN_S: Final = 0.25
"""How often something that waits for room looks whether others have become slow."""
TURN_S: Final = 1.0
"""After this wait for room, newcomers of the same party no longer pass. Those of other parties do
not either, if the party that waits has no room at all."""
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

    party: str
    since: float
    freed: trio.Event = attrs.field(factory=trio.Event)


def _capacity_of(size: int) -> SharedCapacity[Kept]:
    return SharedCapacity(
        size, due=lambda kept: kept.due, end=lambda kept: kept.end(), least_s=LEAST_S
    )


def _kept(size_bytes: int, end: Callable[[], None], now: float) -> Kept:
    return Kept(now + USUAL_S + size_bytes / USUAL_BYTES_PER_S, end)


class KeptBytes:
    """The bytes that one node keeps for clients; see the module.

    Args:
        value_bytes_max: the largest value.
    """

    def __init__(self, value_bytes_max: int) -> None:
        size = max(KEPT_BYTES_MAX, KEPT_VALUES_MAX * value_bytes_max)
        self._capacity: Final = _capacity_of(size)
        self._made: Final = _capacity_of(MADE_FACTOR * size)
        """For answers that cannot be made again."""
        self._waiting: Final[dict[_Waiting, None]] = {}
        """What waits for room, oldest first."""

    @property
    def size(self) -> int:
        """How many bytes are kept now."""
        return self._capacity.taken

    def has_room(self, party: str, size_bytes: int) -> bool:
        """Whether something can be kept without a wait, and without an end for others."""
        has_turn = not self._waiting or self._has_turn(party)
        return has_turn and self._capacity.taken + size_bytes <= self._capacity.size

    def enter(self, party: str, size_bytes: int, end: Callable[[], None]) -> Kept | None:
        """Keep something from now on; returns None if there is no room."""
        now = trio.current_time()
        kept = _kept(size_bytes, end, now)
        return kept if self._capacity.enter(party, kept, now, size_bytes) else None

    def leave(self, kept: Kept) -> None:
        """Keep something no longer."""
        self._capacity.leave(kept)
        self._wake()

    @asynccontextmanager
    async def keeping(self, party: str, size_bytes: int) -> AsyncIterator[trio.CancelScope]:
        """Wait for room, and keep something during the block.

        The block is cancelled if others get its room.
        """
        with trio.CancelScope() as scope:
            kept = self.enter(party, size_bytes, scope.cancel) if self._has_turn(party) else None
            if kept is None:
                kept = await self._wait(party, size_bytes, scope)
            self._wake()  # there may be room for more
            try:
                yield scope
            finally:
                self.leave(kept)

    async def _wait(self, party: str, size_bytes: int, scope: trio.CancelScope) -> Kept:
        own = _Waiting(party, trio.current_time())
        self._waiting[own] = None
        try:
            while True:
                with trio.move_on_after(LOOK_AGAIN_S):
                    await own.freed.wait()
                own.freed = trio.Event()
                if self._has_turn(party, own):
                    kept = self.enter(party, size_bytes, scope.cancel)
                    if kept is not None:
                        return kept
        finally:
            del self._waiting[own]

    def _wake(self) -> None:
        for each in islice(self._waiting, WOKEN):
            each.freed.set()

    def _has_turn(self, party: str, own: _Waiting | None = None) -> bool:
        """Whether a newcomer, or one that waits, need not let others go first; see `TURN_S`."""
        until = trio.current_time() - TURN_S
        for other in islice(self._waiting, WOKEN):
            if other is own or other.since > until:
                return True
            if other.party == party or not self._capacity.has(other.party):
                return False
        return True

    @contextmanager
    def making(self, party: str, scope: trio.CancelScope) -> Iterator[Callable[[int], bool]]:
        """Keep answers that cannot be made again during the block.

        Args:
            party: the identity or network address that the bytes count for; see `SharedCapacity`.
            scope: cancelled if others get their room.

        Yields:
            A function that keeps this many more bytes, and returns whether there is room for them.
        """
        capacity, all_kept = self._made, list[Kept]()

        def keep(size_bytes: int) -> bool:
            now = trio.current_time()
            kept = _kept(size_bytes, scope.cancel, now)
            all_kept.append(kept)
            return capacity.enter(party, kept, now, size_bytes)

        try:
            yield keep
        finally:
            for kept in all_kept:
                capacity.leave(kept)
