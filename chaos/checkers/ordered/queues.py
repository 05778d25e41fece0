"""Queues: each element is popped once, in order, and a pop that blocks wakes for it.

* A pop returns only an element that was pushed, and no other pop returns it.
* An element is gone before one that was pushed after it, and before a later pop finds nothing.
* If no pop has returned it by then, a pop with an unknown outcome has taken it. Each such pop
  explains one element.

While the cluster is healthy, these hold as well:

* No pop blocks for `WAKE_S` beside an element.
* A client that has closed its connection takes no element that is pushed `LEAVE_S` later.

A pop that `--resp-redeliver` may undo lets its element come again, out of order, unless it was
confirmed in time. In a queue with such pops, order holds for first deliveries; see `not_put_back`.
Once a worker has recorded a task, no later pop returns it.
"""

import math
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Sequence
from itertools import accumulate, islice
from typing import Final

from chaos.checkers.phrases import contradiction
from chaos.history.operations import OperationOutcome
from chaos.history.transactions import RecordedTransaction, Verb
from chaos.history.violation import QUEUES, Violation

WAKE_S: Final = 0.5
LEAVE_S: Final = 0.1
PUT_BACK_S: Final = 10.0
SERVING_S: Final = 4.0
"""A pop is undone after the first time, unless its node confirms it or serves for the second."""
HUNG_UP: Final = "the node has closed it"
"""The error of a command whose node has ended the connection in place of an answer."""

Span = tuple[float, float]
NEVER: Final = (math.inf, math.inf)


def check(
    transactions: Sequence[RecordedTransaction],
    healthy: Span = NEVER,
    clocks_s: float = 0.0,
    slowness: float = 1.0,
) -> list[Violation]:
    """Return the first violation of each queue.

    Args:
        transactions: a history.
        healthy: when nothing was broken.
        clocks_s: how far wall clocks may have differed or jumped.
        slowness: multiplies `WAKE_S` and `LEAVE_S`, since real nodes may wait for a CPU.
    """
    queues = [_Queue(of_queue, healthy, clocks_s, slowness) for of_queue in _by_key(transactions)]
    return [found for queue in queues for found in islice(queue.contradictions(), 1)]


def not_put_back(
    transactions: Sequence[RecordedTransaction],
    crashes: Sequence[tuple[float, str]],
    recorded: Sequence[str] = (),
) -> list[Violation]:
    """Return a violation for each emptied queue that lacks elements which have to come back.

    A pop with an unknown outcome explains no missing element if it may be undone, and its node has
    sent an error, hung up, or crashed before it could confirm it. The same holds for a pop
    whose client has dropped its task, since it could not record it, unless that is in `recorded`.
    The record may have failed at any node, or a worker that records may have died before it.
    Only after a task without a record do nodes take a worker for one with `no_ack`.
    """

    def is_undone(pop: RecordedTransaction) -> bool:
        last = pop.receipt or pop
        has_crashed = any(
            node == last.node and 0 <= crash_s - pop.invoke_s < SERVING_S
            for crash_s, node in crashes
        )
        is_refused = last.error.startswith(("ERR ", "CLUSTERDOWN ", "LOADING ", "EXECABORT "))
        is_refused |= pop.error == HUNG_UP
        is_known = last.node == pop.node or _follows_records(pop, pops)
        return pop.is_dropped or (
            _is_redeliverable(pop) and is_known and (has_crashed or is_refused)
        )

    found = []
    for of_queue in _by_key(transactions):
        pops = [one for one in of_queue if one.steps[0].verb is Verb.POP]
        unknown = [pop for pop in pops if pop.outcome is OperationOutcome.UNKNOWN or pop.is_dropped]
        unknown += [pop for pop in pops if pop.receipt and not pop.receipt.is_ok and is_undone(pop)]
        popped = {*recorded, *(_element(pop) for pop in pops if pop not in unknown)}
        undone = [*filter(is_undone, unknown)]
        seen = {_element(one): one for one in of_queue[::-1] if one.is_ok}
        missing = [one for element, one in seen.items() if element and element not in popped]
        if len(missing) > len(unknown) - len(undone) and any(map(_is_redeliverable, pops)):
            text = f"too many elements were not put back: {', '.join(map(_element, missing))}"
            found.append(contradiction(QUEUES, text, *missing, *undone))
    return found


def _is_redeliverable(pop: RecordedTransaction) -> bool:
    """Whether `--resp-redeliver` applies to a pop. Others have a negative `confirmed_s`."""
    return pop.confirmed_s > 0


def _follows_records(pop: RecordedTransaction, pops: Sequence[RecordedTransaction]) -> bool:
    """Whether all tasks that were popped before this one were recorded before it began.

    A worker records a task by a further transaction, the `receipt` of its pop.
    """
    records = [
        each.receipt
        for each in pops
        if each is not pop and _is_redeliverable(each) and each.invoke_s < pop.complete_s
    ]
    return all(x and x.is_ok and x.complete_s < pop.invoke_s for x in records)


def _by_key(transactions: Sequence[RecordedTransaction]) -> list[list[RecordedTransaction]]:
    by_key: dict[str, list[RecordedTransaction]] = {}
    for transaction in transactions:
        if transaction.steps and transaction.steps[0].verb in (Verb.PUSH, Verb.POP):
            by_key.setdefault(transaction.steps[0].key, []).append(transaction)
    return [*by_key.values()]


def _element(one: RecordedTransaction) -> str:
    """Return what it pushes or has popped; empty: nothing."""
    return "".join(one.steps[0].elements or ())


class _Queue:
    """The pushes and pops of one key, in order of invocation."""

    def __init__(
        self,
        transactions: Sequence[RecordedTransaction],
        healthy: Span,
        clocks_s: float,
        slowness: float,
    ) -> None:
        self._wake_s: Final = WAKE_S * slowness
        self._leave_s: Final = LEAVE_S * slowness
        self._confirm_s: Final = PUT_BACK_S - clocks_s
        self._healthy: Final = healthy
        self._pushes: Final = {_element(t): t for t in transactions if t.steps[0].verb is Verb.PUSH}
        self._pops: Final = [one for one in transactions if one.steps[0].verb is Verb.POP]
        self._takers: Final[dict[str, RecordedTransaction]] = {}

    def contradictions(self) -> Iterator[Violation]:
        """Yield violations. Each check assumes that those before it have found none."""
        yield from self._wrong_elements()
        may_return = any(map(self._may_be_undone, self._pops))
        firsts = {_element(pop): pop for pop in self._pops[::-1] if pop.is_ok}
        missing = []
        for push, proof in self._deadlines():
            element = _element(push)
            taker = firsts.get(element)
            if taker is None or (may_return and taker.invoke_s > proof.complete_s):
                missing.append((push, proof))
            elif taker.invoke_s > proof.complete_s:
                text = f"{proof.name} passed over {element}, which {taker.name} popped later"
                yield contradiction(QUEUES, text, push, *self._with_push(proof), taker)
        yield from self._lost(missing)
        yield from () if may_return else self._sleepers()

    def _may_be_undone(self, pop: RecordedTransaction) -> bool:
        return pop.confirmed_s >= pop.invoke_s + self._confirm_s

    def _with_push(self, pop: RecordedTransaction) -> list[RecordedTransaction]:
        return [self._pushes[_element(pop)], pop] if _element(pop) else [pop]

    def _wrong_elements(self) -> Iterator[Violation]:
        """Yield pops of an element that was never pushed, or that another pop had taken."""
        receipts = {
            _element(pop): pop.receipt
            for pop in reversed(self._pops)
            if pop.receipt and pop.receipt.is_ok
        }
        for pop in self._pops:
            element = _element(pop)
            if not pop.is_ok or not element:
                continue
            push = self._pushes.get(element)
            receipt = receipts.get(element)
            other = self._takers.setdefault(element, pop)
            popped = f"{pop.name} popped {element}"
            if push is None or push.invoke_s > pop.complete_s:
                yield contradiction(QUEUES, f"{popped}, which nobody had pushed", pop)
            elif push.outcome is OperationOutcome.FAILED:
                text = f"{popped}, though {push.name} was reported as not executed"
                yield contradiction(QUEUES, text, push, pop)
            elif receipt and receipt.complete_s < pop.invoke_s:
                text = f"{popped}, though {receipt.name} had recorded it"
                yield contradiction(QUEUES, text, other, receipt, pop)
            elif self._may_be_undone(other):
                self._takers[element] = pop
            elif other is not pop and not self._may_precede(pop, other):
                yield contradiction(QUEUES, f"{popped}, as {other.name} did", push, other, pop)

    def _may_precede(self, pop: RecordedTransaction, other: RecordedTransaction) -> bool:
        """Whether a pop may have been undone before one that was sent earlier took its element."""
        return self._may_be_undone(pop) and pop.invoke_s < other.complete_s

    def _deadlines(self) -> Iterator[tuple[RecordedTransaction, RecordedTransaction]]:
        """Yield acknowledged pushes, each with the first pop that shows its element to be gone."""
        proofs = [(self._with_push(pop)[0].invoke_s, pop) for pop in self._pops if pop.is_ok]
        proofs.sort(key=lambda each: each[0])
        since = [at_s for at_s, _ in proofs]
        first = list(accumulate((pop for _, pop in reversed(proofs)), _earlier))[::-1]
        for push in self._pushes.values():
            at = bisect_right(since, push.complete_s)
            if push.is_ok and at < len(first):
                yield push, first[at]

    def _lost(
        self, missing: list[tuple[RecordedTransaction, RecordedTransaction]]
    ) -> Iterator[Violation]:
        """Yield missing elements that no unknown pop explains. Each pop explains only one."""
        unknown = [pop for pop in reversed(self._pops) if pop.outcome is OperationOutcome.UNKNOWN]
        ends: list[float] = []
        for push, proof in sorted(missing, key=lambda each: each[1].complete_s):
            while unknown and unknown[-1].invoke_s < proof.complete_s:
                pop = unknown.pop()
                has_left = self._is_healthy(pop.invoke_s, pop.complete_s + self._leave_s)
                insort(ends, pop.complete_s + self._leave_s if has_left else math.inf)
            at = bisect_left(ends, push.invoke_s)
            if at < len(ends):
                del ends[at]
                continue
            who = "only a client that had left" if ends else "no pop with an unknown outcome"
            text = f"{_element(push)} is lost: {proof.name} did not find it, and {who} can have it"
            yield contradiction(QUEUES, text, push, *self._with_push(proof))

    def _is_healthy(self, from_s: float, until_s: float) -> bool:
        healthy_from_s, healthy_until_s = self._healthy
        return healthy_from_s <= from_s and until_s <= healthy_until_s

    def _sleepers(self) -> Iterator[Violation]:
        """Yield blocking pops that went on waiting although the queue held an element."""
        healthy_from_s, healthy_until_s = self._healthy
        blocking = [pop for pop in self._pops if pop.blocks]
        began = [pop.invoke_s for pop in blocking]
        last_to_end = list(accumulate(blocking, _later))
        for element, taker in self._takers.items():
            push = self._pushes[element]
            until_s = min(taker.complete_s, healthy_until_s) - self._wake_s
            from_s = max(push.complete_s, healthy_from_s)
            if not push.is_ok or from_s > until_s:
                continue
            first = bisect_right(began, from_s)
            stop = bisect_right(began, until_s)
            already_waiting = [last_to_end[first - 1]] if first else []
            for pop in already_waiting + blocking[first:stop]:
                if pop.complete_s > max(from_s, pop.invoke_s) + self._wake_s:
                    text = (
                        f"{pop.name} stayed blocked although {element} was available for more "
                        f"than {self._wake_s:g} s"
                    )
                    yield contradiction(QUEUES, text, push, pop, taker)


def _earlier(one: RecordedTransaction, other: RecordedTransaction) -> RecordedTransaction:
    return one if one.complete_s <= other.complete_s else other


def _later(one: RecordedTransaction, other: RecordedTransaction) -> RecordedTransaction:
    return other if one.complete_s <= other.complete_s else one
