"""Names functions and classes alike in every process, and says whether a name identifies them.

A module that runs as the program calls itself `__main__`, and `__mp_main__` in spawned workers.
Here it has the name by which others import it.
"""

import functools
import inspect
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from types import FunctionType
from typing import Any, Final

NAMELESS: Final = "__main__"
"""Stands for the module of what is defined at a prompt, and of the classes of a notebook."""

PROGRAMS: Final = ("__main__", "__mp_main__")
FILES_REMEMBERED: Final = 256
_IMMUTABLE_TYPE: Final = 1 << 8
"""The type flag of built-in classes. Their modules do not export all of them."""
_MISSING: Final = object()
_first_holders: Final = dict[tuple[str, str, int], tuple[object, Any]]()
"""By module, name and depth: the run of the module, and what the name first stood for in it."""


def name_of(function: Callable[..., Any]) -> str:
    """Return module and name of a function or class. A callable object has those of its class."""
    named = named_part_of(function)
    return f"{_module_of(named)}.{named.__qualname__}"


def named_part_of(function: Callable[..., Any]) -> Any:
    """Return the function or class that gives a callable its name."""
    function, _, _ = parts_of(function)
    return function if hasattr(function, "__qualname__") else type(function)


def _module_of(named: Any) -> str:
    inner = named if isinstance(named, type) else inspect.unwrap(named)
    if named.__module__ in PROGRAMS and inspect.isfunction(inner):
        # A profiler runs the program with variables of its own, and a notebook has a file per cell.
        return _name_of_program(inner.__globals__, inner.__code__.co_filename)
    return imported_name(named.__module__)


def imported_name(module: str) -> str:
    """Return the name by which others import a module, also if it runs as the program."""
    if module not in PROGRAMS:
        return module
    variables = variables_of(module)
    return _name_of_program(variables, file_of(variables))


def file_of(variables: Mapping[str, Any]) -> str | None:
    """Return the file of the module with these global variables."""
    # Python removes `__file__` at the last line of a script, while threads may still run.
    file = variables.get("__file__") or getattr(variables.get("__loader__"), "path", None)
    return None if file is None or str(file).startswith("<") else str(file)


def globals_of(named: Any) -> Mapping[str, Any]:
    """Return the global variables of the module that defines a function or class."""
    inner = named if isinstance(named, type) else inspect.unwrap(named)
    return inner.__globals__ if inspect.isfunction(inner) else variables_of(named.__module__)


def _name_of_program(variables: Mapping[str, Any], file: str | None) -> str:
    if file is None or file.startswith("<"):  # Python's way to write that there is no file
        return NAMELESS
    spec = variables.get("__spec__")
    if spec is not None and spec.name not in PROGRAMS:
        return str(spec.name)
    return name_of_file(file)


@functools.lru_cache(FILES_REMEMBERED)
def name_of_file(file: str) -> str:
    """Return the name of a script, after those of the packages in which it lies."""
    path = Path(file).resolve()
    names = [path.stem]
    for folder in path.parents:
        is_program = names == ["__main__"]  # as in `python folder`
        if not is_program and not (folder / "__init__.py").is_file():
            break
        names.insert(0, folder.name)
    return ".".join(names)


def parts_of(function: Any) -> tuple[Any, tuple[Any, ...], dict[str, Any]]:
    """Return the inner function, and the arguments that a partial or bound method adds."""
    first: tuple[Any, ...] = ()
    options: dict[str, Any] = {}
    while True:
        if isinstance(function, functools.partial):
            first, options = function.args + first, function.keywords | options
            function = function.func
        elif inspect.ismethod(function):
            first, function = (function.__self__, *first), function.__func__
        else:
            return function, first, options


def layers_of(function: Any) -> list[Any]:
    """Return a function and those that it wraps, the outermost first."""
    layers: list[Any] = []
    innermost = inspect.unwrap(function, stop=layers.append)
    return [*layers, innermost]


def is_importable(kind: type) -> bool:
    """Whether the full name of a class leads to it."""
    return holder_of_class_name(kind) is kind


def is_class_identified_by_name(kind: type) -> bool:
    """Whether no other class has the full name of this one, in any process."""
    if kind.__flags__ & _IMMUTABLE_TYPE:
        return True
    has_module = imported_name(kind.__module__) != NAMELESS
    return has_module and is_importable(kind) and first_holder(kind) is kind


def holder_of_class_name(kind: type) -> object:
    """Return what the full name of a class leads to at present."""
    return _look_up(variables_of(kind.__module__), kind.__qualname__)


def first_holder(named: Any) -> Any:
    """Return the class or function that was first seen with the name of this one.

    A program may bind a global name again, as in a loop. A module that is loaded again counts as
    a new start of the program. A function is compared only with those that have as many wrappers.
    """
    variables = globals_of(named)
    run = variables.get("__spec__") or variables
    depth = 0 if isinstance(named, type) else len(layers_of(named))
    name = (named.__module__, named.__qualname__, depth)
    known_run, first = _first_holders.setdefault(name, (run, named))
    if known_run is run:
        return first
    _first_holders[name] = (run, named)
    return named


def is_local_name(qualified_name: str) -> bool:
    """Whether Python has named a definition `<lambda>`, or among the `<locals>` of a function."""
    return "<" in qualified_name


def is_identified_by_name(function: Any) -> bool:
    """Whether no other function has the name of this one, provided that its definition has ended.

    `functools.wraps` gives one name to all wrappers of a function. It belongs to those that the
    module has under that name.
    """
    if is_local_name(function.__qualname__) or _module_of(function) == NAMELESS:
        return False
    layers = layers_of(function)
    found = _holder_of_name(function)
    if found is _MISSING:
        is_nested = inspect.isfunction(function) and is_local_name(function.__code__.co_qualname)
        return len(layers) == 1 and not is_nested
    named = layers_under_name(function)
    if not named:  # a decorator may hide the function in an object
        return found is function or found is not layers[-1]
    if any(layer is function for layer in named):
        return True
    return bool(getattr(named[-1], "__qualname__", None) != function.__qualname__)


def layers_under_name(function: Any) -> list[Any]:
    """Return the layers of what a function's module has under its name; none if that has none."""
    found = _holder_of_name(function)
    has_layers = inspect.isfunction(found) or "__wrapped__" in instance_dict(found)
    return layers_of(found) if has_layers else []


def _holder_of_name(function: Any) -> Any:
    """Return what the module of a function has under its name, or `_MISSING`."""
    unbound, _, _ = parts_of(inspect.unwrap(function))
    innermost = inspect.unwrap(unbound)
    if type(innermost) is FunctionType and innermost.__module__ == function.__module__:
        return _look_up(innermost.__globals__, function.__qualname__)
    return _look_up(variables_of(function.__module__), function.__qualname__)


def variables_of(module: str) -> Mapping[str, Any]:
    """Return the global variables of an imported module."""
    return getattr(sys.modules.get(module), "__dict__", {})


def instance_dict(value: Any) -> Mapping[str, Any]:
    """Return the attributes of an object without asking it: a proxy may raise."""
    try:
        return dict(object.__getattribute__(value, "__dict__"))
    except AttributeError:
        return {}


def _look_up(variables: Mapping[str, Any], qualified_name: str) -> Any:
    """Return what a module has under a name, or `_MISSING`; for a method, its function."""
    first, *others = qualified_name.split(".")
    found = variables.get(first, _MISSING)
    for name in others:
        if not isinstance(found, type):
            return _MISSING
        private_name = f"_{found.__name__.lstrip('_')}{name}"
        attributes = vars(found)
        found = attributes.get(name, attributes.get(private_name, _MISSING))
    return found.__func__ if type(found) in (classmethod, staticmethod) else found
