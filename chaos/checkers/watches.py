"""WATCH sees every change, also one that was undone before EXEC.

A transaction on a key has not succeeded if another client has given that key a value or an expiry
after the answer to WATCH, and was acknowledged before EXEC was sent.
"""

from collections.abc import Sequence

from chaos.checkers.levels import ONE_OWNER, share_of
from chaos.checkers.phrases import done, moment
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.violation import WATCH, Violation


def check(operations: Sequence[Operation]) -> list[Violation]:
    """Return a violation for each transaction that has missed a change of its watched key."""
    writes: dict[str, list[Operation]] = {}
    for one in operations:
        is_change = one.is_write or (one.found and one.ttl_s is not None)
        if is_change and one.outcome is OperationOutcome.OK and share_of(one) > ONE_OWNER:
            writes.setdefault(one.key, []).append(one)
    found = []
    for of_key in writes.values():
        transactions = [write for write in of_key if write.watched_s]
        for one in transactions:
            for other in of_key:
                is_between = one.watched_s < other.invoke_s and other.complete_s < one.invoke_s
                if is_between and other.action is not Action.DELETE:  # it may have found nothing
                    text = (
                        f"{done(one)}, though it watched the key since {moment(one.watched_s)} "
                        f"and {done(other)}."
                    )
                    found.append(Violation.by(WATCH, text, one, (other, one)))
    return found
