"""Searches for an order of a key's operations, if the zones of its values do not decide.

Wing and Gong's search, "Testing and verifying concurrent objects" (1993), with the memory of states
that Lowe added ("Testing for linearizability", 2017). A state consists of the steps that have taken
effect, and the value of the key with its expiry. The next step may be any that was invoked before
the first completion among the remaining certain steps, and that may find this value.

Five rules keep the search short.

* A certain step that changes nothing comes as soon as it may find the current value: that never
  rules out an order. The exception is the first step that began after the value has expired.
* Most values occur only once. Such a value may be replaced only when no other certain step still
  needs it: with compare-and-set, this leaves one way to continue.
* Of interchangeable writes, only the most urgent one is tried. Deletes are interchangeable, and so
  are sets whose readers can all follow at once. So a burst of writers does not try every subset.
* A step that is not certain may come at any time after its invocation, or never. It is tried only
  right before a certain step that needs it, or passes on a part of it (see `uncertain`).
* A state is remembered as the first remaining certain step plus the few later ones that have taken
  effect, so its size does not grow with the history. If a state led to no order, neither does one
  that differs only in that more uncertain steps are used up.
"""

import enum
import math
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from chaos.checkers.linearizable.held import ABSENT, HeldValue
from chaos.checkers.linearizable.steps import Expiry, Need, SearchStep
from chaos.checkers.linearizable.uncertain import Uncertain
from chaos.history.counter_values import recurs

BUDGET: Final = 200_000
"""Default number of states that a search visits before it gives up."""

_State = tuple[int, int, int, HeldValue]
"""Index of the first remaining certain step; bits of the later certain steps that have taken
effect; bits of the uncertain steps that have; what the key holds."""


class SearchVerdict(enum.Enum):
    """How a search ended."""

    FOUND = "found"
    NONE = "none"
    UNDECIDED = "undecided"


class _OutOfBudget(Exception):
    """The search has visited as many states as it may."""


class _Search:
    def __init__(self, steps: Sequence[SearchStep], budget: int) -> None:
        self._budget = budget
        self._is_mortal = any(step.is_mortal for step in steps)
        self._certain = [step for step in steps if step.is_certain]
        self._others = Uncertain(steps)
        self._needing: dict[str, list[int]] = {}
        """Indexes of certain steps, by the value that they need."""
        for index, step in enumerate(self._certain):
            if step.need is Need.IS and step.needed is not None:
                self._needing.setdefault(step.needed, []).append(index)
        self._due_s = [min(one.end_s for one in self._with_readers(x)) for x in self._certain]
        """By when each certain step has taken effect: its completion, or its first reader's."""
        self._alike_from_s = self._interchangeable_from_s(steps)

    def _with_readers(self, step: SearchStep) -> list[SearchStep]:
        if step.leaves is None or recurs(step.leaves):
            return [step]
        return [step, *(self._certain[index] for index in self._needing.get(step.leaves, ()))]

    def _interchangeable_from_s(self, steps: Sequence[SearchStep]) -> dict[int, float]:
        """Return, by the index of a certain write, when it and all its readers have been invoked.

        Writes that name a value as their condition are left out, and so are values that expire or
        matter to more than reads.
        """
        special = {x.needed for x in steps if x.writes or x.need is Need.NOT or not x.is_certain}
        writers = Counter(step.leaves for step in steps if step.writes)
        has_sums = any(step.amount for step in steps)

        def is_plain(step: SearchStep) -> bool:
            value = step.leaves
            if value is None:
                return step.needed is None
            if step.need is not Need.ANY or step.is_mortal or step.expiry is Expiry.KEEPS:
                return False
            is_special = has_sums or value in special
            return writers[value] == 1 and not (is_special or recurs(value))

        return {
            index: max(one.invoke_s for one in self._with_readers(step))
            for index, step in enumerate(self._certain)
            if step.writes and is_plain(step)
        }

    def run(self) -> SearchVerdict:
        """Search depth first for a state in which all certain steps have taken effect."""
        visited: dict[tuple[int, int, HeldValue], list[int]] = {}
        """The uncertain steps that were used up, by the other parts of a state."""
        stack = [iter([self._settled((0, 0, 0, ABSENT))])]
        while stack:
            state = next(stack[-1], None)
            if state is None:
                stack.pop()
                continue
            first, done, others_done, held = state
            if first >= len(self._certain):
                return SearchVerdict.FOUND
            if self._is_new(visited.setdefault((first, done, held), []), others_done):
                stack.append(self._next(state))
        return SearchVerdict.NONE

    def _is_new(self, known: list[int], used: int) -> bool:
        """Count and remember a state, unless it is known with fewer uncertain steps used up."""
        if any(fewer & used == fewer for fewer in known):
            return False
        if self._budget <= 0:
            raise _OutOfBudget
        self._budget -= 1
        known.append(used)
        return True

    def _next(self, state: _State) -> Iterator[_State]:
        """Yield the states after one more certain step; first those without uncertain steps."""
        first, done, _, _ = state
        window, until_s = self._window(first, done)
        yield from self._after_one_of(window, state, until_s)
        if self._others.steps:
            yield from self._uncertain(state, window, until_s)

    def _after_one_of(
        self, indexes: Iterable[int], state: _State, until_s: float
    ) -> Iterator[_State]:
        """Yield the states after one of these certain steps, the most urgent first.

        Of interchangeable writes only the first is tried. If an order begins with another one, the
        two can change places, each with its readers.
        """
        first, done, others_done, held = state
        waiting = self._waiting(first, done, held.value)
        tried: set[tuple[bool, Need]] = set()
        for index in sorted(indexes, key=self._due_s.__getitem__):
            step = self._certain[index]
            if step.writes and waiting and waiting != [index]:
                continue  # one of them could never find the value again
            if self._is_interchangeable(index, until_s):
                is_delete = step.leaves is None
                kind = (is_delete, step.need)
                if kind in tried:
                    continue
                tried.add(kind)
            step_bit = 1 << (index - first)
            for held_after in step.after(held, until_s):
                yield self._settled((first, done | step_bit, others_done, held_after))

    def _is_interchangeable(self, index: int, until_s: float) -> bool:
        if self._is_mortal and self._certain[index].need is Need.NOT:
            return False  # whether it finds a value depends on when it began
        return self._alike_from_s.get(index, math.inf) <= until_s < math.inf

    def _waiting(self, first: int, done: int, value: str | None) -> list[int]:
        """Return the remaining certain steps that need a value which never comes again."""
        if value is None or recurs(value):
            return []
        return [
            index
            for index in self._needing.get(value, ())
            if index >= first and not (done >> (index - first)) & 1
        ]

    def _uncertain(self, state: _State, window: list[int], until_s: float) -> Iterator[_State]:
        """Yield the states after some uncertain steps and a certain one that depends on them.

        In a chain of them, each depends on the one before it. Short chains come first.
        """
        first, done, others_done, start = state
        others = self._others
        goals = self._depending(window, start, until_s)
        needing = [self._certain[index] for index in goals]
        leading = others.leading_to(step.needed for step in needing if step.need is Need.IS)
        is_any_good = any(step.need is not Need.IS for step in needing)
        tried = {start: [others_done]}
        chains: deque[tuple[HeldValue | None, HeldValue, int, list[int]]] = deque()
        chains.append((None, start, others_done, goals))
        while chains:
            before, held, used, goals = chains.popleft()
            if not goals:
                continue
            is_awaited = bool(self._waiting(first, done, held.value))
            for index, after in others.moves(before, held, used, until_s):
                step = others.steps[index]
                if step.writes and (is_awaited or not (is_any_good or after.value in leading)):
                    continue
                used_now = others.use(index, used)
                if self._is_new(tried.setdefault(after, []), used_now):
                    helped = [at for at in goals if self._gains(at, step, held, after, until_s)]
                    yield from self._after_one_of(helped, (first, done, used_now, after), until_s)
                    chains.append((held, after, used_now, self._depending(goals, after, until_s)))

    def _depending(self, indexes: Iterable[int], held: HeldValue, until_s: float) -> list[int]:
        """Return those of the certain steps for which an uncertain step before them may matter."""
        depending = []
        for index in indexes:
            step = self._certain[index]
            if self._passes_on(step) or _is_barred(step, held, until_s):
                depending.append(index)
        return depending

    def _passes_on(self, step: SearchStep) -> bool:
        """Whether a step changes only one of value and expiry, and keeps the other."""
        return self._is_mortal and step.writes is (step.expiry is Expiry.KEEPS)

    def _gains(
        self, index: int, other: SearchStep, held: HeldValue, left: HeldValue, until_s: float
    ) -> bool:
        """Whether an uncertain step from `held` to `left` cannot wait until after a certain one."""
        step = self._certain[index]
        if _is_barred(step, held, until_s) or held.may_be_absent(until_s):
            return True
        if step.writes:
            return other.writes or left.may_be_absent(until_s)
        return other.writes and other.expiry is Expiry.SETS

    def _settled(self, state: _State) -> _State:
        """Return the state after all next steps that change nothing and may find its value."""
        first, done, others_done, held = state
        while True:
            while done & 1:
                first = first + 1
                done = done >> 1
            window, until_s = self._window(first, done)
            agreeing = 0
            for index in window:
                step = self._certain[index]
                for left in () if step.changes else step.after(held, until_s):
                    if left.is_expired is held.is_expired:
                        agreeing |= 1 << (index - first)
                        held = left
            if not agreeing:
                return first, done, others_done, held
            done |= agreeing

    def _window(self, first: int, done: int) -> tuple[list[int], float]:
        """Return the certain steps that may come next, and by when they must take effect."""
        until_s = float("inf")
        window: list[int] = []
        for index in range(first, len(self._certain)):
            step = self._certain[index]
            if step.invoke_s > until_s:
                break
            if not (done >> (index - first)) & 1:
                window.append(index)
                until_s = min(until_s, step.end_s)
        return window, until_s


def _is_barred(step: SearchStep, held: HeldValue, until_s: float) -> bool:
    """Whether a step cannot take effect in this state, or only as the first after the expiry."""
    return all(left.is_expired and not held.is_expired for left in step.after(held, until_s))


def search(steps: Sequence[SearchStep], budget: int = BUDGET) -> SearchVerdict:
    """Search for an order of the steps on one key, which starts absent.

    Args:
        steps: the steps, in order of invocation.
        budget: most states to visit.
    """
    try:
        return _Search(steps, budget).run()
    except _OutOfBudget:
        return SearchVerdict.UNDECIDED
