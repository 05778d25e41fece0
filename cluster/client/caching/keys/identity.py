"""Determines how a cached function is named in its keys.

An explicit name is used unchanged. Otherwise the name is `module.function`, plus a suffix if other
functions may share that name, as with closures, wrappers, callable objects and functions in
scripts. Only reads use the suffix. Invalidation works by name, so a suffix may differ between
processes.
"""

import inspect
from collections.abc import Callable
from contextlib import suppress
from types import BuiltinMethodType, ModuleType
from typing import Any

from cluster.client.caching.keys.definitions import digest, fingerprint_of_definition, only_caches
from cluster.client.caching.keys.descriptions import (
    Details,
    check_state_is_visible,
    mark_of_redefinition,
    text_of,
    text_of_class,
    text_of_state,
    text_of_used,
)
from cluster.client.caching.keys.names import (
    first_holder,
    is_identified_by_name,
    is_local_name,
    layers_of,
    layers_under_name,
    name_of,
    named_part_of,
    parts_of,
)
from cluster.client.caching.keys.scripts import module_names_of, script_of
from cluster.client.caching.keys.wrappers import hidden_function_of
from cluster.errors import InvalidKey


class FunctionIdentity:
    """The names of one cached function.

    Attributes:
        name: the prefix of its result keys.
        group_name: the prefix of its group keys.
        aliases: the names under which it is invalidated, one for each way to run or import it.
        flaw: why no suffix can identify the function, or empty if one can. This may be known only
            after `suffix` has been called.
    """

    def __init__(self, function: Callable[..., Any], name: str | None) -> None:
        self.name = self.group_name = name or name_of(function)
        self.aliases = [self.name]
        self.flaw = ""
        self._suffix = ""
        self._is_final = bool(name)
        if name:
            return
        self._function, _, _ = parts_of(function)
        named = named_part_of(function)
        self._script = script_of(named)
        # Without `wraps`, every function with the same decorator gets the wrapper's name.
        named = named_part_of(hidden_function_of(self._function))
        names = [f"{module}.{named.__qualname__}" for module in module_names_of(named)]
        self.group_name = names[0] if script_of(named) else name_of(named)
        self.aliases = sorted({name_of(named), *names})
        if _has_global_name(self._function):
            # Register the name now: all workers define functions in the same order, but may call
            # them in any order. The suffix must wait until decoration has bound the global name.
            for layer in layers_of(self._function):
                if hasattr(layer, "__qualname__"):
                    first_holder(layer)

    def __getstate__(self) -> dict[str, Any]:
        """Finalize the suffix of a pickled copy, whose process may lack the function's module."""
        self.suffix()
        return vars(self) | {"_is_final": True}

    def freeze(self) -> None:
        """Finalize the suffix. Until the first call, the function's variables may still change."""
        self.suffix()
        self._is_final = True

    def suffix(self) -> str:
        """Return the suffix that distinguishes the function from others with its name."""
        if not self._is_final:
            self._find_suffix()
        return self._suffix

    def _find_suffix(self) -> None:
        try:
            code_suffix, details = _suffix_and_details(self._function)
            if self._script:
                details.scripts.add(self._script)
            self._suffix = code_suffix + details.script_suffix() + details.memo_suffix()
            self.flaw = ""
        except (InvalidKey, RecursionError) as error:
            why = f"a value {error}" if str(error).startswith("of type") else error
            name = self.group_name.replace("<", "").replace(">", "")
            self.flaw = (
                f'{why}. Use cached(..., name="{name}"), with a different name for each variant '
                "of the function"
            )
            self._suffix = ""


def _has_global_name(function: Any) -> bool:
    """Return whether a function's name implies a module-level or class-level definition."""
    if isinstance(function, BuiltinMethodType) or not hasattr(function, "__qualname__"):
        return False
    return not is_local_name(function.__qualname__)


def _suffix_and_details(function: Any) -> tuple[str, Details]:
    """Prefer the suffix of release 0.10.0, which fingerprints a decorator that holds a `range`."""
    with suppress(InvalidKey), Details(refuses_newer_types=True) as details:
        return _suffix_of(function), details
    with Details() as details:
        return _suffix_of(function), details


def _suffix_of(function: Any) -> str:
    """Return the key suffix that distinguishes a function from others with its name.

    It is empty if the name is sufficient.

    Raises:
        InvalidKey: the function uses a value that cannot be described completely.
    """
    if not hasattr(function, "__qualname__"):  # a callable object
        check_state_is_visible(type(function))
        state = object.__getstate__(function)
        return _suffix_of(type(function)) + (_digest_suffix(text_of_state(state)) if state else "")
    if inspect.ismethod(function):  # wrapped while bound, so `self` is not an argument
        return _digest_suffix(text_of(function.__self__)) + _suffix_of(function.__func__)
    if isinstance(function, BuiltinMethodType) and _is_of_object(function):
        return _digest_suffix(text_of(function.__self__))
    if isinstance(function, type):
        return text_of_class(function).removeprefix(name_of(function))
    if only_caches(function):
        return _suffix_of(function.__wrapped__)
    return _suffix_of_wrapper(function) if layers_of(function)[1:] else _suffix_of_code(function)


def _suffix_of_wrapper(wrapper: Any) -> str:
    """Return a wrapper's suffix. Unlike the inner function, decorators may hold non-plain data."""
    try:
        return _suffix_of_code(wrapper)
    except InvalidKey:
        layers = layers_of(wrapper)
    inner = next(filter(inspect.ismethod, layers), layers[-1])
    suffix = _suffix_of(inner)
    try:
        return f"{suffix}<{fingerprint_of_definition(wrapper, known=[inner])}>"
    except InvalidKey as error:
        raise InvalidKey(f"its decorator {error}") from None


def _suffix_of_code(function: Any) -> str:
    if is_identified_by_name(function):
        return _suffix_of_layer(function) + mark_of_redefinition(function)
    # A lambda, nested function or wrapper is identified by its code and the variables it uses.
    return _digest_suffix(text_of_used(function, []))


def _digest_suffix(description: str) -> str:
    return f"<{digest(description)}>"


def _suffix_of_layer(function: Any) -> str:
    """Distinguish the layers of one decorated function, of which several may be cached.

    The plain name goes to the first layer below `cached`, or else to the outermost one.
    """
    named = layers_under_name(function)
    if not any(layer is function for layer in named):
        return ""
    is_cached = [only_caches(layer) and hasattr(layer, "key_of") for layer in named]
    first = is_cached.index(True) if any(is_cached) else 0
    owner = next(layer for layer in named[first:] if not only_caches(layer))
    return "" if owner is function else f"<{len(layers_of(function))}>"


def _is_of_object(function: BuiltinMethodType) -> bool:
    """Whether a builtin is bound to an object, like `{}.get`, and not to a module or class."""
    return not isinstance(function.__self__, ModuleType | type | None)
