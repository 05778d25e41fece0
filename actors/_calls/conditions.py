"""Interprets the stalls, load and links that nodes and clients measured around a call."""

import re
from collections.abc import Iterable
from functools import cache
from typing import Final, NamedTuple

from actors._calls.intervals import Intervals
from actors._calls.search import AROUND_S
from actors._calls.structure import CallEvent
from actors._trace import TraceRecord
from actors._vocabulary import Cause, Vocabulary

MOST: Final = 0.5  # the fraction of a wait that a condition must cover to count as its cause
ALL: Final = 0.9  # counts as full coverage, allowing for clock skew
DELAYS: Final = {
    "stall": "it stalled for {} or more",
    "busy": "it was busy for {} or more",
    "fault": "injected faults took up to {}",
    "request": "requests took up to {} there",
}
WHOLE_MS_FROM_S: Final = 0.01


class Blame(NamedTuple):
    """What a call waited for at some moment, and why.

    `frame` is a frame that a fault dropped, and `fault` the outcome of the fault that `why` names.
    `through` is the work ahead of the call, if it was that work which waited.
    """

    cause: Cause
    places: tuple[str, ...]
    whom: str
    why: str = ""
    frame: CallEvent | None = None
    fault: str = ""
    is_location_only: bool = False
    through: str = ""

    @classmethod
    def on(cls, place: str, cause: Cause, why: str) -> "Blame":
        """Blame one node or client."""
        return cls(cause, (place,), place, why)

    @classmethod
    def somewhere(cls, place: str, where: str) -> "Blame":
        """Say where time passed for which no record shows a cause."""
        return cls(Cause.UNKNOWN, (place,), place, where, is_location_only=True)


def milliseconds(seconds: float) -> str:
    """Format a duration in milliseconds, with one decimal below 10 ms."""
    decimals = 0 if seconds >= WHOLE_MS_FROM_S else 1
    return f"{seconds * 1000:.{decimals}f} ms"


def _covered_s(notes: Iterable[CallEvent], begin_s: float, end_s: float) -> float:
    """Return how many seconds of an interval these notes cover."""
    covered_s = 0.0
    for each in sorted(notes, key=lambda each: each.begin_s):
        covered_s += max(0.0, min(end_s, each.end_s) - max(begin_s, each.begin_s))
        begin_s = max(begin_s, each.end_s)
    return covered_s


class PlaceConditions:
    """Queries the notes among a call's holds."""

    def __init__(self, holds: Iterable[CallEvent], vocabulary: Vocabulary) -> None:
        self._vocabulary = vocabulary
        self._holds = Intervals(holds)
        # All moments of a wait ask about the same period.
        self._during = cache(self._notes_during)
        self.busy = cache(self._busy)

    def at(self, place: str, at_s: float) -> list[CallEvent]:
        """Return a place's holds at a moment."""
        return [x for x in self._holds.during(at_s, at_s) if x.place == place and at_s < x.end_s]

    def _notes_during(self, place: str, name: str, begin_s: float, end_s: float) -> list[CallEvent]:
        holds = self._holds.during(begin_s, end_s)
        return [each for each in holds if each.place == place and each.record.type == name]

    def _busy(self, place: str, begin_s: float, end_s: float) -> Blame | None:
        """Blame a node if it was busy for most of an interval."""
        notes = self._during(place, "Busy", begin_s, end_s)
        busy_s = _covered_s(notes, begin_s, end_s)
        if busy_s <= MOST * (end_s - begin_s):
            return None
        working = [each for each in notes if each.record.outcome == "working"]
        has_worked = _covered_s(working, begin_s, end_s) >= MOST * busy_s
        return Blame.on(place, Cause.BUSY, "it was busy" if has_worked else "it waited for a core")

    def stalled(self, stall: CallEvent) -> Blame:
        """Describe a stall by its duration, or as load if the node was busy for most of it.

        Several timers may have measured the same stall, so the longest measurement is used.
        """
        span = stall.place, stall.begin_s, stall.end_s
        notes = [stall, *self._during(stall.place, "Stall", stall.begin_s, stall.end_s)]
        took_s = max(each.record.took for each in notes)
        why = DELAYS["stall"].format(milliseconds(took_s))
        return self.busy(*span) or Blame.on(stall.place, Cause.STALL, why)

    def is_watched(self, place: str, begin_s: float, end_s: float) -> bool:
        """Whether a node was monitoring its own delays throughout an interval."""
        notes = self._during(place, "Watched", begin_s, end_s)
        return _covered_s(notes, begin_s, end_s) > ALL * (end_s - begin_s)

    def unseen_s(self, place: str, begin_s: float, end_s: float) -> float:
        """Return the longest stall that a node could have missed during an interval."""
        notes = self._during(place, "Watched", begin_s, end_s)
        unseen_ms = max((each.record.bytes for each in notes), default=0)
        return unseen_ms / 1000

    def stall_after(self, place: str, at_s: float, end_s: float) -> Blame | None:
        """Blame a stall from about `at_s` to about `end_s`, if there was one.

        A stall can begin before it is detected, so its record may start shortly after `at_s`.
        """
        for each in self._during(place, "Stall", at_s, at_s + self.unseen_s(place, at_s, end_s)):
            if abs(end_s - each.end_s) < MOST * each.record.took:
                return self.stalled(each)
        return None

    def held_up_s(self, place: str, begin_s: float, end_s: float) -> float:
        """Return for how many seconds of an interval a place was known to be stalled or busy."""
        span = begin_s, end_s
        notes = self._during(place, "Stall", *span) + self._during(place, "Busy", *span)
        return _covered_s(notes, *span)

    def of_link(
        self, name: str, ends: tuple[str, str], begin_s: float, end_s: float
    ) -> list[TraceRecord]:
        """Return the notes of a type that the two ends of a link made about each other."""
        return [
            each.record
            for place, peer in (ends, ends[::-1])
            for each in self._during(place, name, begin_s, end_s)
            if each.record.outcome == peer
        ]

    def was_responsive(self, place: str, begin_s: float, end_s: float) -> bool:
        """Whether no recorded stall or busy period can explain a wait, even with clock skew."""
        around = begin_s - AROUND_S, end_s + AROUND_S
        notes = self._during(place, "Stall", *around) + self._during(place, "Busy", *around)
        longest_s = max((each.record.took for each in notes), default=0.0)
        return max(longest_s, self.held_up_s(place, begin_s, end_s)) < MOST * (end_s - begin_s)

    def longest_delay(self, place: str, begin_s: float, end_s: float, *, of_requests: bool) -> str:
        """Describe a node's delay that is long enough to explain a wait; empty if there is none.

        With `of_requests`, slow requests that the node coordinated also count.
        """
        resources = {x: f"its {x} took up to {{}}" for x in self._vocabulary.resource_waits}
        for name, text in (resources | DELAYS).items():
            # A sync is noted only when it ends, which may be after the caller has given up.
            is_sync = self._vocabulary.term(name).cause is Cause.DISK
            later_s = (end_s - begin_s) * MOST if is_sync else 0.0
            notes = self._during(place, "Watched", begin_s, end_s + later_s)
            outcomes = " ".join(each.record.outcome for each in notes)
            delays_ms = re.findall(rf"\b{re.escape(name)}=(\d{{1,12}})", outcomes)
            took_s = max(map(int, delays_ms), default=0) / 1000
            if took_s >= MOST * (end_s - begin_s) and (of_requests or name != "request"):
                return text.replace("{}", milliseconds(took_s))
        return ""
