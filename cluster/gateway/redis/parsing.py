"""Splits the bytes that a client sends into commands, and refuses what Redis refuses.

A command is a list of bulk strings, or a line of words that a person has typed (an inline command).
hiredis reads the lists. But it was made for clients: it accepts strings of any length, and numbers
and lists as parts of a command. So this module checks lengths and types before it passes a command
to hiredis. Small commands are the exception: hiredis reads some kilobytes of them at once, and its
result counts if they turn out to be written exactly as clients write them.
"""

import re
from functools import partial
from typing import Final

import attrs

from cluster.errors import ConfigError

LINE_BYTES_MAX: Final = 64 * 1024
"""Longest inline command, and longest line that contains a length."""
WORDS_MAX: Final = 1024 * 1024
UNKNOWN_WORDS_MAX: Final = 10
UNKNOWN_BYTES_MAX: Final = 16 * 1024
"""Limits of a client that has not authenticated yet: words of a command, and bytes of each."""
REQUEST_BYTES_MAX: Final = 64 * 1024 * 1024
"""Least limit for a whole command. It is higher where 64 of the largest values need more."""
VALUES_MAX: Final = 64
WORDS_AT_ONCE: Final = 500
"""Words that are read before other tasks run."""
AT_ONCE_BYTES_MAX: Final = 8 * 1024
"""Most bytes that hiredis may read before they are checked."""

_END: Final = b"\r\n"
_LENGTH: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
"""An integer as Redis reads it."""
_LONG_LIST: Final = re.compile(rb"[*~>|][0-9]{4,}\r")
"""hiredis makes room for all items of a list when it reads their number, which can take seconds."""
_LIST: Final = ord("*")
_STRING: Final = ord("$")
_ESCAPES: Final = {ord("n"): 10, ord("r"): 13, ord("t"): 9, ord("b"): 8, ord("a"): 7}


def bytes_max(value_max: int) -> int:
    """Most bytes of a command, or of all those in a transaction."""
    return max(REQUEST_BYTES_MAX, VALUES_MAX * value_max)


class MalformedError(Exception):
    """Raised for input that is no command; the message is that of Redis, which then hangs up."""


def check_parser() -> None:
    """Check that hiredis is installed.

    Raises:
        ConfigError: it is not; one line that says how to install it.
    """
    try:
        import hiredis  # noqa: F401, PLC0415 - an extra
    except ImportError:
        raise ConfigError("--resp: needs the extra `redis`: pip install hiredis") from None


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

    Attributes:
        is_known: whether the client has authenticated, or need not.
    """

    def __init__(self, value_max: int) -> None:
        import hiredis  # noqa: PLC0415 - an extra, and `check_parser` has found it

        self.is_known = False
        self._new_reader: Final = partial(hiredis.Reader, encoding=None)
        self._error: Final = hiredis.HiredisError
        self._write: Final = hiredis.pack_command
        self._reader = self._new_reader()
        self._value_max: Final = value_max
        self._bytes_max: Final = bytes_max(value_max)
        self._at_once_max: Final = min(AT_ONCE_BYTES_MAX, value_max)
        self._buffer: Final = bytearray()
        """The received part of an incomplete command, without the part that the reader has
        taken.
        """
        self._passed = 0
        """Bytes of the command that the reader has."""
        self._at = 0
        """The position in the buffer of the next line that contains a length."""
        self._words: int | None = None
        """Words of the command that were not seen yet; None: it has not begun."""
        self._left = 0
        """Words that may still be read before others run."""

    def feed(self, data: bytes) -> Parsed:
        """Add received bytes; returns the commands that are complete now.

        If the result `has_more`, let other tasks run, and call this again without data. While a
        client has not authenticated, this returns one command at a time: any of them may
        authenticate the client, and so change its limits.
        """
        buffer, parsed = self._buffer, Parsed([])
        if self.is_known and not buffer and self._words is None:
            parsed.commands, size_bytes = self._read_at_once(data[: self._at_once_max])
            if size_bytes == len(data):
                return parsed
            buffer += data[size_bytes:]
        else:
            buffer += data
        self._left = WORDS_AT_ONCE
        is_quick = self.is_known
        try:
            while buffer:
                if self._left <= 0 or (parsed.commands and not self.is_known):
                    parsed.has_more = True
                    break
                if is_quick and self._words is None:
                    commands, size_bytes = self._read_at_once(bytes(buffer[: self._at_once_max]))
                    del buffer[:size_bytes]
                    parsed.commands += commands
                    self._left -= sum(map(len, commands))
                    is_quick = bool(commands)  # else further attempts would be wasted, too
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

    def _read_at_once(self, data: bytes) -> tuple[list[list[bytes]], int]:
        """Read the first commands without checks; returns them, and how many bytes they take.

        That is safe if these commands, written as clients write them, are the same bytes.
        """
        if not data.startswith(b"*") or _LONG_LIST.search(data):
            return [], 0
        reader = self._reader
        commands: list[list[bytes]] = []
        written: list[bytes] = []
        reader.feed(data)
        try:
            while (words := reader.gets()) is not False:
                if words:
                    written.append(self._write(tuple(words)))
                    commands.append(words)
            whole = b"".join(written)
        except (TypeError, self._error):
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
        return self._passed + max(self._at, len(self._buffer))

    # ------------------------------------------------------------------ lists

    def _list(self) -> list[bytes] | None:
        """Take a command from the buffer; None if it is not whole yet, or others have to run."""
        buffer = self._buffer
        if self._words is None:
            count = self._length(0, "multibulk")
            if count is None:
                return None
            if count > WORDS_MAX:
                raise MalformedError("invalid multibulk length")
            if not self.is_known and count > UNKNOWN_WORDS_MAX:
                raise MalformedError("unauthenticated multibulk length")
            if count <= 0:  # a list without words is no command
                del buffer[: self._at]
                self._at = 0
                return []
            self._words = count
        while self._words:
            if self._at >= len(buffer) or self._left <= 0:
                self._pass()
                return None
            if buffer[self._at] != _STRING:
                raise MalformedError(f"expected '$', got '{chr(buffer[self._at])}'")
            if not self._word():
                return None
        return self._pass()

    def _word(self) -> bool:
        """Pass over a word, which may not have arrived; False if not even its length has."""
        start = self._at
        length = self._length(start, "bulk")
        if length is None:
            self._at = start
            return False
        if length < 0:
            raise MalformedError("invalid bulk length")
        if length > self._value_max:
            why = f"a value has at most {self._value_max} bytes here (--value-max)"
            raise MalformedError(f"invalid bulk length: {why}")
        if not self.is_known and length > UNKNOWN_BYTES_MAX:
            raise MalformedError("unauthenticated bulk length")
        self._at += length + len(_END)
        assert self._words, "a word is expected"
        self._words -= 1
        self._left -= 1
        if self._passed + self._at > self._bytes_max:
            raise MalformedError(f"a command has at most {self._bytes_max} bytes here")
        return True

    def _length(self, at: int, kind: str) -> int | None:
        """Read the number in a line, and go to the next one; None if the line is not whole."""
        end = self._buffer.find(_END, at, at + LINE_BYTES_MAX)
        if end < 0:
            if len(self._buffer) - at >= LINE_BYTES_MAX:
                name = "mbulk" if kind == "multibulk" else kind
                raise MalformedError(f"too big {name} count string")
            return None
        self._at = end + len(_END)
        text = bytes(self._buffer[at + 1 : end])
        if not _LENGTH.fullmatch(text):
            raise MalformedError(f"invalid {kind} length")
        return int(text)

    def _pass(self) -> list[bytes] | None:
        """Pass the checked bytes to hiredis; returns the command if it is complete."""
        end = min(self._at, len(self._buffer))
        self._reader.feed(bytes(self._buffer[:end]))
        del self._buffer[:end]
        self._at -= end
        self._passed += end
        command = self._reader.gets()
        if command is False:
            return None
        self._words, self._passed = None, 0
        whole: list[bytes] = command
        return whole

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
    words: list[bytes] = []
    at = 0
    while True:
        while at < len(line) and line[at : at + 1].isspace():
            at += 1
        if at == len(line):
            return words
        word = bytearray()
        while at < len(line) and not line[at : at + 1].isspace():
            if line[at : at + 1] in (b'"', b"'"):
                at = _quoted(line, at, word)
            else:
                word.append(line[at])
                at += 1
        words.append(bytes(word))


def _quoted(line: bytes, at: int, word: bytearray) -> int:
    """Add a quoted part to a word; returns the position after the quotes."""
    quote = line[at]
    at += 1
    while at < len(line) and line[at] != quote:
        if line[at] == ord("\\") and at + 1 < len(line):
            at = _escaped(line, at + 1, word, is_double=quote == ord('"'))
        else:
            word.append(line[at])
            at += 1
    after = line[at + 1 : at + 2]
    if at >= len(line) or (after and not after.isspace()):
        raise MalformedError("unbalanced quotes in request")
    return at + 1


def _escaped(line: bytes, at: int, word: bytearray, *, is_double: bool) -> int:
    """Add an escaped character to a word; returns the position after it."""
    if not is_double:  # only a quote can be escaped there
        word += b"'" if line[at] == ord("'") else line[at - 1 : at + 1]
        return at + 1
    if line[at] == ord("x"):
        try:
            word.append(int(line[at + 1 : at + 3], 16))
        except ValueError:
            word.append(line[at])
            return at + 1
        return at + 3
    word.append(_ESCAPES.get(line[at], line[at]))
    return at + 1
