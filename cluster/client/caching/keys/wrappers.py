"""Determines what a decorator wraps, and whether it can observe how a call was spelled.

Decorators for retries, timing or transactions usually do nothing with their arguments except call
`function(*args, **kwargs)`, which their bytecode proves. Since bytecode differs between Python
releases, it is compared with that of a reference wrapper.
"""

import dis
import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import CodeType, FunctionType, MethodType
from typing import Any, Final

from cluster.client.caching.keys.names import instance_dict, is_local_name, layers_of, parts_of

_Step = tuple[str, Any]
"""The name of an instruction, and its argument or the role of its variable."""

_COLLECTS_BOTH: Final = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS
_WITH_VARIABLE: Final = frozenset((*dis.haslocal, *dis.hasfree))


def functions_inside(function: Any) -> list[Any]:
    """Return a callable and everything that it wraps, even through decorators without `wraps`."""
    found: dict[int, Any] = {}
    pending = [parts_of(function)[0]]
    while pending:
        layers = layers_of(pending.pop())
        if id(layers[-1]) not in found:
            pending += hidden_functions_of(layers[-1])
        found.update({id(layer): layer for layer in layers})
    return list(found.values())


def hidden_function_of(function: Any) -> Any:
    """Return the single function inside decorators that lack `wraps`, or else the callable."""
    layers = functions_inside(function)
    counts = {len(hidden_functions_of(each)) for each in layers if not layers_of(each)[1:]}
    return layers[-1] if counts == {0, 1} else function


def hidden_functions_of(wrapper: Any) -> list[Any]:
    """Return the callables held by a closure or callable object with `*args` or `**kwargs`."""
    call = wrapper if type(wrapper) is FunctionType else type(wrapper).__call__
    if type(call) is not FunctionType or not call.__code__.co_flags & _COLLECTS_BOTH:
        return []
    held = [] if call is wrapper else list(instance_dict(wrapper).values())
    if is_local_name(call.__code__.co_qualname):
        for cell in call.__closure__ or ():
            with suppress(ValueError):  # the cell is empty
                held.append(cell.cell_contents)
    return list(filter(_is_function_or_holds_one, held))


def _is_function_or_holds_one(value: Any) -> bool:
    """Check types only, since a proxy may raise when its attributes are read."""
    kinds = {type(value), *map(type, instance_dict(value).values())}
    return callable(value) and not kinds.isdisjoint((FunctionType, MethodType))


def only_passes_on(wrapper: Any) -> bool:
    """Return whether a wrapper only forwards its arguments to the wrapped function."""
    if type(wrapper) is not FunctionType:
        return False
    code = wrapper.__code__
    has_parameters = code.co_argcount or code.co_kwonlyargcount
    if has_parameters or code.co_flags & _COLLECTS_BOTH != _COLLECTS_BOTH:
        return False
    steps, call = list(_steps_of(wrapper)), _steps_of_call()
    calls = sum(steps[at : at + len(call)] == call for at in range(len(steps)))
    return calls > 0 and _uses_of_arguments(steps) == calls * _uses_of_arguments(call)


def _uses_of_arguments(steps: list[_Step]) -> int:
    return sum(argument in ("*", "**") for _, argument in steps)


def _steps_of(wrapper: Any) -> Iterator[_Step]:
    """Yield the bytecode of a wrapper, with the roles of its variables in place of their names."""
    code: CodeType = wrapper.__code__
    roles = dict(zip(code.co_varnames, ("*", "**"), strict=False))
    for name, cell in zip(code.co_freevars, wrapper.__closure__ or (), strict=True):
        with suppress(ValueError):  # the cell is empty
            if cell.cell_contents is wrapper.__wrapped__:
                roles[name] = "wrapped"
    for each in dis.get_instructions(code):
        if each.is_jump_target:  # a branch may have chosen another function
            yield "jump target", None
        name = each.opname.replace("_BORROW", "")  # an optimized variant of the same instruction
        if each.opcode not in _WITH_VARIABLE:
            yield name, each.arg
            continue
        variables = each.argval if isinstance(each.argval, tuple) else (each.argval,)
        yield from ((name, roles.get(variable)) for variable in variables)


def _steps_of_call() -> list[_Step]:
    """Return the steps from loading the wrapped function to its call."""
    steps = list(_steps_of(_model(print)))
    first = [argument for _, argument in steps].index("wrapped")
    last = [name for name, _ in steps].index("RETURN_VALUE")
    return steps[first:last]


def _model(function: Callable[..., Any]) -> Callable[..., Any]:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    vars(wrapper)["__wrapped__"] = function
    return wrapper
