"""Lets functions in Python take arguments from a script and make values for it, within limits.

In Python, nil is None, a text is `bytes`, and a number is an `int` if it has no fraction.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from time import thread_time
from typing import Any, Final, TypeAlias

import attrs

from cluster.redis.core.commands.answers import LIMIT_OPTIONS, ErrorCause, Problem
from cluster.redis.core.refused_commands import RefusedCommand

STEP_S: Final = 5e-6
"""The processor time for each step that a script may take: one instruction may copy a long text."""
PAUSING_S: Final = 120.0
"""A script that can pause has this much more, so that its steps decide also on a slow machine."""
SLOW_S: Final = 0.1
SLOW_STEPS: Final = 1_000
"""If a script takes fewer steps in that time, the time counts as steps, so that it still pauses."""
CALL_STEPS: Final = 2
DEPTH_MAX: Final = 100
"""Most tables within each other."""
RESULTS_MAX: Final = 7_000
"""Most results of a function: the stack of Lua holds 8,000 values."""
VALUES_AT_ONCE: Final = 256
VALUES_STEPS: Final = 64
"""Values that are handled between two looks at the limits, and their work."""
VALUE_BYTES: Final = 32
"""The memory of a value beside its text."""
INTEGER_MIN: Final = -(2**63)

_NUMBER: Final = re.compile(
    rb"\s*[-+]?(?:(0x[0-9a-f]++)|(?:\d++\.?\d*+|\.\d++)(?:e[-+]?\d++)?|inf|nan)\s*", re.IGNORECASE
)


class LibraryError(Exception):
    """Raised by a function that a script has called; the script gets it as an error of Lua."""


class ScriptLimitError(LibraryError):
    """Raised for a limit that Redis lacks."""


class TooDeepError(LibraryError):
    """Raised for more than `DEPTH_MAX` tables within each other, which Redis allows."""


class ArgumentError(LibraryError):
    """Raised for a wrong argument; `at` counts from 0."""

    def __init__(self, at: int, why: str) -> None:
        super().__init__(why)
        self.at: Final = at


@attrs.frozen
class ScriptLimits:
    """The steps and the memory that one run may use, each with the cause of its error."""

    steps: int = 20_000
    steps_cause: ErrorCause = ErrorCause.SCRIPT_STEPS_MAX
    memory_bytes: int = 16 << 20
    memory_cause: ErrorCause = ErrorCause.VALUE_MAX
    on_no_lua: Callable[[], None] = lambda: None
    """Called if the run is refused, since the extra is missing."""
    on_refusal: Callable[[RefusedCommand, str, str], None] = lambda *_: None
    """Called after the run for each refusal within it, with its error and the script's name."""

    @property
    def too_slow(self) -> str:
        """The error for too many steps."""
        option = LIMIT_OPTIONS[self.steps_cause]
        return f"the script takes too long: it has {self.steps} steps here ({option})"

    @property
    def too_large(self) -> str:
        """The error for too much memory."""
        option = LIMIT_OPTIONS[self.memory_cause]
        return f"the script needs more than {self.memory_bytes} bytes ({option})"

    def problem_for(self, error: str) -> Problem:
        """Give the error of a limit its fields. The sandbox can only pass on the string."""
        causes = {self.too_slow: self.steps_cause, self.too_large: self.memory_cause}
        return Problem(error, is_limit=True, cause=causes.get(error, ErrorCause.COMMAND))


class Bridge:
    """The Lua state of one run, as functions in Python use it.

    Args:
        lua: the state.
        type_of: returns the type of a table, function or the like; None for other values.
        limits: the memory is that of the state, and that of the values which one function handles.
        spend: counts steps for the transaction, and may pause; returns how many that has left.

    Attributes:
        null: the value `cjson.null`.
        is_negative_zero: calls that function of the sandbox, at no cost in steps.
    """

    def __init__(
        self,
        lua: Any,
        type_of: Callable[[Any], str | None],
        limits: ScriptLimits,
        spend: Callable[[int], float] | None = None,
    ) -> None:
        self._lua = lua
        self._type_of: Final = type_of
        self.limits: Final = limits
        self._spend: Final = spend
        self._left_bytes, self._left_steps = limits.memory_bytes, limits.steps
        self._values = 0
        self._checked_at_s, self._left_at_check = thread_time(), spend(0) if spend else 0.0
        self._until_s: Final = (
            self._checked_at_s + limits.steps * STEP_S + (PAUSING_S if spend else 0)
        )
        self.null: Any = None
        self.is_negative_zero: Any = None

    def close(self) -> None:
        """Let go of the state, which refers to this: then both are freed at once."""
        self._lua = self.null = self.is_negative_zero = None

    def limit_memory(self, is_limited: bool) -> None:
        """Switch the limit of the state's memory on or off."""
        self._lua.set_max_memory(self.limits.memory_bytes if is_limited else 0)

    def begin(self) -> None:
        """Begin a call of a function; raises as `count`."""
        self._left_bytes = self.limits.memory_bytes
        self.spend(CALL_STEPS)

    def count(self, value: Any = None) -> None:
        """Count a value that is read or made; raises `ScriptLimitError`."""
        self._values += 1
        if not self._values % VALUES_AT_ONCE:
            self.spend(VALUES_STEPS)
        if value is not None:
            self._left_bytes -= VALUE_BYTES + (len(value) if type(value) is bytes else 0)
            if self._left_bytes < 0:
                raise ScriptLimitError(self.limits.too_large)

    def spend(self, steps: int = 1) -> None:
        """Count work; raises `ScriptLimitError`."""
        self._left_steps -= steps
        if self._left_steps < 0 or (now_s := thread_time()) > self._until_s:
            raise ScriptLimitError(self.limits.too_slow)
        if self._spend is not None:
            left = self._spend(steps)
            if now_s > self._checked_at_s + SLOW_S:
                if self._left_at_check - left < SLOW_STEPS:
                    left = self._spend(int(SLOW_S / STEP_S))
                self._checked_at_s, self._left_at_check = now_s, left

    def type_of(self, value: Any) -> str:
        """The type of a value, as Lua names it."""
        return _TYPES.get(type(value)) or self._type_of(value) or "userdata"

    def pairs(self, table: Any) -> Iterator[tuple[Any, Any]]:
        """The keys and values of a table, without its metatable."""
        for key, value in table.items():
            self.count(key)
            self.count(value)
            yield key, value

    def signed(self, value: Any, table: Any, key: Any = None) -> Any:
        """Give a zero the sign back that lupa has dropped; other values stay as they are.

        The value was read from the table at this key. Without a key, it is a key of the table.
        """
        if value != 0 or value is False:
            return value
        return -0.0 if self.is_negative_zero(table, key) else value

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
            is_hexadecimal = found[1] is not None
            return hexadecimal(value) if is_hexadecimal else float(value)
        raise self._wrong(arguments, at, "number")

    def text(self, arguments: Sequence[Any], at: int) -> bytes:
        """An argument that is a string or a number; raises `ArgumentError` if not."""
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
