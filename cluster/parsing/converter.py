"""Converts plain data to objects with cattrs, without coercing any value.

By default, cattrs coerces a value to the type of its field: an int becomes that many zero bytes, a
text a list of letters. So every kind of type has a hook here that accepts only values of exactly
this type. Classes are made from mappings, as in TOML and JSON; in `wire.formats.rows`, from lists.

Every mistake ends as a `FieldError` with one line that names the first wrong field. The search
stops there, because others choose how long a list is.

Importing cattrs takes some 20 ms, so clients load this module only when they need it.
"""

import enum
import math
from collections.abc import Callable, Mapping
from itertools import count
from typing import Any, Final, get_args, get_origin

import attrs
from cattrs import Converter, transform_error
from cattrs.errors import (
    BaseValidationError,
    ForbiddenExtraKeysError,
    IterableValidationError,
    IterableValidationNote,
)
from cattrs.gen import make_dict_structure_fn, override

SHOWN_CHARS: Final = 80
"""Characters that a message shows of a received key or value."""


class FieldError(ValueError):
    """A value does not fit its field. The text is the path to it and the reason."""


class _WrongTypeError(FieldError):
    expected = ""


def structure[T](
    converter: Converter, value: Any, kind: type[T], forms: Mapping[str, str] | None = None
) -> T:
    """Make an object of a class of plain data. `forms` says how people write each type, by name.

    Raises:
        FieldError: a value does not fit its field.
    """
    try:
        return converter.structure(value, kind)
    except BaseValidationError as error:
        causes = list[type]()

        def describe(cause: BaseException, _: object) -> str:
            causes.append(type(cause))
            if forms and isinstance(cause, _WrongTypeError) and cause.expected in forms:
                return f"expected {forms[cause.expected]}\n"
            return f"{_reason(cause)}\n"

        found = transform_error(error, "", describe)
        misspelt = ForbiddenExtraKeysError  # such a field is also reported as missing
        at = causes.index(misspelt) if misspelt in causes else 0
        reason, _, path = found[at].partition("\n @ ")
        raise FieldError(f"{path.removeprefix('.')}: {reason}" if path else reason) from None


def _reason(error: BaseException) -> str:
    """Return the reason for people; raise errors that are mistakes in this code."""
    if isinstance(error, KeyError):
        return "missing"
    if isinstance(error, ForbiddenExtraKeysError):
        known = ", ".join(outside(field) for field in attrs.fields(error.cl))
        unknown = min(map(str, error.extra_fields))
        return f"unknown field {unknown!r:.{SHOWN_CHARS}}; known: {known}"
    if isinstance(error, ValueError):
        return str(error)
    raise error


def unexpected(value: Any, expected: str) -> FieldError:
    """Return the error for a value of another type."""
    size = f" of {len(value)}" if type(value) in (list, bytes, str, dict) else ""
    error = _WrongTypeError(f"{type(value).__name__}{size}, expected {expected}")
    error.expected = expected
    return error


def plain(value: Any) -> Any:
    """Convert to JSON's types: classes by field, enum members by name, tuples as lists."""
    return _PLAIN.unstructure(value)


def _named(member: enum.Enum) -> str:
    return member.name


_PLAIN: Final = Converter(unstruct_collection_overrides={tuple: list})
_PLAIN.register_unstructure_hook(enum.Enum, _named)
_PLAIN.register_unstructure_hook(enum.IntEnum, _named)
_PLAIN.register_unstructure_hook(float, lambda value: value if math.isfinite(value) else None)


# --------------------------------------------------------------------------- hooks


def exact[T](value: Any, kind: type[T]) -> T:
    """Return the value if it has exactly this type."""
    if type(value) is not kind:
        raise unexpected(value, kind.__name__)
    return value


def _finite(value: Any, kind: type[float]) -> float:
    number = exact(value, kind)
    if not math.isfinite(number):
        raise FieldError(f"{number} is not a finite number")
    return number


def _member(value: Any, kind: type[enum.Enum]) -> enum.Enum:
    known = {each.value: each for each in kind}
    exact(value, type(next(iter(known))))
    if value not in known:
        raise FieldError(f"{value!r:.{SHOWN_CHARS}} is not one of {', '.join(map(str, known))}")
    return known[value]


def outside(field: "attrs.Attribute[Any]") -> str:
    """Return the name by which people write a field: `class` for `class_`."""
    return field.name.rstrip("_")


def of_fields(kind: type[Any], converter: Converter) -> Callable[[Any, Any], Any]:
    """Return the hook that makes a class from its fields by name."""
    names: dict[str, Any] = {
        field.name: override(rename=outside(field)) for field in attrs.fields(kind)
    }
    of_mapping = make_dict_structure_fn(kind, converter, **names)

    def made(value: Any, _: Any) -> Any:
        if not isinstance(value, Mapping):
            raise unexpected(value, "fields by name")
        return of_mapping(value, kind)

    return made


def _list(kind: Any, converter: Converter) -> Callable[[Any, Any], list[Any]]:
    (item_kind,) = get_args(kind)
    hook = converter.get_structure_hook(item_kind)
    return lambda value, _: [
        _item(hook, item_kind, at, item) for at, item in enumerate(exact(value, list))
    ]


def _tuple(kind: Any, converter: Converter) -> Callable[[Any, Any], tuple[Any, ...]]:
    kinds = get_args(kind)
    hooks = [converter.get_structure_hook(each) for each in kinds]

    def made(value: Any, _: Any) -> tuple[Any, ...]:
        if type(value) is not list or len(value) != len(kinds):
            raise unexpected(value, f"list of {len(kinds)}")
        return tuple(map(_item, hooks, kinds, count(), value))

    return made


def _mapping(kind: Any, converter: Converter) -> Callable[[Any, Any], dict[Any, Any]]:
    key_kind, item_kind = get_args(kind)
    key_hook, hook = map(converter.get_structure_hook, (key_kind, item_kind))
    return lambda value, _: {
        key_hook(key, key_kind): _item(hook, item_kind, key[:SHOWN_CHARS], item)
        for key, item in exact(value, dict).items()
    }


def _item(hook: Callable[[Any, Any], Any], kind: Any, at: int | str, item: Any) -> Any:
    """Convert an item of a collection.

    The first wrong item ends the conversion; cattrs itself would continue.
    """
    try:
        return hook(item, kind)
    except (ValueError, BaseValidationError) as error:
        error.add_note(IterableValidationNote("", at, kind))
        raise IterableValidationError("", [error], kind) from None


def strict_converter(*, allow_unknown: bool = False) -> Converter:
    """Return a converter with these hooks.

    Args:
        allow_unknown: whether to ignore fields that a class does not have.
    """
    made = Converter(forbid_extra_keys=not allow_unknown)
    for kind in (bool, int, str, bytes):
        made.register_structure_hook(kind, exact)
    made.register_structure_hook(float, _finite)
    for each in (enum.Enum, enum.IntEnum):  # otherwise, the latter would count as an int
        made.register_structure_hook(each, _member)
    made.register_structure_hook_factory(attrs.has, of_fields)
    for origin, factory in ((list, _list), (tuple, _tuple), (dict, _mapping)):
        made.register_structure_hook_factory(
            lambda kind, wanted=origin: get_origin(kind) is wanted, factory
        )
    return made
