"""Lets functions in Python take arguments from a script and make values for it, within limits.

In Python, nil is None, a text is `bytes`, and a number is an `int` if it has no fraction.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from time import process_time
from typing import Any, Final, TypeAlias

TOO_SLOW: Final = "the script takes too long"
DEPTH_MAX: Final = 100
"""Most tables within each other."""
RESULTS_MAX: Final = 7_000
"""Most results of a function: the stack of Lua holds 8,000 values."""
VALUES_AT_ONCE: Final = 256
"""Values that are handled between two looks at the clock."""
INTEGER_MIN: Final = -(2**63)

_NUMBER: Final = re.compile(
    rb"\s*[-+]?(?:(0x[0-9a-f]++)|(?:\d++\.?\d*+|\.\d++)(?:e[-+]?\d++)?|inf|nan)\s*", re.IGNORECASE
)


class LibraryError(Exception):
    """Raised by a function that a script has called; the script gets it as an error of Lua."""


class ScriptLimitError(LibraryError):
    """Raised for a limit that Redis lacks."""


class ArgumentError(LibraryError):
    """Raised for a wrong argument; `at` counts from 0."""

    def __init__(self, at: int, why: str) -> None:
        super().__init__(why)
        self.at: Final = at


class Bridge:
    """The Lua state of one run, as functions in Python use it.

    Args:
        lua: the state.
        type_of: returns the type of a table, function or the like; None for other values.
        bytes_max: most memory of the state, and most bytes of the texts that one function handles.

    Attributes:
        null: the value `cjson.null`.
    """

    def __init__(self, lua: Any, type_of: Callable[[Any], str | None], bytes_max: int) -> None:
        self._lua = lua
        self._type_of: Final = type_of
        self._bytes_max: Final = bytes_max
        self._left_bytes = bytes_max
        self._values = 0
        self._until_s = 0.0
        self.null: Any = None

    def close(self) -> None:
        """Let go of the state, which refers to this: then both are freed at once."""
        self._lua = self.null = None

    def limit_memory(self, is_limited: bool) -> None:
        """Switch the limit of the state's memory on or off."""
        self._lua.set_max_memory(self._bytes_max if is_limited else 0)

    def allow(self, time_s: float) -> None:
        """Set the deadline to this much processor time from now."""
        self._until_s = process_time() + time_s

    def begin(self) -> None:
        """Begin a call of a function; raises as `count`."""
        self._left_bytes = self._bytes_max
        self.check_time()

    def count(self, value: Any = None) -> None:
        """Count a value that is read or made.

        Raises:
            LibraryError: the time is over, or the texts have too many bytes.
        """
        self._values += 1
        if not self._values % VALUES_AT_ONCE:
            self.check_time()
        if type(value) is bytes:
            self._left_bytes -= len(value)
            if self._left_bytes < 0:
                raise ScriptLimitError(
                    f"the texts of one call have more than {self._bytes_max} bytes"
                )

    def check_time(self) -> None:
        """Raise `LibraryError` if the time is over."""
        if process_time() > self._until_s:
            raise ScriptLimitError(TOO_SLOW)

    def type_of(self, value: Any) -> str:
        """The type of a value, as Lua names it."""
        return _TYPES.get(type(value)) or self._type_of(value) or "userdata"

    def pairs(self, table: Any) -> Iterator[tuple[Any, Any]]:
        """The keys and values of a table, without its metatable."""
        for key, value in table.items():
            self.count(key)
            self.count(value)
            yield key, value

    def sequence(self, items: Iterable[Any]) -> Any:
        """Make a table with the keys 1, 2 and so on."""
        return self._lua.table_from(list(items))

    def table(self, pairs: Iterable[tuple[Any, Any]]) -> Any:
        """Make a table; raises `LibraryError` for a key that Lua does not take."""
        table = self._lua.table()
        for key, value in pairs:
            if key is None or key != key:  # noqa: PLR0124 - NaN
                raise LibraryError(f"table index is {'nil' if key is None else 'NaN'}")
            table[key] = value
        return table

    def number(self, arguments: Sequence[Any], at: int) -> float:
        """An argument that is a number, or the text of one; raises `ArgumentError` if not."""
        value = arguments[at] if at < len(arguments) else None
        if type(value) in (int, float):
            return float(arguments[at])
        if type(value) is bytes and (found := _NUMBER.fullmatch(value)):
            return hexadecimal(value) if found[1] else float(value)
        raise self._wrong(arguments, at, "number")

    def text(self, arguments: Sequence[Any], at: int) -> bytes:
        """An argument that is a text or a number; raises `ArgumentError` if not."""
        value = arguments[at] if at < len(arguments) else None
        if type(value) in (int, float):
            return b"%.14g" % arguments[at]
        if type(value) is bytes:
            return value
        raise self._wrong(arguments, at, "string")

    def _wrong(self, arguments: Sequence[Any], at: int, wanted: str) -> ArgumentError:
        given = self.type_of(arguments[at]) if at < len(arguments) else "no value"
        return ArgumentError(at, f"{wanted} expected, got {given}")


Function: TypeAlias = Callable[[Bridge, Sequence[Any]], Sequence[Any]]
"""A function for scripts: takes their arguments, and returns its results."""
Library: TypeAlias = Mapping[str, Function]

_TYPES: Final[Mapping[type, str]] = {
    type(None): "nil",
    bool: "boolean",
    int: "number",
    float: "number",
    bytes: "string",
}


def truncated(number: float) -> int:
    """A number as an integer of 64 bits; the lowest one if it does not fit, as on x86."""
    return int(number) if INTEGER_MIN <= number < -INTEGER_MIN else INTEGER_MIN


def hexadecimal(text: bytes) -> float:
    """Read a number such as `0x1f`."""
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return float("-inf" if b"-" in text else "inf")
