"""Patches that apply to the fixtures of a test as well as to its runs."""

import inspect
from collections.abc import Callable
from functools import cache
from importlib import import_module
from types import ModuleType
from typing import Any

from chaos.simulated.workers.boundary import current_host
from chaos.simulated.workers.patches import Patches


class SharedPatches:
    """Patches that fixtures and runs both need. They stay until their last user has ended."""

    def __init__(self, apply: Callable[[Patches], None]) -> None:
        self._apply, self._patches, self._users = apply, Patches(), 0

    def __call__(self, user: Patches) -> None:
        """Apply the patches, at least until `user` is closed."""
        self._users += 1
        user.callback(self._release)
        if self._users == 1:
            self._patches.reuse(self._apply)

    def _release(self) -> None:
        self._users -= 1
        if not self._users:
            self._patches.close()


def intercept(patches: Patches, owner: Any, name: str, instead: Callable[..., Any]) -> None:
    """Like `Patches.redirect`, but also in fixtures: call `instead(host, original, ...)`."""
    original = getattr(owner, name)
    is_class_method = isinstance(inspect.getattr_static(owner, name), classmethod)
    original = original.__func__ if is_class_method else original

    def call(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        host = current_host()
        return instead(host, original, *args, **kwargs) if host else original(*args, **kwargs)

    patches.set(owner, name, classmethod(call) if is_class_method else call)


@cache
def installed(name: str) -> ModuleType | None:
    """Import a module now, since the application may do so later. None if that is impossible."""
    try:
        return import_module(name)
    except ImportError:
        return None
