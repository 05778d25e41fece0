"""The shape of a class: what must stay the same for its stored instances to be usable.

A shape is derived from the class definition, so it is the same in every process. It excludes method
code, except for the names that initialisers use, and defaults, which may differ between processes.
"""

import dataclasses
import enum
import inspect
import typing
from annotationlib import Format, get_annotations
from collections.abc import Iterator, Mapping
from contextlib import suppress
from types import MemberDescriptorType, UnionType
from typing import Annotated, Any, Final, ForwardRef, Literal, Union

import attrs

from cluster.client._interruption import is_of_signal_handler
from cluster.client.caching.keys.definitions import digest
from cluster.client.caching.keys.descriptions import text_of
from cluster.client.caching.keys.names import (
    first_holder,
    imported_name,
    is_importable,
    is_local_name,
)
from cluster.errors import InvalidKey

_INITIALISERS: Final = ("__init__", "__post_init__", "__attrs_post_init__", "model_post_init")
"""Methods that may set attributes other than the fields."""


@attrs.frozen
class DeclaredField:
    """A field, with its annotation as written and the class that declares it."""

    name: str
    annotation: Any
    owner: type


def fingerprint_of(kind: type) -> str:
    """Return the full name of a class, followed by a digest of its shape."""
    shape = [f"{each.name}: {_text_of_annotation(each.annotation)}" for each in fields_of(kind)]
    shape += [base.__name__ for base in kind.__mro__]
    shape += [slot.__name__ for slot in slots_of(kind)]
    shape += sorted(set(_names_in_initialisers(kind)))
    if issubclass(kind, enum.Enum):
        members = kind.__members__.items()
        shape += [f"{name} = {_text_of_constant(member.value)}" for name, member in members]
    return f"{imported_name(kind.__module__)}.{kind.__qualname__}#{digest(str(shape))}"


def is_identified_by_fingerprint(kind: type) -> bool:
    """Return whether all classes with this class's fingerprint behave alike.

    Classes that are created at run time, or that reuse another's name, may differ in their methods
    and settings. Plain `namedtuple` classes have none of their own, and pydantic's `Page[User]` has
    those of `Page`.
    """
    if is_named_tuple(kind) and kind.__bases__ == (tuple,) and not is_local_name(kind.__qualname__):
        return True
    origin = vars(kind).get("__pydantic_generic_metadata__", {}).get("origin") or kind
    return is_importable(origin) and first_holder(origin) is origin


def is_named_tuple(kind: type) -> bool:
    """Return whether a class is, or derives from, a `namedtuple` or `NamedTuple`."""
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


def is_model(kind: type) -> bool:
    """Whether a class is a dataclass, an attrs class or a pydantic model."""
    return dataclasses.is_dataclass(kind) or attrs.has(kind) or _is_of_pydantic(kind)


def fields_of(kind: type) -> list[DeclaredField]:
    """Return the fields of a model, a named tuple or a `TypedDict`; other classes have none."""
    names = _field_names(kind)
    if not names:
        return []
    declared = {
        name: DeclaredField(name, annotation, base)
        for base in reversed(kind.__mro__)
        for name, annotation in annotations_of(base).items()
    }
    return [declared.get(name, DeclaredField(name, Any, kind)) for name in names]


def slots_of(kind: type) -> list[MemberDescriptorType]:
    """Return the slots of a class and of its base classes, sorted by name."""
    members = (member for base in kind.__mro__ for member in vars(base).values())
    slots = [member for member in members if type(member) is MemberDescriptorType]
    return sorted(slots, key=lambda slot: slot.__name__)


def annotations_of(owner: Any) -> Mapping[str, Any]:
    """Return a class's or function's annotations, as strings if they cannot be evaluated."""
    try:
        return get_annotations(owner)
    except Exception as error:  # annotations may use names that only type checkers know
        if is_of_signal_handler(error):
            raise
        return get_annotations(owner, format=Format.STRING)


def _is_of_pydantic(kind: type) -> bool:
    return hasattr(kind, "__pydantic_fields_set__") or _is_of_pydantic_1(kind)


def _is_of_pydantic_1(kind: type) -> bool:
    return isinstance(getattr(kind, "__fields_set__", None), MemberDescriptorType)


def _field_names(kind: Any) -> list[str]:
    """Return the names of a class's fields, whichever library defines them."""
    if is_named_tuple(kind):
        return list(kind._fields)
    if _is_of_pydantic(kind):
        fields = kind.__fields__ if _is_of_pydantic_1(kind) else kind.model_fields
        return [*fields, *sorted(getattr(kind, "__private_attributes__", ()))]
    if attrs.has(kind):
        return [field.name for field in attrs.fields(kind)]
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    return list(annotations_of(kind)) if is_typed_dict(kind) else []


def is_typed_dict(kind: type) -> bool:
    """Return whether a class is a `TypedDict` from `typing` or `typing_extensions`."""
    return issubclass(kind, dict) and hasattr(kind, "__total__")


def _names_in_initialisers(kind: type) -> Iterator[str]:
    for base in kind.__mro__:
        for name in _INITIALISERS:
            method = inspect.unwrap(vars(base)[name]) if name in vars(base) else None
            if inspect.isfunction(method):
                yield from method.__code__.co_names


def _text_of_annotation(annotation: Any) -> str:
    """Describe an annotation without the memory addresses that `repr` shows for validators."""
    if isinstance(annotation, ForwardRef):
        return annotation.__forward_arg__
    origin = typing.get_origin(annotation)
    arguments = typing.get_args(annotation)
    if origin is None:
        return _name_in_annotation(annotation)
    if origin is Annotated:
        return _text_of_annotation(arguments[0])
    if origin is Literal:
        return str(sorted(map(_text_of_constant, arguments)))
    texts = [_text_of_annotation(argument) for argument in arguments]
    if origin in (Union, UnionType):
        return " | ".join(sorted(texts))  # `typing` may reuse an equal union in another order
    return f"{_name_in_annotation(origin)}{texts}"


def _name_in_annotation(named: Any) -> str:
    if isinstance(named, str):
        return named
    return str(getattr(named, "__name__", type(named).__name__))


def _text_of_constant(value: Any) -> str:
    with suppress(InvalidKey):  # the value has no process-independent text
        return text_of(value)
    return type(value).__name__
