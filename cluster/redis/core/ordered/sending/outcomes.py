"""Ends transactions: counts their outcomes, and notes what these mean for popped tasks."""

from typing import Final

from cluster.redis.core.ordered.confirmations import PopConfirmations
from cluster.redis.core.ordered.leading import redelivery, tasks
from cluster.redis.core.ordered.runtime.counts import OrderedCounts
from cluster.redis.core.ordered.sending.pending import PendingTransaction
from cluster.redis.core.ordered.transactions import (
    POPS,
    Ending,
    TransactionKind,
    TransactionOutcome,
)

_FAILED: Final = frozenset((Ending.REFUSED, Ending.UNKNOWN, Ending.UNAVAILABLE))


def deliver_outcome(
    pending: PendingTransaction,
    outcome: TransactionOutcome,
    counts: OrderedCounts,
    confirmations: PopConfirmations,
) -> None:
    """Count the final outcome of a transaction, update the confirmations, and tell the client."""
    assert outcome.ending is not Ending.LATER, "a postponed transaction is queued again"
    transaction = pending.transaction
    if outcome.ending is Ending.UNKNOWN and not transaction.may_write:
        outcome = TransactionOutcome(Ending.UNAVAILABLE, outcome.answers)  # a read has no effect
    if transaction.kind is not TransactionKind.INSPECT:  # no client has sent that
        counts.transactions += 1
        counts.unknown += outcome.ending is Ending.UNKNOWN
        counts.unavailable += outcome.ending is Ending.UNAVAILABLE
    if outcome.ending in _FAILED:
        confirmations.doubt_all()  # a worker that gets an error may drop the task that it holds
        if tag := tasks.recorded_by(transaction):
            confirmations.record_failed(tag)
    elif pending.confirms and outcome.ending is Ending.DONE:
        confirmations.confirm(pending.confirms)
    elif transaction.redelivers_tasks and outcome.answers and pending.is_wanted():
        # A pop that ends during a shutdown is never confirmed, so the leader undoes it.
        _note_delivered_pop(pending, outcome, counts, confirmations)
    pending.end(outcome)


def _note_delivered_pop(
    pending: PendingTransaction,
    outcome: TransactionOutcome,
    counts: OrderedCounts,
    confirmations: PopConfirmations,
) -> None:
    """Await the confirmation of a pop that the leader holds, or count one that it cannot undo."""
    pop = pending.transaction
    push = redelivery.undoing(pop.commands[0], outcome.answers[0])
    if outcome.ending is Ending.HELD:
        confirmations.delivered(pop.ticket, tasks.tag_of(push), pending.queued_at, outcome.expected)
    elif push and pop.kind in POPS and len(push[-1]) > 1:  # locks signal by a single byte
        counts.unprotected_pops += 1
