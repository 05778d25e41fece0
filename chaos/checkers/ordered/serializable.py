"""Strict serializability: all transactions fit into one order that respects real time.

The method is that of Elle (Kingsbury and Alvaro, 2020). The longest read of a list shows the order
of its appends, and each other read is a beginning of it. So each read lies between two known
appends. An order exists exactly if these relations, real time and the order of pipelines have no
cycle. The time needed is about linear in the size of the history.

A transaction with an unknown outcome has taken effect if one of its elements was read: then whole,
at any time after it was sent. The others are left out, which contradicts nothing.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise
from typing import Final

import attrs

from chaos.checkers.ordered.precedence import Precedence
from chaos.checkers.phrases import contradiction
from chaos.history.operations import OperationOutcome
from chaos.history.transactions import RecordedTransaction, Verb
from chaos.history.violation import SERIALIZABLE, Violation

_Writers = dict[tuple[str, str], RecordedTransaction]
"""The transaction that appends, by key and element."""

_SEEN: Final = "{later} read what {earlier} appended to {key}"
_MISSED: Final = "{earlier} read {key} without what {later} appended"
_BEHIND: Final = "{later} appended to {key} after {earlier}"
_ANSWERED: Final = "{earlier} was answered before {later} was sent"
_PIPELINE: Final = "{earlier} precedes {later} in a pipeline"


@attrs.frozen
class _Read:
    """A read with its answer, and the elements that its transaction had appended before it."""

    by: RecordedTransaction
    key: str
    elements: tuple[str, ...]
    own: tuple[str, ...]

    @property
    def found(self) -> tuple[str, ...]:
        """What the key held before the transaction."""
        return self.elements[: len(self.elements) - len(self.own)]


def check(
    transactions: Sequence[RecordedTransaction], *, may_lose: bool = False
) -> list[Violation]:
    """Return the first contradiction, if there is one.

    Args:
        transactions: a history.
        may_lose: whether a majority of some owners has lost both memory and disk. Then commits may
            be lost, but still no read may show a part of a transaction, or an element twice.
    """
    writers = {(key, element): one for one in transactions for key, element in _appends(one)}
    effective = _effective(transactions, writers)
    reads = [read for one in effective for read in _reads(one)]
    contradictions = _contradictions(effective, reads, writers, may_lose=may_lose)
    return list(islice(contradictions, 1))


def _contradictions(
    effective: Sequence[RecordedTransaction],
    reads: Sequence[_Read],
    writers: _Writers,
    *,
    may_lose: bool,
) -> Iterator[Violation]:
    """Yield contradictions. Each check assumes that those before it have found none."""
    for read in reads:
        yield from _wrong_elements(read, writers)
    for transaction in effective:
        yield from _parts(transaction, writers)
    if may_lose:
        return
    longest: dict[str, _Read] = {}
    for read in reads:
        shorter, longer = sorted((longest.get(read.key, read), read), key=_length)
        if longer.elements[: len(shorter.elements)] != shorter.elements:
            yield _fork(shorter, longer)
        longest[read.key] = longer
    graph = Precedence()
    _add_keys(graph, effective, reads, {k: read.elements for k, read in longest.items()}, writers)
    _add_time(graph, effective)
    if cycle := graph.cycle():
        by_number = {transaction.number: transaction for transaction in effective}
        reasons = (
            why.replace("{earlier}", f"T{earlier}").replace("{later}", f"T{later}")
            for earlier, later, why in cycle
        )
        text = f"no order fits: {'; '.join(reasons)}"
        yield contradiction(SERIALIZABLE, text, *(by_number[earlier] for earlier, _, _ in cycle))


def _length(read: _Read) -> int:
    return len(read.elements)


def _appends(one: RecordedTransaction) -> Iterator[tuple[str, str]]:
    for step in one.steps:
        if step.verb is Verb.APPEND and step.elements:
            yield step.key, step.elements[0]


def _reads(transaction: RecordedTransaction) -> Iterator[_Read]:
    """Yield the reads of a transaction, each with its own earlier appends to that key."""
    appended: dict[str, tuple[str, ...]] = {}
    for step in transaction.steps:
        if step.elements is not None and step.verb is Verb.APPEND:
            appended[step.key] = appended.get(step.key, ()) + step.elements
        elif step.elements is not None and step.verb is Verb.READ:
            yield _Read(transaction, step.key, step.elements, appended.get(step.key, ()))


def _effective(
    transactions: Iterable[RecordedTransaction], writers: _Writers
) -> list[RecordedTransaction]:
    """Return the transactions that have certainly taken effect."""
    effective = [one for one in transactions if one.is_ok]
    known = set(effective)
    for one in effective:  # grows
        for read in _reads(one):
            for element in read.elements:
                writer = writers.get((read.key, element))
                if writer and writer.outcome is OperationOutcome.UNKNOWN and writer not in known:
                    known.add(writer)
                    effective.append(writer)
    return sorted(effective, key=lambda one: one.number)


def _wrong_elements(read: _Read, writers: _Writers) -> Iterator[Violation]:
    """Yield what is wrong with a read whatever the other reads are."""
    reader = read.by
    seen: set[str] = set()
    if read.found + read.own != read.elements:
        text = f"{reader.name} did not find its own appends at the end of {read.key}"
        yield contradiction(SERIALIZABLE, text, reader)
    for at, element in enumerate(read.elements):
        writer = writers.get((read.key, element))
        if writer is None:
            why = ", which nobody appended"
            writer = reader
        elif element in seen:
            why = " twice"
        elif writer.outcome is OperationOutcome.FAILED:
            why = f", though {writer.name} was reported as not executed"
        elif writer is reader and at < len(read.found):
            why = " before it appended that"
        else:
            seen.add(element)
            continue
        text = f"{reader.name} read {element} in {read.key}{why}"
        yield contradiction(SERIALIZABLE, text, writer, reader)


def _parts(reader: RecordedTransaction, writers: _Writers) -> Iterator[Violation]:
    """Yield a violation if it has read a part of another transaction, or that in another order."""
    reads = list(_reads(reader))
    seen = {writers[read.key, element]: element for read in reads for element in read.found}
    places: dict[str, list[dict[str, int]]] = {}
    for read in reads:
        places.setdefault(read.key, []).append({each: at for at, each in enumerate(read.found)})
    for writer, witness in seen.items():
        last: dict[str, str] = {}
        for key, element in _appends(writer):
            for place in places.get(key, ()):
                if element not in place:
                    text = f"{reader.name} read half of {writer.name}: {witness}, but not {element}"
                    yield contradiction(SERIALIZABLE, text, writer, reader)
                elif key in last and place[last[key]] > place[element]:
                    text = f"{reader.name} read {element} before {last[key]} in {key}"
                    yield contradiction(SERIALIZABLE, text, writer, reader)
            last[key] = element


def _fork(one: _Read, other: _Read) -> Violation:
    """Describe the first element in which two reads of a key differ."""
    pairs = enumerate(zip(one.elements, other.elements, strict=False), 1)
    at, this, that = next((at, this, that) for at, (this, that) in pairs if this != that)
    text = (
        f"element {at} of {one.key} is {this} for {one.by.name} and {that} for {other.by.name}, "
        "so an append was lost or moved"
    )
    return contradiction(SERIALIZABLE, text, one.by, other.by)


def _unseen(
    effective: Sequence[RecordedTransaction], longest: dict[str, tuple[str, ...]]
) -> dict[str, dict[int, None]]:
    """Return, by key, the transactions with an append that no read shows."""
    seen = {(key, element) for key, elements in longest.items() for element in elements}
    unseen: dict[str, dict[int, None]] = {}
    for transaction in effective:
        for key, element in _appends(transaction):
            if (key, element) not in seen:
                unseen.setdefault(key, {})[transaction.number] = None
    return unseen


def _add_keys(
    graph: Precedence,
    effective: Sequence[RecordedTransaction],
    reads: Sequence[_Read],
    longest: dict[str, tuple[str, ...]],
    writers: _Writers,
) -> None:
    """Order the appends of each key, and put each read between two of them."""
    unseen = _unseen(effective, longest)
    orders = {
        key: [writers[key, each].number for each in elements] for key, elements in longest.items()
    }
    ends = {key: graph.junction() for key in longest}
    for key, order in orders.items():
        behind = _BEHIND.replace("{key}", key)
        for earlier, later in pairwise(order):
            graph.add(earlier, later, behind)
        for later in unseen.get(key, ()):
            graph.add(ends[key], later)
            if order:
                graph.add(order[-1], later, behind)
    for read in reads:
        key = read.key
        reader = read.by.number
        count = len(read.found)
        if count:
            graph.add(orders[key][count - 1], reader, _SEEN.replace("{key}", key))
        following = orders[key][count : count + 1]
        if not following:  # the junction would lead a reader back to its own append
            following = list(unseen[key]) if reader in unseen.get(key, ()) else [ends[key]]
        for later in following:
            graph.add(reader, later, _MISSED.replace("{key}", key))


def _add_time(graph: Precedence, effective: Sequence[RecordedTransaction]) -> None:
    """Put each transaction behind all that were answered when it was sent."""
    answered = sorted(
        (transaction for transaction in effective if transaction.is_ok),
        key=lambda transaction: transaction.complete_s,
    )
    numbers = {transaction.number for transaction in answered}
    times = [transaction.complete_s for transaction in answered]
    moments = [graph.junction() for _ in answered]
    for transaction, moment in zip(answered, moments, strict=True):
        graph.add(transaction.number, moment, _ANSWERED)
    for earlier, later in pairwise(moments):
        graph.add(earlier, later)
    for transaction in effective:
        if count := bisect_left(times, transaction.invoke_s):
            graph.add(moments[count - 1], transaction.number)
        if transaction.after in numbers:
            graph.add(transaction.after, transaction.number, _PIPELINE)
