"""Makes keys for calls of functions, the same in every process and on every machine.

`report(7)`, `report(user=7)` and, if that is the default, `report(7, full=False)` are the same
call: `shop.views.report(7, False)`. An argument can be part of a key only if a text describes it
completely, in the same way in every process. Texts that contain a `hash` or an address in memory
differ from process to process. `descriptions` makes the texts.

Lambdas, and functions defined inside another function, may share a name. Their keys differ by their
code and by the variables of the outer function that they use (`_marks`). The keys of callable
objects differ by their attributes. A bound method or a `functools.partial` has the key of its
function, with the first arguments given.
"""

import inspect
import sys
from collections.abc import Callable
from types import BuiltinMethodType, ModuleType
from typing import Any, Final

from cluster.client.adapters.descriptions import (
    TooEarly,
    digest,
    name_of,
    parts_of,
    text_of,
    text_of_state,
    text_of_used,
)
from cluster.errors import InvalidKey

TEXT_CHARS_MAX: Final = 200
"""Longest text of the arguments in a key; a longer one is replaced by its digest."""


class CallKeys:
    """Makes the keys of one function.

    Attributes:
        flaw: why no key can distinguish the function from others of its name; empty: keys can. If
            the function uses another one that is defined later, this is known from the first key
            on.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self.flaw = ""
        self._name = self._front = name_of(function)
        self._function, self._first, self._options = parts_of(function)
        self._is_marked = True
        """Whether the part of the key that distinguishes the function from others is known."""
        try:
            self._signature = _signature_of(self._function)
            self._front += _marks(self._function)
        except ValueError:
            self._signature = inspect.signature(_any)
            self.flaw = "it does not say which arguments it takes"
        except TooEarly:
            self._is_marked = False
        except InvalidKey as error:
            self.flaw = str(error)

    def key_of(self, /, *args: Any, **kwargs: Any) -> str:
        """Return the key of a call.

        Raises:
            InvalidKey: an argument has a type that no text describes completely.
            TypeError: the function does not take these arguments.
        """
        if not self._is_marked:
            self._mark_late()
        call = self._signature.bind(*self._first, *args, **{**self._options, **kwargs})
        call.apply_defaults()
        try:
            text = ", ".join(map(text_of, call.arguments.values()))
        except InvalidKey as error:
            raise InvalidKey(f"{self._name}: an argument {error}") from None
        except RecursionError:
            raise InvalidKey(
                f"{self._name}: an argument contains itself, or is nested too deeply: give `key`"
            ) from None
        if len(text) > TEXT_CHARS_MAX:
            text = digest(text)
        return f"{self._front}({text})"

    def _mark_late(self) -> None:
        """Determine at the first call what distinguishes the function from others."""
        try:
            self._front = self._name + _marks(self._function)
        except InvalidKey as error:
            self.flaw = str(error)
        self._is_marked = True


def _signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Return a signature without evaluating annotations, which may name classes defined later."""
    if sys.version_info >= (3, 14):
        import annotationlib  # noqa: PLC0415 - earlier releases of Python lack it

        return inspect.signature(function, annotation_format=annotationlib.Format.STRING)
    return inspect.signature(function)


def _marks(function: Any) -> str:
    """Return a mark that distinguishes a function from others of its name; empty if none has it.

    Raises:
        InvalidKey: the function uses a value that no text describes completely.
    """
    if not hasattr(function, "__qualname__"):  # a callable object
        state = object.__getstate__(function)
        return f"<{digest(text_of_state(state))}>" if state else ""
    if isinstance(function, BuiltinMethodType) and _is_of_object(function):
        return f"<{digest(text_of(function.__self__))}>"
    if "<" not in function.__qualname__:
        return ""
    return f"<{digest(text_of_used(function, []))}>"


def _is_of_object(function: BuiltinMethodType) -> bool:
    """Whether a builtin is bound to an object, like `{}.get`, and not to a module or class."""
    return not isinstance(function.__self__, ModuleType | type | None)


def _any(*args: Any, **kwargs: Any) -> None:
    """Provides a signature for functions that have none."""
