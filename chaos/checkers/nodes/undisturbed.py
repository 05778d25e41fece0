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
    failures: dict[str, list[Operation]] = {}
    for operation in operations:
        if operation.outcome is not OperationOutcome.OK:
            failures.setdefault(operation.key, []).append(operation)
    found = []
    for key, (first, *others) in failures.items():
        text = (
            f"{first.client}'s {first.action.value} of {key!r} did not succeed, although no fault "
            f"was active: {first.error or first.outcome.value}"
        )
        if others:
            text += f"; nor did others of this key: {len(others)}"
        found.append(Violation.by(UNDISTURBED, f"{text}.", first, (first,)))
    return found


def check_transactions(transactions: Iterable[RecordedTransaction]) -> list[Violation]:
    """Return a violation for the first transaction that has ended with an error."""
    text = "a transaction did not succeed, although no fault was active"
    return [contradiction(UNDISTURBED, text, one) for one in transactions if one.error][:1]
