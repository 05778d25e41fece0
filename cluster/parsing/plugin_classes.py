"""Makes plug-ins from the names of their classes, and checks that they have their methods."""

import importlib
import inspect
import re
import threading
from collections.abc import Mapping
from importlib.machinery import PathFinder
from typing import Any, Final

from cluster.errors import ConfigError
from cluster.parsing.plugin_errors import described

CLASS_NAME: Final = r"[A-Za-z_][\w.]*[:.][A-Za-z_]\w*"
SLOW_S: Final = 10.0
"""A class that takes longer to be imported and made is named in the log."""

_BEFORE_OPTION: Final = re.compile(r",(?=[A-Za-z_][\w-]*=)")
_OF_SECRET: Final = re.compile("pass|secret|token|key", re.IGNORECASE)
"""Matches names of options whose values are not repeated in messages."""


def class_with_options(text: str) -> str:
    """Check `module:Class,name=value,...`. The error does not repeat it: it may hold a secret."""
    parts_of(text)
    return text


def parts_of(text: str) -> tuple[str, dict[str, str]]:
    """Split `module:Class,name=value,...` into the class and its options. Raises `ValueError`."""
    place, *pairs = _BEFORE_OPTION.split(text)
    if not re.fullmatch(CLASS_NAME, place):
        raise ValueError("names no class; write my_module:MyClass, or my_module:MyClass,name=value")
    options = dict(each.split("=", 1) for each in pairs)
    if len(options) < len(pairs):
        raise ValueError(f"an option of {place} is set twice; remove one")
    return place, options


def plugin_of(interface: type, flag: str, text: str | None) -> Any:
    """Make the plug-in that a flag names; None without the flag. Raises as `make_plugin`."""
    return None if text is None else make_plugin(interface, f"{flag}:", *parts_of(text))


def make_plugin(interface: type, where: str, place: str, options: Mapping[str, Any]) -> Any:
    """Import a class, and make an object of it.

    Args:
        interface: the class of `cluster.plugins` whose methods it needs.
        where: the option that names it; errors begin with this.
        place: `module:Class` or `module.Class`.
        options: the keyword arguments of the class.

    Raises:
        ConfigError: there is no such class, it cannot be made, or it lacks a method.
    """
    subject = f"{where} {place}"
    module, _, name = place.replace(":", ".").rpartition(".")
    warning = threading.Timer(SLOW_S, _warn_of_delay, [subject])
    warning.start()
    try:
        plugin = getattr(importlib.import_module(module), name)(**options)
    except (Exception, SystemExit) as error:
        raise ConfigError(f"{subject} cannot be instantiated: {_why(error, options)}") from error
    finally:
        warning.cancel()
    _check_methods(interface, subject, plugin)
    return plugin


def _check_methods(interface: type, subject: str, plugin: object) -> None:
    """Check that a plug-in has the methods of an interface.

    Raises:
        ConfigError: one line that begins with `subject`.
    """
    for name, wanted in vars(interface).items():
        if name.startswith("_"):
            continue
        method = getattr(plugin, name, None)
        if not callable(method):
            raise ConfigError(f"{subject} has no method {name}")
        if inspect.iscoroutinefunction(method) and not inspect.iscoroutinefunction(wanted):
            raise ConfigError(
                f"{subject}: {name} is async; define it without async, because it is called in a "
                "thread"
            )


def _why(error: BaseException, options: Mapping[str, Any]) -> str:
    secrets = [str(value) for name, value in options.items() if _OF_SECRET.search(name) and value]
    why = described(error, secrets)
    if not isinstance(error, ModuleNotFoundError):
        return why
    if error.name and "." not in error.name and PathFinder.find_spec(error.name, [""]):
        return f"{why}; it is in the working directory, which is not searched: set PYTHONPATH=."
    return f"{why}; install it, or add its folder to PYTHONPATH"


def _warn_of_delay(subject: str) -> None:
    from loguru import logger  # noqa: PLC0415 - commands start without it

    logger.warning(
        "{} was not instantiated after {:g} s: its import or constructor hangs", subject, SLOW_S
    )
