"""Fingerprints a wrapper or class by its code and state, when its name does not identify it.

`retry(3)(fetch)` and `retry(5)(fetch)` have the same name, and so do classes from one factory. A
fingerprint may be too specific, for example if a decorator holds its start time. That causes a
cache miss, but never a missed invalidation (`call_keys`). An object with hidden state, such as a
connection, has no fingerprint.
"""

import copyreg
import hashlib
import logging
import sys
import threading
import weakref
from collections.abc import Iterable, Iterator, Mapping
from pathlib import PurePath
from types import CodeType, FunctionType, MappingProxyType, MethodType, ModuleType
from typing import Any, Final

from cluster.client._interruption import is_of_signal_handler
from cluster.client.caching.keys.cached_methods import CachedMethod
from cluster.client.caching.keys.hashes import attributes_of
from cluster.client.caching.keys.names import (
    first_holder,
    has_namesake,
    imported_name,
    is_class_identified_by_name,
    is_identified_by_name,
    layers_under_name,
    name_of,
    variable_of,
)
from cluster.client.caching.keys.scripts import script_of
from cluster.errors import InvalidKey

PARTS_MAX: Final = 50_000
"""Maximum number of objects in one fingerprint."""

_DIGEST_BYTES: Final = 16
_SCALARS: Final = (type(None), bool, int, float, str, bytes)
_LOCKS: Final = (type(threading.Lock()), type(threading.RLock()))
_PICKLE_PROTOCOL: Final = 4
_PICKLE_HOOKS: Final = ("__reduce__", "__reduce_ex__", "__getstate__")
_PARTS: Final[Mapping[type, tuple[str, ...]]] = {
    MethodType: ("__self__", "__func__"),
    classmethod: ("__func__",),
    staticmethod: ("__func__",),
    property: ("fget",),
}
_WRAPT_PARTS: Final = ("__wrapped__", "_self_wrapper", "_self_enabled", "_self_instance")
_BOOKKEEPING: Final = {
    "builtins": (
        "__annotations_cache__", "__classdictcell__", "__firstlineno__", "__module__",
        "__slotnames__", "_abc_impl",
    ),
    "contextlib": ("gen",),
    "enum": ("_inverted_", "_value2member_map_"),
    "pydantic": (
        "__pydantic_core_schema__", "__pydantic_parent_namespace__", "__pydantic_serializer__",
        "__pydantic_setattr_handlers__", "__pydantic_validator__", "__return_pydantic_validator__",
        "__signature__", "cls_ref", "ns_resolver",
    ),
    "tenacity": ("_local",),
}  # fmt: skip
"""Attributes to ignore, by the package that adds them. They hold statistics or derived data, and
differ between processes.
"""


def fingerprint_of_definition(value: Any, known: Iterable[Any] = ()) -> str:
    """Return the fingerprint of a wrapper or class, without the `known` objects inside it.

    Raises:
        InvalidKey: it holds an object with hidden state, or too many objects.
    """
    return _Walk(known).text_of(value)


class _Walk:
    """Visits all objects that one definition holds."""

    def __init__(self, known: Iterable[Any]) -> None:
        self._path: Final = list(map(id, known))
        """The objects being visited. A reference back to one is written as its position."""
        self._parts = 0

    def text_of(self, value: Any) -> str:
        kind = type(value)
        self._parts += 1
        if self._parts > PARTS_MAX:
            raise InvalidKey(f"holds more than {PARTS_MAX} objects")
        if id(value) in self._path:
            return f"#{self._path.index(id(value))}"
        self._path.append(id(value))
        try:
            if text := _text_of_leaf(value, self._path):
                return text
            texts = list(map(self.text_of, _parts_of(value)))
        except Exception as error:  # the program's own pickle hooks may raise anything
            if isinstance(error, InvalidKey) or is_of_signal_handler(error):
                raise
            raise InvalidKey(f"holds a value of type {kind.__name__} with hidden state") from None
        finally:
            self._path.pop()
        return digest(f"{kind.__name__}{sorted(texts) if kind in (set, frozenset) else texts}")


def _text_of_leaf(value: Any, path: list[int]) -> str:
    """Return the text of a scalar or of an object identified by its name, and "" otherwise."""
    kind = type(value)
    if kind in _SCALARS or issubclass(kind, PurePath):
        return repr(value)
    if kind in _LOCKS or changes_no_result(kind):
        return "-"
    if kind is object and value is getattr(sys.modules.get("dataclasses"), "_ANY_MARKER", None):
        return "typing.Any"  # how recent Pythons mark an untyped field of `make_dataclass`
    if issubclass(kind, ModuleType):
        return imported_name(value.__name__)
    if kind is FunctionType:
        # A method's name does not identify it if its class needs a fingerprint.
        owner = value.__globals__.get(value.__qualname__.rpartition(".")[0])
        is_plain = id(owner) not in path and layers_under_name(value) == [value]
        is_named = is_plain and is_identified_by_name(value) and first_holder(value) is value
    else:
        is_named = issubclass(kind, type) and is_class_identified_by_name(value)
    return name_of(value) + script_of(value) if is_named else ""


def _parts_of(value: Any) -> Iterable[Any]:
    kind: Any = type(value)
    if kind in (list, tuple, set, frozenset):
        return list(value)
    # A `frozendict`, which every dataclass field holds, is described by its pickled form instead.
    # Listing it here would change stored keys.
    if kind in (dict, MappingProxyType):
        return list(value.items())
    if only_caches(value):
        return [value.__wrapped__]
    if kind is FunctionType:
        module = imported_name(value.__globals__.get("__name__", "")) + script_of(value)
        code = text_of_code(value.__code__)
        return [module, code, value.__defaults__, value.__kwdefaults__, list(_closure_of(value))]
    if issubclass(kind, type):
        return [name_of(value), kind, value.__bases__, _without_bookkeeping(kind, vars(value))]
    if kind in _PARTS or kind.__name__ in ("FunctionWrapper", "BoundFunctionWrapper"):
        return [getattr(value, name) for name in _PARTS.get(kind, _WRAPT_PARTS)]
    return _parts_of_object(value)


def _closure_of(function: FunctionType) -> Iterator[Any]:
    """Yield the values that a function uses from enclosing scopes.

    Class annotations are computed by a function. Its closure holds the whole class namespace,
    including bookkeeping attributes, but it reads only the names in its code.
    """
    code = function.__code__
    for variable, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        held = cell.cell_contents
        if variable == "__classdict__":
            held = {name: held[name] for name in code.co_names + code.co_freevars if name in held}
        yield held


def _parts_of_object(value: Any) -> list[Any]:
    """Return what pickle would store, plus all attributes, since pickle hooks may omit some."""
    kind: Any = type(value)
    if kind is object or (kind is sentinel and not variable_of(value)):
        raise TypeError("local sentinels differ only by identity")
    if kind is sentinel and has_namesake(value):  # pickle would store only its name
        return [value.__module__, value.__name__, variable_of(value)]
    if kind is weakref.ref:
        return [value()]
    if kind.__name__ == "getset_descriptor":  # `__dict__` or `__weakref__` of a class
        return [value.__name__]
    reducer = copyreg.dispatch_table.get(kind)
    reduced = reducer(value) if reducer else kind.__reduce_ex__(value, _PICKLE_PROTOCOL)
    if isinstance(reduced, str):
        return [getattr(value, "__module__", None), reduced]
    parts = [list(part) if isinstance(part, Iterator) else part for part in reduced]
    if not reducer and all(getattr(kind, hook) is getattr(object, hook) for hook in _PICKLE_HOOKS):
        del parts[2]  # drop the state, which only repeats the attributes
    return [*parts, _without_bookkeeping(kind, attributes_of(value))]


def _without_bookkeeping(kind: type, attributes: Mapping[str, Any]) -> dict[str, Any]:
    packages = {base.__module__.partition(".")[0] for base in kind.__mro__}
    skipped = {name for package in packages for name in _BOOKKEEPING.get(package, ())}
    return {name: held for name, held in attributes.items() if name not in skipped}


def changes_no_result(kind: type) -> bool:
    """Return whether a class is a logger or cache client. Keys ignore their instances."""
    is_ours = any(base.__module__.startswith("cluster.client.") for base in kind.__mro__)
    return (is_ours and hasattr(kind, "get_or_load")) or issubclass(kind, logging.Logger)


def only_caches(wrapper: Any) -> bool:
    """Return whether a wrapper comes from `cached` or `functools.cache`, which alter no calls."""
    kind = type(wrapper)
    if kind not in (FunctionType, CachedMethod):
        return hasattr(kind, "cache_info") and hasattr(wrapper, "__wrapped__")
    if not hasattr(wrapper, "key_of") or not hasattr(wrapper, "__wrapped__"):
        return False
    # `functools.wraps` copies the attributes of a cached function to the wrappers above it.
    return wrapper.key_of is not getattr(wrapper.__wrapped__, "key_of", None)


def text_of_code(code: CodeType) -> str:
    """Return a text for a function's code, without its file and line numbers."""
    return str((code.co_code, code.co_names, [_text_of_constant(each) for each in code.co_consts]))


def _text_of_constant(value: Any) -> str:
    if isinstance(value, CodeType):
        return text_of_code(value)
    if isinstance(value, tuple | frozenset):
        texts = map(_text_of_constant, value)
        return str(list(texts) if isinstance(value, tuple) else sorted(texts))
    return repr(value)


def digest(text: str) -> str:
    """Return a 128-bit hex digest of a string."""
    return hashlib.blake2b(text.encode(), digest_size=_DIGEST_BYTES).hexdigest()
