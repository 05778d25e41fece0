"""The operations of one key, arranged for checkers: which set wrote a value, and what may end it.

A read of an absent key answers no version. A delete or an expiry can explain it, and this module
finds those that are possible:

* **Deletes.** A failed delete explains nothing. A completed one explains the absence of values
  whose versions are below its own; if its version is unknown, of any value.
* **Expiries.** A value may be absent from (invocation + ttl - clock error) on, and must be absent
  after (completion + ttl + clock error). A touch prolongs a time to live and never shortens it; a
  value without expiry keeps none. An expire sets the expiry or removes it. If its outcome is
  unknown, either may have taken effect at any time. A touch or expire that found a value, after the
  set completed, applies to later reads that share an owner with it: if it did not find this value,
  it found a newer one. So a certain expire replaces all expiries that were given before it began.
  One that found no value had no effect, unless the expiry that it gave had passed before it was
  answered.

A write that met a higher version was restamped, so its value may also be read under versions below
the acknowledged one. An expire gives the value that it found a higher version.

Versions of level LINEARIZABLE are above all others, until the key was absent for so long that all
owners have purged it: then its versions start again below them.

A record that only one owner had is lost when that owner is restarted empty. The history does not
show which node it was, so after any such restart nothing is expected of operations at ONE before
it.
"""

import bisect
import math
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import Final

import attrs

from chaos.checkers.levels import ONE_OWNER, meets, weight_of
from chaos.history.operations import LIFE, Action, Operation, OperationOutcome

CLOCK_ERROR_S: Final = 0.1
"""How early or late a value may expire, in seconds, if all clocks agree.

Expiries are whole milliseconds of a wall clock, and moments of the history come from a clock that
is never set. If the machine's wall clock is slewed, by 500 ppm at most, they drift apart by 0.1 s
in 200 s, which is longer than the life of nearly all values. A scenario that sets clocks wrong adds
the difference between the clock that was furthest ahead and the one furthest behind."""

UNKNOWN_STAMP: Final = "~"
"""Stands for an unknown version; as text it is above every version."""

FORGOTTEN_S: Final = 60.0
"""No key is purged sooner than this after it was deleted or has expired, in seconds."""

_BALLOT: Final = "8"
"""Versions from this text on are of level LINEARIZABLE."""


def is_of_register(stamp: str) -> bool:
    """Whether a version is of level LINEARIZABLE."""
    return stamp >= _BALLOT


def first_end_s(one: Operation, clock_error_s: float) -> float:
    """Return the earliest time at which the TTL that an operation gives can run out."""
    return math.inf if one.ttl_s is None else one.invoke_s + one.ttl_s - clock_error_s


def may_change_expiry(one: Operation, clock_error_s: float) -> bool:
    """Whether an operation may have found a value: it reports none if its own TTL has passed."""
    return one.found is not False or first_end_s(one, clock_error_s) <= one.complete_s


@attrs.define(eq=False)
class KeyHistory:
    """The operations of one key, in order of invocation."""

    key: str
    operations: Sequence[Operation]
    clock_error_s: float = CLOCK_ERROR_S
    restarts_s: Sequence[float] = ()
    """When nodes were restarted empty, in order."""
    sets: dict[str | None, Operation] = attrs.field(init=False)
    """Sets by the value that they wrote, whatever their outcome."""
    deletes: list[Operation] = attrs.field(init=False)
    """Deletes that may have taken effect."""
    touches: list[Operation] = attrs.field(init=False)
    """Touches and expires that may have changed an expiry."""
    _expires: list[Operation] = attrs.field(init=False)
    _possible_sets: list[Operation] = attrs.field(init=False)
    """Sets that may have taken effect, the last one first."""
    _highest_stamps: dict[int, str] = attrs.field(init=False)
    """By the number of a possible set, the highest version that its value can have had."""
    _mortal: list[Operation] = attrs.field(init=False)
    """Sets that may have taken effect and whose value may expire."""
    _absent_from_s: float = attrs.field(init=False)
    """The earliest time at which a value can have been deleted or have expired."""
    _deleted_from: list[float] = attrs.field(init=False)
    _deleted_up_to: list[str] = attrs.field(init=False)
    """For each delete, the highest version among the deletes invoked up to it."""

    def __attrs_post_init__(self) -> None:
        possible = [one for one in self.operations if one.outcome is not OperationOutcome.FAILED]
        self.sets = {one.value: one for one in self.operations if one.action is Action.SET}
        self.deletes = [one for one in possible if one.action is Action.DELETE]
        self.touches = [
            one
            for one in possible
            if one.action in LIFE and may_change_expiry(one, self.clock_error_s)
        ]
        self._expires = [one for one in self.touches if one.action is Action.EXPIRE]
        self._possible_sets = [one for one in reversed(possible) if one.action is Action.SET]
        has_expire_with_ttl = any(one.ttl_s is not None for one in self._expires)
        self._mortal = [
            one for one in self._possible_sets if has_expire_with_ttl or one.ttl_s is not None
        ]
        self._highest_stamps = self._highest_versions()
        self._deleted_from = [one.invoke_s for one in self.deletes]
        ends_s = (first_end_s(one, self.clock_error_s) for one in (*self._mortal, *self._expires))
        self._absent_from_s = min((*self._deleted_from, *ends_s), default=math.inf)
        stamps = (one.stamp or UNKNOWN_STAMP for one in self.deletes)
        self._deleted_up_to = list(accumulate(stamps, max))

    @property
    def is_mortal(self) -> bool:
        """Whether any value may expire."""
        return bool(self._mortal)

    def outlives(self, earlier: Operation, later: Operation) -> bool:
        """Whether a record that only one owner may have had survives until a later operation."""
        at = bisect.bisect_left(self.restarts_s, earlier.invoke_s)
        return at == len(self.restarts_s) or self.restarts_s[at] > later.complete_s

    def may_be_forgotten(self, earlier: Operation, later: Operation) -> bool:
        """Whether all owners may have purged the key between two operations."""
        is_long = later.complete_s - earlier.complete_s > FORGOTTEN_S
        return is_long and is_of_register(earlier.stamp) and self._absent_from_s < later.complete_s

    def highest_of(self, read: Operation) -> str:
        """Return the highest version that the value answered by a read can have had."""
        if read.stamp:
            return read.stamp
        write = self.sets.get(read.value)
        return (
            UNKNOWN_STAMP
            if write is None
            else self._highest_stamps.get(write.number, UNKNOWN_STAMP)
        )

    def may_be_deleted_above(self, stamp: str, read: Operation) -> bool:
        """Whether a read may have seen a delete above a version."""
        count = bisect.bisect_left(self._deleted_from, read.complete_s)
        return count > 0 and self._deleted_up_to[count - 1] > stamp

    def may_have_ended_above(self, stamp: str, read: Operation) -> bool:
        """Whether a read may have found no value because one above a version had expired."""
        return any(
            self._highest_stamps[write.number] > stamp and self.may_have_ended(write, read)
            for write in self._mortal
        )

    def may_have_ended(self, write: Operation, read: Operation) -> bool:
        """Whether the value of a set may have expired when a read was answered."""
        if write.invoke_s >= read.complete_s:
            return False
        first_s = min(first_s for first_s, _ in self._ends_s(write, read))
        return max(first_s, write.invoke_s) <= read.complete_s

    def must_have_ended(self, write: Operation, read: Operation) -> bool:
        """Whether the value of a set must have expired when a read was invoked."""
        if write.ttl_s is None and not self._expires:
            return False
        return read.invoke_s > max(last_s for _, last_s in self._ends_s(write, read))

    def sets_before(self, read: Operation) -> list[Operation]:
        """Return the sets that may have taken effect before a read was answered, last one first."""
        return [write for write in self._possible_sets if write.invoke_s < read.complete_s]

    def may_be_there(self, read: Operation, above: tuple[str, bool] = ("", False)) -> bool:
        """Whether a read or touch may have found a value of at least some version.

        Args:
            read: the operation.
            above: a version, and whether the value's own must lie strictly above it.
        """
        return any(
            (self._highest_stamps[write.number], False) >= above
            and not self.must_have_ended(write, read)
            for write in self.sets_before(read)
        )

    def _highest_versions(self) -> dict[int, str]:
        """Return the highest stamp that each set's value may have; an expire may have raised it."""
        highest = {one.number: one.stamp or UNKNOWN_STAMP for one in self._possible_sets}
        if not self._expires:
            return highest
        replaced_s = math.inf
        """When a newer write reached a majority: no expire that begins later finds the value."""
        stamped = [one for one in self.operations if one.is_write and one.stamp]
        for one in sorted(stamped, key=lambda write: write.stamp, reverse=True):
            renewing = (
                expire
                for expire in self._expires
                if one.invoke_s < expire.effect_end_s and expire.invoke_s < replaced_s
            )
            if one.number in highest and any(renewing):
                highest[one.number] = UNKNOWN_STAMP
            if weight_of(one) > ONE_OWNER:
                replaced_s = min(replaced_s, one.complete_s)
        return highest

    def _ends_s(self, write: Operation, read: Operation) -> Iterator[tuple[float, float]]:
        """Yield when the value of a set expired for a read, at the earliest and at the latest.

        One pair for each operation that may have been the last to set the expiry.
        """
        renewals = self._touches_of(write, read)
        expires = [one for one in renewals if one.action is Action.EXPIRE]
        touches = [one for one in renewals if one.action is Action.TOUCH]
        certain = {one.number for one in renewals if one.found and self._reaches(write, one, read)}
        certain_expires_s = (one.invoke_s for one in expires if one.number in certain)
        final_s = max(certain_expires_s, default=-math.inf)
        for one in (write, *expires):
            if one.effect_end_s < final_s:
                continue  # a later expire replaced this expiry
            first_s = first_end_s(one, self.clock_error_s)
            last_s = self._last_end_s(one)
            for touch in touches:
                if touch.effect_end_s > one.invoke_s:
                    last_s = max(last_s, self._last_end_s(touch))
                    if touch.number in certain and touch.invoke_s > one.effect_end_s:
                        first_s = max(first_s, first_end_s(touch, self.clock_error_s))
            yield first_s, last_s

    def _touches_of(self, write: Operation, read: Operation) -> list[Operation]:
        """Return touches and expires that may have met a set's value before a read was answered.

        If the read is itself a touch that found a value, it is left out: its own effect does not
        explain what it found.
        """
        return [
            touch
            for touch in self.touches
            if touch.invoke_s < read.complete_s
            and touch.effect_end_s > write.invoke_s
            and not (touch is read and read.found)
        ]

    def _reaches(self, write: Operation, touch: Operation, read: Operation) -> bool:
        """Whether a touch asked an owner of the write, and the read asked an owner of the touch.

        A near cache may have asked as long ago as its lease, unless its own session has touched.
        """
        is_own = (touch.host or touch.client) == (read.host or read.client)
        asked_s = read.invoke_s if is_own else min(read.invoke_s, read.complete_s - read.near_s)
        return (
            touch.outcome is OperationOutcome.OK
            and write.effect_end_s < touch.invoke_s
            and touch.complete_s < asked_s
            and self._meets(write, touch)
            and self._meets(touch, read)
        )

    def _meets(self, earlier: Operation, later: Operation) -> bool:
        is_alone = weight_of(earlier) == ONE_OWNER
        return meets(earlier, later) and (not is_alone or self.outlives(earlier, later))

    def _last_end_s(self, one: Operation) -> float:
        return math.inf if one.ttl_s is None else one.effect_end_s + one.ttl_s + self.clock_error_s


def histories(
    operations: Iterable[Operation],
    clock_error_s: float = CLOCK_ERROR_S,
    restarts_s: Sequence[float] = (),
) -> list[KeyHistory]:
    """Return the histories of all keys, in the order of their first use.

    Raises:
        ValueError: `operations` are not in order of invocation.
    """
    by_key: dict[str, list[Operation]] = {}
    last_s = -math.inf
    for operation in operations:
        if operation.invoke_s < last_s:
            raise ValueError(f"operation {operation.number} is listed after a later one")
        last_s = operation.invoke_s
        by_key.setdefault(operation.key, []).append(operation)
    return [KeyHistory(key, of_key, clock_error_s, restarts_s) for key, of_key in by_key.items()]
