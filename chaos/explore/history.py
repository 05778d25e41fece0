"""The operations of a schedule, and their judge. It sees values and the order of calls, no stamps.

Histories have a dozen operations, so the judge tries all orders (Wing and Gong, 1993).
"""

from collections.abc import Sequence
from math import inf
from typing import Final, Literal

import attrs

READS: Final = ("get", "touch", "expire")
WRITES: Final = ("set", "delete")
ATOMICS: Final = ("incr", "add", "replace", "remove")
"""`replace` and `remove` have the condition that the key holds an expected value."""


class Broken(AssertionError):
    """A promise is broken; `rule` names it in a few words that shrinking must keep."""

    def __init__(self, rule: str, detail: object = "") -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule: Final = rule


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

    @property
    def is_certain(self) -> bool:
        """Whether it has taken effect before its end. A write at ONE may do so later, or never."""
        return self.outcome == "ok" and self.level != "O"

    def apply(self, held: int | None) -> tuple[int | None, int | None]:
        """Return the value of the key after this operation, and the result."""
        kind, written = self.kind, self.value or None
        if kind in READS:
            return held, held if kind == "get" else held is not None
        if kind in WRITES:
            return written, None
        if kind == "incr":
            total = (held or 0) + self.value
            return total, total
        is_met = kind == "add" if held is None else kind != "add" and self.expected in (None, held)
        return written if is_met else held, is_met

    def __str__(self) -> str:
        has_result = self.outcome == "ok" and self.kind not in WRITES
        words = (
            self.caller,
            self.kind,
            self.key,
            self.value,
            self.expected and f"if {self.expected}",
        )
        told = self.result if has_result else f"{self.outcome} {self.error}".strip()
        return f"{' '.join(map(str, filter(None, words)))} at {self.level} -> {told}"


def has_order(operations: Sequence[KeyOperation]) -> bool:
    """Whether one order explains the operations of a key, given in the order of their calls."""
    steps = [
        (1 << at, each, each.ended if each.is_certain else inf)
        for at, each in enumerate(operations)
        if each.is_certain or (each.outcome != "failed" and each.kind not in READS)
    ]
    needed = sum(bit for bit, _, end in steps if end < inf)
    stack: list[tuple[int, int | None]] = [(0, None)]
    seen = set(stack)
    while stack:
        done, held = stack.pop()
        if done & needed == needed:
            return True
        first_end, tried = inf, set[object]()
        for bit, each, end in steps:
            if done & bit:
                continue
            if each.began > first_end:
                break
            first_end = min(first_end, end)
            after, result = each.apply(held)
            if end == inf:  # of equal operations that may never take effect, one is enough
                if after == held or (effect := (each.kind, each.value, each.expected)) in tried:
                    continue
                tried.add(effect)
            if (end == inf or result == each.result) and (state := (done | bit, after)) not in seen:
                seen.add(state)
                stack.append(state)
    return False


def judge(history: Sequence[KeyOperation]) -> None:
    """Raise `Broken` unless every key is linearizable."""
    for key in sorted({each.key for each in history}):
        operations = [each for each in history if each.key == key]
        if not has_order(operations):
            raise Broken("no order explains the results", "; ".join(map(str, operations)))
