"""Linearizability of one key: is there an order of its operations that explains every answer?

Each operation must take effect at one moment between its invocation and its completion. A read
answers the last write; an add, replace, delete or increment reads and writes in that one moment.
Three ways to decide that:

* **Counters** that are only read and incremented, and never expire, have one possible order (see
  `counters`).
* **Zones** (see `zones`) decide it where every value is written once and nothing is deleted. On
  other keys, they only prove violations: two zones that contradict each other are wrong there, too.
* **Search** (see `linear_search`) for the rest: keys that become absent again, answers that only
  show what a key does *not* hold, and incremented keys that are also set or deleted. The search has
  a budget. Beyond it the answer is "undecided", which is reported, and never a pass.

A write whose outcome is unknown may take effect at any time, or never. An unknown read proves
nothing. A failed operation did not happen.

**Expiry** is part of the order (see `held` and `steps`): a value goes neither early nor late, by
the last time to live that the order gives it.

**Levels in any mix.** QUORUM, ALL and LINEARIZABLE count alike. A write at ONE may take effect at
any time, or never; a read at ONE proves nothing. No write takes effect twice. The order follows
from values and the times of calls alone: stamps have no say in it.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from chaos.checkers.key_history import CLOCK_ERROR_S
from chaos.checkers.levels import ONE_OWNER, share_of
from chaos.checkers.linearizable import counters
from chaos.checkers.linearizable.linear_search import BUDGET, SearchVerdict, search
from chaos.checkers.linearizable.minimal_contradiction import minimal_contradiction
from chaos.checkers.linearizable.steps import SearchStep, steps_of
from chaos.checkers.linearizable.zones import Contradiction, Zones
from chaos.checkers.phrases import done
from chaos.history.counter_values import origin_of
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.violation import LINEARIZABLE, Violation

_OPERATIONS_SHOWN: Final = 8


def check(
    operations: Iterable[Operation],
    *,
    clock_error_s: float = CLOCK_ERROR_S,
    budget: int = BUDGET,
) -> list[Violation]:
    """Return a violation for each key whose operations no order explains, or is found to explain.

    Args:
        operations: operations on any keys, in order of invocation.
        clock_error_s: largest difference between the clocks of two nodes, in seconds.
        budget: states that a search may visit for one key before it gives up.
    """
    by_key: dict[str, list[Operation]] = {}
    for operation in operations:
        by_key.setdefault(operation.key, []).append(operation)
    found = []
    for key, of_key in by_key.items():
        if _is_only_counted(of_key):
            found.append(_of_counter(key, of_key, budget))
        else:
            found.append(_of_register(key, steps_of(of_key, clock_error_s), budget))
    return [violation for violation in found if violation is not None]


def _is_only_counted(operations: Sequence[Operation]) -> bool:
    kinds = {one.action for one in operations if one.outcome is not OperationOutcome.FAILED}
    can_expire = any(one.ttl_s is not None for one in operations)
    return Action.INCR in kinds and kinds <= {Action.GET, Action.INCR} and not can_expire


def _of_counter(key: str, operations: Sequence[Operation], budget: int) -> Violation | None:
    counted = [
        one
        for one in operations
        if one.outcome is OperationOutcome.OK
        or (one.outcome is OperationOutcome.UNKNOWN and one.action is Action.INCR)
        if share_of(one) > ONE_OWNER
    ]
    try:
        return _as_violation(counters.contradiction(counted, budget))
    except counters.Undecided:
        text = f"undecided: {budget} ways to count the unknown increments were not enough."
        return Violation(LINEARIZABLE, text, key, undecided=True)


def _of_register(key: str, steps: Sequence[SearchStep], budget: int) -> Violation | None:
    if not any(step.operation.action is Action.INCR for step in steps):  # sums have no writer
        zones = Zones(steps)
        contradiction = zones.contradiction()
        if contradiction is not None or zones.is_exact:
            return _as_violation(contradiction)
    verdict = search(steps, budget)
    if verdict is SearchVerdict.FOUND:
        return None
    if verdict is SearchVerdict.UNDECIDED:
        text = f"undecided: no order found for {len(steps)} operations within {budget} states."
        return Violation(LINEARIZABLE, text, key, undecided=True)
    return _unexplained(steps)


def _as_violation(contradiction: Contradiction | None) -> Violation | None:
    if contradiction is None:
        return None
    by_number = {one.number: one for one in contradiction.operations}
    ordered = tuple(by_number[number] for number in sorted(by_number))
    last = max(ordered, key=lambda one: one.invoke_s)
    return Violation(LINEARIZABLE, contradiction.text, last.key, last.complete_s, ordered)


def _unexplained(steps: Sequence[SearchStep]) -> Violation:
    """The violation for steps that no order explains; the last one completes the contradiction."""
    contradicting = minimal_contradiction(steps)
    operations = [step.operation for step in contradicting]
    last = max(operations, key=lambda one: one.complete_s)
    text = f"{done(last)}: no order explains that together with the other operations shown."
    found = {origin_of(step.needed) for step in contradicting if step.needed}
    expiring = [step.operation for step in steps if step.is_mortal and step.leaves in found]
    operations = list(dict.fromkeys([*expiring, *operations]))
    shown = sorted(operations[-_OPERATIONS_SHOWN:], key=lambda one: one.number)
    return Violation(LINEARIZABLE, text, last.key, last.complete_s, tuple(shown))
