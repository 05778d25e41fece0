"""Converts transactions of ordered databases to the operations that a report draws."""

from typing import Final

import attrs

from chaos.history.operations import Action
from chaos.history.result import OwnCall
from chaos.history.transactions import RecordedTransaction, Verb

_SHAPES: Final = {
    Verb.READ: Action.GET,
    Verb.APPEND: Action.SET,
    Verb.PUSH: Action.ADD,
    Verb.POP: Action.DELETE,
}


@attrs.frozen(kw_only=True)
class DrawnTransaction(OwnCall):
    """A transaction. Its `number` is negated, because operations are numbered separately."""

    keys: tuple[str, ...]


def drawn(transaction: RecordedTransaction) -> DrawnTransaction:
    """Return a transaction with the name and shape of its first write, if it has one."""
    steps = transaction.steps
    verb = next((step.verb for step in steps if step.verb is not Verb.READ), Verb.READ)
    keys = tuple(dict.fromkeys(step.key for step in steps))
    return DrawnTransaction(
        number=-transaction.number,
        client=transaction.client,
        action=_SHAPES[verb],
        method=verb.value,
        key=keys[0] if keys else "",
        keys=keys,
        key_count=len(keys),
        value=f"{transaction.name}: {', '.join(map(str, steps)) or 'no recorded steps'}",
        invoke_s=transaction.invoke_s,
        complete_s=transaction.complete_s,
        outcome=transaction.outcome,
        level="",
        error=transaction.error,
        chain=transaction.chain,
    )
