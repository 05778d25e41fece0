"""Reads the return annotation of a function: which classes it names, and which values fit it.

Annotations may be texts, and may have names that only a type checker knows. A part that cannot be
resolved stands for any value.
"""

import builtins
import inspect
import sys
import typing
from collections import ChainMap, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from types import NoneType, UnionType
from typing import Annotated, Any, Final, ForwardRef, Literal, Union

import attrs

from cluster.client._interruption import is_of_signal_handler
from cluster.client.adapters.descriptions import digest, parts_of
from cluster.client.results.forms import is_kept_in_tree
from cluster.client.results.shapes import annotations_of, fields_of, is_typed_dict

_COLLECTION_MODULES: Final = ("builtins", "collections", "collections.abc")
"""The arguments of the generic classes in these modules describe their items."""
_WRAPPERS: Final = (Annotated, typing.Final, typing.Required, typing.NotRequired)
"""Annotations whose first argument is the type."""


@attrs.frozen
class Expected:
    """A resolved annotation.

    Attributes:
        kind: the class of the value; `UnionType` if the arguments are alternatives.
        arguments: the types in its brackets.
    """

    kind: type
    arguments: tuple["Expected", ...] = ()

    @cached_property
    def has_objects(self) -> bool:
        """Whether the annotation leads to a class whose objects are no plain values."""
        return any(map(is_kept_in_tree, self.reachable_classes()))

    def fits(self, value: Any) -> bool:
        """Whether a plain value has this type. Only parts that should have objects are checked."""
        if self.kind is UnionType:
            return any(each.fits(value) for each in self.arguments)
        if not _is_instance(value, self.kind):
            return False
        checked = [each for each in self._parts_of(value) if each[0].has_objects]
        return all(expected.fits(part) for expected, parts in checked for part in parts)

    def _parts_of(self, value: Any) -> Iterable[tuple["Expected", Iterable[Any]]]:
        """Pair each type inside this one with the parts of a collection that should have it."""
        if is_typed_dict(self.kind):
            return [(each, [value[name]]) for name, each in self._fields.items() if name in value]
        if self.kind is object or self.kind.__module__ not in _COLLECTION_MODULES:
            return []
        if isinstance(value, dict):
            return zip(self.arguments, (value.keys(), value.values()), strict=False)
        if isinstance(value, list | set | frozenset):
            return zip(self.arguments, [value], strict=False)
        return []

    @cached_property
    def _fields(self) -> dict[str, "Expected"]:
        return _expected_fields(self.kind)

    def fingerprint(self) -> str:
        """Return a digest of the annotation, and of the fields of the classes that it leads to."""
        fields = [
            f"{kind.__name__}.{name}: {expected}"
            for kind in self.reachable_classes()
            for name, expected in _expected_fields(kind).items()
        ]
        return digest(str([str(self), *sorted(fields)]))

    def __str__(self) -> str:
        """Return a text that is the same in every process, however a union is written."""
        texts = [str(argument) for argument in self.arguments]
        if self.kind is UnionType:
            return " | ".join(sorted(texts))
        return f"{self.kind.__name__}[{', '.join(texts)}]"

    def named_classes(self) -> Iterator[type]:
        """Yield the classes that stand in the annotation."""
        yield self.kind
        for argument in self.arguments:
            yield from argument.named_classes()

    def reachable_classes(self) -> set[type]:
        """Return the classes in the annotation, those in their fields, and so on."""
        found = set[type]()
        pending = list(self.named_classes())
        while pending:
            kind = pending.pop()
            if kind not in found:
                found.add(kind)
                for expected in _expected_inside(kind):
                    pending += expected.named_classes()
        return found


_ANYTHING: Final = Expected(object)


def expected_of(function: Callable[..., Any]) -> Expected:
    """Return what a function, a method or another callable object is declared to return."""
    inner = inspect.unwrap(parts_of(function)[0])
    if isinstance(inner, type):
        return Expected(inner)
    if not inspect.isroutine(inner):
        inner = inspect.unwrap(type(inner).__call__)
    if not inspect.isfunction(inner):
        return _ANYTHING
    names = ChainMap(_outer_variables(inner), inner.__globals__)
    return _resolve(annotations_of(inner).get("return", Any), names)


def _outer_variables(function: Any) -> dict[str, Any]:
    variables = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # it has no value yet
            variables[name] = cell.cell_contents
    return variables


def _expected_fields(kind: type) -> dict[str, Expected]:
    """Return the types of the fields of a class, by name."""
    fields = {}
    for field in fields_of(kind):
        module = getattr(sys.modules.get(field.owner.__module__), "__dict__", {})
        names = ChainMap({kind.__name__: kind}, module, dict(vars(field.owner)))
        fields[field.name] = _resolve(field.annotation, names)
    return fields


def _expected_inside(kind: type) -> Iterator[Expected]:
    """Yield the types of the fields of a class, and the arguments of its generic base classes."""
    yield from _expected_fields(kind).values()
    for base in kind.__mro__:
        of_pydantic = vars(base).get("__pydantic_generic_metadata__", {}).get("args", ())
        for annotation in (*of_pydantic, *vars(base).get("__orig_bases__", ())):
            yield _resolve(annotation, ChainMap())


def _resolve(annotation: Any, names: ChainMap[str, Any], above: tuple[Any, ...] = ()) -> Expected:
    """Resolve an annotation.

    Args:
        annotation: as it is written.
        names: the variables that a text may use.
        above: the texts and aliases that lead to it. An alias may contain itself.
    """
    if isinstance(annotation, ForwardRef):
        annotation = annotation.__forward_arg__
    if annotation in above:
        return _ANYTHING
    meaning = _meaning_of(annotation, names)
    if meaning is not annotation:
        return _resolve(meaning, names, (*above, annotation))
    origin = typing.get_origin(annotation) or annotation
    if origin is Literal:
        kinds = map(type, typing.get_args(annotation))
        return Expected(UnionType, tuple(map(Expected, kinds)))
    if typing.get_origin(annotation) in _WRAPPERS:
        return _resolve(typing.get_args(annotation)[0], names, above)
    arguments = tuple(_resolve(each, names, above) for each in typing.get_args(annotation))
    if origin in (Union, UnionType):
        return Expected(UnionType, arguments)
    if _is_alias(origin):  # a generic one, with its arguments
        return Expected(object, (_resolve(origin, names, above), *arguments))
    is_class = isinstance(origin, type) and origin is not Any
    return Expected(origin if is_class else object, arguments)


def _meaning_of(annotation: Any, names: ChainMap[str, Any]) -> Any:
    """Return what a text, an alias or a `NewType` stands for; other annotations as they are."""
    if annotation is None:
        return NoneType
    if isinstance(annotation, typing.NewType):
        return annotation.__supertype__
    try:
        if isinstance(annotation, str):
            return eval(annotation, {}, _with_fallbacks(names))  # noqa: S307 - the program's own source
        return annotation.__value__ if _is_alias(annotation) else annotation
    except Exception as error:  # an annotation may be any expression
        if is_of_signal_handler(error):
            raise
        return Any


def _is_alias(annotation: Any) -> bool:
    """Whether an annotation was made by the statement `type`, or by `typing_extensions`."""
    return type(annotation).__name__ == "TypeAliasType"


def _with_fallbacks(names: ChainMap[str, Any]) -> ChainMap[str, Any]:
    """Add the names of `typing`, which may be imported only for type checkers, and then `Any`."""
    return ChainMap(*names.maps, vars(builtins), vars(typing), defaultdict(lambda: Any))


def _is_instance(value: Any, kind: type) -> bool:
    if is_typed_dict(kind):
        return isinstance(value, dict)
    if kind is float:
        return isinstance(value, int | float)
    try:
        return isinstance(value, kind)
    except TypeError:  # a protocol, which only type checkers can judge
        return True
