"""How many owners an operation reaches, and which pairs of operations must therefore share one.

A write completes when one owner, a majority or every owner has it. A read at ONE is answered by one
owner; a read at QUORUM or ALL answers only records that a majority has. Two groups of owners
overlap if their sizes add up to more than the number of owners. With one owner counted as 1, a
majority as 2 and all owners as 3, that is a sum of 4 or more. All promises about which operation
sees which write follow from this, and from the rule that an owner never returns to an older record.
"""

from typing import Final

from chaos.history.operations import Operation, OperationOutcome

LINEARIZABLE_LEVEL: Final = "LINEARIZABLE"

ONE_OWNER: Final = 1
"""The weight of a record that only one owner may have: it is lost with that owner's memory."""

EVERY_OWNER: Final = 3
"""The share of an operation that asks all owners."""

_MEETING: Final = 4
_MAJORITY: Final = 2
_SHARES: Final = {
    "ONE": ONE_OWNER,
    "QUORUM": _MAJORITY,
    "ALL": EVERY_OWNER,
    LINEARIZABLE_LEVEL: _MAJORITY,
}


def share_of(operation: Operation) -> int:
    """How many owners the operation asks: 1 (one), 2 (a majority) or 3 (every one).

    Raises:
        ValueError: its level has no such name.
    """
    share = _SHARES.get(operation.level)
    if share is None:
        raise ValueError(f"operation {operation.number} has an unknown level {operation.level!r}")
    return share


def weight_of(operation: Operation) -> int:
    """Return how many owners surely have the record that an operation wrote or read.

    It is on the scale of `share_of`, and 0 for an operation that is not known to have succeeded.
    """
    if operation.outcome is not OperationOutcome.OK:
        return 0
    share = share_of(operation)
    return share if operation.is_write else min(share, _MAJORITY)


def weight_of_write(operation: Operation) -> int:
    """Return `weight_of` a write; 0 for any other operation."""
    return weight_of(operation) if operation.is_write else 0


def answers(operation: Operation) -> int:
    """Return `share_of` a get or an answered touch, which show if a key has a value; else 0."""
    return share_of(operation) if operation.is_answer else 0


def asks(operation: Operation) -> int:
    """Return `share_of` an operation that is a write, or shows if a key has a value; else 0."""
    return share_of(operation) if operation.is_answer or operation.is_write else 0


def meets(earlier: Operation, later: Operation) -> bool:
    """Whether some owner that holds what `earlier` left is among those that `later` asks."""
    weight = weight_of(earlier)
    return weight > 0 and weight + share_of(later) >= _MEETING
