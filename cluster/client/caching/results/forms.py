"""Decomposes objects into parts, and rebuilds them.

A model is stored as its attributes, and rebuilt without calling `__init__`, converters or
validators. They already ran when the function created the object, and a second run could change it.
"""

import copy
import enum
import ipaddress
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from datetime import UTC, timezone
from fractions import Fraction
from functools import cache, lru_cache, partial
from operator import attrgetter
from pathlib import PosixPath, PurePosixPath
from types import MemberDescriptorType
from typing import Any, Final

import attrs

from cluster.client import typed_values
from cluster.client.caching.keys.hashes import ATTRS_HASH, REMEMBERS_HASH, remembers_hash
from cluster.client.caching.keys.names import sentinel_in, variable_of
from cluster.client.caching.results.shapes import (
    fingerprint_of,
    is_model,
    is_named_tuple,
    slots_of,
)
from cluster.client.methods.loading.differences import difference, zone_name_of
from cluster.client.methods.loading.load_codec import check_copy
from cluster.errors import InvalidValue

_CLASSES_REMEMBERED: Final = 1024
_QUERIES_REMEMBERED: Final = 256

_GENERIC_ALIAS: Final = "__orig_class__"
"""The attribute in which `typing` records that an object was created by `Page[User](...)`."""

_URL_CLASSES: Final = frozenset(("AnyUrl", "_BaseMultiHostUrl", "Url", "MultiHostUrl"))
"""The base classes of pydantic's URL types in its various releases."""
_COLUMN_NAMES_MODULE: Final = "sqlalchemy.sql.elements"
_COLUMN_NAMES: Final = ("quoted_name", "_truncated_label", "_anonymous_label", "conv")
_FACTORIES: Final = {kind.__name__: kind for kind in (list, set, dict, int, float, str)}
"""The factories that a stored `defaultdict` may have."""


@attrs.frozen
class Form:
    """How instances of one class are stored.

    Attributes:
        name: identifies the class in stored data.
        parts_of: returns the values that make up an object.
        build: creates an object from those values.
        kind: the class if it is a model, a named tuple or an enum, and otherwise None.
    """

    name: str
    parts_of: Callable[[Any], Iterable[Any]]
    build: Callable[[list[Any]], Any]
    kind: type | None = None


def _collection_form(kind: type) -> Form:
    return Form(kind.__name__, iter, kind)


def _mapping_form(kind: type) -> Form:
    return Form(kind.__name__, lambda mapping: [dict(mapping)], lambda parts: kind(parts[0]))


def _attribute_form(kind: type, *names: str) -> Form:
    return Form(kind.__name__, attrgetter(*names), lambda parts: kind(*parts))


def _constant_form(constant: object) -> Form:
    return Form(repr(constant), lambda _: (), lambda _: constant)


def _text_form(kind: type, name: str = "") -> Form:
    return Form(name or kind.__name__, lambda value: [str(value)], lambda parts: kind(parts[0]))


def _typed_value_form(name: str) -> Form:
    def parts_of(value: Any) -> list[str]:
        text = typed_values.text_of(value)
        zone = getattr(value, "tzinfo", None)
        if zone is None or zone is UTC:
            return [text]
        zone_name = zone_name_of(value)
        is_name_kept = zone_name == zone_name_of(build([text]))
        parts = [text] if is_name_kept else [text, zone_name]  # earlier releases ignore the name
        # The check of the whole result skips attributes that a model does not compare.
        check_copy(value, build(parts))
        return parts

    def build(parts: list[Any]) -> Any:
        value = typed_values.typed(name, parts[0])
        return value.replace(tzinfo=timezone(value.utcoffset(), parts[1])) if parts[1:] else value

    return Form(name, parts_of, build)


def _column_name_form(name: str) -> Form:
    """Return the form of a `str` subclass that SQLAlchemy uses for column names."""
    return Form(
        f"{_COLUMN_NAMES_MODULE}.{name}",
        lambda text: [str.__str__(text), text.quote],
        lambda parts: getattr(sys.modules[_COLUMN_NAMES_MODULE], name)(*parts),
    )


def _parts_of_defaultdict(mapping: defaultdict[Any, Any]) -> list[Any]:
    for name, factory in _FACTORIES.items():
        if mapping.default_factory is factory:
            return [name, dict(mapping)]
    raise InvalidValue("the factory of a defaultdict cannot be stored: return dict(value)")


def _parts_of_sentinel(value: sentinel) -> list[str]:
    if variable := variable_of(value):
        return [value.__module__, variable]
    raise InvalidValue("a local sentinel cannot be stored: assign it to a global variable")


_TEXT_CLASSES: Final = (
    PosixPath, PurePosixPath,
    ipaddress.IPv4Address, ipaddress.IPv4Interface, ipaddress.IPv4Network,
    ipaddress.IPv6Address, ipaddress.IPv6Interface, ipaddress.IPv6Network,
)  # fmt: skip

_STANDARD_BY_CLASS: Final[Mapping[type, Form]] = {
    **{kind: _collection_form(kind) for kind in (list, tuple, set, frozenset)},
    **{kind: _mapping_form(kind) for kind in (OrderedDict, Counter, frozendict)},
    **{kind: _attribute_form(kind, "start", "stop", "step") for kind in (range, slice)},
    **{type(each): _constant_form(each) for each in (Ellipsis, NotImplemented)},
    **{kind: _text_form(kind) for kind in _TEXT_CLASSES},
    int: Form("int", lambda number: [hex(number)], lambda parts: int(parts[0], 16)),
    complex: _attribute_form(complex, "real", "imag"),
    sentinel: Form("sentinel", _parts_of_sentinel, lambda parts: sentinel_in(*parts)),
    Fraction: Form("Fraction", Fraction.as_integer_ratio, lambda parts: Fraction(*parts)),
    bytearray: Form("bytearray", lambda data: [bytes(data)], bytearray().join),
    memoryview: Form(
        "memoryview",
        lambda view: [bytes(view) if view.readonly else bytearray(view), view.format],
        lambda parts: memoryview(parts[0]).cast(parts[1]),
    ),
    deque: Form("deque", lambda items: [list(items), items.maxlen], lambda parts: deque(*parts)),
    defaultdict: Form(
        "defaultdict",
        _parts_of_defaultdict,
        lambda parts: defaultdict(_FACTORIES[parts[0]], parts[1]),
    ),
}

STANDARD_FORMS: Final[Mapping[str, Form]] = {
    form.name: form
    for form in (
        *_STANDARD_BY_CLASS.values(),
        *map(_typed_value_form, ("datetime", "date", "time", "timedelta", "decimal", "uuid")),
        *map(_column_name_form, _COLUMN_NAMES),
    )
}
"""The forms that every process has, by name: standard classes and SQLAlchemy's column names."""


def form_of_value(value: Any) -> Form | None:
    """Return an object's form, or None if its class cannot be stored."""
    kind: type = type(value)
    if kind in _STANDARD_BY_CLASS:
        return _STANDARD_BY_CLASS[kind]
    if kind.__module__ == _COLUMN_NAMES_MODULE and kind.__name__ in _COLUMN_NAMES:
        return STANDARD_FORMS[f"{_COLUMN_NAMES_MODULE}.{kind.__name__}"]
    name = typed_values.name_of_type(value)
    return form_of_class(kind) if name is None else STANDARD_FORMS[name]


@lru_cache(_CLASSES_REMEMBERED)
def form_of_class(kind: type) -> Form | None:
    """Return the form of an application or library class, or None if it cannot be stored."""
    if issubclass(kind, enum.Enum):
        return _member_form(kind)
    if _is_url(kind):
        return _text_form(kind, fingerprint_of(kind))
    if _is_sqlite_row(kind):
        return Form("sqlite3.Row", lambda row: [tuple(row.keys()), *row], _build_sqlite_row)
    if is_named_tuple(kind):
        build = partial(_build_named_tuple, kind)
        form = Form(fingerprint_of(kind), _parts_of_named_tuple, build, kind)
    elif is_model(kind) and _consists_of_attributes(kind):
        form = _model_form(kind)
    else:
        return None
    if _has_own_way_to_copy(kind):
        return attrs.evolve(form, parts_of=partial(_parts_unless_special, form))
    return form


def _parts_unless_special(form: Form, value: Any) -> list[Any]:
    """Return an object's parts, provided that its `__reduce__` makes ordinary, distinct copies."""
    parts, one, other = list(form.parts_of(value)), copy.copy(value), copy.copy(value)
    if one is other or type(one) is not type(value) or difference(parts, list(form.parts_of(one))):
        raise InvalidValue(
            f"{type(value).__qualname__} cannot be stored: return an object of a class without "
            "its own `__reduce__`"
        )
    return parts


def _has_own_way_to_copy(kind: type) -> bool:
    """Return whether a class or a non-builtin base defines `__reduce__` or `__reduce_ex__`.

    If so, an instance's attributes may not be enough to rebuild it.
    """
    bases = (base for base in kind.__mro__ if base.__module__ != "builtins")
    return any("__reduce__" in vars(base) or "__reduce_ex__" in vars(base) for base in bases)


def _model_form(kind: type) -> Form:
    slots = slots_of(kind)
    complete_once = cache(partial(_complete, kind))

    def build(parts: list[Any]) -> Any:
        complete_once()
        return _build_model(kind, slots, parts)

    def parts_of(model: Any) -> list[Any]:
        if remembers_hash(model):
            raise InvalidValue(f"{kind.__qualname__} {REMEMBERS_HASH}")
        return _parts_of_model(slots, model)

    return Form(fingerprint_of(kind), parts_of, build, kind)


def _complete(kind: Any) -> None:
    """Make pydantic finish building a class. It normally does so on validation, which hits skip."""
    if getattr(kind, "__pydantic_complete__", True):
        return
    if hasattr(kind, "model_rebuild"):
        kind.model_rebuild(raise_errors=False)
    elif "__pydantic_complete__" in vars(kind):
        sys.modules["pydantic.dataclasses"].rebuild_dataclass(kind, raise_errors=False)


def _member_form(kind: type[enum.Enum]) -> Form:
    name = fingerprint_of(kind)
    if issubclass(kind, enum.Flag):  # a combination of flags has no name of its own
        return Form(name, lambda flags: [flags.value], lambda parts: kind(parts[0]), kind)
    return Form(name, lambda member: [member._name_], lambda parts: kind[parts[0]], kind)


def _is_url(kind: type) -> bool:
    bases = (base for base in kind.__mro__ if base.__module__.startswith("pydantic"))
    return any(base.__name__ in _URL_CLASSES for base in bases)


def _is_sqlite_row(kind: type) -> bool:
    return kind is getattr(sys.modules.get("sqlite3"), "Row", None)


def _consists_of_attributes(kind: type) -> bool:
    """Return whether an instance can be copied safely by setting attributes on an empty one."""
    if hasattr(kind, "__del__"):  # a copy would release what the original still uses
        return False
    try:
        object.__new__(kind)
    except TypeError:  # abstract, or a base class such as `list` holds other data
        return False
    return True


def _parts_of_named_tuple(row: tuple[Any, ...]) -> Iterable[Any]:
    if getattr(row, "__dict__", None):
        name = type(row).__qualname__
        raise InvalidValue(f"the named tuple {name} has extra attributes: return a dataclass")
    return tuple.__iter__(row)


def _build_named_tuple(kind: Any, parts: list[Any]) -> Any:
    return tuple.__new__(kind, parts)


def _parts_of_model(slots: list[MemberDescriptorType], model: Any) -> list[Any]:
    """Return an object's attributes by name, and its slot values by index."""
    attributes = dict(vars(model)) if type(model).__dictoffset__ else {}
    attributes.pop(_GENERIC_ALIAS, None)
    if ATTRS_HASH in attributes:
        attributes[ATTRS_HASH] = None
    in_slots = {}
    for number, slot in enumerate(slots):
        with suppress(AttributeError):  # the slot is empty
            in_slots[number] = None if slot.__name__ == ATTRS_HASH else slot.__get__(model)
    return [attributes, in_slots]


def _build_model(kind: type, slots: list[MemberDescriptorType], parts: list[Any]) -> Any:
    attributes, in_slots = parts
    model: Any = object.__new__(kind)
    if attributes:
        vars(model).update(attributes)
    for number, value in in_slots.items():
        slots[number].__set__(model, value)
    return model


def _build_sqlite_row(parts: list[Any]) -> Any:
    columns, *values = parts
    return sys.modules["sqlite3"].Row(_cursor_with(columns), tuple(values))


@lru_cache(_QUERIES_REMEMBERED)
def _cursor_with(columns: tuple[str, ...]) -> Any:
    """Return an in-memory cursor with these columns, from which a `Row` takes its names."""
    escaped = [name.replace('"', '""') for name in columns]
    selected = ", ".join(f'NULL AS "{name}"' for name in escaped)
    with closing(sys.modules["sqlite3"].connect(":memory:")) as database:
        return database.execute(f"SELECT {selected}")
