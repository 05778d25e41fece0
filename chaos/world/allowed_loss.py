"""Models which acknowledged writes nodes with disks may lose, per docs/operating/disk.md.

A crashed node loses the writes of its last fsync interval, and all writes since its disk fell
behind. A node that loses its disk loses everything. A write may disappear only if a majority of its
owners have lost it or remain absent. The model uses only the injected faults, never what the nodes
actually saved. Times are seconds since the start of the run.
"""

import math
from collections.abc import Collection
from typing import Final

import attrs

from chaos.checkers.power_cuts import Doubt

CATCH_UP_S: Final = 2.5
"""Seconds that a journal may need to catch up once its disk works again. This covers the longest
retry delay and one flush.
"""


@attrs.define
class Stall:
    """A period in which a node cannot save writes, such as a pause or a disk fault."""

    from_s: float
    until_s: float = math.inf


@attrs.define
class MajorityCrash:
    """A moment at which a majority of some key's owners had lost writes and not yet recovered.

    Attributes:
        at_s: the time of the crash.
        majority: how many nodes make a majority.
        forgotten: for each node, the periods whose writes it has lost.
        recovering: the nodes in `forgotten` that are still recovering.
        over_s: when `recovering` fell below a majority. Later boots cannot report this loss.
    """

    at_s: float
    majority: int
    forgotten: dict[str, list[tuple[float, float]]]
    recovering: set[str]
    over_s: float = math.inf

    def from_s(self, away: Collection[str]) -> float:
        """Return the time of the earliest writes that a majority may have lost.

        The nodes in `away` count as having lost them too. If no writes qualify, return `at_s`.
        """
        starts = (start for spans in self.forgotten.values() for start, _ in spans)
        # A period that starts at -inf means a lost disk. A node that lost its disk does not help
        # the cluster continue without absent owners, so `away` does not count for such a period.
        lost = (at for at in starts if self._lack(at, away if math.isfinite(at) else ()))
        return min(lost, default=self.at_s)

    def _lack(self, at_s: float, away: Collection[str]) -> bool:
        """Whether a majority lacks the writes made just after `at_s`."""
        forgetful = {
            node
            for node, spans in self.forgotten.items()
            if any(start <= at_s < end for start, end in spans)
        }
        return bool(forgetful) and len(forgetful.union(away)) >= self.majority


class Forgetting:
    """Tracks the writes that each node may have lost."""

    def __init__(self, interval_s: float) -> None:
        """Start tracking nodes whose `--fsync-interval` is `interval_s`."""
        self._interval_s: Final = interval_s
        self._stalls: Final[dict[str, list[Stall]]] = {}
        self._forgotten: Final[dict[str, list[tuple[float, float]]]] = {}
        """For each node that has not yet recovered and saved, the periods whose writes it lost."""
        self._recovered_s: Final[dict[str, float]] = {}
        self.without_disk: Final[set[str]] = set()
        """The nodes that have lost a disk at any time."""
        self.crashes: Final[list[MajorityCrash]] = []

    def stall(self, node: str, now_s: float) -> Stall:
        """Record and return a stall that begins now. To end the stall, set its `until_s`."""
        stall = Stall(now_s)
        self._stalls.setdefault(node, []).append(stall)
        return stall

    def recovered(self, node: str, now_s: float) -> None:
        """Record that a node has recovered all its replicas."""
        self._recovered_s.setdefault(node, now_s)
        for crash in self.crashes:
            if node not in crash.recovering:
                continue
            crash.recovering.remove(node)
            if len(crash.recovering) < crash.majority:
                crash.over_s = min(crash.over_s, now_s)
                recovered_count = len(crash.forgotten) - len(crash.recovering)
                if recovered_count >= crash.majority:
                    self._leave_behind(crash)

    def _leave_behind(self, crash: MajorityCrash) -> None:
        """Stop counting the losses up to `crash` against the nodes that are still recovering.

        A majority has already recovered, and holds every write that survived the crash.
        """
        for node in crash.recovering.intersection(self._forgotten):
            spans = self._forgotten[node]
            spans[:] = [(start, end) for start, end in spans if end > crash.at_s]

    def _saved_s(self, node: str, now_s: float) -> float:
        """Return the time up to which a node's writes must be on its disk."""
        saved_s = now_s - self._interval_s
        for stall in sorted(self._stalls.get(node, ()), key=lambda each: -each.until_s):
            if stall.until_s + CATCH_UP_S > saved_s:
                saved_s = min(saved_s, stall.from_s - self._interval_s)
        return saved_s

    def ended(self, node: str, now_s: float, majority: int, *, is_clean: bool) -> None:
        """Record that a node crashed or was shut down."""
        is_stalled = any(each.until_s > now_s for each in self._stalls.get(node, ()))
        forgets = self._interval_s and (is_stalled or not is_clean)
        self._forget(node, self._saved_s(node, now_s) if forgets else now_s, now_s, majority)

    def lost_disk(self, node: str, now_s: float, majority: int) -> None:
        """Record that a node lost its disk, or had it replaced by an old snapshot."""
        self.without_disk.add(node)
        self._forget(node, -math.inf, now_s, majority)

    def _forget(self, node: str, from_s: float, now_s: float, majority: int) -> None:
        """Record that a node lost the writes made between `from_s` and `now_s`.

        Also record a `MajorityCrash` if at least `majority` nodes are now affected and any of them
        lost writes. A node stays affected until it has recovered its replicas and saved them.
        """
        for each, recovered_s in self._recovered_s.items():
            if self._saved_s(each, now_s) > recovered_s:
                self._forgotten.pop(each, None)
        self._recovered_s.pop(node, None)
        self._forgotten.setdefault(node, []).append((from_s, now_s))
        forgotten = {each: list(spans) for each, spans in self._forgotten.items()}
        has_forgotten = any(start < end for spans in forgotten.values() for start, end in spans)
        if has_forgotten and len(forgotten) >= majority:
            self.crashes.append(MajorityCrash(now_s, majority, forgotten, set(forgotten)))

    def doubt(self, crash: MajorityCrash, away: Collection[str] = ()) -> Doubt:
        """Return the period whose writes may be lost, if the cluster continued without `away`."""
        from_s = crash.from_s(away)
        stalls = (stall for of_node in self._stalls.values() for stall in of_node)
        is_late = any(
            stall.from_s < crash.at_s and stall.until_s + CATCH_UP_S > from_s for stall in stalls
        )
        return Doubt(from_s, crash.at_s, is_late)
