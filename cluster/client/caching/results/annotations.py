"""Reads a function's return annotation: which classes it names, and which values match it.

Annotations may be strings, and may use names that only a type checker knows. A part that cannot be
resolved matches any value.
"""

import builtins
import inspect
import re
import sys
import typing
from annotationlib import Format, call_annotate_function
from collections import ChainMap, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial
from itertools import chain
from types import FunctionType, LazyImportType, NoneType, UnionType
from typing import Annotated, Any, Final, ForwardRef, Literal, Union

import attrs

from cluster.client._interruption import is_of_signal_handler
from cluster.client.caching.keys.definitions import digest
from cluster.client.caching.keys.names import parts_of
from cluster.client.caching.results.shapes import (
    DeclaredField,
    annotations_of,
    fields_of,
    is_typed_dict,
)

_COLLECTION_MODULES: Final = ("builtins", "collections", "collections.abc")
"""The type arguments of generic classes in these modules describe their items."""
_COLLECTIONS: Final = (dict, frozendict, list, set, frozenset)
_WRAPPERS: Final = (Annotated, typing.Final, typing.Required, typing.NotRequired)
"""Annotations whose first argument is the type."""


@attrs.frozen
class Expected:
    """A resolved annotation.

    Attributes:
        kind: the value's class, or `UnionType` if the arguments are alternatives.
        arguments: its type arguments.
    """

    kind: type
    arguments: tuple["Expected", ...] = ()

    def fits(self, values: list[Any]) -> bool:
        """Whether all these plain values have this type.

        They are checked together, column by column, since a result may have many rows.
        """
        if self.kind is object or not values:
            return True
        if not self.arguments and set(map(type, values)) == {self.kind}:  # the usual case
            return True
        if self.kind is UnionType:
            return self._fit_alternatives(values)
        if not all(_is_instance(value, self.kind) for value in _one_of_each_type(values)):
            return False
        if is_typed_dict(self.kind) and not all(self._required <= row.keys() for row in values):
            return False
        return all(expected.fits(parts) for expected, parts in self._parts_of(values))

    def _fit_alternatives(self, values: list[Any]) -> bool:
        """Return whether each value matches a member of this union, testing them by type."""
        for sample in _one_of_each_type(values):
            alike = [value for value in values if type(value) is type(sample)]
            if any(each.fits(alike) for each in self.arguments):
                continue
            if len(alike) == 1 or not all(self.fits([value]) for value in alike):
                return False
        return True

    def _parts_of(self, values: list[Any]) -> Iterator[tuple["Expected", list[Any]]]:
        """Pair each type inside this one with the collection items that must match it."""
        if is_typed_dict(self.kind):
            for name, expected in self._fields.items():
                yield expected, [row[name] for row in values if name in row]
        elif self.arguments and self.kind.__module__ in _COLLECTION_MODULES:
            collections = [each for each in values if isinstance(each, _COLLECTIONS)]
            yield self.arguments[0], list(chain.from_iterable(collections))
            for expected in self.arguments[1:2]:  # the type of a mapping's values, if given
                held = (
                    each.values() for each in collections if isinstance(each, dict | frozendict)
                )
                yield expected, list(chain.from_iterable(held))

    @cached_property
    def _required(self) -> set[str]:
        """The required keys of a `TypedDict`."""
        return {field.name for field in fields_of(self.kind) if _is_required(self.kind, field)}

    @cached_property
    def _fields(self) -> dict[str, "Expected"]:
        return _expected_fields(self.kind)

    def fingerprint(self) -> str:
        """Return a digest of the annotation and of the fields of all reachable classes."""
        fields = [
            f"{kind.__name__}.{name}: {expected}"
            for kind in self.reachable_classes()
            for name, expected in _expected_fields(kind).items()
        ]
        return digest(str([str(self), *sorted(fields)]))

    def __str__(self) -> str:
        """Return a string that is the same in every process, regardless of union order."""
        texts = [str(argument) for argument in self.arguments]
        if self.kind is UnionType:
            return " | ".join(sorted(texts))
        return f"{self.kind.__name__}[{', '.join(texts)}]"

    def named_classes(self) -> Iterator[type]:
        """Yield the classes that appear in the annotation."""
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
    """Return the resolved return annotation of a function, method or callable object."""
    unbound, _, _ = parts_of(function)
    inner = inspect.unwrap(unbound)
    if isinstance(inner, type):
        return Expected(inner)
    if not inspect.isroutine(inner):
        inner = inspect.unwrap(type(inner).__call__)
    if not inspect.isfunction(inner):
        return _ANYTHING
    names = ChainMap(_outer_variables(inner), inner.__globals__)
    return _resolve(_return_annotation(inner), names)


def _return_annotation(function: Any) -> Any:
    """Evaluate a return annotation without running the lazy imports that only parameters name."""
    annotate: Any = function.__annotate__
    names = annotate.__code__.co_names if inspect.isfunction(annotate) else ()
    used = {name: annotate.__globals__[name] for name in names if name in annotate.__globals__}
    if LazyImportType not in map(type, used.values()):
        return annotations_of(function).get("return", Any)
    with_globals = partial(FunctionType, annotate.__code__, closure=annotate.__closure__)
    text = call_annotate_function(with_globals({}), Format.STRING).get("return", "")
    needed = {name: used[name] for name in re.findall(r"\w+", text) if name in used}
    return call_annotate_function(with_globals(needed), Format.FORWARDREF).get("return", Any)


def _outer_variables(function: Any) -> dict[str, Any]:
    variables = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the cell is empty
            variables[name] = cell.cell_contents
    return variables


def _expected_fields(kind: type) -> dict[str, Expected]:
    """Map a class's field names to their types."""
    return {
        field.name: _resolve(field.annotation, _names_around(kind, field))
        for field in fields_of(kind)
    }


def _names_around(kind: type, field: DeclaredField) -> ChainMap[str, Any]:
    """Return the variables that the annotation of a field may use."""
    module = getattr(sys.modules.get(field.owner.__module__), "__dict__", {})
    return ChainMap({kind.__name__: kind}, module, dict(vars(field.owner)))


def _is_required(kind: Any, field: DeclaredField) -> bool:
    """Return whether a `TypedDict` requires a key. Python misses `NotRequired` in strings."""
    annotation = field.annotation
    if isinstance(annotation, ForwardRef):
        annotation = _meaning_of(annotation.__forward_arg__, _names_around(kind, field))
    while typing.get_origin(annotation) is Annotated:
        annotation = typing.get_args(annotation)[0]
    origin = typing.get_origin(annotation)
    if origin in (typing.Required, typing.NotRequired):
        return origin is typing.Required
    return field.name in kind.__required_keys__


def _expected_inside(kind: type) -> Iterator[Expected]:
    """Yield a class's field types, and the type arguments of its generic bases."""
    yield from _expected_fields(kind).values()
    for base in kind.__mro__:
        of_pydantic = vars(base).get("__pydantic_generic_metadata__", {}).get("args", ())
        for annotation in (*of_pydantic, *vars(base).get("__orig_bases__", ())):
            yield _resolve(annotation, ChainMap())


def _resolve(annotation: Any, names: ChainMap[str, Any], above: tuple[Any, ...] = ()) -> Expected:
    """Resolve an annotation.

    Args:
        annotation: the annotation as written.
        names: the variables that a string annotation may use.
        above: the strings and aliases that led to it, for detecting recursive aliases.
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
    if _is_alias(origin):  # a generic alias with arguments
        return Expected(object, (_resolve(origin, names, above), *arguments))
    is_class = isinstance(origin, type) and origin is not Any
    return Expected(origin if is_class else object, arguments)


def _meaning_of(annotation: Any, names: ChainMap[str, Any]) -> Any:
    """Resolve a string, alias or `NewType`. Return other annotations unchanged."""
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
    """Return whether an annotation is an alias from a `type` statement or `typing_extensions`."""
    return type(annotation).__name__ == "TypeAliasType"


def _with_fallbacks(names: ChainMap[str, Any]) -> ChainMap[str, Any]:
    """Fall back to builtins, to `typing` (often imported only for type checkers), then `Any`."""
    return ChainMap(*names.maps, vars(builtins), vars(typing), defaultdict(lambda: Any))


def _one_of_each_type(values: list[Any]) -> Iterable[Any]:
    return dict(zip(map(type, values), values, strict=True)).values()


def _is_instance(value: Any, kind: type) -> bool:
    if is_typed_dict(kind):
        return isinstance(value, dict)
    if kind is float:
        return isinstance(value, int | float)
    try:
        return isinstance(value, kind)
    except TypeError:  # a protocol that cannot be checked at run time
        return True
