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
from contextlib import ExitStack
from functools import cache
from types import BuiltinFunctionType, ModuleType
from typing import Any, Final

_METH_VARARGS_KEYWORDS: Final = 0x3
_HEADER_BYTES: Final = object.__basicsize__
_WEAK_AT: Final = BuiltinFunctionType.__weakrefoffset__ - _HEADER_BYTES
_WEAK_REFERENCES: Final = slice(_WEAK_AT, _WEAK_AT + ctypes.sizeof(ctypes.c_void_p))


class _MethodDefinition(ctypes.Structure):
    """`PyMethodDef`, which is part of the stable ABI."""

    _fields_ = (
        ("name", ctypes.c_char_p),
        ("function", ctypes.c_void_p),
        ("flags", ctypes.c_int),
        ("doc", ctypes.c_char_p),
    )


def replace_builtin(
    stack: ExitStack, function: Any, wrap: Callable[[Any], Callable[..., Any]]
) -> None:
    """Make a C function call `wrap(original)` until the stack is closed."""
    assert type(function) is BuiltinFunctionType, "other objects have other fields"
    original = _new_builtin(function, function.__self__)
    _fields(original).raw = _fields_for(original, function)
    target = wrap(original)
    if isinstance(function.__self__, ModuleType):  # or it would be named and pickled as a method
        callable_module = type("module", (ModuleType,), {"__call__": staticmethod(target)})
        target = callable_module(function.__self__.__name__)
    stand_in = _new_builtin(function, target)
    _exchange(function, stand_in)
    stack.callback(_exchange, function, stand_in)


def replace_in_class(stack: ExitStack, owner: type, name: str, value: object) -> None:
    """Replace an attribute until the stack is closed, even in an immutable class."""
    [attributes] = gc.get_referents(vars(owner))

    def assign(new: object) -> None:
        attributes[name] = new
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(owner))

    stack.callback(lambda old, _kept_alive: assign(old), attributes[name], value)
    assign(value)


@cache  # functions point to their definitions, which must therefore never be freed
def _definition(name: str) -> _MethodDefinition:
    call = ctypes.cast(ctypes.pythonapi.PyObject_Call, ctypes.c_void_p)
    return _MethodDefinition(name.encode(), call, _METH_VARARGS_KEYWORDS)


def _new_builtin(like: Any, target: object) -> Any:
    """Return a C function that calls `target`."""
    prototype = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_void_p, *[ctypes.py_object] * 2)
    create = prototype(("PyCFunction_NewEx", ctypes.pythonapi))
    return create(ctypes.byref(_definition(like.__name__)), target, like.__module__)


def _fields(function: object) -> Any:
    size = BuiltinFunctionType.__basicsize__ - _HEADER_BYTES
    return (ctypes.c_char * size).from_address(id(function) + _HEADER_BYTES)


def _fields_for(target: object, source: object) -> bytearray:
    """Return the fields of `source`, with the list of weak references of `target`."""
    fields = bytearray(_fields(source))
    fields[_WEAK_REFERENCES] = _fields(target)[_WEAK_REFERENCES]
    return fields


def _exchange(one: object, other: object) -> None:
    first, second = _fields(one), _fields(other)
    # The interpreter switches threads only at calls and loops, so not between these assignments.
    first.raw, second.raw = _fields_for(one, other), _fields_for(other, one)
