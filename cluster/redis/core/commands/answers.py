"""Answers to commands, as plain data, and how RESP writes them.

`bytes` are a value, `str` is a status such as OK, None is a value that is absent. Clients choose
between RESP 2 and 3; the second has types for maps, sets and numbers with a fraction, which RESP 2
writes as lists and values.
"""

import enum
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from itertools import accumulate, chain, islice
from math import isfinite
from typing import Any, Final, Self, TypeAlias

from cluster.core.messages.operations import Effect
from cluster.core.types import CoreError


class ErrorCause(enum.IntEnum):
    """Why there is an error, for `refused_commands`; the number is part of the protocol."""

    COMMAND = 0
    """The command itself: it is wrong, or has an option or size that only Redis supports."""
    SCRIPT = 1
    """A script has raised or returned it, in words of its own choice."""
    CLUSTER = 2
    """Nodes have failed or are full, or other clients were faster."""
    UNKNOWN_COMMAND = 3
    """The command does not exist here, or not in this place."""
    UNKNOWN_SUBCOMMAND = 4
    NEEDS_ORDER = 5
    """An ordered database would have executed the command."""
    NO_SUCH_DATABASE = 6
    VALUE_MAX = 7
    """This and the following causes are the limits that the options of these names set."""
    RESP_REQUEST_MAX = 8
    SCRIPT_STEPS_MAX = 9
    ORDERED_STEPS_MAX = 10
    ORDERED_BYTES_MAX = 11
    CLIENT_MEMORY_MAX = 12


LIMIT_OPTIONS: Final = {
    ErrorCause.VALUE_MAX: "--value-max",
    ErrorCause.RESP_REQUEST_MAX: "--resp-request-max",
    ErrorCause.SCRIPT_STEPS_MAX: "--script-steps-max",
    ErrorCause.ORDERED_STEPS_MAX: "--ordered-steps-max",
    ErrorCause.ORDERED_BYTES_MAX: "--ordered-bytes-max",
    ErrorCause.CLIENT_MEMORY_MAX: "--client-memory-max",
}


class Problem(str):  # noqa: SLOT000 - it has fields
    """An error as an answer.

    Attributes:
        effect: how much of the command was done.
        is_limit: whether it has met a limit that Redis lacks, which undoes a transaction.
        cause: why there is an error.
    """

    effect: Effect
    is_limit: bool
    cause: ErrorCause

    def __new__(  # noqa: D102
        cls,
        text: object,
        effect: Effect = Effect.NONE,
        *,
        is_limit: bool = False,
        cause: ErrorCause = ErrorCause.COMMAND,
    ) -> Self:
        problem = super().__new__(cls, text)
        problem.effect, problem.is_limit, problem.cause = effect, is_limit, cause
        return problem

    @property
    def code(self) -> str:
        """The first word, such as ERR, by which the protocol tells errors apart."""
        return self.partition(" ")[0]

    def after(self, start: str, effect: Effect = Effect.NONE) -> "Problem":
        """An error that begins with other words, and has this one as its reason."""
        return Problem(start + self.removeprefix("ERR "), effect, cause=self.cause)


class WrittenError(bytes):
    """An error that is written in RESP, with its cause, for which RESP has no place."""

    cause: ErrorCause

    def __new__(cls, data: bytes, cause: ErrorCause = ErrorCause.COMMAND) -> Self:  # noqa: D102
        error = super().__new__(cls, data)
        error.cause = cause
        return error

    @classmethod
    def of(cls, problem: Problem) -> Self:
        """Write an error."""
        return cls(encoded(problem), problem.cause)


class Push(list["Answer"]):
    """A message that answers no command, such as a published one."""

    __slots__ = ()


class Written:
    """A list of texts that is written item by item: it may have very many.

    Attributes:
        count: how many texts it has.
    """

    __slots__ = ("_parts", "count")

    def __init__(self) -> None:
        self._parts: Final[list[bytes]] = []
        self.count = 0

    def add(self, texts: Sequence[bytes]) -> None:
        """Add some texts."""
        self.count += len(texts)
        self._parts.append(b"".join([b"$%d\r\n%b\r\n" % (len(text), text) for text in texts]))

    def add_written(self, answer: bytes) -> None:
        """Add any answer that is written already."""
        self.count += 1
        self._parts.append(answer)

    @property
    def size_bytes(self) -> int:
        """How long it is."""
        return sum(map(len, self._parts))

    def pieces(self) -> Iterator[bytes]:
        """The whole list, in pieces."""
        yield b"*%d\r\n" % self.count
        yield from self._parts


class _NoList(tuple["Answer", ...]):
    """The type of `NO_LIST`, which stands for an absent list."""

    __slots__ = ()


_Plain: TypeAlias = bytes | str | int | float | None


class Pairs(list[Sequence["Answer"]]):
    """A list of pairs, such as members with their scores; RESP 2 writes a flat list."""

    __slots__ = ()


class MapOfPairs(list[Sequence["Answer"]]):
    """A map that RESP 2 writes as a list of pairs, such as streams with their entries."""

    __slots__ = ()


class MapItems(list["Answer"]):
    """A map whose keys may be any answers, as a script makes it: keys and values in turn."""

    __slots__ = ()


class SetMembers(frozenset[bytes]):
    """A set that keeps the order in which its members were given.

    The order of a plain set depends on the hash seed, so a simulated run could not be repeated.
    Sorting a large one would hold up the node.
    """

    __slots__ = ("_in_order",)
    _in_order: tuple[bytes, ...]

    def __new__(cls, names: Iterable[bytes]) -> Self:  # noqa: D102
        distinct = dict.fromkeys(names)
        members = super().__new__(cls, distinct)
        members._in_order = tuple(distinct)
        return members

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._in_order)


class SetItems(list["Answer"]):
    """A set whose members may be any answers, as a script makes it."""

    __slots__ = ()


class BigNumber(bytes):
    """The digits of an integer of any size; RESP 2 writes them as a value."""

    __slots__ = ()


class Verbatim(bytes):
    """A text after its format, such as `txt:`; RESP 2 writes the text alone."""

    __slots__ = ()


Answer: TypeAlias = _Plain | Sequence["Answer"] | dict[bytes, "Answer"] | SetMembers | Written

OK: Final = "OK"
RESP2: Final = 2
RESP3: Final = 3
BETWEEN_NODES: Final = 4
"""RESP 3, and types for `Pairs` and `MapOfPairs`."""

NO_LIST: Final = _NoList()
"""Stands for an absent list, such as the answers of an aborted transaction. Only RESP 2
distinguishes it from an absent value."""

PIECE_ITEMS: Final = 1_000
PIECE_BYTES: Final = 256 * 1024
"""Writing a list pauses after this many items, or this many bytes of texts."""

_END: Final = b"\r\n"
_FEW_ITEMS: Final = 4
_EXACT: Final = 2.0**62
"""Integers up to this are written with all their digits."""
_ZEROS_MAX: Final = 7
_DECIMALS_MAX: Final = 6
_POWER_MAX: Final = 3
"""Other numbers have an exponent if they end with more zeros, or if they have more decimals and
their power of ten is further from 0."""


class AnswerError(CoreError):
    """Raised for bytes that are no answer of a node."""


def without_negative_zero(number: float) -> float:
    """Turn -0 into 0, as Redis does in small sorted sets and in the commands of scripts."""
    return number + 0.0


def number_text(number: float) -> bytes:
    """A number as Redis writes it: as short as possible, without a fraction if it has none."""
    if -_EXACT <= number <= _EXACT and number == int(number):
        return b"%d" % number if number else b"%.0f" % number  # the slower form keeps -0
    if not isfinite(number):
        return repr(number).encode()
    shortest = Decimal(repr(number)).normalize()
    power = shortest.adjusted()
    zeros = power + 1 - len(shortest.as_tuple().digits)  # negative: decimals
    is_plain = -_DECIMALS_MAX <= zeros <= _ZEROS_MAX or abs(power) <= _POWER_MAX
    return format(shortest, "f" if is_plain else "e").encode()


def encoded(answer: Answer, protocol: int = RESP3) -> bytes:
    """Write an answer in this version of RESP."""
    if answer is OK:  # nearly all answers are one of these two
        return b"+OK\r\n"
    if type(answer) is bytes:
        return b"$%d\r\n%b\r\n" % (len(answer), answer)
    parts: list[bytes] = []
    _write(parts, answer, protocol)
    return b"".join(parts)


def _write(parts: list[bytes], answer: Answer, protocol: int) -> None:
    """Append an answer to `parts`, encoded in a version of RESP."""
    is_resp3 = protocol >= RESP3
    if type(answer) is bytes:
        parts += (b"$%d\r\n" % len(answer), answer, _END)
    elif answer is None:
        parts.append(b"_\r\n" if is_resp3 else b"$-1\r\n")
    elif isinstance(answer, bool):
        boolean = b"#t\r\n" if answer else b"#f\r\n"
        parts.append(boolean if is_resp3 else b":%d\r\n" % answer)
    elif isinstance(answer, int):
        parts.append(b":%d\r\n" % answer)
    elif isinstance(answer, str):
        kind = b"-" if isinstance(answer, Problem) else b"+"
        text = answer.replace("\r", " ").replace("\n", " ")
        parts += (kind, text.encode(errors="surrogateescape"), _END)
    elif isinstance(answer, float):
        digits = number_text(answer)
        parts.append(b",%s\r\n" % digits if is_resp3 else b"$%d\r\n%s\r\n" % (len(digits), digits))
    elif isinstance(answer, bytes):
        parts.append(_marked(answer, protocol))
    elif answer is NO_LIST:
        parts.append(_NO_LISTS[protocol])
    elif isinstance(answer, Written):
        parts += answer.pieces()
    else:
        head, items = _opened(answer, protocol)
        parts.append(head)
        _write_all(parts, items, protocol)


def _write_all(parts: list[bytes], items: Collection[Any], protocol: int) -> None:
    """Append the items of a list. If all are values, they are encoded in one call."""
    if len(items) > _FEW_ITEMS and {*map(type, items)} == {bytes}:
        lines = [b""] * (2 * len(items) + 1)
        lines[:-1:2], lines[1::2] = map(_length_line, map(len, items)), items
        parts.append(_END.join(lines))
    else:
        for each in items:
            _write(parts, each, protocol)


@lru_cache(maxsize=1024)
def _length_line(length: int) -> bytes:
    return b"$%d" % length


def _marked(text: bytes, protocol: int) -> bytes:
    """Write a `BigNumber` or a `Verbatim`."""
    is_number = isinstance(text, BigNumber)
    if protocol == RESP2:
        return encoded(bytes(text) if is_number else text[len("txt:") :])
    return b"(%b\r\n" % text if is_number else b"=%d\r\n%b\r\n" % (len(text), text)


def _opened(
    answer: Sequence[Answer] | dict[bytes, Answer] | SetMembers, protocol: int
) -> tuple[bytes, Collection[Answer]]:
    """The line with which a list, set or map begins, and the items that follow."""
    if isinstance(answer, dict):
        kind, count = (b"%", len(answer)) if protocol >= RESP3 else (b"*", 2 * len(answer))
        return b"%b%d\r\n" % (kind, count), [*chain.from_iterable(answer.items())]
    if isinstance(answer, MapItems) and protocol >= RESP3:
        return b"%%%d\r\n" % (len(answer) // 2), answer
    if isinstance(answer, MapOfPairs) and protocol == RESP3:
        return b"%%%d\r\n" % len(answer), [part for pair in answer for part in pair]
    if isinstance(answer, Pairs) and protocol < RESP3:
        answer = [part for pair in answer for part in pair]
    return b"%b%d\r\n" % (_kind_of(answer, protocol), len(answer)), answer


def pieces(answer: Answer, protocol: int) -> Iterator[bytes]:
    """Write an answer in pieces, each of which takes about a millisecond at most."""
    if isinstance(answer, Written):
        yield from answer.pieces()
        return
    if not isinstance(answer, list | dict | SetMembers):
        yield encoded(answer, protocol)
        return
    head, items = _opened(answer, protocol)
    parts, rest = [head], iter(items)
    while some := [*islice(rest, PIECE_ITEMS)]:
        sizes = [len(each) if isinstance(each, bytes) else 0 for each in some]
        offsets, end = [*accumulate(sizes, initial=0)], 0
        while (begin := end) < len(some):
            end = bisect_left(offsets, offsets[begin] + PIECE_BYTES)
            _write_all(parts, some[begin:end], protocol)
            yield b"".join(parts)
            parts = []
    if parts:
        yield head


def bytes_in(answer: Answer) -> int:
    """How many bytes of texts an answer holds, without those in lists within lists."""
    if isinstance(answer, bytes):
        return len(answer)
    if isinstance(answer, Written):
        return answer.size_bytes
    if isinstance(answer, dict):
        answer = [*answer, *answer.values()]
    elif isinstance(answer, Pairs):
        answer = [each for pair in answer for each in pair]
    if isinstance(answer, list | SetMembers):
        return sum([len(each) for each in answer if isinstance(each, bytes)])
    return 0


def _kind_of(answer: Sequence[Answer] | SetMembers, protocol: int) -> bytes:
    """The first byte of a list or set."""
    if protocol == RESP2:
        return b"*"
    if isinstance(answer, Push):
        return b">"
    if isinstance(answer, Pairs) and protocol == BETWEEN_NODES:
        return b"("
    if isinstance(answer, MapOfPairs):
        return b"{"
    return b"~" if isinstance(answer, SetMembers | SetItems) else b"*"


def decoded(data: bytes) -> Answer:
    """Read an answer that was written for RESP 3, or between nodes.

    Raises:
        AnswerError: it is none.
    """
    try:
        answer, end = _read(data, 0)
    except (ValueError, LookupError, RecursionError) as error:
        raise AnswerError(f"no answer to a command: {error}") from None
    if end != len(data):
        raise AnswerError("no answer to a command: there is more after it")
    return answer


def _read(data: bytes, at: int) -> tuple[Answer, int]:
    """Decode the RESP answer that begins at `at`; returns it, and where it ends."""
    end = data.index(_END, at)
    kind = data[at : at + 1]
    text = data[at + 1 : end]
    end = end + len(_END)
    if kind == b"$":
        if text == b"-1":  # RESP 2
            return None, end
        value = data[end : end + int(text)]
        return value, end + len(value) + len(_END)
    simple = _SIMPLE.get(kind)
    if simple is not None:
        return simple(text), end
    items: list[Answer] = []
    for _ in range(int(text) * (2 if kind == b"%" else 1)):
        item, end = _read(data, end)
        items.append(item)
    return _LISTS[kind](items), end


def _words(text: bytes) -> str:
    return text.decode(errors="surrogateescape")


_NO_LISTS: Final = {RESP2: b"*-1\r\n", RESP3: b"_\r\n", BETWEEN_NODES: b")\r\n"}
_SIMPLE: Final[Mapping[bytes, Callable[[bytes], Answer]]] = {
    b":": int,
    b"+": _words,
    b"-": lambda text: Problem(_words(text)),
    b"_": lambda _: None,
    b")": lambda _: NO_LIST,
    b",": float,
    b"#": lambda text: text == b"t",
}
"""Answers that take one line, by their first byte."""
_LISTS: Final[Mapping[bytes, Callable[[Any], Answer]]] = {
    b"*": list,
    b">": Push,
    b"(": Pairs,
    b"{": MapOfPairs,
    b"~": SetMembers,
    b"%": lambda items: dict(zip(items[::2], items[1::2], strict=True)),
}
"""Answers that are made of others."""
