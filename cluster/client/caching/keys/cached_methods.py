"""Passes the instance to `shop.price.invalidate(item)`, just as `shop.price(item)` does.

A bound method forwards attribute lookups to its function, which does not know the instance. The
class therefore holds a proxy for the function, which returns a proxy for the bound method.
Frameworks inspect methods, and pydantic rejects unknown objects in a class, so both proxies forward
everything else, including `__class__` for `isinstance`.
"""

import inspect
import sys
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from operator import attrgetter
from types import MethodType
from typing import Any

from cluster.client.caching.keys.names import parts_of
from cluster.client.caching.keys.wrappers import functions_inside


def may_be_method(function: Callable[..., Any]) -> bool:
    """Whether a function was defined in a class body, or is being decorated in one."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # in a function
        frame = frame.f_back
    is_in_class_body = frame is not None and "__qualname__" in frame.f_locals
    return is_in_class_body or _method_inside(function) is not None


def _method_inside(function: Any) -> Any:
    """Return the undecorated method inside a callable, or None if there is no unbound one."""
    layers = functions_inside(function)
    if parts_of(function)[1] or any(map(inspect.ismethod, layers)):
        return None
    return layers[-1] if inspect.isfunction(layers[-1]) and owner_name(layers[-1]) else None


def receiver_of(method: Any) -> str:
    """Return the name of the first parameter if it is `self` or `cls`, and "" otherwise."""
    code = method.__code__
    first = code.co_varnames[0] if code.co_argcount else ""
    return first if first in ("self", "cls") else ""


def lacks_receiver(
    function: Any, args: tuple[Any, ...], kwargs: dict[str, Any], ignored: Collection[str]
) -> bool:
    """Return whether the function is a method and the arguments lack its instance or class."""
    method = _method_inside(function)
    receiver = method and receiver_of(method)
    if not receiver or receiver in kwargs:
        return False
    if not args or args[0] is None:
        return receiver not in ignored
    bases = args[0].__class__.__mro__
    if isinstance(args[0], type):
        bases += args[0].__mro__
    return all(base.__qualname__ != owner_name(method) for base in bases)


def owner_name(function: Any) -> str:
    """Return the name of the class in which a function was defined, or "" if there is none."""
    name: str = function.__qualname__.rpartition(".")[0]
    return "" if name.endswith("<locals>") else name


class _StandIn:
    """A transparent proxy for a callable."""

    __slots__ = ("__weakref__", "_target")

    def __init__(self, target: Callable[..., Any]) -> None:
        object.__setattr__(self, "_target", target)

    def __getattribute__(self, name: str) -> Any:
        return getattr(_target_of(self), name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(_target_of(self), name, value)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return _target_of(self)(*args, **kwargs)

    def __eq__(self, other: object) -> bool:
        return bool(_target_of(self) == other)

    def __hash__(self) -> int:
        return hash(_target_of(self))

    def __repr__(self) -> str:
        return repr(_target_of(self))


def _target_of(stand_in: _StandIn) -> Any:
    return object.__getattribute__(stand_in, "_target")


class CachedMethod(_StandIn):
    """The proxy that represents a cached function in its class."""

    __slots__ = ()

    def __getattribute__(self, name: str) -> Any:
        function = _target_of(self)
        if name == "__reduce_ex__":  # `pickle` and `copy` detect functions by their real type
            return lambda _protocol: _reduced(self)
        return getattr(function, name)

    def __set_name__(self, owner: type, _name: str) -> None:
        _target_of(self)._set_owner(owner)  # noqa: SLF001 - of this package

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        """Return the function on class access, and a bound method on instance access."""
        function = _target_of(self)
        if instance is None:
            return function
        return _BoundMethod(function, instance)


def _reduced(method: CachedMethod) -> Any:
    """Return what `pickle` stores. A static method's name resolves to the proxy itself."""
    function = _target_of(method)
    with suppress(AttributeError, KeyError):
        if attrgetter(function.__qualname__)(sys.modules[function.__module__]) is method:
            return function.__qualname__
    return CachedMethod, (function,)


class _BoundMethod(_StandIn):
    """A proxy for a bound method. It takes `MethodType`'s arguments, as `weakref` requires."""

    __slots__ = ()

    def __init__(self, function: Callable[..., Any], instance: object) -> None:
        _StandIn.__init__(self, MethodType(function, instance))

    def __getattribute__(self, name: str) -> Any:
        method = _target_of(self)
        if name == "invalidate":
            return partial(method.invalidate, method.__self__)
        return getattr(method, name)
