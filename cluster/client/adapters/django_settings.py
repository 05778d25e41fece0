"""Checks the settings of the Django backend, especially those left over from django-redis.

`manage.py check` creates every backend, but imports it too late for a registered check to run. So
the backend's constructor calls these functions. They need no nodes, files or environment variables,
which are often missing when a build runs a management command.
"""

import functools
import inspect
import re
from collections.abc import Mapping
from typing import Any, Final

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from cluster.client import blocking
from cluster.client.adapters.location import Startable
from cluster.client.methods.error_log import warn

_OPTIONS: Final = inspect.signature(blocking.connect).parameters.keys() - {"seeds", "required"}
_NO_DATABASES: Final = "there are no numbered databases, so give each cache its own KEY_PREFIX"
_ADVICE: Final = {
    "CLIENT_CLASS": "remove it; get_redis_connection and Redis data types need django-redis",
    "COMPRESSOR": "remove it, or compress in a 'serializer'",
    "CONNECTION_POOL_KWARGS": "remove it; threads share connections, and 'tls' enables TLS",
    "DB": _NO_DATABASES,
    "IGNORE_EXCEPTIONS": "use 'ignore_errors'",
    "PASSWORD": "use 'token'",
    "SENTINELS": "list all nodes in LOCATION",
    "SERIALIZER": "use 'serializer', a class with dumps and loads that takes no arguments",
    "SOCKET_CONNECT_TIMEOUT": "use 'timeout'",
    "SOCKET_TIMEOUT": "use 'timeout'",
}


def check_settings(nodes: tuple[str | Startable, ...], options: Mapping[str, Any]) -> None:
    """Raise `ImproperlyConfigured` for all problems, omitting values, which may hold a token."""
    problems = []
    if any(
        isinstance(each, str) and re.search(r"^(rediss?|unix)://|^[^?]*/\d+(\?|$)", each)
        for each in nodes
    ):
        problems.append(f"LOCATION: use host:port or hypercache://host:port; {_NO_DATABASES}")
    for name, value in options.items():
        if name not in _OPTIONS:
            advice = _ADVICE.get(name.upper(), "remove it, or check its spelling")
            problems.append(f"OPTIONS: {name!r} is not supported: {advice}")
            continue
        try:
            hash(value)
        except TypeError:
            problems.append(f"OPTIONS: {name!r} accepts no list or dict")
    if problems:
        raise ImproperlyConfigured("\n".join(f"CACHES, {each}" for each in problems))


@functools.cache  # Django creates a backend for each thread or request
def warn_about_project(backend: str) -> None:
    """Warn about settings that work, but probably not as intended."""
    is_ignoring = settings.configured and getattr(settings, "DJANGO_REDIS_IGNORE_EXCEPTIONS", False)
    if not is_ignoring or "hypercache.W002" in settings.SILENCED_SYSTEM_CHECKS:
        return
    for alias, each in settings.CACHES.items():
        if each.get("BACKEND") == backend and "ignore_errors" not in each.get("OPTIONS", {}):
            warn(
                f"CACHES: (hypercache.W002) {alias!r} needs 'ignore_errors', not "
                "DJANGO_REDIS_IGNORE_EXCEPTIONS"
            )
