"""Lets `shop.price.invalidate(item)` know its object, as `shop.price(item)` does.

A bound method of Python passes attributes on to its function, which does not learn the object. So
the class gets a stand-in for the function. Frameworks inspect methods, and pydantic refuses other
objects in a class. So both stand-ins pass on everything else, also `__class__` for `isinstance`.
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
    while frame is not None and frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # a function's
        frame = frame.f_back
    is_in_class_body = frame is not None and "__qualname__" in frame.f_locals
    return is_in_class_body or _method_inside(function) is not None


def _method_inside(function: Any) -> Any:
    """Return the function from a class body below any decorators; None if it is already bound."""
    layers = functions_inside(function)
    if parts_of(function)[1] or any(map(inspect.ismethod, layers)):
        return None
    return layers[-1] if inspect.isfunction(layers[-1]) and _owner_name(layers[-1]) else None


def _receiver_of(method: Any) -> str:
    """Return `self` or `cls` for a function that takes it first, else an empty text."""
    code = method.__code__
    first = code.co_varnames[0] if code.co_argcount else ""
    return first if first in ("self", "cls") else ""


def lacks_receiver(
    function: Any, args: tuple[Any, ...], kwargs: dict[str, Any], ignored: Collection[str]
) -> bool:
    """Whether a function is a method, and these arguments do not begin with its object or class."""
    method = _method_inside(function)
    receiver = method and _receiver_of(method)
    if not receiver or receiver in kwargs:
        return False
    if not args or args[0] is None:
        return receiver not in ignored
    bases = args[0].__class__.__mro__
    if isinstance(args[0], type):
        bases += args[0].__mro__
    return all(base.__qualname__ != _owner_name(method) for base in bases)


def ignored_class_of(function: Any, ignored: Collection[str]) -> str:
    """Return the class name of a method whose `self` or `cls` is ignored, else an empty string."""
    method = _method_inside(function) if ignored else None
    return _owner_name(method) if method and _receiver_of(method) in ignored else ""


def is_of_subclass(receiver: Any, class_name: str) -> bool:
    """Whether an object or class inherits from the named class."""
    kind = receiver if isinstance(receiver, type) else type(receiver)
    return any(base.__qualname__ == class_name for base in kind.__mro__[1:])


def _owner_name(function: Any) -> str:
    """Return the name of the class in which a function was defined; empty if there is none."""
    name: str = function.__qualname__.rpartition(".")[0]
    return "" if name.endswith("<locals>") else name


class _StandIn:
    """Behaves as its target does."""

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
    """Stands for a cached function in its class."""

    __slots__ = ()

    def __getattribute__(self, name: str) -> Any:
        function = _target_of(self)
        if name == "__reduce_ex__":  # `pickle` and `copy` know functions only by their real type
            return lambda _protocol: _reduced(self)
        return getattr(function, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        """Return the function itself for the class, and a bound method for an object."""
        function = _target_of(self)
        if instance is None:
            return function
        if instance is owner:  # `classmethod` asks so, but only before Python 3.13
            return MethodType(function, instance)
        return _BoundMethod(function, instance)


def _reduced(method: CachedMethod) -> Any:
    """Return what `pickle` stores. The name of a static method leads to the stand-in itself."""
    function = _target_of(method)
    with suppress(AttributeError, KeyError):
        if attrgetter(function.__qualname__)(sys.modules[function.__module__]) is method:
            return function.__qualname__
    return CachedMethod, (function,)


class _BoundMethod(_StandIn):
    """Stands for a bound method. It has the same arguments, with which `weakref` makes it again."""

    __slots__ = ()

    def __init__(self, function: Callable[..., Any], instance: object) -> None:
        _StandIn.__init__(self, MethodType(function, instance))

    def __getattribute__(self, name: str) -> Any:
        method = _target_of(self)
        if name == "invalidate":
            is_async = inspect.iscoroutinefunction(method.invalidate)
            return partial(_invalidate_async if is_async else _invalidate, method)
        return getattr(method, name)


def _invalidate(method: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Delete the result of a bound method.

    Earlier releases did not pass the object to every method, so their programs may pass it, too.
    """
    instance = method.__self__
    if args and args[0] is instance and not _was_always_bound(method.__wrapped__):
        return method.invalidate(*args, **kwargs)
    return method.invalidate(instance, *args, **kwargs)


def _was_always_bound(function: Any) -> bool:
    inner = inspect.unwrap(function)
    is_function = inspect.isfunction(function) and inspect.isfunction(inner)
    return is_function and bool(_owner_name(function)) and _receiver_of(inner) == "self"


async def _invalidate_async(method: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Like `_invalidate`; frameworks see that it has to be awaited."""
    return await _invalidate(method, *args, **kwargs)
