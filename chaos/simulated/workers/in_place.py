"""Replaces functions that are written in C, so that stored references change too.

Assigning to `time.time` misses `timer = time.time` in a class, a default argument or an extension
module. So the function object keeps its identity, and exchanges its fields with a stand-in. The
stand-in's C function is `PyObject_Call`, and its `self` is the Python replacement. Unlike a ctypes
callback, that passes exceptions on. The exchange keeps all reference counts balanced.

time-machine is no substitute: it affects every thread, including those of local nodes, and leaves
`time.monotonic` and `time.sleep` alone.
"""

import ctypes
import gc
from collections.abc import Callable
from functools import cache, partial
from operator import attrgetter
from types import BuiltinFunctionType, ModuleType
from typing import Any, Final

from chaos.simulated.workers.swaps import Swap, Swaps

_METH_VARARGS_KEYWORDS: Final = 0x3
_HEADER_BYTES: Final = object.__basicsize__
_WEAK_AT: Final = BuiltinFunctionType.__weakrefoffset__ - _HEADER_BYTES
_WEAK_REFERENCES: Final = slice(_WEAK_AT, _WEAK_AT + ctypes.sizeof(ctypes.c_void_p))
_PROTOTYPE: Final = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_void_p, *[ctypes.py_object] * 2)
_create: Final = _PROTOTYPE(("PyCFunction_NewEx", ctypes.pythonapi))


class _MethodDefinition(ctypes.Structure):
    """`PyMethodDef`, which is part of the stable ABI."""

    _fields_ = (
        ("name", ctypes.c_char_p),
        ("function", ctypes.c_void_p),
        ("flags", ctypes.c_int),
        ("doc", ctypes.c_char_p),
    )


class _CallableModule(ModuleType):
    """The `self` of a module's function, which would otherwise be named and pickled as a method."""

    __call__ = property(attrgetter("target"))  # adds no frame


def replace_builtin(swaps: Swaps, function: Any, wrap: Callable[[Any], Callable[..., Any]]) -> None:
    """Make a C function call `wrap(original)` until the swaps are undone."""
    assert type(function) is BuiltinFunctionType, "other objects have other fields"
    original = _new_builtin(function, owner := function.__self__)
    _fields(original).raw = _with_weak_references(_fields(function), _fields(original))
    target = wrap(original)
    if isinstance(owner, ModuleType):
        vars(module := _CallableModule(owner.__name__))["target"] = target
        target = module
    stand_in = _new_builtin(function, target)
    exchange = partial(_exchange, _fields(function), _fields(stand_in), (function, stand_in))
    swaps.swap(Swap(partial(getattr, function, "__self__"), owner, exchange, exchange))


def is_replaced(function: object) -> bool:
    """Whether `replace_builtin` is in effect for the function of a module."""
    return type(function) is BuiltinFunctionType and isinstance(function.__self__, _CallableModule)


def replace_in_class(swaps: Swaps, owner: type, name: str, value: object) -> None:
    """Replace an attribute until the swaps are undone, even in an immutable class."""
    [attributes] = gc.get_referents(vars(owner))

    def assign(new: object, _kept_alive: object = None) -> None:
        attributes[name] = new
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(owner))

    read = partial(attributes.get, name)
    swaps.swap(Swap(read, read(), partial(assign, value), partial(assign, attributes[name], value)))


@cache  # functions point to their definitions, which must therefore never be freed
def _definition(name: str) -> _MethodDefinition:
    call = ctypes.cast(ctypes.pythonapi.PyObject_Call, ctypes.c_void_p)
    return _MethodDefinition(name.encode(), call, _METH_VARARGS_KEYWORDS)


def _new_builtin(like: Any, target: object) -> Any:
    """Return a C function that calls `target`."""
    return _create(ctypes.byref(_definition(like.__name__)), target, like.__module__)


def _fields(function: object) -> Any:
    size = BuiltinFunctionType.__basicsize__ - _HEADER_BYTES
    return (ctypes.c_char * size).from_address(id(function) + _HEADER_BYTES)


def _with_weak_references(source: Any, target: Any) -> bytearray:
    """Return the fields `source`, with the list of weak references in the fields `target`."""
    fields = bytearray(source)
    fields[_WEAK_REFERENCES] = target[_WEAK_REFERENCES]
    return fields


def _exchange(first: Any, second: Any, _kept_alive: object) -> None:
    # The interpreter switches threads only at calls and loops, so not between these assignments.
    first.raw, second.raw = (
        _with_weak_references(second, first),
        _with_weak_references(first, second),
    )
