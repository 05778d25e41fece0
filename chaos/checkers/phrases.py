"""Describes operations in words, so that all violations use the same wording."""

from chaos.history.operations import LIFE, WRITERS, Action, Operation, OperationOutcome
from chaos.history.transactions import RecordedTransaction
from chaos.history.violation import Violation


def moment(at_s: float) -> str:
    """Format a moment of the run, to the millisecond."""
    return f"{at_s:.3f} s"


def counted(count: float, noun: str, plural: str = "") -> str:
    """Return a number with its noun: `1 fault`, `2 faults`. `plural` is for irregular nouns."""
    return f"{count:.0f} {noun if round(count) == 1 else plural or f'{noun}s'}"


def answer_of(operation: Operation) -> str:
    """Describe what a client read, or what its touch found, and when that was answered."""
    if operation.action in LIFE:
        seen = "found a value" if operation.found else "found nothing"
        return f"{asked(operation)} {seen} at {moment(operation.complete_s)}"
    seen = "found nothing" if operation.value is None else f"read {operation.value!r}"
    return f"{operation.client} {seen} at {moment(operation.complete_s)}"


def begun(operation: Operation) -> str:
    """Return the words between an answer and the time at which its operation began."""
    return "having begun" if operation.action in LIFE else "in a read that began"


def asked(operation: Operation) -> str:
    """Name the write or touch, with its client."""
    return f"{operation.client}'s {_what(operation)}"


def _what(operation: Operation) -> str:
    name = operation.action.value
    value = operation.value
    expected = operation.expected
    if operation.action is Action.INCR:
        return f"{name} by {operation.amount}"
    if operation.action not in WRITERS:
        return name if expected is None else f"{name} of {expected!r}"
    return f"{name} of {value!r}" if expected is None else f"{name} of {expected!r} by {value!r}"


def done(operation: Operation) -> str:
    """Describe the end of an operation: its answer, and when it completed."""
    at = moment(operation.complete_s)
    if operation.is_answer:
        return answer_of(operation)
    if operation.outcome is not OperationOutcome.OK:
        return f"{asked(operation)}, of unknown outcome, took effect"
    if operation.action is Action.INCR:
        return f"{asked(operation)} made it {operation.value} at {at}"
    if operation.applied is False:
        found = "found a value" if operation.action is Action.ADD else "did not find that"
        return f"{asked(operation)} {found} at {at}"
    return f"{asked(operation)} was acknowledged at {at}"


def contradiction(property_: str, text: str, *transactions: RecordedTransaction) -> Violation:
    """Return a violation that these transactions show."""
    shown = sorted(dict.fromkeys(transactions), key=lambda one: one.number)
    return Violation(property_, f"{text}.", at_s=shown[-1].invoke_s, transactions=tuple(shown))
