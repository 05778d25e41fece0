"""Which acknowledged writes may be lost in a world with disks, by docs/operating/disk.md.

A node forgets the writes of the last interval when it crashes, and all writes since its disk fell
behind. It forgets everything if it loses its disk. A write may be lost only if a majority of its
owners has forgotten it or stays away. This follows from the faults of the world alone, whatever the
nodes have really saved. Times are seconds since the start of the run.
"""

import math
from collections.abc import Collection
from typing import Final

import attrs

from chaos.checkers.power_cuts import Doubt

CATCH_UP_S: Final = 2.5
"""How long a journal may take to catch up once its disk works again: its longest pause between two
attempts, and a turn."""


@attrs.define
class Stall:
    """A time in which a node cannot save: its disk is slow or fails, or the node does not run."""

    from_s: float
    until_s: float = math.inf


@attrs.define
class MajorityCrash:
    """A moment at which a majority of some owners had forgotten writes, and not recovered yet.

    Attributes:
        at_s: the moment.
        majority: how many nodes make a majority.
        forgotten: by node, the spans whose writes it has forgotten.
        recovering: those of these nodes that have not recovered since.
        over_s: when fewer than a majority of them were left; a loss is reported before that.
    """

    at_s: float
    majority: int
    forgotten: dict[str, list[tuple[float, float]]]
    recovering: set[str]
    over_s: float = math.inf

    def from_s(self, away: Collection[str]) -> float:
        """Return since when a majority has forgotten the same writes, or stays away."""
        starts = (start for spans in self.forgotten.values() for start, _ in spans)
        # A span from -inf is a lost disk. Nodes do not rely on such a node to go on without others,
        # so `away` does not count then.
        lost = (at for at in starts if self._lack(at, away if math.isfinite(at) else ()))
        return min(lost, default=self.at_s)

    def _lack(self, at_s: float, away: Collection[str]) -> bool:
        """Whether a majority lacks the writes just after this time."""
        forgetful = {
            node
            for node, spans in self.forgotten.items()
            if any(start <= at_s < end for start, end in spans)
        }
        return bool(forgetful) and len(forgetful.union(away)) >= self.majority


class Forgetting:
    """The writes that each node has forgotten; see the module."""

    def __init__(self, interval_s: float) -> None:
        """Start with nodes that have this `--fsync-interval`."""
        self._interval_s: Final = interval_s
        self._stalls: Final[dict[str, list[Stall]]] = {}
        self._forgotten: Final[dict[str, list[tuple[float, float]]]] = {}
        """By node that has not recovered since: the spans whose writes it has forgotten."""
        self._recovered_s: Final[dict[str, float]] = {}
        self.without_disk: Final[set[str]] = set()
        """The nodes that have lost a disk at any time."""
        self.crashes: Final[list[MajorityCrash]] = []

    def stall(self, node: str, now_s: float) -> Stall:
        """Note that a node cannot save from now on; set `until_s` when it can."""
        stall = Stall(now_s)
        self._stalls.setdefault(node, []).append(stall)
        return stall

    def recovered(self, node: str, now_s: float) -> None:
        """Note that a node has all its replicas."""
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
        """Drop the spans before a crash from the nodes that still recover from it.

        A majority has recovered, and has all that is left of the writes of these spans.
        """
        for node in crash.recovering.intersection(self._forgotten):
            spans = self._forgotten[node]
            spans[:] = [(start, end) for start, end in spans if end > crash.at_s]

    def _saved_s(self, node: str, now_s: float) -> float:
        """Return up to when the disk of a node has to have its writes."""
        saved_s = now_s - self._interval_s
        for stall in sorted(self._stalls.get(node, ()), key=lambda each: -each.until_s):
            if stall.until_s + CATCH_UP_S > saved_s:
                saved_s = min(saved_s, stall.from_s - self._interval_s)
        return saved_s

    def ended(self, node: str, now_s: float, majority: int, *, is_clean: bool) -> None:
        """Note that a node has crashed, or was shut down."""
        is_stalled = any(each.until_s > now_s for each in self._stalls.get(node, ()))
        forgets = self._interval_s and (is_stalled or not is_clean)
        self._forget(node, self._saved_s(node, now_s) if forgets else now_s, now_s, majority)

    def lost_disk(self, node: str, now_s: float, majority: int) -> None:
        """Note that a node has lost its disk, or got an old copy of it."""
        self.without_disk.add(node)
        self._forget(node, -math.inf, now_s, majority)

    def _forget(self, node: str, from_s: float, now_s: float, majority: int) -> None:
        """Note the span that a node has forgotten, and a crash if a majority is affected now.

        Nodes that have recovered and saved since are no longer counted.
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
        """Return the writes that a crash may have cost, if the others went on without `away`."""
        from_s = crash.from_s(away)
        stalls = (stall for of_node in self._stalls.values() for stall in of_node)
        is_late = any(
            stall.from_s < crash.at_s and stall.until_s + CATCH_UP_S > from_s for stall in stalls
        )
        return Doubt(from_s, crash.at_s, is_late)
