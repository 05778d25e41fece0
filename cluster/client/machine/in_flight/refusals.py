"""The refusals of nodes, key by key, and how the client reacts to them.

One rule keeps a write from taking effect twice: except for reads, another node may only be asked if
the request was certainly not executed.
"""

import enum
import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

import attrs

from cluster.client.machine.operation import BatchOperation
from cluster.core.messages.operations import FailureCode, Refused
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
"""Refusals that a node may give before it looks into its reply cache. They do not tell whether an
earlier copy of the same request was executed.
"""

FOR_GOOD: Final = frozenset((FailureCode.DRAINING, FailureCode.FORBIDDEN))
"""Those of these refusals that the same node would repeat."""

_MS_PER_S: Final = 1000

_NAMED_KEY: Final = re.compile(
    r" of b['\"].*(?= at (?:ONE|QUORUM|ALL|LINEARIZABLE)(?::| needs) |: nothing was done, as )"
)
"""Matches the key in texts like "get of b'user:1' at QUORUM: ...". The key may itself contain the
text that follows it.
"""


@attrs.frozen
class RefusedKey:
    """A key of an operation that got no outcome from an answer.

    Attributes:
        index: of the key in the operation.
        code: the reason; None: the answer was older than what this session has seen.
        message: the text from the node.
        retry_after_s: seconds to wait before the same node is asked again.
        left_out: whether the answer had no room for this key. Then any node may be asked for it at
            once.
        mark: the stamp that this session has seen, if the answer was older.
        may_be_fine: whether the whole request was refused, possibly because of another key or
            value.
        detail: as in `Refused`.
    """

    index: int
    code: FailureCode | None
    message: str
    retry_after_s: float = 0.0
    left_out: bool = False
    mark: bytes = b""
    may_be_fine: bool = False
    detail: int = 0

    def error(self) -> ClusterError:
        """Return the error for the caller, if the key is not retried."""
        if self.code is None:
            return Unavailable(self.message)
        return error_for(self.code, self.message, self.retry_after_s, self.detail)


class NextStep(enum.Enum):
    """What the client does about a refusal."""

    FAIL = enum.auto()
    """Return the error to the caller. For a read at ONE that was too old, ask all owners first."""
    MOVE = enum.auto()
    """Ask another node at once."""
    WAIT = enum.auto()
    """Ask again later, as far as the retry budget allows."""


_NOT_EXECUTED: Final[Mapping[FailureCode | None, NextStep]] = MappingProxyType(
    {
        None: NextStep.MOVE,
        FailureCode.UNAVAILABLE: NextStep.MOVE,
        FailureCode.DRAINING: NextStep.MOVE,
        FailureCode.NOT_OWNER: NextStep.MOVE,
        FailureCode.OVERLOADED: NextStep.WAIT,
    }
)
_AFTER_ALL_WERE_ASKED: Final[Mapping[FailureCode | None, NextStep]] = MappingProxyType(
    {FailureCode.DRAINING: NextStep.WAIT, FailureCode.NOT_OWNER: NextStep.WAIT}
)


def next_step(operation: BatchOperation, code: FailureCode | None, *, node_left: bool) -> NextStep:
    """Decide what to do about a refusal.

    Args:
        operation: the operation that was refused.
        code: the reason; None: the answer was older than what the session has seen.
        node_left: whether there is a node that was not asked yet.
    """
    step = _NOT_EXECUTED.get(code, NextStep.FAIL)
    if code is FailureCode.INTERNAL and operation.moves_freely:
        step = NextStep.MOVE
    if step is NextStep.MOVE and not node_left:
        return _AFTER_ALL_WERE_ASKED.get(code, NextStep.FAIL)
    return step


def left_out(refusal: RefusedKey) -> RefusedKey:
    """Mark "overloaded" as left out of the reply, if other keys of it were answered."""
    if refusal.code is FailureCode.OVERLOADED:
        return attrs.evolve(refusal, left_out=True)
    return refusal


def refusal_of(index: int, reply: Refused) -> RefusedKey:
    """Return the refusal of one key, for the refusal of a whole request."""
    message = without_key(reply.message)
    pause_s, is_fine = reply.retry_after_ms / _MS_PER_S, reply.code in ONE_IS_BAD
    return RefusedKey(index, reply.code, message, pause_s, may_be_fine=is_fine, detail=reply.detail)


def without_key(text: str) -> str:
    """Remove the key from a node's text: older releases include it. See `explain`."""
    return _NAMED_KEY.sub("", text)
