"""Interprets the stalls, load and delays that nodes and clients measured around a call."""

import re
from collections.abc import Iterable
from typing import Final

from actors._calls.search import AROUND_S
from actors._calls.structure import CallEvent

MOST: Final = 0.5  # the fraction of a wait that a condition must cover to count as its cause
ALL: Final = 0.9  # counts as full coverage, allowing for clock skew
DELAYS: Final = {
    "disk": "its disk took up to {}",
    "journal": "its journal took up to {}",
    "stall": "it stalled for {} or more",
    "busy": "it was busy for {} or more",
    "fault": "injected faults took up to {}",
    "request": "requests took up to {} there",
}
WHOLE_MS_FROM_S: Final = 0.01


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
    """Queries the `Stall`, `Busy` and `Watched` notes among a call's holds."""

    def __init__(self, holds: Iterable[CallEvent]) -> None:
        self._notes: dict[tuple[str, str], list[CallEvent]] = {}
        for each in holds:
            self._notes.setdefault((each.place, each.record.type), []).append(each)

    def _during(self, place: str, name: str, begin_s: float, end_s: float) -> list[CallEvent]:
        notes = self._notes.get((place, name), ())
        return [each for each in notes if each.begin_s <= end_s and each.end_s >= begin_s]

    def busy(self, place: str, begin_s: float, end_s: float) -> str:
        """Describe a node that was busy for most of an interval; empty if it was not."""
        notes = self._during(place, "Busy", begin_s, end_s)
        busy_s = _covered_s(notes, begin_s, end_s)
        if busy_s <= MOST * (end_s - begin_s):
            return ""
        working = [each for each in notes if each.record.outcome == "working"]
        has_worked = _covered_s(working, begin_s, end_s) >= MOST * busy_s
        return "it was busy" if has_worked else "it waited for a core"

    def stalled(self, stall: CallEvent) -> str:
        """Describe a stall by its duration, or as load if the node was busy for most of it.

        Several timers may have measured the same stall, so the longest measurement is used.
        """
        span = stall.place, stall.begin_s, stall.end_s
        notes = [stall, *self._during(stall.place, "Stall", stall.begin_s, stall.end_s)]
        took_s = max(each.record.took for each in notes)
        return self.busy(*span) or DELAYS["stall"].format(milliseconds(took_s))

    def is_watched(self, place: str, begin_s: float, end_s: float) -> bool:
        """Whether a node was monitoring its own delays throughout an interval."""
        notes = self._during(place, "Watched", begin_s, end_s)
        return _covered_s(notes, begin_s, end_s) > ALL * (end_s - begin_s)

    def unseen_s(self, place: str, begin_s: float, end_s: float) -> float:
        """Return the longest stall that a node could have missed during an interval."""
        notes = self._during(place, "Watched", begin_s, end_s)
        unseen_ms = max((each.record.bytes for each in notes), default=0)
        return unseen_ms / 1000

    def stall_after(self, place: str, at_s: float, end_s: float) -> str:
        """Describe a stall from about `at_s` to about `end_s`; empty if there was none.

        A stall can begin before it is detected, so its record may start shortly after `at_s`.
        """
        for each in self._during(place, "Stall", at_s, at_s + self.unseen_s(place, at_s, end_s)):
            if abs(end_s - each.end_s) < MOST * each.record.took:
                return self.stalled(each)
        return ""

    def was_responsive(self, place: str, begin_s: float, end_s: float) -> bool:
        """Whether no stall or busy period at a place can explain a wait, even with clock skew."""
        around = begin_s - AROUND_S, end_s + AROUND_S
        notes = self._during(place, "Stall", *around) + self._during(place, "Busy", *around)
        longest_s = max((each.record.took for each in notes), default=0.0)
        return max(
            longest_s, self.unseen_s(place, begin_s, end_s), _covered_s(notes, begin_s, end_s)
        ) < MOST * (end_s - begin_s)

    def longest_delay(self, place: str, begin_s: float, end_s: float, *, of_requests: bool) -> str:
        """Describe a node's delay that is long enough to explain a wait; empty if there is none.

        With `of_requests`, slow requests that the node coordinated also count.
        """
        notes = self._during(place, "Watched", begin_s, end_s)
        outcomes = " ".join(each.record.outcome for each in notes)
        for name, text in DELAYS.items():
            delays_ms = re.findall(rf"\b{name}=(\d{{1,12}})", outcomes)
            took_s = max(map(int, delays_ms), default=0) / 1000
            if took_s >= MOST * (end_s - begin_s) and (of_requests or name != "request"):
                return text.format(milliseconds(took_s))
        return ""
