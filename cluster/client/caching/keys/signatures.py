"""Reads the parameters of a cached function, and removes the ignored ones from its calls."""

import inspect
from collections.abc import Callable, Collection, Iterator
from functools import partial
from inspect import Parameter, Signature
from types import FunctionType, MethodType
from typing import Any, Final

from cluster.client.caching.keys.definitions import only_caches
from cluster.client.caching.keys.names import is_bound, layers_of
from cluster.client.caching.keys.wrappers import (
    hidden_function_of,
    hidden_functions_of,
    only_passes_on,
)
from cluster.errors import InvalidKey, InvalidValue

Arguments = tuple[tuple[Any, ...], dict[str, Any]]

_POSITIONAL: Final = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
_VARIADIC: Final = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_KEEP_POSITIONS: Final = ("backoff", "pydantic", "tenacity")
"""Packages whose decorators look at the arguments, but insert none."""
_ANY: Final = Signature(
    [Parameter("args", Parameter.VAR_POSITIONAL), Parameter("kwargs", Parameter.VAR_KEYWORD)]
)


class IgnoredParameters:
    """The parameters that are omitted from a function's keys.

    Args:
        names: the parameter names.
        function: the function that has these parameters.

    Raises:
        InvalidValue: the function has no such parameter.
    """

    def __init__(self, names: Collection[str], function: Callable[..., Any]) -> None:
        shown = signature_of(function)
        wrapper = signature_of_wrapper(function, shown)
        own = (wrapper or shown).parameters.values()
        named = {each.name for each in own if each.kind in (*_POSITIONAL, Parameter.KEYWORD_ONLY)}
        self._known = named.union(shown.parameters)
        if unknown := [name for name in names if name not in self._known]:
            raise InvalidValue(f"cannot ignore {unknown}: the parameters are {sorted(self._known)}")
        self._names, self._shown = names, shown
        first = positional_names(wrapper or shown)
        self._positions = dict(enumerate(first + positional_names(shown)[len(first) :]))
        is_clear = wrapper is None or all(map(_keeps_positions, layers_of(function)[:-1]))
        self._certain = self._known if is_clear else {*first, "self", "cls"}
        by_kind = {each.kind: each.name for each in shown.parameters.values()}
        self._more_args = by_kind.get(Parameter.VAR_POSITIONAL, "")
        self._more_kwargs = by_kind.get(Parameter.VAR_KEYWORD, "")

    def covers(self, position: int) -> bool:
        """Return whether the argument at a position is ignored."""
        return self._positions.get(position, self._more_args) in self._names

    def check_positions(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Raise `InvalidKey` if an ignored argument may really belong to the next parameter."""
        for at, value in enumerate(args):
            name = self._positions.get(at, self._more_args)
            is_doubtful = name in self._names and name not in self._certain and value is not None
            if is_doubtful and self._has_room(args, kwargs):
                raise InvalidKey(
                    f"its decorator may insert arguments, so argument {at + 1} may not be the "
                    f"ignored {name!r}. Pass it as {name}=..., or use "
                    "cached(..., name=..., key=...)"
                )

    def remove(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Arguments:
        """Return the arguments without the ignored ones."""
        return tuple(value for at, value in enumerate(args) if not self.covers(at)), {
            name: value
            for name, value in kwargs.items()
            if (name if name in self._known else self._more_kwargs) not in self._names
        }

    def readings_of(
        self, first: tuple[Any, ...], args: tuple[Any, ...]
    ) -> Iterator[tuple[Any, ...]]:
        """Yield the possible readings of `args` if trailing ignored arguments were omitted.

        `first` are the arguments that a partial or bound method adds to them.
        """
        left = [name for at, name in self._positions.items() if not is_bound(first, at)]
        ignored = [at for at, name in enumerate(left) if name in self._names]
        for given in range(len(ignored)):
            reading = list(args)
            for at in ignored[given:]:
                if at < len(reading):
                    reading.insert(at, None)
            yield tuple(reading)

    def _has_room(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        """Whether a call has room for an inserted argument."""
        try:
            self._shown.bind_partial(None, *args, **kwargs)
        except TypeError:
            return False
        return True


def _keeps_positions(wrapper: Any) -> bool:
    package = getattr(wrapper, "__globals__", {}).get("__name__", "").partition(".")[0]
    return package in _KEEP_POSITIONS or only_caches(wrapper) or only_passes_on(wrapper)


def positional_names(signature: Signature) -> list[str]:
    """Return the names of the parameters that can be passed by position."""
    return [each.name for each in signature.parameters.values() if each.kind in _POSITIONAL]


def signature_of_wrapper(function: Any, shown: Signature) -> Signature | None:
    """Return the signature of the first wrapper that uses its arguments, if unlike `shown`."""
    for wrapper in layers_of(function)[:-1]:
        if not only_caches(wrapper) and not only_passes_on(wrapper):
            own = signature_of(wrapper, follow_wrapped=False)
            return None if _is_alike(own, shown) else own
    return None


def signature_behind(function: Any, wrapper: Signature | None) -> Signature | None:
    """Return the parameters of a decorated function, or None if they cannot be found."""
    if wrapper and not any(each.kind in _VARIADIC for each in wrapper.parameters.values()):
        return wrapper
    inside = hidden_function_of(function)
    is_unknown = inside is function and hidden_functions_of(inspect.unwrap(function))
    return None if is_unknown else signature_of(inside)


def without(signature: Signature, names: Collection[str]) -> Signature:
    """Return a signature without the named parameters."""
    kept = [each for each in signature.parameters.values() if each.name not in names]
    return signature.replace(parameters=kept)


def _is_alike(one: Signature, other: Signature) -> bool:
    """Whether two signatures have the same parameters, with identical defaults."""
    first, second = (
        [(each.name, each.kind, id(each.default)) for each in signature.parameters.values()]
        for signature in (one, other)
    )
    return first == second


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> Signature:
    """Return a signature without annotations. Evaluating them would run lazy imports."""
    try:
        bare = _without_annotations(function, follow_wrapped)
        return inspect.signature(bare, follow_wrapped=follow_wrapped)
    except ValueError:  # not implemented in Python
        return _ANY


def _without_annotations(function: Any, follow_wrapped: bool) -> Any:
    """Return a callable with the same parameters. `inspect` evaluates annotations in any format."""
    if inspect.ismethod(function):
        return MethodType(
            _without_annotations(function.__func__, follow_wrapped), function.__self__
        )
    if getattr(function, "__signature__", None) is not None:
        return function
    if follow_wrapped and len(layers := layers_of(function)) > 1:
        return _without_annotations(layers[1], follow_wrapped)
    if isinstance(function, partial):
        inner = _without_annotations(function.func, follow_wrapped)
        return partial(inner, *function.args, **function.keywords)
    if inspect.isfunction(function):
        bare = FunctionType(function.__code__, {}, closure=function.__closure__)
        bare.__defaults__, bare.__kwdefaults__ = function.__defaults__, function.__kwdefaults__
        vars(bare).update(vars(function))
        return bare
    methods = [inspect.getattr_static(type(function), "__call__", None)]
    for base in function.__mro__ if isinstance(function, type) else ():
        methods += [getattr(base, name) for name in ("__new__", "__init__") if name in vars(base)]
    method = next(filter(inspect.isfunction, methods), None)
    return (
        _without_annotations(MethodType(method, function), follow_wrapped) if method else function
    )
