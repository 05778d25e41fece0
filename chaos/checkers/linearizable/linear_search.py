"""Searches for an order of a key's operations, if the zones of its values do not decide.

Wing and Gong's search, "Testing and verifying concurrent objects" (1993), with the memory of states
that Lowe added ("Testing for linearizability", 2017). A state consists of the steps that have taken
effect and the value that the key holds. The next step may be any that was invoked before the first
completion among the remaining certain steps, and that may find this value.

Five rules keep the search short.

* A certain step that writes nothing comes as soon as it may find the current value: that never
  rules out an order.
* Most values occur only once. Such a value may be replaced only when no other certain step still
  needs it: with compare-and-set, this leaves one way to continue.
* Of interchangeable writes, only the most urgent one is tried. Deletes are interchangeable, and so
  are sets whose readers can all follow at once. So a burst of writers does not try every subset.
* A step that is not certain may come at any time after its invocation (some have an end), or never.
  It is tried only if one of the next steps needs the value that it leaves (see `uncertain`).
* A state is remembered as the first remaining certain step plus the few later ones that have taken
  effect, so its size does not grow with the history. If a state led to no order, neither does one
  that differs only in that more uncertain steps are used up.
"""

import enum
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import Final

from chaos.checkers.linearizable.steps import Need, SearchStep
from chaos.checkers.linearizable.uncertain import Span, Uncertain
from chaos.history.counter_values import origin_of, recurs

BUDGET: Final = 200_000
"""Default number of states that a search visits before it gives up."""

_State = tuple[int, int, int, str | None]
"""Index of the first remaining certain step; bits of the later certain steps that have taken
effect; bits of the uncertain steps that have; the value that the key holds."""


class SearchVerdict(enum.Enum):
    """How a search ended."""

    FOUND = "found"
    NONE = "none"
    UNDECIDED = "undecided"


class _Search:
    def __init__(self, steps: Sequence[SearchStep]) -> None:
        self._certain = [step for step in steps if step.is_certain]
        self._others = Uncertain(steps)
        self._needing: dict[str, list[int]] = {}
        """Indexes of certain steps, by the value that they need."""
        writes_s = (step.invoke_s if step.writes else -math.inf for step in self._certain)
        self._last_write_s = list(accumulate(writes_s, max))
        """For each certain step, the latest invocation of a write up to it."""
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

        Writes with a condition are left out, and so are values that matter to more than reads.
        """
        special = {x.needed for x in steps if x.writes or x.need is Need.NOT or not x.is_certain}
        writers = Counter(step.leaves for step in steps if step.writes)
        has_sums = any(step.amount for step in steps)

        def is_plain(step: SearchStep) -> bool:
            if (value := step.leaves) is None:
                return True
            is_special = has_sums or value in special or origin_of(value) in step.ends
            return writers[value] == 1 and not (is_special or recurs(value))

        return {
            index: max(one.invoke_s for one in self._with_readers(step))
            for index, step in enumerate(self._certain)
            if step.writes and step.need is Need.ANY and is_plain(step)
        }

    def run(self, budget: int) -> SearchVerdict:
        visited: dict[tuple[int, int, str | None], list[int]] = {}
        """The uncertain steps that were used up, by the other parts of a state."""
        stack = [iter([self._settled((0, 0, 0, None))])]
        while stack:
            state = next(stack[-1], None)
            if state is None:
                stack.pop()
                continue
            first, done, others_done, value = state
            if first >= len(self._certain):
                return SearchVerdict.FOUND
            known = visited.setdefault((first, done, value), [])
            if any(fewer & others_done == fewer for fewer in known):
                continue
            if budget <= 0:
                return SearchVerdict.UNDECIDED
            budget -= 1
            known.append(others_done)
            stack.append(self._next(state))
        return SearchVerdict.NONE

    def _next(self, state: _State) -> Iterator[_State]:
        """Yield the states after one more write; certain writes first."""
        first, done, others_done, value = state
        window, least_s = self._window(first, done)
        waiting = self._waiting(state)
        if waiting:
            if len(waiting) > 1 or waiting[0] not in window:
                return  # one of them can never find it again
            window = waiting
        writes = [
            index
            for index in window
            if self._certain[index].writes and self._certain[index].may_find(value, least_s)
        ]
        for index in self._worth_trying(writes, least_s):
            leaves = self._certain[index].leaves
            yield self._settled((first, done | 1 << index - first, others_done, leaves))
        if not waiting:
            yield from self._uncertain(state, window, least_s)

    def _worth_trying(self, writes: Sequence[int], least_s: float) -> Iterator[int]:
        """Yield the writes, the most urgent first, and only the first of interchangeable ones.

        If an order begins with another one, the two can change places, each with its readers.
        """
        tried: set[bool] = set()
        for index in sorted(writes, key=self._due_s.__getitem__):
            if self._alike_from_s.get(index, math.inf) <= least_s < math.inf:
                if (is_delete := self._certain[index].leaves is None) in tried:
                    continue
                tried.add(is_delete)
            yield index

    def _waiting(self, state: _State) -> list[int]:
        """Return the remaining certain steps that need the current value."""
        first, done, _, value = state
        if value is None or recurs(value):
            return []
        return [
            index
            for index in self._needing.get(value, ())
            if index >= first and not done >> index - first & 1
        ]

    def _uncertain(self, state: _State, window: list[int], least_s: float) -> Iterator[_State]:
        """Yield the states that can follow if uncertain steps have taken effect.

        Several of them follow each other only if each needs the value that the one before it left,
        and a certain step needs the value that the last one leaves.
        """
        first, done, others_done, value = state
        others, span = self._others, Span(self._since_s(first, done), least_s)
        barred = [
            step
            for step in map(self._certain.__getitem__, window)
            if not step.may_find(value, least_s)
        ]
        goals = {step.needed for step in barred if step.need is Need.IS}
        leading = others.leading_to(goals)
        is_any_good = any(step.need is Need.NOT for step in barred)
        tried: set[tuple[int, str | None]] = set()
        paths = [(others_done, value, others.after(value, others_done, span))]
        while paths:
            used, held, following = paths.pop()
            for index, leaves in self._possible(following, held, span):
                is_good = is_any_good or leaves in leading
                is_good = is_good or (None in leading and self._may_be_over(leaves, least_s))
                if not is_good or (used, leaves) in tried:
                    continue
                is_next = any(each.may_find(leaves, least_s) for each in barred)
                if not is_next and self._is_to_come(leaves, first):
                    continue  # it would be replaced before it is found
                tried.add((used, leaves))
                used_now = others.use(index, used)
                if is_next:
                    yield self._settled((first, done, used_now, leaves))
                if not is_next or leaves in leading - goals or recurs(leaves):
                    more = others.made_possible(held, leaves, used_now, span)
                    paths.append((used_now, leaves, more))

    def _may_be_over(self, value: str | None, until_s: float) -> bool:
        return bool(self._certain) and self._certain[0].may_be_over(value, until_s)

    def _possible(
        self, following: Iterable[int], held: str | None, span: Span
    ) -> Iterator[tuple[int, str | None]]:
        """Yield uncertain steps that may follow this value, with what each may leave."""
        for index in following:
            step = self._others.steps[index]
            if span.allows(step) and step.may_find(held, span.until_s):
                for leaves in step.leaving(held, span.until_s):
                    if leaves != held:
                        yield index, leaves

    def _since_s(self, first: int, done: int) -> float:
        """Return the latest invocation among the writes that have taken effect."""
        at = first + done.bit_length() - 1
        while at >= first and not (done >> at - first & 1 and self._certain[at].writes):
            at -= 1
        since_s = self._certain[at].invoke_s if at >= first else -math.inf
        return max(since_s, self._last_write_s[first - 1]) if first else since_s

    def _is_to_come(self, value: str | None, first: int) -> bool:
        """Whether a certain step needs this value and has not found it yet."""
        needing = None if recurs(value) or value is None else self._needing.get(value)
        return needing is not None and needing[-1] >= first

    def _settled(self, state: _State) -> _State:
        """Return the state after all next steps that write nothing and may find its value."""
        first, done, others_done, value = state
        while True:
            while done & 1:
                first, done = first + 1, done >> 1
            window, least_s = self._window(first, done)
            agreeing = 0
            for index in window:
                step = self._certain[index]
                if not step.writes and step.may_find(value, least_s):
                    agreeing |= 1 << index - first
            if not agreeing:
                return first, done, others_done, value
            done |= agreeing

    def _window(self, first: int, done: int) -> tuple[list[int], float]:
        """Return the certain steps that may come next, and by when they must take effect."""
        least_s = float("inf")
        window: list[int] = []
        for index in range(first, len(self._certain)):
            step = self._certain[index]
            if step.invoke_s > least_s:
                break
            if not done >> index - first & 1:
                window.append(index)
                least_s = min(least_s, step.end_s)
        return window, least_s


def search(steps: Sequence[SearchStep], budget: int = BUDGET) -> SearchVerdict:
    """Search for an order of the steps on one key, which starts absent.

    Args:
        steps: the steps, in order of invocation.
        budget: most states to visit.
    """
    return _Search(steps).run(budget)
