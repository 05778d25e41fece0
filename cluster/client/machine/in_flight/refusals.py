"""Represents refusals per key, and decides how the client reacts to each.

To keep a write from taking effect twice, a request other than a read may go to another node only if
it was certainly not executed.
"""

import enum
from typing import Final

import attrs

from cluster.client.machine.operation import BatchOperation, ControlOperation
from cluster.core.messages.operations import FailureCode, FailureDetail, Refused
from cluster.core.types import MS_PER_S
from cluster.errors import ClusterError, Unavailable, error_for

ONE_IS_BAD: Final = frozenset(
    (FailureCode.INVALID, FailureCode.VALUE_TOO_LARGE, FailureCode.FORBIDDEN)
)
"""Refusals of a whole request that a single bad key or value can cause."""
BEFORE_A_LOOK: Final = frozenset(
    (
        FailureCode.OVERLOADED,
        FailureCode.UNAVAILABLE,
        FailureCode.NOT_OWNER,
        FailureCode.DRAINING,
        FailureCode.CLOCK_SKEW,
        FailureCode.FULL,
        FailureCode.FORBIDDEN,
    )
)
"""Refusals that a node may send before it checks its reply cache. Unless their detail is
`NOT_BEGUN`, they do not show whether an earlier copy of the request was executed.
"""

FOR_GOOD: Final = frozenset((FailureCode.DRAINING, FailureCode.FORBIDDEN))
"""The subset of `BEFORE_A_LOOK` for which retrying at the same node is pointless."""


@attrs.frozen
class RefusedKey:
    """A key for which an answer provided no outcome.

    Attributes:
        index: the key's index in the operation.
        code: the reason, or None if the answer was older than what this session has seen.
        message: the text from the node.
        retry_after_s: seconds to wait before the same node is asked again.
        left_out: whether the answer had no room for this key, so that it can be retried at once.
        may_be_fine: whether another key or value in the request may have caused the refusal.
        detail: as in `Refused`.
    """

    index: int
    code: FailureCode | None
    message: str
    retry_after_s: float = 0.0
    left_out: bool = False
    may_be_fine: bool = False
    detail: int = 0

    @property
    def was_late(self) -> bool:
        """Whether the node considered the request expired, although its caller is still waiting."""
        return self.code is FailureCode.UNAVAILABLE and self.detail == FailureDetail.NOT_BEGUN

    def error(self) -> ClusterError:
        """Return the error for the caller, if the key is not retried."""
        if self.code is None:
            return Unavailable(self.message)
        return error_for(self.code, self.message, self.retry_after_s, self.detail)


class NextStep(enum.Enum):
    """What the client can do about a refused key, in the order of preference."""

    ASK_AGAIN = enum.auto()
    """Ask any node at once, without bundling. This cannot loop forever, because each reply has room
    for at least one key and corrects the client's estimate of the node's clock.
    """
    ASK_SINGLY = enum.auto()
    """Request each key on its own, so that a bad key fails alone."""
    MOVE = enum.auto()
    """Ask another node at once, if one is left. After a stale answer, finally read at QUORUM."""
    PUT_OFF = enum.auto()
    """Ask again later, if the deadline and the retry budget allow it."""
    AWAIT_LATE_NODE = enum.auto()
    """Keep waiting, if a late node still has the key. It may answer at any moment."""
    FAIL = enum.auto()
    """Return the error to the caller."""


def next_steps(
    refusal: RefusedKey, operation: BatchOperation, *, is_batch: bool, is_dialling: bool
) -> tuple[NextStep, ...]:
    """Decide what to do about a refused key.

    Args:
        refusal: the key, and why it was refused.
        operation: the key's operation, which is not modified.
        is_batch: whether the refused request had other keys.
        is_dialling: whether more nodes are about to connect.

    Returns:
        The steps to try in order, until one is possible. The last one always is.
    """
    if refusal.left_out or refusal.was_late:
        return (NextStep.ASK_AGAIN,)
    if refusal.may_be_fine and is_batch:
        return (NextStep.ASK_SINGLY,)
    retries: tuple[NextStep, ...]
    match refusal.code:
        case FailureCode.OVERLOADED if operation.is_searching((refusal.index,)):
            retries = (NextStep.MOVE, NextStep.PUT_OFF)  # A majority may not need this node.
        case FailureCode.OVERLOADED:  # An immediate retry would add to the load.
            retries = (NextStep.PUT_OFF,)
        case FailureCode.DRAINING | FailureCode.NOT_OWNER:
            retries = (NextStep.MOVE, NextStep.PUT_OFF, NextStep.AWAIT_LATE_NODE)
        case FailureCode.UNAVAILABLE if is_dialling and type(operation) is not ControlOperation:
            # A node that is about to connect may be able to reach the owners.
            retries = (NextStep.MOVE, NextStep.PUT_OFF, NextStep.AWAIT_LATE_NODE)
        case FailureCode.UNAVAILABLE:
            retries = (NextStep.MOVE, NextStep.AWAIT_LATE_NODE)
        case FailureCode.INTERNAL if operation.moves_freely:  # A write may have been executed.
            retries = (NextStep.MOVE, NextStep.AWAIT_LATE_NODE)
        case None:
            retries = (NextStep.MOVE, NextStep.AWAIT_LATE_NODE)
        case _:
            retries = ()
    return (*retries, NextStep.FAIL)


def left_out(refusal: RefusedKey) -> RefusedKey:
    """Mark an OVERLOADED key as left out. Call this only if the reply answered other keys."""
    if refusal.code is FailureCode.OVERLOADED:
        return attrs.evolve(refusal, left_out=True)
    return refusal


def refusal_of(index: int, reply: Refused) -> RefusedKey:
    """Convert the refusal of a whole request into a refusal of one key."""
    pause_s = reply.retry_after_ms / MS_PER_S
    is_fine = reply.code in ONE_IS_BAD
    return RefusedKey(
        index, reply.code, reply.message, pause_s, may_be_fine=is_fine, detail=reply.detail
    )
