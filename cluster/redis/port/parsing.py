"""Splits the bytes that a client sends into commands, and refuses what Redis refuses.

A command is a list of bulk strings, or a line of words that a person has typed (an inline command).
hiredis reads some kilobytes of small commands at once. But it was made for clients: it accepts
strings of any length, and numbers and lists as parts of a command. So its result counts only if the
commands turn out to be written exactly as clients write them. This module reads all others itself.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import attrs

from cluster.errors import ConfigError
from cluster.gateway.scheduling.buffer_limit import (
    BUDGET_BYTES_MAX,
    KEPT_BYTES_MAX,
    KEPT_VALUES_MAX,
    REMEDY,
)
from cluster.redis.core.commands.answers import ErrorCause, Problem

LINE_BYTES_MAX: Final = 64 * 1024
"""Longest inline command, and longest line that contains a length."""
LENGTH_MAX: Final = 512 << 20
"""A larger number of words or bytes is malformed."""
WORD_BYTES: Final = 48
"""Memory that a word takes beside its bytes."""
UNKNOWN_WORDS_MAX: Final = 10
UNKNOWN_BYTES_MAX: Final = 16 * 1024
"""Limits of a client that has not authenticated yet: words of a command, and bytes of each."""
WORDS_AT_ONCE: Final = 500
"""Words that are read before other tasks run."""
FEW_WORDS: Final = 8
"""A command with more than a few words is read in runs of up to `AT_ONCE_BYTES_MAX`."""
AT_ONCE_BYTES_MAX: Final = 8 * 1024
"""Most bytes that hiredis may read before they are checked."""

NO_ROOM: Final = Problem(
    f"OOM this node has no room for a command this large: {REMEDY}",
    cause=ErrorCause.CLIENT_MEMORY_MAX,
)
SHORT_SHARE: Final = 4
"""`feed` with `is_short` divides the words and bytes that it reads at once by this."""

_END: Final = b"\r\n"
_LENGTH: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
"""An integer as Redis reads it."""
_LONG_LIST: Final = re.compile(rb"[*~>|][0-9]{4,}\r")
"""hiredis makes room for all items of a list when it reads their number, which can take seconds."""
_LIST: Final = ord("*")
_STRING: Final = ord("$")
_WORD: Final = re.compile(
    rb"""\s*+([^\s"']*+)(?:"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)')?(?!\S)""", re.DOTALL
)
"""A word of an inline command: a bare part, and then one in double or single quotes."""
_ESCAPE: Final = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)
_ESCAPES: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


def bytes_max(value_max: int) -> int:
    """Most bytes that one command or answer takes of the room of `KeptBytes`."""
    return max(KEPT_BYTES_MAX, KEPT_VALUES_MAX * value_max)


def exceeds(what: str, request_max: int) -> Problem:
    """The error for something that needs too much memory."""
    return Problem(
        f"ERR {what} may take at most {request_max} bytes here (--resp-request-max)",
        cause=ErrorCause.RESP_REQUEST_MAX,
    )


class TooLarge(list[bytes]):
    """Stands for a command that was skipped; it has the name of that, and its answer."""

    def __init__(self, words: list[bytes], problem: Problem) -> None:
        super().__init__([b""])
        self.name: Final = b"".join(words[:1]).lower().decode("latin-1")
        self.read_words: Final = words[:2]
        """Its name and, if that was read, its first argument."""
        self.problem: Final = problem


class MalformedError(Exception):
    """Raised for input that is no command; the message is that of Redis, which then hangs up."""


def check_parser(flag: str = "--resp") -> None:
    """Check that hiredis is installed.

    Raises:
        ConfigError: it is not; one line that says how to install it.
    """
    try:
        import hiredis  # noqa: F401, PLC0415 - an extra
    except ImportError:
        raise ConfigError(f"{flag}: needs the extra `redis`: pip install hiredis") from None


@attrs.define
class Parsed:
    """The commands in the received bytes.

    Attributes:
        commands: the complete ones.
        problem: why the connection has to end; empty if it continues.
        has_more: whether there may be further commands, see `RequestParser.feed`.
    """

    commands: list[list[bytes]]
    problem: str = ""
    has_more: bool = False


class RequestParser:
    """Reads the commands of one connection.

    Args:
        value_max: most bytes of one word.
        request_max: most memory of one command.
        budget: returns the memory that the node has for all its clients.

    Attributes:
        is_known: whether the client has authenticated, or need not.
    """

    def __init__(
        self, value_max: int, request_max: int, budget: Callable[[], int] = lambda: BUDGET_BYTES_MAX
    ) -> None:
        self.is_known = False
        try:
            import hiredis  # noqa: PLC0415 - an extra
        except ImportError:  # real nodes require it for speed, but simulated ones do not
            self._reader = None
        else:
            self._new_reader: Final = partial(hiredis.Reader, encoding=None)
            self._error: Final = hiredis.HiredisError
            self._write: Final[Callable[[Any], bytes]] = hiredis.pack_command
            self._reader = self._new_reader()
        self._value_max: Final = value_max
        self._bytes_max: Final = request_max
        self._budget: Final = budget
        self._at_once_max: Final = min(AT_ONCE_BYTES_MAX, value_max)
        self._buffer: Final = bytearray()
        self._command: list[bytes] = []
        self._command_bytes = 0
        """The whole words of an incomplete command, and its memory with the next one."""
        self._due = 0
        """Bytes of the next word and its line end; 0: its length is not read yet."""
        self._words: int | None = None
        """Words of the command that were not seen yet; None: it has not begun."""
        self._left = 0
        """Words that may still be read before others run."""

    def feed(self, data: bytes, *, is_short: bool = False) -> Parsed:
        """Add received bytes; returns the commands that are complete now.

        If the result `has_more`, let other tasks run, and call this again without data. While a
        client has not authenticated, this returns one command at a time: any of them may
        authenticate the client, and so change its limits. With `is_short`, it returns fewer.
        """
        share = SHORT_SHARE if is_short else 1
        at_once_bytes = self._at_once_max // share
        buffer = self._buffer
        parsed = Parsed([])
        if self.is_known and not buffer and self._words is None:
            parsed.commands, size_bytes = self._read_at_once(data[:at_once_bytes])
            if size_bytes == len(data):
                return parsed
            buffer += data[size_bytes:]
        else:
            buffer += data
        self._left = WORDS_AT_ONCE // share
        tries_hiredis = self.is_known
        try:
            while buffer:
                if self._left <= 0 or (parsed.commands and not self.is_known):
                    parsed.has_more = True
                    break
                if tries_hiredis and self._words is None:
                    commands, size_bytes = self._read_at_once(bytes(buffer[:at_once_bytes]))
                    del buffer[:size_bytes]
                    parsed.commands += commands
                    self._left -= sum(map(len, commands))
                    tries_hiredis = bool(commands)  # else further attempts would be wasted, too
                    continue
                is_list = self._words is not None or buffer[0] == _LIST
                command = self._list() if is_list else self._line()
                if command is None:
                    parsed.has_more = self._left <= 0
                    break
                if command:
                    parsed.commands.append(command)
        except MalformedError as error:
            parsed.problem = f"ERR Protocol error: {error}"
        return parsed

    def close(self) -> None:
        """Free the part of a command that has arrived."""
        self._command = []
        self._buffer.clear()

    def _read_at_once(self, data: bytes) -> tuple[list[list[bytes]], int]:
        """Read the first commands without checks; returns them, and how many bytes they take.

        That is safe if these commands, written as clients write them, are the same bytes.
        """
        reader = self._reader
        if reader is None or not data.startswith(b"*") or _LONG_LIST.search(data):
            return [], 0
        commands: list[list[bytes]] = []
        written: list[bytes] = []
        reader.feed(data)
        try:
            while (words := reader.gets()) is not False:
                if words:
                    written.append(self._write(tuple(words)))
                    commands.append(words)
            whole = b"".join(written)
        except TypeError, self._error:
            whole = b""
        if whole == data:
            return commands, len(data)
        self._reader = self._new_reader()
        return (commands, len(whole)) if whole and data.startswith(whole) else ([], 0)

    @property
    def unfinished_bytes(self) -> int:
        """Bytes that a command needs which has arrived in part; 0 if there is none."""
        if self._words is None:
            return len(self._buffer)
        return 1 if isinstance(self._command, TooLarge) else max(1, self._command_bytes)

    # ------------------------------------------------------------------ lists

    def _list(self) -> list[bytes] | None:
        """Take a command from the buffer; None if it is not whole yet, or others have to run."""
        if self._words is None:
            count = self._length("multibulk", UNKNOWN_WORDS_MAX)
            if count is None:
                return None
            self._words = max(0, count)  # a list without words is no command
        tries_at_once = self.is_known and self._reader is not None and self._words > FEW_WORDS
        while self._words:
            if self._left <= 0:
                return None
            if tries_at_once and not self._due:
                tries_at_once = self._words_at_once()  # else further attempts would be wasted
                continue
            has_begun = self._due or self._begin_word()
            if not has_begun or not self._end_word():
                return None
            self._words -= 1
            self._left -= 1
        command = self._command
        self._command = []
        self._command_bytes = 0
        self._words = None
        return command

    def _words_at_once(self) -> bool:
        """Take the next small words of a long command; False if they have to be read one by one.

        That is safe if these words, written as clients write them, are the same bytes.
        """
        assert self._words is not None, "the command has begun"
        data = bytes(self._buffer[: self._at_once_max])
        words = data.split(_END, 2 * min(self._words, self._left))[1:-1:2]
        written = self._write(tuple(words)).partition(_END)[2] if words else b""
        command_bytes = self._command_bytes + sum(map(len, words)) + WORD_BYTES * len(words)
        if not words or not data.startswith(written) or isinstance(self._command, TooLarge):
            return False
        if command_bytes > min(self._bytes_max, max(2 * self._value_max, self._budget())):
            return False
        del self._buffer[: len(written)]
        self._command += words
        self._command_bytes = command_bytes
        self._words -= len(words)
        self._left -= len(words)
        return True

    def _begin_word(self) -> bool:
        """Read the length of a word; False if it has not arrived."""
        if self._buffer and self._buffer[0] != _STRING:
            raise MalformedError(f"expected '$', got '{chr(self._buffer[0])}'")
        length = self._length("bulk", UNKNOWN_BYTES_MAX)
        if length is None:
            return False
        if length < 0:
            raise MalformedError("invalid bulk length")
        self._due = length + len(_END)
        self._command_bytes += length + WORD_BYTES
        if isinstance(self._command, TooLarge):
            return True
        if length > self._value_max:
            why = f"ERR a value has at most {self._value_max} bytes here (--value-max)"
            self._command = TooLarge(self._command, Problem(why, cause=ErrorCause.VALUE_MAX))
        elif self._command_bytes > self._bytes_max:
            self._command = TooLarge(self._command, exceeds("a command", self._bytes_max))
        elif self._command_bytes > 2 * self._value_max and self._command_bytes > self._budget():
            self._command = TooLarge(self._command, NO_ROOM)
        return True

    def _end_word(self) -> bool:
        """Take a word from the buffer, or skip it; False if it is not whole yet."""
        size_bytes = min(self._due, len(self._buffer))
        if not isinstance(self._command, TooLarge):
            if size_bytes < self._due:
                return False
            self._command.append(bytes(self._buffer[: size_bytes - len(_END)]))
        del self._buffer[:size_bytes]
        self._due -= size_bytes
        return not self._due

    def _length(self, kind: str, unknown_max: int) -> int | None:
        """Take a line with a number from the buffer; None if it is not whole."""
        end = self._buffer.find(_END, 0, LINE_BYTES_MAX)
        if end < 0:
            if len(self._buffer) >= LINE_BYTES_MAX:
                name = "mbulk" if kind == "multibulk" else kind
                raise MalformedError(f"too big {name} count string")
            return None
        text = self._buffer[1:end]
        del self._buffer[: end + len(_END)]
        if not _LENGTH.fullmatch(text) or (length := int(text)) > LENGTH_MAX:
            raise MalformedError(f"invalid {kind} length")
        if not self.is_known and length > unknown_max:
            raise MalformedError(f"unauthenticated {kind} length")
        return length

    # ------------------------------------------------------------------ lines

    def _line(self) -> list[bytes] | None:
        """Take an inline command from the buffer; None if its line is not whole yet."""
        end = self._buffer.find(b"\n")
        if end < 0 or end > LINE_BYTES_MAX:
            if len(self._buffer) > LINE_BYTES_MAX:
                raise MalformedError("too big inline request")
            return None
        line = bytes(self._buffer[:end]).removesuffix(b"\r")
        del self._buffer[: end + 1]
        self._left -= 1
        return words_of(line)


def words_of(line: bytes) -> list[bytes]:
    """Split an inline command at blanks; words in quotes may hold blanks and escapes.

    Raises:
        MalformedError: a quote is not closed, or a word follows it without a blank.
    """
    words = list[bytes]()
    at = 0
    end = len(line.rstrip())
    while at < end:
        if (word := _WORD.match(line, at)) is None:
            raise MalformedError("unbalanced quotes in request")
        (bare, double, single), at = word.groups(b""), word.end()
        words.append(bare + _ESCAPE.sub(_unescaped, double) + single.replace(b"\\'", b"'"))
    return words


def _unescaped(escape: re.Match[bytes]) -> bytes:
    digits, char = escape.groups()
    return bytes([int(digits, 16)]) if digits else _ESCAPES.get(char, char)
