"""Undisturbed: while no fault is injected, every operation succeeds.

A ring change is no fault. Clients may have to wait a little longer during one, but none of their
operations is refused because of it.
"""

from collections.abc import Iterable

from chaos.checkers.phrases import contradiction
from chaos.history.operations import Operation, OperationOutcome
from chaos.history.transactions import RecordedTransaction
from chaos.history.violation import UNDISTURBED, Violation


def check(operations: Iterable[Operation]) -> list[Violation]:
    """Return a violation for each key with an operation that failed or has an unknown outcome."""
    first: dict[str, Operation] = {}
    counts: dict[str, int] = {}
    for each in operations:
        if each.outcome is not OperationOutcome.OK:
            first.setdefault(each.key, each)
            counts[each.key] = counts.get(each.key, 0) + 1
    return [
        Violation.by(
            UNDISTURBED,
            f"{each.client}'s {each.action.value} of {key!r} did not succeed, though nothing was "
            f"broken: {each.error or each.outcome.value}"
            + (f"; nor did others of this key: {counts[key] - 1}." if counts[key] > 1 else "."),
            each,
            (each,),
        )
        for key, each in first.items()
    ]


def check_transactions(transactions: Iterable[RecordedTransaction]) -> list[Violation]:
    """Return a violation for the first transaction that has ended with an error."""
    text = "a transaction did not succeed, though nothing was broken"
    return [contradiction(UNDISTURBED, text, one) for one in transactions if one.error][:1]
