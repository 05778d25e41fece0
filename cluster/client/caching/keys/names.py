"""Names functions and classes consistently across processes, and finds out if a name is unique.

A module that runs as the main program is called `__main__`, or `__mp_main__` in spawned workers.
Here it gets the name under which other modules would import it.
"""

import functools
import inspect
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from types import FunctionType
from typing import Any, Final

NAMELESS: Final = "__main__"
"""The module name for definitions at an interactive prompt, and for classes in a notebook."""

PROGRAMS: Final = ("__main__", "__mp_main__")
FILES_REMEMBERED: Final = 256
_IMMUTABLE_TYPE: Final = 1 << 8
"""The type flag of built-in classes, not all of which are exported by their modules."""
_MISSING: Final = object()
_first_holders: Final = dict[tuple[str, str, int], tuple[object, Any]]()
"""Maps (module, name, wrapper depth) to the module's spec or globals, which reveal a reload, and
the first object seen with that name.
"""


def name_of(function: Callable[..., Any]) -> str:
    """Return the full name of a function or class. A callable object uses its class's name."""
    named = named_part_of(function)
    return f"{_module_of(named)}.{named.__qualname__}"


def named_part_of(function: Callable[..., Any]) -> Any:
    """Return the function or class that gives a callable its name."""
    function, _, _ = parts_of(function)
    return function if hasattr(function, "__qualname__") else type(function)


def _module_of(named: Any) -> str:
    inner = named if isinstance(named, type) else inspect.unwrap(named)
    if named.__module__ in PROGRAMS and inspect.isfunction(inner):
        # A profiler runs the program with its own globals, and a notebook has one file per cell.
        return _name_of_program(inner.__globals__, inner.__code__.co_filename)
    return imported_name(named.__module__)


def imported_name(module: str) -> str:
    """Return a module's import name, even if it is running as the main program."""
    if module not in PROGRAMS:
        return module
    variables = variables_of(module)
    return _name_of_program(variables, file_of(variables))


def file_of(variables: Mapping[str, Any]) -> str | None:
    """Return the file of the module with these global variables."""
    # Python removes `__file__` when a script ends, although threads may still be running.
    file = variables.get("__file__") or getattr(variables.get("__loader__"), "path", None)
    return None if file is None or str(file).startswith("<") else str(file)


def globals_of(named: Any) -> Mapping[str, Any]:
    """Return the global variables of the module that defines a function or class."""
    inner = named if isinstance(named, type) else inspect.unwrap(named)
    return inner.__globals__ if inspect.isfunction(inner) else variables_of(named.__module__)


def _name_of_program(variables: Mapping[str, Any], file: str | None) -> str:
    if file is None or file.startswith("<"):  # a placeholder such as `<stdin>`
        return NAMELESS
    spec = variables.get("__spec__")
    if spec is not None and spec.name not in PROGRAMS:
        return str(spec.name)
    return name_of_file(file)


@functools.lru_cache(FILES_REMEMBERED)
def name_of_file(file: str) -> str:
    """Return a script's module name, including the packages that contain it."""
    path = Path(file).resolve()
    names = [path.stem]
    for folder in path.parents:
        is_program = names == ["__main__"]  # as in `python folder`
        if not is_program and not (folder / "__init__.py").is_file():
            break
        names.insert(0, folder.name)
    return ".".join(names)


def parts_of(function: Any) -> tuple[Any, tuple[Any, ...], dict[str, Any]]:
    """Return the inner function, and the arguments that a partial or bound method adds.

    The positional ones may contain placeholders; see `filled`.
    """
    first: tuple[Any, ...] = ()
    options: dict[str, Any] = {}
    while True:
        if isinstance(function, functools.partial):
            first, options = filled(function.args, first), function.keywords | options
            function = function.func
        elif inspect.ismethod(function):
            first, function = (function.__self__, *first), function.__func__
        else:
            return function, first, options


def filled(first: tuple[Any, ...], args: tuple[Any, ...]) -> tuple[Any, ...]:
    """Combine positional arguments as `partial` does: `args` first replace the placeholders."""
    rest = iter(args)
    return (*[next(rest, each) if each is functools.Placeholder else each for each in first], *rest)


def is_bound(first: tuple[Any, ...], position: int) -> bool:
    """Return whether the arguments from `parts_of` supply this position, or leave it to calls."""
    return position < len(first) and first[position] is not functools.Placeholder


def layers_of(function: Any) -> list[Any]:
    """Return a function and those that it wraps, the outermost first."""
    layers: list[Any] = []
    innermost = inspect.unwrap(function, stop=layers.append)
    return [*layers, innermost]


def is_importable(kind: type) -> bool:
    """Return whether a class can be found under its full name."""
    return holder_of_class_name(kind) is kind


def is_class_identified_by_name(kind: type) -> bool:
    """Return whether a class's full name identifies it in every process."""
    if kind.__flags__ & _IMMUTABLE_TYPE:
        return True
    has_module = imported_name(kind.__module__) != NAMELESS
    return has_module and is_importable(kind) and first_holder(kind) is kind


def holder_of_class_name(kind: type) -> object:
    """Return the object that a class's full name is currently bound to."""
    return _look_up(variables_of(kind.__module__), kind.__qualname__)


def first_holder(named: Any) -> Any:
    """Return the first class or function that was seen with the same name as this one.

    A program may rebind a global name, for example in a loop. Reloading a module counts as
    restarting the program. A function is compared only with those that have the same number of
    wrappers.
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
    """Return whether a qualified name contains `<lambda>` or `<locals>`."""
    return "<" in qualified_name


def is_identified_by_name(function: Any) -> bool:
    """Return whether a function's name identifies it. Its definition must be complete.

    `functools.wraps` gives all wrappers of a function the same name. The name identifies only the
    layers of the object that the module binds to it.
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
    """Return the layers of the object bound to a function's name, or [] if it has none."""
    found = _holder_of_name(function)
    has_layers = inspect.isfunction(found) or "__wrapped__" in instance_dict(found)
    return layers_of(found) if has_layers else []


def _holder_of_name(function: Any) -> Any:
    """Return the object that a function's module binds to its name, or `_MISSING`."""
    unbound, _, _ = parts_of(inspect.unwrap(function))
    innermost = inspect.unwrap(unbound)
    if type(innermost) is FunctionType and innermost.__module__ == function.__module__:
        return _look_up(innermost.__globals__, function.__qualname__)
    return _look_up(variables_of(function.__module__), function.__qualname__)


def variables_of(module: str) -> Mapping[str, Any]:
    """Return the global variables of an imported module."""
    return getattr(sys.modules.get(module), "__dict__", {})


def variable_of(value: sentinel) -> str:
    """Return the global variable or class attribute that holds a sentinel, or "" if none does."""
    variables = variables_of(value.__module__)
    if _look_up(variables, value.__name__) is value:
        return str(value.__name__)
    return next((name for name, held in list(variables.items()) if held is value), "")


def has_namesake(value: sentinel) -> bool:
    """Return whether a global variable of a sentinel's module holds another one of that name."""
    others = [each for each in list(variables_of(value.__module__).values()) if each is not value]
    return any(type(each) is sentinel and each.__name__ == value.__name__ for each in others)


def sentinel_in(module: str, variable: str) -> sentinel:
    """Undo `variable_of` without importing anything, or raise `LookupError`."""
    found = _look_up(variables_of(module), variable)
    if type(found) is not sentinel:
        raise LookupError(variable)
    return found


def instance_dict(value: Any) -> Mapping[str, Any]:
    """Return an object's `__dict__`, bypassing attribute hooks, since a proxy may raise."""
    try:
        return dict(object.__getattribute__(value, "__dict__"))
    except AttributeError:
        return {}


def _look_up(variables: Mapping[str, Any], qualified_name: str) -> Any:
    """Resolve a qualified name in a module, unwrapping methods, or return `_MISSING`."""
    first, *others = qualified_name.split(".")
    found = variables.get(first, _MISSING)
    for name in others:
        if not isinstance(found, type):
            return _MISSING
        private_name = f"_{found.__name__.lstrip('_')}{name}"
        attributes = vars(found)
        found = attributes.get(name, attributes.get(private_name, _MISSING))
    return found.__func__ if type(found) in (classmethod, staticmethod) else found
