"""Captures a caller's context, so that its loader can run in the background.

Loaders often read a request's tenant, user or language from context variables.
"""

import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Final


class CallerContext:
    """A copy of the context in which this object was made."""

    def __init__(self) -> None:
        self._variables: Final = copy_context()
        self._setters: Final = _django_setters()

    def start(self, start_soon: Callable[..., None], work: Callable[[], Awaitable[None]]) -> None:
        """Start a task or thread in this context; see `Driver.start_soon`."""
        self._variables.run(start_soon, self._run, work)

    async def _run(self, work: Callable[[], Awaitable[None]]) -> None:
        for setter in self._setters:
            setter()
        await work()


def _django_setters() -> list[Callable[[], None]]:
    """Return functions that activate Django's current language, time zone and URL settings.

    Django keeps these in context variables, but hides them from other threads.
    """
    registry = sys.modules.get("django.apps")
    if registry is None or not registry.apps.ready:
        return []
    from django import urls  # noqa: PLC0415 - only programs that run Django get here
    from django.utils import timezone, translation  # noqa: PLC0415 - as above

    language = translation.get_language()
    setters: list[Callable[[], None]] = [
        partial(translation.activate, language) if language else translation.deactivate_all,
        partial(urls.set_urlconf, urls.get_urlconf()),
        partial(urls.set_script_prefix, urls.get_script_prefix()),
    ]
    with suppress(TypeError, LookupError):  # no zone is active and TIME_ZONE is unusable
        setters.append(partial(timezone.activate, timezone.get_current_timezone()))
    return setters
