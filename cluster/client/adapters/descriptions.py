"""Describes values, classes and functions by texts that are the same in every process.

Equal arguments have different texts if a function can tell them apart: by their class, their
attributes, the order of a dict, or the zone of a time. Only identity and the order of a set are
left out, since they differ from process to process, too.

Programs of two releases share a cluster during a deploy. So the texts of plain values never change,
and each program can invalidate the results of the other. Texts with braces, `class{parts}`, stand
for values that release 0.3.0 took for one another. It wrote no braces, so they meet no old result.
"""

import enum
import functools
import hashlib
import inspect
import logging
import math
import sys
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import PosixPath, PurePath, WindowsPath
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

from cluster.client.adapters.cached_methods import CachedMethod
from cluster.errors import InvalidKey

_DIGEST_BYTES: Final = 16
_CLASSES_REMEMBERED: Final = 1024
_PLAIN: Final = (str, int, float, bytes)
_EXACT: Final = frozenset((type(None), bool, *_PLAIN))
_CONTAINERS: Final = (list, tuple, set, frozenset, dict)
_NAMED: Final = frozenset(
    (
        "datetime.date", "datetime.datetime", "datetime.time", "datetime.timedelta",
        "decimal.Decimal", "fractions.Fraction", "ipaddress.IPv4Address", "ipaddress.IPv6Address",
        "ipaddress.IPv4Interface", "ipaddress.IPv6Interface", "uuid.UUID",
    )
)  # fmt: skip
"""Types whose `str` describes a value completely, apart from the zone and fold of a time. They are
given by name, as few programs import all of them.
"""
_STAND_INS: Final = frozenset(
    ("asyncpg.pgproto.pgproto.UUID", "freezegun.api.FakeDate", "freezegun.api.FakeDatetime")
)
"""Subclasses that libraries return in place of their base. They count as it, as in values."""
_ZONE_NAMES: Final = {
    "zoneinfo.ZoneInfo": "key",
    "pytz.tzinfo.BaseTzInfo": "zone",
    "dateutil.tz.tz.tzfile": "_filename",
}
"""Classes of zones from the time zone database, and the attribute that names the zone."""
_METHOD_WRAPPERS: Final = {
    classmethod: "__func__",
    staticmethod: "__func__",
    property: "fget",
    functools.cached_property: "func",
}
"""Decorators of methods, and the attribute that holds the function."""
_DECLARED: Final = ("__dataclass_fields__", "__attrs_attrs__", "__pydantic_fields_set__")
"""Attributes that dataclasses, attrs and pydantic add to classes whose objects consist of their
fields.
"""


def name_of(function: Callable[..., Any]) -> str:
    """Return module and name of a function, the same if its file is run as a program.

    A callable object has the name of its class.
    """
    function, _, _ = parts_of(function)
    named = function if hasattr(function, "__qualname__") else type(function)
    module = named.__module__
    if module == "__main__":
        with suppress(OSError, TypeError):  # defined at a prompt, or not written in Python
            module = PurePath(inspect.getfile(inspect.unwrap(named))).stem
    return f"{module}.{named.__qualname__}"


class TooEarly(InvalidKey):
    """A function uses another one that is not defined yet, but will be before the first call."""


def text_of(value: Any) -> str:
    """Return a text that describes a value completely, so that no other value has it.

    Only the type is inspected, not the attributes: proxies such as `flask.current_app` pretend to
    be another object, and may raise when their attributes are read.

    Raises:
        InvalidKey: the type is not known.
    """
    kind = type(value)
    if kind in _EXACT:
        return _text_of_plain(value, kind)
    if kind in _CONTAINERS:  # checked early, as they may be large and nested
        return _text_of_items(value, kind)
    if issubclass(kind, enum.Enum):
        return _text_of_member(value)
    if issubclass(kind, type) and "<" not in value.__qualname__:
        return f"type[{name_of(value) if _is_importable(value) else text_of_class(value)}]"
    if issubclass(kind, PurePath):
        text = f"Path[{str(value)!r}]"
        is_plain = kind in (PosixPath, WindowsPath)
        return text if is_plain else _text_of_object(value, text, base=PosixPath)
    return _text_by_base(value, kind)


def _text_by_base(value: Any, kind: type) -> str:
    """Return the text of a value that has a known class among its base classes.

    Raises:
        InvalidKey: none of them is known.
    """
    bases = _bases_of(kind)
    for name, base in bases.items():
        if name in _NAMED:
            return _text_of_named(value, base)
    if "numpy.datetime64" in bases or "numpy.timedelta64" in bases:
        return _text_of_object(value, str(value), str(value.dtype))
    if "numpy.generic" in bases and type(plain := value.item()) in _EXACT:
        return _text_of_object(value, text_of(plain))
    for base in bases.values():
        if base in _PLAIN:
            return _text_of_object(value, _text_of_plain(value, base))
        if base in _CONTAINERS:
            return _text_of_object(value, _text_of_items(value, base), *_hidden_parts(value))
    if any(hasattr(kind, mark) for mark in _DECLARED):
        return _text_of_object(value)
    raise _no_text(kind)


def _no_text(kind: type) -> InvalidKey:
    return InvalidKey(
        f"of type {kind.__name__} has no text that is the same in every process: give `key`, a "
        "function that makes a key of the arguments"
    )


def _bases_of(kind: type) -> dict[str, type]:
    """Return a class and its base classes by their full names, the nearest first."""
    return {f"{base.__module__}.{base.__qualname__}": base for base in kind.__mro__}


def _text_of_plain(value: Any, base: Any) -> str:
    """Return the text of a value as an object of this plain type."""
    if base is float and math.isnan(value) and math.copysign(1.0, value) < 0:
        return "float{-nan}"
    try:
        return str(base.__repr__(value))
    except ValueError:  # Python limits the decimal digits of an integer
        return f"int{{{value:x}}}"


def _text_of_items(value: Any, base: Any) -> str:
    """Return the text of a value as a container of this built-in type."""
    if base is dict:
        # An `OrderedDict` keeps its order apart from the dict that it is derived from.
        pairs = OrderedDict.items(value) if isinstance(value, OrderedDict) else dict.items(value)
        inner = ", ".join(f"{text_of(key)}: {text_of(held)}" for key, held in pairs)
        return f"dict{{{inner}}}" if len(pairs) > 1 else f"dict[{inner}]"
    texts = map(text_of, base.__iter__(value))
    inner = ", ".join(sorted(texts) if base in (set, frozenset) else texts)
    return f"frozenset{{{inner}}}" if base is frozenset else f"{base.__name__}[{inner}]"


def _hidden_parts(container: Any) -> list[str]:
    """Return texts for the state of a container that is neither an item nor an attribute."""
    if isinstance(container, defaultdict):
        return [text_of_used(container.default_factory, [container])]
    if hasattr(type(container), "n_sequence_fields"):  # such as the zone of a `time.struct_time`
        return [text_of(container.__reduce__()[1])]
    return []


def _text_of_member(member: enum.Enum) -> str:
    """Return the text of a member of an enumeration; with its value, unless its name implies it."""
    kind = type(member)
    is_declared = kind.__members__.get(member.name) is member and _is_importable(kind)
    inner = repr(member.name) if is_declared else text_of((member.name, member.value))
    return f"{text_of_class(kind)}{{{inner}}}"


def _text_of_named(value: Any, base: Any) -> str:
    """Return the text of a value whose class is, or is derived from, one of `_NAMED`."""
    kind = type(value)
    is_base = kind is base or f"{kind.__module__}.{kind.__qualname__}" in _STAND_INS
    written = str(value) if is_base else base.__str__(value)
    if hasattr(base, "tzinfo") and (value.tzinfo is not None or value.fold):
        text = f"{base.__name__}{{{written}, {_text_of_zone(value.tzinfo)}, {value.fold}}}"
    else:
        text = f"{base.__name__}[{written}]"
    # The text of a subclass may say more, such as the nanoseconds of a time of pandas.
    return text if is_base else _text_of_object(value, text, repr(str(value)), base=base)


def _text_of_zone(zone: Any) -> str:
    """Return what distinguishes a time zone from others that have the same offset at the moment.

    Raises:
        InvalidKey: its rules are hidden, as in a `ZoneInfo` that was read from a nameless file.
    """
    if zone is None:
        return "None"
    kind: type = type(zone)
    bases = _bases_of(kind)
    if "datetime.timezone" in bases:
        return repr(zone.tzname(None))
    for base, attribute in _ZONE_NAMES.items():
        if base in bases and (name := getattr(zone, attribute, None)):
            return f"{base}{{{name!r}}}"
    has_rules_in_attributes = inspect.isfunction(inspect.getattr_static(kind, "utcoffset"))
    if not has_rules_in_attributes and zone.utcoffset(None) is None:
        raise _no_text(kind)
    return _text_of_object(zone)


def _text_of_object(value: Any, *parts: str, base: type = object) -> str:
    """Return a text of an object's class, some parts, and its attributes.

    Args:
        value: the object.
        parts: describe it as an object of a base class.
        base: that class, if it has slots. They are left out, since some are filled on first use.
    """
    state: Any = object.__getstate__(value)
    in_dict, in_slots = state if type(state) is tuple else (state, {})
    attributes = {name: held for name, held in in_slots.items() if not hasattr(base, name)}
    attributes.update(in_dict or {})
    attributes = {name: held for name, held in attributes.items() if not _is_memo(value, name)}
    texts = [*parts, text_of_state(attributes)] if attributes else parts
    kind: type = type(value)
    return f"{text_of_class(kind)}{{{', '.join(texts)}}}"


def _is_memo(value: Any, name: str) -> bool:
    """Whether an attribute holds the result of a `cached_property` of Python or Django.

    It follows from the others, and appears on first use: the key of a call must not change by that.
    """
    definitions = (vars(base).get(name) for base in type(value).__mro__)
    return any(type(each).__name__ == "cached_property" for each in definitions)


def text_of_state(state: Any) -> str:
    """Return the text of attributes, as `object.__getstate__` gives them, sorted by name."""
    if state is None:
        return "None"
    if type(state) is tuple:
        return f"tuple[{', '.join(map(text_of_state, state))}]"
    pairs = sorted(f"{text_of(name)}: {text_of(held)}" for name, held in state.items())
    return f"dict[{', '.join(pairs)}]"


@functools.lru_cache(_CLASSES_REMEMBERED)
def text_of_class(kind: type) -> str:
    """Return the full name of a class, and what distinguishes it from others of that name.

    Classes that functions make may share a name, like the named tuples for the rows of queries.
    """
    name = f"{imported_name(kind.__module__)}.{kind.__qualname__}"
    if _is_importable(kind):
        return name
    texts = [text_of_class(base) for base in kind.__bases__]
    for attribute, held in sorted(vars(kind).items()):
        if not _is_generated(kind, attribute, held):
            texts.append(f"{attribute}={_text_of_definition(kind, held)}")
    return f"{name}<{digest(str(texts))}>"


def imported_name(module: str) -> str:
    """Return the name by which others import a module, also if it runs as the program."""
    if module not in ("__main__", "__mp_main__"):
        return module
    program = sys.modules[module]
    if program.__spec__ is not None:
        return program.__spec__.name
    return PurePath(getattr(program, "__file__", module)).stem


def _is_importable(kind: type) -> bool:
    """Whether the full name of a class leads to it, so that no other class has that name."""
    found: object = sys.modules.get(kind.__module__)
    for name in kind.__qualname__.split("."):
        found = getattr(found, name, None)
    return found is kind


def _is_generated(kind: type, attribute: str, held: Any) -> bool:
    """Whether an attribute of a class was added by Python or a library, and not by its author."""
    function = held.__func__ if type(held) in (classmethod, staticmethod) else held
    if type(function) is FunctionType and attribute.startswith("_"):
        is_in_body = function.__code__.co_qualname == f"{kind.__qualname__}.{function.__name__}"
        return not is_in_body or attribute.startswith("__annotate")
    return attribute == "_abc_impl" or (attribute.startswith("_") and attribute.endswith("_"))


def _text_of_definition(kind: type, held: Any) -> str:
    """Return the text of a method, property or constant of a class."""
    for wrapper, attribute in _METHOD_WRAPPERS.items():
        if type(held) is wrapper:
            return text_of_used(getattr(held, attribute), [kind])
    if type(held) is kind or inspect.isdatadescriptor(held):  # a member, or the place of a field
        return "-"
    return text_of_used(held, [kind])


def parts_of(function: Any) -> tuple[Any, tuple[Any, ...], dict[str, Any]]:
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


def text_of_used(value: Any, above: list[Any]) -> str:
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
    is_cached = kind in (FunctionType, CachedMethod) and hasattr(value, "key_of")
    if is_cached or hasattr(kind, "cache_info"):
        return text_of_used(value.__wrapped__, above)
    if kind is not FunctionType:
        return text_of(value)
    return _text_of_function(value, above)


def _text_of_function(function: FunctionType, above: list[Any]) -> str:
    """Return a function's name, and what distinguishes it from others of that name."""
    name = name_of(function)
    if "<" not in name:
        return name
    texts = [_text_of_code(function.__code__)]
    if above:  # the defaults of the cached function itself are among its arguments
        defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
        texts += [f"default{{{text_of_used(each, [*above, function])}}}" for each in defaults]
    used = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    for variable, cell in used:
        try:
            held = cell.cell_contents
        except ValueError:
            if variable in (function.__name__, "__class__"):  # the function itself, and its class
                continue
            raise TooEarly(
                f"{variable!r}, which it uses, has no value yet: define it before, or give `key`"
            ) from None
        try:
            texts.append(text_of_used(held, [*above, function]))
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


def digest(text: str) -> str:
    """Return a short text that stands for a long one."""
    return hashlib.blake2b(text.encode(), digest_size=_DIGEST_BYTES).hexdigest()
