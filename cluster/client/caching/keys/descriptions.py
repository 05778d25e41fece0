"""Describes values, classes and functions with *texts*: strings that are the same in every process.

Equal values have different texts if a function can tell them apart by their class, their
attributes, dict order or time zone. Only object identity and set order are ignored, since they
differ between processes anyway.

During a deployment, programs on two releases share a cluster. The texts of plain values therefore
never change, so that each program can invalidate the other's results. Texts with braces,
`class{parts}`, are used for values that release 0.3.0 could not distinguish. That release wrote no
braces, so these texts never match its results.
"""

import enum
import functools
import inspect
import math
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from operator import attrgetter
from pathlib import PosixPath, PurePath, WindowsPath
from types import (
    BuiltinMethodType,
    EllipsisType,
    FunctionType,
    MemberDescriptorType,
    ModuleType,
    NotImplementedType,
)
from typing import Any, Final, Self

from cluster.client.caching.keys.definitions import (
    changes_no_result,
    digest,
    fingerprint_of_definition,
    only_caches,
    text_of_code,
)
from cluster.client.caching.keys.hashes import ATTRS_HASH
from cluster.client.caching.keys.names import (
    first_holder,
    imported_name,
    instance_dict,
    is_class_identified_by_name,
    is_identified_by_name,
    layers_of,
    name_of,
    variable_of,
)
from cluster.client.caching.keys.scripts import script_of
from cluster.errors import InvalidKey

_CLASSES_REMEMBERED: Final = 1024
_PLAIN: Final = (str, int, float, bytes)
_EXACT: Final = frozenset((type(None), bool, *_PLAIN))
_CONTAINERS: Final = (list, tuple, set, frozenset, dict, frozendict)
_PARTS: Final[Mapping[type, Callable[[Any], tuple[Any, ...]]]] = {
    bytearray: lambda data: (bytes(data),),
    complex: attrgetter("real", "imag"),
    range: attrgetter("start", "stop", "step"),
    slice: attrgetter("start", "stop", "step"),
    memoryview: lambda view: (bytes(view), view.format, view.shape, view.readonly),
    EllipsisType: lambda _: (),
    NotImplementedType: lambda _: (),
}
"""The other built-in types, and the values that describe an instance completely."""
NAMED_TYPES: Final = frozenset(
    (
        "datetime.date", "datetime.datetime", "datetime.time", "datetime.timedelta",
        "decimal.Decimal", "fractions.Fraction", "ipaddress.IPv4Address", "ipaddress.IPv6Address",
        "ipaddress.IPv4Interface", "ipaddress.IPv6Interface", "uuid.UUID",
    )
)  # fmt: skip
"""Types whose `str` describes a value completely, except for a time's zone and fold. They are
listed by name to avoid importing them.
"""
_STAND_INS: Final = frozenset(
    ("asyncpg.pgproto.pgproto.UUID", "freezegun.api.FakeDate", "freezegun.api.FakeDatetime")
)
"""Subclasses that libraries return in place of their base class, and that are treated as that
class.
"""
_ZONE_NAMES: Final = {
    "zoneinfo.ZoneInfo": "key",
    "pytz.tzinfo.BaseTzInfo": "zone",
    "dateutil.tz.tz.tzfile": "_filename",
}
"""Classes for zones from the time zone database, and the attribute with the zone's name."""
_DECLARED: Final = ("__dataclass_fields__", "__attrs_attrs__", "__pydantic_fields_set__")
"""Class attributes that identify dataclasses, attrs classes and pydantic models."""
_details: Final = ContextVar["Details | None"]("details", default=None)


class Details:
    """Collects details that may affect a result but are omitted from texts built in its block.

    Attributes:
        memos: each object's filled `cached_property` values, which may have been assigned, and the
            attributes that a closure reads from a function or logger.
        scripts: the paths of the scripts that define the classes.
        refuses_newer_types: whether the types that had no text in release 0.10.0 raise
            `InvalidKey`. Callers use this to keep the keys that it built without those texts.
    """

    __slots__ = ("_token", "memos", "refuses_newer_types", "scripts")

    def __init__(self, *, refuses_newer_types: bool = False) -> None:
        self.refuses_newer_types = refuses_newer_types

    def __enter__(self) -> Self:
        self.memos: list[dict[str, Any]] = []
        self.scripts: set[str] = set()
        self._token = _details.set(self)
        return self

    def __exit__(self, *_error: object) -> None:
        _details.reset(self._token)

    def memo_suffix(self) -> str:
        """Return a key suffix for the memos, if any. May raise `InvalidKey`."""
        return f"<{fingerprint_of_definition(self.memos)}>" if any(self.memos) else ""

    def script_suffix(self) -> str:
        """Return a key suffix for the scripts, if there are any."""
        return f"<{digest(str(sorted(self.scripts)))}>" if self.scripts else ""


def text_of(value: Any) -> str:
    """Return a text that describes a value completely, so that no other value has the same text.

    Dispatch uses only the real type, because proxies such as `flask.current_app` pretend to be
    another object and may raise when their attributes are read.

    Raises:
        InvalidKey: the type is not supported.
    """
    kind = type(value)
    if kind in _EXACT:
        return _text_of_plain(value, kind)
    if kind in _CONTAINERS:  # checked early, as they may be large and nested
        return _text_of_items(value, kind)
    if kind in _PARTS:
        _check_newer_type(kind)
        return f"{kind.__name__}{{{', '.join(map(text_of, _PARTS[kind](value)))}}}"
    if kind is sentinel:
        _check_newer_type(kind)
        return _text_of_sentinel(value)
    if issubclass(kind, enum.Enum):
        return _text_of_member(value)
    if issubclass(kind, type):
        return f"type[{text_of_class(value)}]"
    if issubclass(kind, PurePath):
        text = f"Path[{str(value)!r}]"
        is_plain = kind in (PosixPath, WindowsPath)
        return text if is_plain else _text_of_object(value, text, base=PosixPath)
    return _text_by_base(value, kind)


def _text_by_base(value: Any, kind: type) -> str:
    """Return the text of a value whose class derives from a supported one.

    Raises:
        InvalidKey: no base class is supported.
    """
    bases = bases_of(kind)
    for name, base in bases.items():
        if name in NAMED_TYPES:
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
        check_state_is_visible(kind)
        return _text_of_object(value)
    raise _no_text(kind)


def check_state_is_visible(kind: type) -> None:
    """Raise `InvalidKey` if a base class such as `deque` holds data outside its attributes."""
    constructors = (vars(base).get("__new__") for base in kind.__mro__[:-1])
    if any(type(each) is BuiltinMethodType for each in constructors):
        raise _no_text(kind)


def _check_newer_type(kind: type) -> None:
    if (details := _details.get()) and details.refuses_newer_types:
        raise _no_text(kind)


def _no_text(kind: type) -> InvalidKey:
    return InvalidKey(f"of type {kind.__name__} cannot be part of a key")


def bases_of(kind: type) -> dict[str, type]:
    """Map the full names of a class and its bases to those classes, in MRO order."""
    return {f"{base.__module__}.{base.__qualname__}": base for base in kind.__mro__}


def _text_of_plain(value: Any, base: Any) -> str:
    """Return a value's text, treating it as an instance of the plain type `base`."""
    if base is float and math.isnan(value) and math.copysign(1.0, value) < 0:
        return "float{-nan}"
    try:
        return str(base.__repr__(value))
    except ValueError:  # Python limits the decimal digits of an integer
        return f"int{{{value:x}}}"


def _text_of_items(value: Any, base: Any) -> str:
    """Return a value's text, treating it as the built-in container type `base`."""
    if base is frozendict:
        _check_newer_type(base)
    if base is dict or base is frozendict:
        # An `OrderedDict` stores its order separately from the underlying dict.
        pairs = OrderedDict.items(value) if isinstance(value, OrderedDict) else base.items(value)
        inner = ", ".join(f"{text_of(key)}: {text_of(held)}" for key, held in pairs)
        is_short = base is dict and len(pairs) <= 1
        return f"dict[{inner}]" if is_short else f"{base.__name__}{{{inner}}}"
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
    """Return an enum member's text, including its value unless the name implies it."""
    kind = type(member)
    is_declared = kind.__members__.get(member.name) is member
    inner = repr(member.name) if is_declared else text_of((member.name, member.value))
    return f"{text_of_class(kind)}{{{inner}}}"


def _text_of_sentinel(value: sentinel) -> str:
    """Identify a sentinel by its variable, since different ones may have the same name."""
    variable = variable_of(value)
    if not variable:
        raise InvalidKey("is a sentinel that no global variable of its module holds")
    if (details := _details.get()) and (script := script_of(value)):
        details.scripts.add(script)
    return f"sentinel{{{imported_name(value.__module__)}.{variable}, {value.__name__!r}}}"


def _text_of_named(value: Any, base: Any) -> str:
    """Return the text of a value whose class is, or is derived from, one of `NAMED_TYPES`."""
    kind = type(value)
    is_base = kind is base or f"{kind.__module__}.{kind.__qualname__}" in _STAND_INS
    written = str(value) if is_base else base.__str__(value)
    if hasattr(base, "tzinfo") and (value.tzinfo is not None or value.fold):
        text = f"{base.__name__}{{{written}, {_text_of_zone(value.tzinfo)}, {value.fold}}}"
    else:
        text = f"{base.__name__}[{written}]"
    # A subclass's `str` may have more detail, such as the nanoseconds of a pandas timestamp.
    return text if is_base else _text_of_object(value, text, repr(str(value)), base=base)


def _text_of_zone(zone: Any) -> str:
    """Return a text that distinguishes a time zone from others with the same current offset.

    Raises:
        InvalidKey: its rules are hidden, as in a `ZoneInfo` that was read from an unnamed file.
    """
    if zone is None:
        return "None"
    kind: type = type(zone)
    bases = bases_of(kind)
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
    """Return a text made of an object's class, the given parts and its attributes.

    Args:
        value: the object.
        parts: texts that describe it as an instance of a base class.
        base: that class, if it has slots. They are omitted, since some are filled lazily.
    """
    state: Any = object.__getstate__(value)
    in_dict, in_slots = state if type(state) is tuple else (state, {})
    attributes = {name: held for name, held in in_slots.items() if not hasattr(base, name)}
    attributes.update(in_dict or {})
    kind: type = type(value)
    attributes = _without_memos(kind, attributes)
    texts = [*parts, text_of_state(attributes)] if attributes else parts
    return f"{text_of_class(kind)}{{{', '.join(texts)}}}"


def _without_memos(kind: type, attributes: dict[str, Any]) -> dict[str, Any]:
    """Return an object's attributes without those that are computed lazily."""
    memos = {name: attributes[name] for name in sorted(attributes) if _is_memo(kind, name)}
    if details := _details.get():
        details.memos.append(memos)
    kept = {name: held for name, held in attributes.items() if name not in memos}
    if ATTRS_HASH in kept:
        kept[ATTRS_HASH] = None
    return kept


def _is_memo(kind: type, name: str) -> bool:
    """Return whether an attribute belongs to a descriptor like `cached_property`, not a field."""
    for base in kind.__mro__:
        if name in vars(base):
            defined = type(vars(base)[name])
            is_computed = hasattr(defined, "__get__") and defined is not MemberDescriptorType
            return is_computed and not _is_field(kind, name)
    return False


def _is_field(kind: type, name: str) -> bool:
    of_attrs = [field.name for field in getattr(kind, "__attrs_attrs__", ())]
    of_pydantic = getattr(kind, "model_fields", ())
    return name in (*getattr(kind, "__dataclass_fields__", ()), *of_attrs, *of_pydantic)


def text_of_state(state: Any) -> str:
    """Return the text of an `object.__getstate__` result, with attributes sorted by name."""
    if state is None:
        return "None"
    if type(state) is tuple:
        return f"tuple[{', '.join(map(text_of_state, state))}]"
    pairs = sorted(f"{text_of(name)}: {text_of(held)}" for name, held in state.items())
    return f"dict[{', '.join(pairs)}]"


def text_of_class(kind: type) -> str:
    """Return a class's full name, plus a fingerprint if other classes may share that name.

    Raises:
        InvalidKey: the class needs a fingerprint but cannot have one.
    """
    name = f"{imported_name(kind.__module__)}.{kind.__qualname__}"
    if (details := _details.get()) and (script := script_of(kind)):
        details.scripts.add(script)
    generic = vars(kind).get("__pydantic_generic_metadata__", {})
    named = generic.get("origin") or kind
    if not is_class_identified_by_name(named):
        name += _suffix_of_class(named)
    # Pydantic creates `Page[User]` on first use, and its name omits the module of `User`.
    arguments = generic.get("args", ())
    near = ("builtins", kind.__module__)
    texts = ", ".join(
        text_of(each) if isinstance(each, type) else fingerprint_of_definition(each)
        for each in arguments
    )
    is_clear = all(isinstance(each, type) and each.__module__ in near for each in arguments)
    return name if is_clear and "<" not in texts else f"{name}<{texts}>"


@functools.lru_cache(_CLASSES_REMEMBERED)
def _suffix_of_class(kind: type) -> str:
    try:
        return f"<{fingerprint_of_definition(kind)}>"
    except InvalidKey as error:
        raise InvalidKey(
            f"needs the class {kind.__name__}, which cannot be imported by its name and {error}"
        ) from None


def text_of_used(value: Any, above: list[Any]) -> str:
    """Return the text of a value that a function uses, which may be another function.

    Args:
        value: the value that is used.
        above: the functions that lead to the value, outermost first, for detecting cycles.
    """
    for depth, each in enumerate(above):
        if value is each:
            return f"#{depth}"
    kind = type(value)
    if issubclass(kind, ModuleType):
        return imported_name(value.__name__)
    if changes_no_result(kind):
        return "-"
    if only_caches(value):
        return text_of_used(value.__wrapped__, above)
    if kind is not FunctionType:
        return text_of(value)
    return _text_of_function(value, above)


def _text_of_function(function: FunctionType, above: list[Any]) -> str:
    """Return a function's name, and what distinguishes it from others of that name."""
    name = name_of(function) + script_of(function)
    if is_identified_by_name(function):
        return name + mark_of_redefinition(function)
    return f"{name}{_texts_of_body(function, above)}"


def mark_of_redefinition(function: Any) -> str:
    """Return a suffix that distinguishes a function from an earlier one with its global name.

    Raises:
        InvalidKey: the name was redefined, and this definition cannot be described completely.
    """
    if not inspect.isfunction(inspect.unwrap(function)):
        return ""
    first = first_holder(function)
    if first is function:
        return ""
    try:
        text = _text_of_definition(function)
    except InvalidKey as error:
        raise InvalidKey(f"the name {function.__name__} is defined again, and {error}") from None
    with suppress(InvalidKey):
        if _text_of_definition(first) == text:
            return ""
    return f"<{digest(text)}>"


def _text_of_definition(function: Any) -> str:
    """Describe the code and variables of a function and its wrappers."""
    layers = layers_of(function)
    texts = [
        _texts_of_body(layer, layers) if type(layer) is FunctionType else text_of(layer)
        for layer in layers
        if not only_caches(layer)
    ]
    return str(texts)


def _texts_of_body(function: FunctionType, above: list[Any]) -> list[str]:
    """Describe a function's code and the values that it uses."""
    texts = [text_of_code(function.__code__)]
    defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    if any(type(each) is sentinel and not variable_of(each) for each in defaults):
        raise InvalidKey("a default is a sentinel that no global variable of its module holds")
    # The cached function's own defaults are covered by its arguments, but a wrapper's are not.
    if above or hasattr(function, "__wrapped__"):
        texts += [f"default{{{text_of_used(each, [*above, function])}}}" for each in defaults]
    used = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    for variable, cell in used:
        try:
            held = cell.cell_contents
        except ValueError:
            if variable in (function.__name__, "__class__"):  # the function itself, and its class
                continue
            raise InvalidKey(f"{variable!r}, which it uses, has no value yet") from None
        _note_attributes(held, function.__code__.co_names)
        try:
            texts.append(text_of_used(held, [*above, function]))
        except InvalidKey as error:
            raise InvalidKey(f"{variable!r}, which it uses, {error}") from None
    return texts


def _note_attributes(held: Any, names: tuple[str, ...]) -> None:
    """Record the attributes that a closure reads from an object whose text omits attributes."""
    details = _details.get()
    if details and (type(held) is FunctionType or changes_no_result(type(held))):
        attributes = instance_dict(held).items()
        data = {*_EXACT, *_CONTAINERS}
        details.memos.append(
            {name: value for name, value in attributes if name in names and type(value) in data}
        )
