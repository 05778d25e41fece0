"""The operations of a schedule, and their judge. It sees values and times, no stamps.

Histories have a dozen operations, so the judge tries all orders (Wing and Gong, 1993). A time to
live begins at some moment of its call. Times are milliseconds of the true clock.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from math import inf
from typing import Final, Literal, NamedTuple

import attrs

READS: Final = ("get", "touch", "expire")
WRITES: Final = ("set", "delete")
ATOMICS: Final = ("incr", "add", "replace", "remove")
"""`replace` and `remove` have the condition that the key holds an expected value."""

VARIANTS: Final = {
    "update": "replace",
    "renew": "replace",
    "release": "remove",
    "DEL": "remove",
    "EXPIRE": "expire",
    "INCR": "incr",
    "KEEPTTL": "set",
    "claim": "get",
    "store": "replace",
    "abandon": "remove",
    "fill": "add",
}
"""Further calls, and what they do to a value. Those in capitals are Redis commands."""

KINDS: Final = (*READS, *WRITES, *ATOMICS, *(kind for kind in VARIANTS if kind != "fill"))
"""The calls that searches draw. Fills are left to scripts, since concurrent ones have no order."""

_KEEPING_EXPIRY: Final = ("incr", "update", "INCR", "KEEPTTL")
_WRITING_STATE: Final = ("incr", "add", "replace", "update", "renew", "INCR")


class Broken(AssertionError):
    """A promise is broken; `rule` names it in a few words that shrinking must keep."""

    def __init__(self, rule: str, detail: object = "") -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule: Final = rule


class KeyState(NamedTuple):
    """The value of a key, expired or not, and the times between which it expires."""

    value: int | None = None
    earliest_ms: float = inf
    latest_ms: float = inf
    missed_ms: float = 0
    """When the last operation began that has found this value expired."""
    claims: frozenset["KeyOperation"] = frozenset()
    """The `claim` operations since the last write or delete."""
    is_state: bool = False
    """Whether a conditional or modifying call has written the key since it was last absent."""


class ClockError(NamedTuple):
    """How much too early and too late a value may expire, since clocks differ or were set."""

    early_ms: float = 0
    late_ms: float = 0


_ABSENT: Final = KeyState()
_EXACT: Final = ClockError()


@attrs.define(eq=False)
class KeyOperation:
    """One key of one call. `began` and `ended` are numbers that order all calls and answers."""

    caller: str
    kind: str
    key: str
    level: str
    """The first letter of the consistency level."""
    began: int
    value: int = 0
    expected: int | None = None
    """The value that a condition names; None: any value."""
    ended: float = inf
    outcome: Literal["open", "ok", "unknown", "failed"] = "open"
    result: int | None = None
    """The value that was read or summed up, or whether the key was there or was changed."""
    error: str = ""
    stamp: bytes = b""
    """The stamp that the answer named; for invariants and guidance only."""
    ttl_ms: int = 0
    """The time to live that it gives; 0: no expiry."""
    began_ms: float = 0
    ended_ms: float = inf
    """No node looks at its clock for this operation later."""
    expires_ms: float | None = None
    """The expiry of the value that a `get` has returned; infinite if it has none."""
    fence: "KeyOperation | None" = None
    """A later operation after which this one, whose outcome is unknown, cannot take effect."""
    claim: "KeyOperation | None" = None
    """For `store` and `abandon`: the operation since which the key must be unchanged."""
    token: bytes = b""
    """For `claim`: the stamp by which they name it in their condition. The judge ignores it."""
    is_eviction: bool = False
    """For `delete`: whether it stands for an eviction, which cannot remove state."""

    @property
    def action(self) -> str:
        """What it does to a value: one of `READS`, `WRITES` and `ATOMICS`."""
        return VARIANTS.get(self.kind, self.kind)

    @property
    def is_certain(self) -> bool:
        """Whether it has taken effect before its end. A write at ONE may do so later, or never."""
        return self.outcome == "ok" and self.level != "O"

    @property
    def is_look(self) -> bool:
        """Whether its answer shows that it has changed nothing."""
        if not self.is_certain or self.action in WRITES or self.kind in ("DEL", "claim"):
            return False
        return self.kind == "get" or not self.result

    def apply(self, held: int | None) -> tuple[int | None, int | None]:
        """Return the value of the key after this operation, and the result."""
        kind = self.action
        written = self.value or None
        if kind in READS:
            return held, held if kind == "get" else held is not None
        if kind in WRITES:
            return written, None
        if kind == "incr":
            total = (held or 0) + self.value
            return total, total
        if kind == "add":
            is_met = held is None
        else:
            is_met = held is not None and self.expected in (None, held)
        return written if is_met else held, is_met

    def states_after(self, state: KeyState, error: ClockError) -> Iterator[KeyState]:
        """Yield each state that it may leave; none if this state cannot explain its result."""
        if self.is_eviction and state.is_state:
            return
        findings: list[int | None] = []
        if state.value is not None and self._may_find_alive(state, error):
            findings.append(state.value)
        if state.value is None or state.earliest_ms - error.early_ms < self.ended_ms:
            findings.append(None)
        for found in findings:
            if self.claim is not None:
                yield from self._after_load(state, found)
            elif not self.is_certain or self.apply(found)[1] == self.result:
                yield self._after_finding(state, found)

    def _after_finding(self, state: KeyState, found: int | None) -> KeyState:
        value, result = self.apply(found)
        has_expired = found != state.value
        visible = _ABSENT if has_expired else state
        if self.kind == "claim":
            return visible._replace(claims=visible.claims | {self})
        if self.action in READS and found is not None:
            return self._with_new_expiry(state)._replace(
                claims=state.claims, is_state=state.is_state
            )
        if self.action in WRITES or self.kind == "DEL" or result:
            return self._written(value, visible)
        if not has_expired:
            return state
        if self.action == "remove" and self.expected in (None, state.value):
            return _ABSENT  # neither a slower clock nor a late renewal may bring it back
        missed_ms = max(state.missed_ms, self.began_ms)
        return state._replace(missed_ms=missed_ms) if self.is_certain else state

    def _after_load(self, state: KeyState, found: int | None) -> Iterator[KeyState]:
        """Yield the state after `store` or `abandon`. Only an absent key has to let them pass."""
        is_unchanged = self.claim in state.claims and found == state.value
        if self.result or not self.is_certain:
            if is_unchanged:
                yield self._with_own_expiry(self.value or None)
        elif not is_unchanged or found is not None:  # a new expiry may have changed the stamp
            yield state

    def _may_find_alive(self, state: KeyState, error: ClockError) -> bool:
        latest_ms = state.latest_ms + error.late_ms
        if self.began_ms >= latest_ms:
            return False
        # Below LINEARIZABLE, a new expiry is written some time after the value was read.
        may_restore = self.kind in ("touch", "expire") and self.level != "L"
        if state.missed_ms >= latest_ms and not may_restore:
            return False
        if self.expires_ms is None:
            return True
        return state.earliest_ms - error.late_ms <= self.expires_ms <= latest_ms

    def _with_own_expiry(self, value: int | None) -> KeyState:
        if value is None or not self.ttl_ms:
            return KeyState(value)
        return KeyState(value, self.began_ms + self.ttl_ms, self.ended_ms + self.ttl_ms)

    def _with_new_expiry(self, found: KeyState) -> KeyState:
        if self.action == "get":
            return found
        own = self._with_own_expiry(found.value)
        if self.action == "expire":
            return own
        earliest_ms = max(found.earliest_ms, own.earliest_ms)
        return KeyState(found.value, earliest_ms, max(found.latest_ms, own.latest_ms))

    def _written(self, value: int | None, found: KeyState) -> KeyState:
        is_state = value is not None and (found.is_state or self.kind in _WRITING_STATE)
        if self.kind in _KEEPING_EXPIRY and found.value is not None:
            return KeyState(value, found.earliest_ms, found.latest_ms, is_state=is_state)
        return self._with_own_expiry(value)._replace(is_state=is_state)

    def __str__(self) -> str:
        has_result = self.outcome == "ok" and self.action not in WRITES
        words = (
            self.caller,
            self.kind,
            self.key,
            self.value,
            self.expected and f"if {self.expected}",
            self.ttl_ms and f"for {self.ttl_ms} ms",
        )
        told = self.result if has_result else f"{self.outcome} {self.error}".strip()
        if self.expires_ms is not None and self.expires_ms < inf:
            told = f"{told} for {self.expires_ms - self.ended_ms:.0f} ms"
        return f"{' '.join(map(str, filter(None, words)))} at {self.level} -> {told}"


def has_order(operations: Sequence[KeyOperation], error: ClockError = _EXACT) -> bool:
    """Whether one order explains the operations of a key, given in the order of their calls.

    Orders with fewer uncertain operations come first. An order that needs more of them to reach the
    same state is dropped.
    """
    steps = [e for e in operations if e.is_certain or (e.outcome != "failed" and e.action != "get")]
    bits: dict[KeyOperation | None, int] = {each: 1 << at for at, each in enumerate(steps)}
    needed = sum(bits[each] for each in steps if each.is_certain)
    mere_looks = {each for each in steps if each.is_look} - {each.fence for each in steps}
    stack = deque([(0, _ABSENT)])
    seen: dict[tuple[int, KeyState], list[int]] = {}
    while stack:
        done, held = stack.pop()
        if done & needed == needed:
            return True
        ways = seen.setdefault((done & needed, held), [])
        if any(way & done == way for way in ways):
            continue
        ways.append(done)
        ready = _ready([e for e in steps if not done & (bits[e] | bits.get(e.fence, 0))])
        moves = [(each, after) for each in ready for after in each.states_after(held, error)]
        # A look that fits now need not be tried later.
        looks = [(e, after) for e, after in moves if after == held and e in mere_looks]
        tried = set[object]()
        for each, after in looks[:1] or reversed(moves):
            call = each.kind, each.is_eviction, each.value, each.expected
            effect = call, each.began_ms, each.fence, after
            if each.is_certain:
                stack.append((done | bits[each], after))
            elif after != held and effect not in tried:  # of equal ones, one is enough
                tried.add(effect)
                stack.appendleft((done | bits[each], after))
    return False


def _ready(remaining: Sequence[KeyOperation]) -> list[KeyOperation]:
    """Return the operations that began before any certain one of these had ended."""
    first_end = min(each.ended for each in remaining if each.is_certain)
    return [each for each in remaining if each.began <= first_end]


def judge(history: Sequence[KeyOperation], error: ClockError) -> None:
    """Raise `Broken` unless every key is linearizable."""
    for key in sorted({each.key for each in history}):
        operations = [each for each in history if each.key == key]
        if not has_order(operations, error):
            raise Broken("no order explains the results", "; ".join(map(str, operations)))
