"""The space that a database takes in the store: unused pages, and whether there is room for more.

A page is removed only once a commit has shown that nothing will ever refer to it again. That stays
true, so this outlives the leaders of its node. Pages that a leader could not remove, or that it
wrote after it was replaced, are found by a **sweep**: a list of all pages, which the leader then
compares with its tree.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from math import inf
from typing import Final

from cluster.redis.core.ordered.budget import LARGE_WORK_BYTES
from cluster.redis.core.ordered.runtime.flows import Flow
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.storing import DatabaseStore, StoreFailedError
from cluster.redis.core.ordered.tree import PageId

REMOVE_AFTER_S: Final = 1.0
"""Unused pages stay this long. So they are removed in few requests, and an owner whose copy of the
register is a little behind still has a whole database if all others lose their memory."""
UNUSED_MAX: Final = 1_000_000
"""Most keys that wait to be removed; further ones are left to a sweep."""
UNUSED_FEW: Final = 1_000
"""While more wait, upkeep that can wait replaces no further pages."""
SWEEP_SOON_S: Final = 10.0
ROOM_S: Final = 1.0
"""How often the leader of a full database looks for room."""
FULL_SWEEP_S: Final = 5.0
"""It also sweeps after this time, and then after twice as long each time. An owner that has missed
the removal of pages brings them back if the others have evicted the markers of that."""


class DatabaseSpace:
    """See the module.

    Attributes:
        is_full: whether the owners had no room when they were last asked.
        reserve_bytes: by how much workers may still let the tree grow then.
        listed: the keys of all pages, while they wait for the leader; else None.
    """

    def __init__(self, scheduler: FlowScheduler, host: OrderedHost, store: DatabaseStore) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._store: Final = store
        self._unused: Final = deque[tuple[float, bytes]]()
        """When to remove which key, the earliest first."""
        self._sweep_at = inf
        self._is_leading = False
        self.is_full = False
        self.reserve_bytes = 0
        self.listed: Sequence[bytes] | None = None
        for flow in (self._remove(), self._list(), self._look_for_room()):
            scheduler.start(flow)

    def begin(self) -> None:
        """This node has taken over."""
        self._is_leading = True
        self.sweep_soon()

    def end(self) -> None:
        """It leads no longer."""
        self._is_leading = False

    @property
    def has_few_unused(self) -> bool:
        """See `UNUSED_FEW`."""
        return len(self._unused) < UNUSED_FEW

    def note_room(self, has_room: bool, tail_bytes: int) -> None:
        """Take the answer of the owners. A tail from before they were full takes no reserve."""
        most = self._host.budget.reserve_bytes() + tail_bytes
        self.reserve_bytes = min(self.reserve_bytes, most) if self.is_full else most
        self.is_full = not has_room

    def ask_for_room(self) -> Flow[None]:
        """Learn whether the owners are still full. Only a leader asks, so `is_full` may be old."""
        try:
            self.is_full = not (yield from self._store.has_room())
        except StoreFailedError as error:
            self._host.outbox.log("warning", f"the room for pages is unknown: {error}")

    def has_reserve(self, size_bytes: int) -> bool:
        """Whether a worker's transaction may use the reserve. A large one has to fit into it."""
        return self.reserve_bytes > (size_bytes if size_bytes >= LARGE_WORK_BYTES else 0)

    def sweep_soon(self, within_s: float = SWEEP_SOON_S) -> None:
        """Note that there may be unused pages that nobody knows of."""
        self._sweep_at = min(self._sweep_at, self._scheduler.now + within_s)
        self._scheduler.nudge()

    def add_pages(self, pages: Iterable[PageId]) -> None:
        """Remove these pages."""
        self.add_keys([key for each in pages for key in self._store.keys_of(each)])

    def add_keys(self, keys: Sequence[bytes]) -> None:
        """Remove these keys."""
        if len(self._unused) >= UNUSED_MAX:
            self.sweep_soon()
        elif keys:
            self._unused.extend([(self._scheduler.now + REMOVE_AFTER_S, key) for key in keys])
            self._scheduler.nudge()

    def _remove(self) -> Flow[None]:
        """Remove the keys of unused pages from the store when their time has come."""
        unused = self._unused
        while True:
            if not unused or unused[0][0] > self._scheduler.now:
                yield unused[0][0] if unused else inf
                continue
            keys = list[bytes]()
            while unused and unused[0][0] <= self._scheduler.now:
                keys.append(unused.popleft()[1])
            try:
                yield from self._store.remove(keys)
            except StoreFailedError as error:  # the leader finds them again
                self._host.outbox.log("warning", f"unused pages cannot be removed now: {error}")
                self.sweep_soon()
            yield from self._scheduler.sleep(REMOVE_AFTER_S)

    def _list(self) -> Flow[None]:
        """While this node leads, put the keys of all pages into `listed` for each sweep."""
        while True:
            if not self._is_leading or self._sweep_at > self._scheduler.now:
                yield self._sweep_at if self._is_leading else inf
                continue
            self._sweep_at = self._scheduler.now + self._host.limits.sweep_s
            try:
                self.listed = yield from self._store.listed()
            except StoreFailedError as error:
                self._host.outbox.log("warning", f"unused pages cannot be listed now: {error}")
                self.sweep_soon()

    def _look_for_room(self) -> Flow[None]:
        """While this node leads a full database, ask for room, and sweep ever more rarely."""
        sweep_s, sweep_at = FULL_SWEEP_S, inf
        while True:
            if not (self.is_full and self._is_leading):
                sweep_s, sweep_at = FULL_SWEEP_S, inf
                yield inf
                continue
            if sweep_at <= self._scheduler.now:
                sweep_s, sweep_at = 2 * sweep_s, inf
                self.sweep_soon(0.0)
            sweep_at = min(sweep_at, self._scheduler.now + sweep_s)
            yield from self._scheduler.sleep(ROOM_S)
            yield from self.ask_for_room()
