"""Finds a file's clock correction, and words the warnings about clocks.

A node learns that its clock is wrong only after it has written the header and some records. It then
adds a `Clock` note, whose correction applies to the whole file. The note may be anywhere, so it is
found by its bytes, which is a hundred times faster than decoding the records.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

import msgpack

from actors._errors import TraceFormatError
from actors._fields import CLOCK, ClockCheck

SCAN_BYTES: Final = 1 << 20
CORRECTION_MAX_MS: Final = 10**13
_REST_BYTES: Final = 32  # enough for the note's last two fields
# The fields from `chain_id` to `took`. These bytes are invalid UTF-8, so no key contains them.
_NOTE: Final = re.compile(re.escape(b"".join(map(msgpack.packb, (0, CLOCK, 0, 0.0, 0.0)))))
_DOUBTS: Final = {
    "unchecked": "no comparison with other clocks was recorded",
    "disputed": "no majority of the clocks agreed",
    "stepped": "the cluster's time changed during the run",
}


def check_of(fields: Any, default: ClockCheck) -> ClockCheck:
    """Return a decoded state and correction, or `default` if they are invalid."""
    match fields:
        case (str(state), int(correction_ms)) if abs(correction_ms) < CORRECTION_MAX_MS:
            return ClockCheck(state, correction_ms)
    return default


def last_check(read: Callable[[int], bytes], check: ClockCheck) -> ClockCheck:
    """Return the last `Clock` note of a file, or `check` if it has none."""
    data = b""
    # The views report damage when they reach it.
    with suppress(TraceFormatError, ValueError, msgpack.UnpackException):
        while chunk := read(SCAN_BYTES):
            data = data[-2 * _REST_BYTES :] + chunk
            for found in _NOTE.finditer(data):
                rest = msgpack.Unpacker()
                rest.feed(data[found.end() : found.end() + _REST_BYTES])
                check = check_of((next(rest, None), next(rest, None)), check)
    return check


def causal_shifts(
    trips: Collection[tuple[tuple[float, str], tuple[float, str]]], least_s: float
) -> defaultdict[str, float]:
    """Return the smallest offset for each clock with which every trip takes at least `least_s`.

    A trip is the time and place of a cause, and those of its effect.
    """
    shifts = defaultdict(float, {place: 0.0 for trip in trips for _, place in trip})
    for _ in range(len(shifts)):  # one pass per place propagates an offset along any path
        for (sent_s, source), (arrived_s, target) in trips:
            if source != target:
                shifts[target] = max(shifts[target], sent_s + shifts[source] + least_s - arrived_s)
    return shifts


def clock_warnings(checks: Iterable[tuple[str, ClockCheck]]) -> Iterator[str]:
    """Yield a warning for each node whose times were corrected, or may not fit the others'."""
    distinct = sorted(set(checks))
    for node, (state, correction_ms) in distinct:
        if correction_ms and state == "disputed":  # this clock may well be the right one
            shift = f"{correction_ms / 1000:+.1f} s"
            yield f"the times of {node} are shifted by {shift}, to match the earliest clock"
        elif correction_ms:
            direction = "behind" if correction_ms > 0 else "ahead"
            error = f"{abs(correction_ms) / 1000:.1f} s {direction}"
            yield f"the clock of {node} was {error}: its times are corrected"
    if len({node for node, _ in distinct}) > 1:
        for state, doubt in _DOUBTS.items():
            if nodes := sorted({node for node, check in distinct if check.state == state}):
                yield f"the times of {', '.join(nodes)} may be off: {doubt}"
