"""Makes keys for calls of functions, the same in every process and on every machine.

`report(7)`, `report(user=7)` and, if that is the default, `report(7, full=False)` are the same
call: `shop.views.report(7, False)`. An argument can be part of a key only if a text describes it
completely, in the same way in every process. Texts that contain a `hash` or an address in memory
differ from process to process.

Lambdas, and functions defined inside another function, may share a name. Their keys differ by their
code and by the variables of the outer function that they use (`_marks`). The keys of callable
objects differ by their attributes. A bound method or a `functools.partial` has the key of its
function, with the first arguments given.
"""

import enum
import functools
import hashlib
import inspect
import logging
from collections.abc import Callable
from contextlib import suppress
from pathlib import PurePath
from types import BuiltinMethodType, CodeType, FunctionType, ModuleType
from typing import Any, Final

from cluster.errors import InvalidKey

TEXT_CHARS_MAX: Final = 200
"""Longest text of the arguments in a key; a longer one is replaced by its digest."""

_DIGEST_BYTES: Final = 16
_PLAIN: Final = (str, int, float, bytes)
_EXACT: Final = frozenset((type(None), bool, *_PLAIN))
_CONTAINERS: Final = (list, tuple, set, frozenset, dict)
_NAMED: Final = frozenset(
    (
        "datetime.date", "datetime.datetime", "datetime.time", "datetime.timedelta",
        "decimal.Decimal", "fractions.Fraction", "ipaddress.IPv4Address", "ipaddress.IPv6Address",
        "numpy.datetime64", "numpy.timedelta64", "uuid.UUID",
    )
)  # fmt: skip
"""Types whose `str` describes a value completely. They are given by name, as few programs import
all of them.
"""
_DECLARED: Final = ("__dataclass_fields__", "__attrs_attrs__", "__pydantic_fields_set__")
"""Attributes that dataclasses, attrs and pydantic add to classes whose objects consist of their
fields.
"""


def name_of(function: Callable[..., Any]) -> str:
    """Return module and name of a function, the same if its file is run as a program.

    A callable object has the name of its class.
    """
    function, _, _ = _parts_of(function)
    named = function if hasattr(function, "__qualname__") else type(function)
    module = named.__module__
    if module == "__main__":
        with suppress(OSError, TypeError):  # defined at a prompt, or not written in Python
            module = PurePath(inspect.getfile(inspect.unwrap(named))).stem
    return f"{module}.{named.__qualname__}"


class _TooEarly(InvalidKey):
    """A function uses another one that is not defined yet, but will be before the first call."""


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
        self._function, self._first, self._options = _parts_of(function)
        self._is_marked = True
        """Whether the part of the key that distinguishes the function from others is known."""
        try:
            self._signature = inspect.signature(self._function)
            self._front += _marks(self._function)
        except ValueError:
            self._signature = inspect.signature(_any)
            self.flaw = "it does not say which arguments it takes"
        except _TooEarly:
            self._is_marked = False
        except InvalidKey as error:
            self.flaw = str(error)

    def key_of(self, *args: Any, **kwargs: Any) -> str:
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
        if len(text) > TEXT_CHARS_MAX:
            text = _digest(text)
        return f"{self._front}({text})"

    def _mark_late(self) -> None:
        """Determine at the first call what distinguishes the function from others."""
        try:
            self._front = self._name + _marks(self._function)
        except InvalidKey as error:
            self.flaw = str(error)
        self._is_marked = True


def text_of(value: Any) -> str:
    """Return a text that describes a value completely, so that no other value has it.

    Only the type is inspected, not the attributes: proxies such as `flask.current_app` pretend to
    be another object, and may raise when their attributes are read.

    Raises:
        InvalidKey: the type is not known.
    """
    kind = type(value)
    if kind in _EXACT:
        return repr(value)
    if kind in _CONTAINERS:  # checked early, as they may be large and nested
        return _text_of_items(value, kind)
    if issubclass(kind, enum.Enum):
        return f"{kind.__qualname__}.{value.name}"
    if issubclass(kind, type) and "<" not in value.__qualname__:
        return f"type[{name_of(value)}]"
    if issubclass(kind, PurePath):
        return f"Path[{str(value)!r}]"
    return _text_by_base(value, kind)


def _text_by_base(value: Any, kind: type) -> str:
    """Return the text of a value that has a known class among its base classes.

    Raises:
        InvalidKey: none of them is known.
    """
    bases = {f"{base.__module__}.{base.__qualname__}": base for base in kind.__mro__}
    for name, base in bases.items():
        if name in _NAMED:
            return f"{base.__name__}[{value}]"
    if "numpy.generic" in bases and type(plain := value.item()) in _EXACT:
        return repr(plain)
    if issubclass(kind, _PLAIN + _CONTAINERS):
        if not object.__getstate__(value):
            return _text_of_kin(value, kind)
    elif any(hasattr(kind, mark) for mark in _DECLARED):
        return f"{kind.__qualname__}[{text_of(object.__getstate__(value))}]"
    raise InvalidKey(
        f"of type {kind.__name__} has no text that is the same in every process: give `key`, a "
        "function that makes a key of the arguments"
    )


def _text_of_kin(value: Any, kind: type) -> str:
    """Return the text of a value whose type is a subclass of a plain type or a container."""
    for base in _PLAIN:
        if issubclass(kind, base):
            text = base.__repr__(value)
            # Text marked as safe HTML must not share a result with text that still needs escaping.
            return f"{kind.__qualname__}[{text}]" if hasattr(kind, "__html__") else text
    return _text_of_items(value, kind)


def _text_of_items(value: Any, kind: type) -> str:
    """Return the text of a container."""
    if issubclass(kind, dict):
        pairs = dict.items(value)
        inner = sorted(f"{text_of(key)}: {text_of(held)}" for key, held in pairs)
    elif issubclass(kind, set | frozenset):
        inner = sorted(map(text_of, value))
        kind = set if kind is frozenset else kind
    else:
        inner = list(map(text_of, value))
    return f"{kind.__qualname__}[{', '.join(inner)}]"


def _parts_of(function: Any) -> tuple[Any, tuple[Any, ...], dict[str, Any]]:
    """Return the inner function, and the arguments that a partial or bound method adds."""
    first: tuple[Any, ...] = ()
    options: dict[str, Any] = {}
    while True:
        if isinstance(function, functools.partial):
            first, options = function.args + first, function.keywords | options
            function = function.func
        elif inspect.ismethod(function):
            first, function = (function.__self__, *first), function.__func__
        else:
            return function, first, options


def _marks(function: Any) -> str:
    """Return a mark that distinguishes a function from others of its name; empty if none has it.

    Raises:
        InvalidKey: the function uses a value that no text describes completely.
    """
    if not hasattr(function, "__qualname__"):  # a callable object
        state = object.__getstate__(function)
        return f"<{_digest(text_of(state))}>" if state else ""
    if isinstance(function, BuiltinMethodType) and _is_of_object(function):
        return f"<{_digest(text_of(function.__self__))}>"
    if "<" not in function.__qualname__:
        return ""
    return f"<{_digest(_text_of_used(function, []))}>"


def _is_of_object(function: BuiltinMethodType) -> bool:
    """Whether a builtin is bound to an object, like `{}.get`, and not to a module or class."""
    return not isinstance(function.__self__, ModuleType | type | None)


def _text_of_used(value: Any, above: list[Any]) -> str:
    """Return a text for a value that a function uses, which may be another function.

    Args:
        value: the value that is used.
        above: the functions that use the value, outermost first; the value may use them as well.
    """
    for depth, each in enumerate(above):
        if value is each:
            return f"#{depth}"
    kind = type(value)
    if issubclass(kind, ModuleType):
        return str(value.__name__)
    if hasattr(kind, "get_or_load") or issubclass(kind, logging.Logger):  # changes no result
        return "-"
    if hasattr(kind, "cache_info") or (kind is FunctionType and hasattr(value, "key_of")):
        return _text_of_used(value.__wrapped__, above)  # a cached function
    if kind is not FunctionType:
        return text_of(value)
    return _text_of_function(value, above)


def _text_of_function(function: FunctionType, above: list[Any]) -> str:
    """Return a function's name, and what distinguishes it from others of that name."""
    name = name_of(function)
    if "<" not in name:
        return name
    texts = [_text_of_code(function.__code__)]
    used = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    for variable, cell in used:
        try:
            held = cell.cell_contents
        except ValueError:
            if variable in (function.__name__, "__class__"):  # the function itself, and its class
                continue
            raise _TooEarly(
                f"{variable!r}, which it uses, has no value yet: define it before, or give `key`"
            ) from None
        try:
            texts.append(_text_of_used(held, [*above, function]))
        except InvalidKey as error:
            raise type(error)(f"{variable!r}, which it uses, {error}") from None
    return f"{name}{texts}"


def _text_of_code(code: CodeType) -> str:
    """Return a text for a function's code, without its file and line numbers."""
    return str((code.co_code, code.co_names, [_text_of_constant(each) for each in code.co_consts]))


def _text_of_constant(value: Any) -> str:
    if isinstance(value, CodeType):
        return _text_of_code(value)
    if isinstance(value, tuple | frozenset):
        texts = map(_text_of_constant, value)
        return str(list(texts) if isinstance(value, tuple) else sorted(texts))
    return repr(value)


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=_DIGEST_BYTES).hexdigest()


def _any(*args: Any, **kwargs: Any) -> None:
    """Provides a signature for functions that have none."""
