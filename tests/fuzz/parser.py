"""The guarantees of a parser, and a check of them for one input.

A parser returns a value or raises a documented error, and nothing else. An error is one short
readable line. Memory and steps are proportional to the length of the input.
"""

import sys
import tracemalloc
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import attrs

SAID_CHARS_MAX = 1000
STEPS_AT_LEAST, STEPS_PER_BYTE = 20_000, 150
"""The most lines of Python that parsing may execute."""


@attrs.frozen(kw_only=True)
class Parser:
    """A function of the product that reads input from outside.

    Attributes:
        name: its name on the command line.
        make: creates an input, bytes or text, from a `Random`.
        parse: the product's function.
        refusals: errors that it may raise.
        check: gets the result and the input, and checks the result.
        bytes_at_least: memory that any input may take.
        bytes_per_byte: further memory for each byte of the input.
        is_measured: whether the limits of memory, and of steps, apply.
    """

    name: str
    make: Callable[[Any], Any]
    parse: Callable[[Any], Any]
    refusals: tuple[type[Exception], ...] = ()
    check: Callable[[Any, Any], None] = lambda _value, _data: None
    bytes_at_least: int = 1 << 20
    bytes_per_byte: int = 100
    is_measured: bool = True

    def judge(self, data: Any, *, measures: bool = False) -> bool:
        """Return whether an input is accepted. Any exception except a refusal is a bug."""
        try:
            value = self._measured(data) if measures and self.is_measured else self.parse(data)
        except self.refusals as error:
            said = str(error)
            assert 0 < len(said) <= SAID_CHARS_MAX, f"{len(said)} characters say why: {said[:99]}"
            assert len(said.splitlines()) == 1, f"more than a line: {said}"
            said.encode()
            return False
        self.check(value, data)
        return True

    def _measured(self, data: Any) -> Any:
        """Parse an input, and check the memory and steps that this takes."""
        with suppress(*self.refusals):
            self.parse(data)  # imports and tables that are made on first use do not count
        steps = 0

        def count(_frame: Any, event: str, _argument: Any) -> Any:
            nonlocal steps
            steps += event == "line"
            return count

        before = sys.gettrace()
        tracemalloc.start()
        sys.settrace(count)
        try:
            return self.parse(data)
        finally:
            sys.settrace(before)
            _, peak = tracemalloc.get_traced_memory()
            tracemalloc.stop()
            size = len(data)
            assert peak <= self.bytes_at_least + self.bytes_per_byte * size, f"{peak} bytes"
            assert steps <= STEPS_AT_LEAST + STEPS_PER_BYTE * size, f"{steps} steps"
