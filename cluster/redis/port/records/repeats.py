"""Keeps the errors that clients repeat by themselves for pipelines of which nothing is done.

redis-py sends a whole pipeline again if any answer is LOADING, NOAUTH or WRONGPASS. go-redis does
if the first answer is LOADING, CLUSTERDOWN or TRYAGAIN. Their programs see nothing of that.

The protocol does not mark the end of a pipeline. Here it ends when all commands that have arrived
are answered.
"""

import enum
from collections.abc import Sequence
from typing import Final

from cluster.redis.core.commands.answers import NO_LIST, Answer, ErrorCause, Problem
from cluster.redis.core.commands.table import REPLACE, Trait, kind_of, words_with
from cluster.redis.core.ordered.transactions import Transaction, TransactionKind, Words, command_of

REPEATED_CODES: Final = ("CLUSTERDOWN", "LOADING", "NOAUTH", "TRYAGAIN", "WRONGPASS")
REPEATED_STARTS: Final = tuple(f"-{code} ".encode() for code in REPEATED_CODES)
"""How these errors begin once they are encoded."""
AFTER_REFUSAL: Final = Problem(
    "LOADING an earlier command has failed: nothing was done", cause=ErrorCause.CLUSTER
)
PACKET_BYTES: Final = 1200
"""The network may divide a longer pipeline, so its rest may still be on its way."""

_NOT_TO_REPEAT: Final = b"-ERR this command has failed, but others of its pipeline may be done: "
_FRAMING_BYTES: Final = 8
"""About what the protocol adds to each word."""
_IDEMPOTENT: Final = words_with(Trait.IDEMPOTENT)


class PipelineState(enum.Enum):
    """What the commands of a pipeline have done so far."""

    UNWRITTEN = enum.auto()
    WRITTEN = enum.auto()
    """One of them may have changed a key or published a message."""
    REFUSED = enum.auto()
    """One of them has got LOADING. None has written, and the later ones must not."""


class RepeatGuard:
    """Follows the present pipeline of one connection."""

    def __init__(self) -> None:
        self.end_pipeline()

    def end_pipeline(self) -> None:
        """Note that all commands that have arrived are answered."""
        self.state = PipelineState.UNWRITTEN
        self._commands = 0
        self._size_bytes = 0
        self._is_transaction = False

    @property
    def has_written(self) -> bool:
        """Whether a repeat of the pipeline may do something twice."""
        return self.state is PipelineState.WRITTEN

    @property
    def is_refused(self) -> bool:
        """Whether further writes get `AFTER_REFUSAL`."""
        return self.state is PipelineState.REFUSED

    def note_commands(self, commands: Sequence[Words]) -> None:
        """Count commands that have arrived."""
        if not self._commands:
            self._is_transaction = commands[0][0].lower() == b"multi"
        self._commands += len(commands)
        for words in commands:
            if self._size_bytes >= PACKET_BYTES:
                break
            self._size_bytes += sum(map(len, words[:PACKET_BYTES])) + _FRAMING_BYTES * len(words)

    def note_write(self, answer: Answer = None) -> None:
        """Note a command that may have written, unless its answer says that it has not."""
        if answer is not NO_LIST and not is_repeated(answer):
            assert not self.is_refused, "a pipeline that will be repeated writes nothing"
            self.state = PipelineState.WRITTEN

    def refuse(self, problem: Problem) -> Problem:
        """Return the error of a command that has done nothing, if possible `as_loading`."""
        if self.has_written:
            return problem
        self.state = PipelineState.REFUSED
        return as_loading(problem)

    def may_be_repeated(self, *, is_answered: bool, is_followed: bool) -> bool:
        """Whether the answers that leave now may make the client send the pipeline again.

        Args:
            is_answered: whether no counted command has yet to be executed.
            is_followed: whether bytes of further commands have arrived.
        """
        if self.is_refused:
            return True
        if is_followed:
            return False
        if self._commands == 1:
            return True
        may_be_divided = self._size_bytes >= PACKET_BYTES and not self._is_transaction
        return is_answered and not self.has_written and not may_be_divided


def as_loading(problem: Problem) -> Problem:
    """Give an error the code LOADING. Workers on redis-py outlive only that code."""
    return Problem(f"LOADING {problem.partition(' ')[2]}", cause=ErrorCause.CLUSTER)


def is_repeated(answer: Answer) -> bool:
    """Whether an answer is an error that clients repeat by themselves."""
    return isinstance(answer, Problem) and answer.code in REPEATED_CODES


def has_repeated(answers: Sequence[bytes]) -> bool:
    """Whether any encoded answer is an error that clients repeat by themselves."""
    return any(each.startswith(REPEATED_STARTS) for each in answers)


def without_repeat(answer: bytes) -> bytes:
    """Give an encoded error the code ERR if clients would repeat it."""
    return _NOT_TO_REPEAT + answer[1:] if answer.startswith(REPEATED_STARTS) else answer


def may_outlast_timeout(transaction: Transaction) -> bool:
    """Whether a write may wait so long that a client's timeout could make it send the write again.

    That holds for a blocking pop, and if a second execution would store the same. A write that goes
    with a read would not: redis-py runs the function around a WATCH again, which then sees its own
    write, and a second LRANGE before a DEL finds nothing.
    """
    if transaction.kind is TransactionKind.POP:
        return True
    return not transaction.watched and all(
        kind_of(command.word, words, options_at=3) is REPLACE
        or (command.word in _IDEMPOTENT and b"incr" not in map(bytes.lower, words[2:6]))
        for words in transaction.commands
        if (command := command_of(words))
    )
