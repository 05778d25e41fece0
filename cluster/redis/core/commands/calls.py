"""Calls of Redis commands on one key: their encoding between nodes, and their execution.

A coordinator gets the commands of one client on one key as the body of a request, and executes them
as one step of the key's order: one command, or all those of a transaction.

    encoding byte | format | largest value (8) | number of calls (4) | calls | [terms]

Each call is the number of its words (4), and for each word its length (4) and the word: the name of
the command, then its arguments without the key.

The terms mark the calls of a transaction: the byte 1, then the version that the key must have, if
there is one (`version_of`). Such calls change nothing if one of them meets a limit.
"""

import random
import struct
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Final, TypeAlias

import attrs

from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.integers import integer_of_body
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.record import BYTES
from cluster.core.types import CoreError
from cluster.redis.core.commands.answers import (
    BETWEEN_NODES,
    Answer,
    AnswerError,
    ErrorCause,
    Problem,
    SetMembers,
    bytes_in,
    decoded,
    encoded,
)
from cluster.redis.core.commands.cell import (
    TOO_LARGE,
    TOO_LONG,
    TOO_MANY,
    TOO_MANY_PICKS,
    CommandError,
    KeyCell,
)
from cluster.redis.core.commands.packed import (
    Collection,
    Hash,
    NoCollectionError,
    SortedSet,
    collection_of,
)
from cluster.redis.core.commands.syntax import misuse_of
from cluster.redis.core.commands.table import (
    COMMANDS,
    FUNCTIONS,
    STEP,
    TAKE,
    RedisCommand,
    Trait,
    kind_of,
)

Call: TypeAlias = Sequence[bytes]
"""The name of a command in small letters, and its arguments without the key."""

CALLS_MAX: Final = 10_000
"""Most commands of a transaction on one key: some 20 ms of work."""
WORDS_MAX: Final = 50_000
"""Most words of these commands: some 50 ms of work."""
HANDLED_MAX: Final = 200_000
"""Once the commands of a step have sorted or returned this many members, the rest is refused."""
VALUES_MAX: Final = 64
MEMBER_BYTES: Final = 256
"""A returned text counts as one member for each block of this many bytes. Where values may be
large, the blocks are larger, so that one step can return `VALUES_MAX` of the largest values."""
ANSWERS_MIB: Final = 1
"""The rest of a step is refused once its answers have this many MiB, or half of the largest value
if that is more: they must fit into one message between nodes, which holds two such values."""
TOO_MUCH: Final = Problem(
    f"ERR commands handle at most {HANDLED_MAX} members of a key in one step here, and answer at "
    f"most {ANSWERS_MIB} MiB",
    is_limit=True,
    cause=ErrorCause.NEEDS_ORDER,
)
OVERHEAD_BYTES_MAX: Final = 1 << 16
"""By how much the calls may exceed the largest value: options, and several small commands."""
DISCARDED: Final = "EXECABORT Transaction discarded because of: "
"""With these words begins the only answer to a transaction that has met a limit."""

_LIMITS: Final = {
    str(each): each for each in (TOO_MUCH, TOO_LARGE, TOO_LONG, TOO_MANY, TOO_MANY_PICKS)
}
"""Answers between nodes are RESP, whose errors have no fields. So these texts are constants of the
protocol, and must never change."""
_TRANSACTION: Final = b"\1"
_STAMP_FOLLOWS: Final = b"\0"
_ABSENT: Final = _STAMP_FOLLOWS + bytes(STAMP_BYTES)
_FORMAT: Final = 1
_HEAD: Final = bytes((BYTES, _FORMAT))
_UINT32_BYTES: Final = 4
_UINT64_BYTES: Final = 8
_size_at: Final = struct.Struct(">I").unpack_from
_INCOMPLETE: Final = "the calls are not complete"
_KEEP_OR_DELETE: Final = frozenset(
    b"expire pexpire expireat pexpireat persist getex del unlink getdel".split()
)
"""The commands that write a key without storing a value."""


class CallError(CoreError):
    """Raised for a body that holds no calls of commands that this release knows."""


@attrs.frozen
class CallOutcome:
    """The value and expiry that commands have left in a key (see `KeyCell`), and their answers."""

    body: bytes | None
    expiry_ms: int
    is_changed: bool
    answers: list[Answer]


def body_of_calls(calls: Sequence[Call], value_max: int, version: bytes | None = None) -> bytes:
    """Write calls as the body of a request.

    Args:
        calls: on one key.
        value_max: most bytes of a value.
        version: that the key must have for a transaction, empty for any; None: no transaction.
    """
    parts = [
        _HEAD,
        value_max.to_bytes(_UINT64_BYTES, "big"),
        len(calls).to_bytes(_UINT32_BYTES, "big"),
    ]
    for call in calls:
        parts.append(len(call).to_bytes(_UINT32_BYTES, "big"))
        for word in call:
            parts += (len(word).to_bytes(_UINT32_BYTES, "big"), word)
    if version is not None:
        parts += (_TRANSACTION, version)
    return b"".join(parts)


def calls_of_body(body: bytes) -> tuple[list[Call], int, bytes | None]:
    """Read the body of a request; returns the arguments of `body_of_calls`.

    Raises:
        CallError: it holds no calls, or commands that this release does not know or with a wrong
            number of arguments.
    """
    if not body.startswith(_HEAD):
        raise CallError("the calls have a format that this release does not know")
    at = len(_HEAD) + _UINT64_BYTES
    value_max = int.from_bytes(body[len(_HEAD) : at], "big")
    try:
        calls, at = _calls_from(body, at)
    except struct.error:
        raise CallError(_INCOMPLETE) from None
    for call in calls:
        command = COMMANDS.get(call[0].decode("latin-1")) if call else None
        if command is None or command.function is None:
            raise CallError("this release does not know one of the commands")
        if not command.takes(len(call) + 1):
            raise CallError(f"{command.name} has a different number of arguments")
    return calls, value_max, body[at + 1 :] if body.startswith(_TRANSACTION, at) else None


def _calls_from(body: bytes, at: int) -> tuple[list[Call], int]:
    """Read the calls from a position on, and the position after them; raises `struct.error`."""
    (count,), words_left = _size_at(body, at), WORDS_MAX
    at += _UINT32_BYTES
    if not 0 < count <= CALLS_MAX:
        raise CallError(f"a request has 1 to {CALLS_MAX} commands on a key, not {count}")
    calls = list[Call]()
    for _ in range(count):
        (word_count,) = _size_at(body, at)
        at += _UINT32_BYTES
        words_left -= word_count
        if words_left < 0:
            raise CallError(f"commands on a key have at most {WORDS_MAX} words in one step")
        words = []
        for _ in range(word_count):
            start = at + _UINT32_BYTES
            at = start + _size_at(body, at)[0]
            words.append(body[start:at])
        calls.append(words)
    if at > len(body):
        raise CallError(_INCOMPLETE)
    return calls, at


def limited(body: bytes, value_max: int) -> bytes:
    """The same calls, with their limit for the value lowered to this one if it is higher."""
    end = len(_HEAD) + _UINT64_BYTES
    largest = min(body[len(_HEAD) : end], value_max.to_bytes(_UINT64_BYTES, "big"))
    return body if body.startswith(largest, len(_HEAD)) else _HEAD + largest + body[end:]


def execute(calls: Sequence[Call], cell: KeyCell, *, is_sent: bool = False) -> CallOutcome:
    """Execute calls one after the other. A failed one changes nothing and does not stop the rest.

    The outcome depends on the cell alone, so this may be repeated until the outcome is stored. The
    cell contains the outcome afterwards.

    Args:
        calls: on one key.
        cell: its value and expiry.
        is_sent: whether the answers have to fit into a message between nodes.
    """
    answers, left_bytes = list[Answer](), max(ANSWERS_MIB << 20, cell.value_max // 2)
    member_bytes = max(MEMBER_BYTES, VALUES_MAX * cell.value_max // HANDLED_MAX + 1)
    for name, *arguments in calls:
        if cell.handled > HANDLED_MAX or left_bytes < 0:
            answers.append(TOO_MUCH)
            continue
        before = cell.begin(arguments)
        try:
            answer = FUNCTIONS[name](cell, arguments)  # which was checked when the calls came
        except CommandError as error:
            cell.restore(before)
            answer = error.problem
        if is_sent:
            left_bytes -= bytes_in(answer)
        if isinstance(answer, bytes):
            cell.handled += len(answer) // member_bytes
        elif isinstance(answer, list | dict | SetMembers):
            cell.handled += len(answer)
        answers.append(answer)
    cell.release()
    return CallOutcome(cell.body, cell.expiry_ms, cell.is_changed, answers)


def modifies(call: Call) -> bool:
    """Whether a call stores a value conditionally, or changes one. Its key then becomes state."""
    return call[0] not in _KEEP_OR_DELETE and kind_of(call[0], call) in (STEP, TAKE)


def calls_that_store(cell: KeyCell, before: KeyCell) -> list[Call]:
    """At most three calls that turn one state of a key into another.

    They stand in for calls that are too much for one step. There are none for a changed `str` of
    the SDK, since they would change its type.
    """
    body, expiry = cell.body, [b"pexpireat", b"%d" % cell.expiry_ms]
    if body is None:
        return [[b"set", b""], [b"del"]]  # WATCH sees this even if the key was absent
    if body == before.body and cell.expiry_ms != before.expiry_ms:
        return [expiry if cell.expiry_ms else [b"persist"]]
    call: Call
    if body[0] == BYTES:
        call = [b"set", body[1:]]
    elif (number := integer_of_body(body)) is not None:
        call = [b"incrby", b"%d" % number]
    else:
        try:
            call = _call_that_adds(collection_of(body))
        except NoCollectionError:
            return []
    return [[b"del"], call, *([expiry] if cell.expiry_ms else [])]


def _call_that_adds(members: Collection) -> Call:
    if isinstance(members, SortedSet):
        pairs = ((repr(score).encode(), name) for name, score in members.items())
        return [b"zadd", *chain.from_iterable(pairs)]
    if isinstance(members, Hash):
        return [b"hset", *chain.from_iterable(members.items())]
    return [b"rpush" if isinstance(members, list) else b"sadd", *members]


def unchanged(record: bytes | None, wall_ms: int) -> bytes:
    """The condition that a key still has the value of this record, or none; see `Atomic`."""
    if record is None or not rec.is_visible(record, wall_ms):
        return _ABSENT
    return _STAMP_FOLLOWS + rec.value_stamp_of(record)


def version_of(record: bytes | None, wall_ms: int) -> bytes:
    """Return bytes that differ after each change of a key; they begin with `unchanged`.

    A value has its stamp and expiry. An absent key has the stamp of the record that shows that it
    was deleted or has expired, if there is such a record.
    """
    if record is None or is_watermark(record):
        return _ABSENT
    if rec.is_visible(record, wall_ms):
        return unchanged(record, wall_ms) + rec.expiry_of(record).to_bytes(_UINT64_BYTES, "big")
    stamp = rec.stamp_of(record)
    return _ABSENT if record == rec.absent(stamp) else _ABSENT + stamp


def has_version(record: bytes | None, version: bytes, wall_ms: int) -> bool:
    """Whether a key is unchanged since it had a version; a purged tombstone is no change."""
    present = version_of(record, wall_ms)
    return present == version or (present == _ABSENT and is_absent(version))


def is_absent(version: bytes) -> bool:
    """Whether a version is that of a key without a value."""
    return version.startswith(_ABSENT)


def condition_of(version: bytes) -> bytes:
    """The part of a version that is the condition of a request; see `unchanged`."""
    return version[: len(_ABSENT)]


def limit_in(answers: Sequence[Answer]) -> Problem | None:
    """The first answer that has met a limit of this store."""
    return next((each for each in answers if isinstance(each, Problem) and each.is_limit), None)


def discarded(why: str) -> Problem:
    """The answer to a transaction of which nothing was done, given the error."""
    return (why if isinstance(why, Problem) else Problem(why)).after(DISCARDED)


def why_discarded(answer: Answer) -> Problem | None:
    """The limit for which a coordinator has answered `discarded`; None for other answers."""
    if not isinstance(answer, Problem) or answer.code != "EXECABORT":
        return None
    text = "ERR " + answer.removeprefix(DISCARDED)
    return _LIMITS.get(text) or Problem(text, is_limit=True)


def answers_in(record: bytes) -> list[Answer]:
    """Read the record that a node answers with; raises `AnswerError`."""
    answers = decoded(rec.value_of(record))
    if not isinstance(answers, list):
        raise AnswerError("a node answered calls without a list")
    for at, answer in enumerate(answers):
        if type(answer) is Problem:
            answers[at] = _LIMITS.get(answer, answer)
    return answers


def answer_body(answers: list[Answer]) -> bytes:
    """Write answers as the body of the record that a node answers with."""
    return bytes((BYTES,)) + encoded(answers, BETWEEN_NODES)


def command_in_script(words: Sequence[bytes], *, writes: bool) -> RedisCommand | Problem:
    """The command that a script calls, or why a script may not call it."""
    command = COMMANDS.get(words[0].lower().decode("latin-1"))
    if command is None:
        return Problem(
            "ERR Unknown Redis command called from script", cause=ErrorCause.UNKNOWN_COMMAND
        )
    if not command.has_arity(len(words)) or misuse_of(command.name, words, 1):
        return Problem("ERR Wrong number of args calling Redis command from script")
    if (command.is_write or Trait.PUBLISHES in command.traits) and not writes:
        return Problem("ERR Write commands are not allowed from read-only scripts.")
    if not command.takes(len(words)):
        return Problem(f"ERR wrong number of arguments for '{command.name}' command")
    return command


class ScriptClock:
    """Answers TIME in scripts. Limiters name members by it, so scripts should not see the same."""

    _FIRST_US_MAX: Final = 500
    """The latest microsecond that the first script of a millisecond sees."""

    def __init__(self, rng: random.Random) -> None:
        self._rng: Final = rng
        self._time_us = 0

    def next_us(self, wall_ms: int) -> int:
        """Return a further time in this millisecond."""
        if self._time_us // 1000 == wall_ms:
            self._time_us += 1
        else:
            self._time_us = wall_ms * 1000 + self._rng.randrange(self._FIRST_US_MAX)
        return self._time_us


def keyless_in_script(name: str, words: Sequence[bytes], time_us: Callable[[], int]) -> Answer:
    """The answer to a command of a script that concerns neither a key nor a channel."""
    if name == "time":
        return [b"%d" % part for part in divmod(time_us(), 10**6)]
    if name == "wait":
        return 0  # no replica has the writes of a script that still runs
    if name in ("echo", "ping") and not words[2:]:
        return words[1] if words[1:] else "PONG"
    return Problem(
        "ERR This Redis command is not allowed from script", cause=ErrorCause.UNKNOWN_COMMAND
    )
