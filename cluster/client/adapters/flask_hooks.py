"""Makes Flask extensions use fresh reads wherever a write depends on a read.

The extensions do not tell a backend why they read, and their keys can have any form. The relevant
methods are therefore wrapped in a `FreshReads` block, which affects only near caches.
"""

import functools
import inspect
from collections.abc import Callable, Iterator
from importlib.util import find_spec
from pkgutil import resolve_name
from typing import Any, Final

from cluster.client.near.fresh_reads import FreshReads
from cluster.errors import ConfigError

_METHODS: Final = (
    # Computes the result of a cached view or memoized function.
    ("flask_caching.Cache", "_call_fn"),
    # Builds the key to delete from the function's current version.
    ("flask_caching.Cache", "delete_memoized"),
    # Reads a session, which is written back after the request.
    ("flask_session.base.ServerSideSessionInterface", "open_session"),
)


@functools.cache
def install_hooks() -> None:
    """Wrap the methods of the installed extensions, once per process."""
    for path, name in _METHODS:
        if find_spec(path.partition(".")[0]) is None:
            continue
        try:
            owner = resolve_name(path)
            setattr(owner, name, _with_fresh_reads(getattr(owner, name)))
        except (AttributeError, ImportError) as error:
            raise ConfigError(
                f"near: {path}.{name} was not found, so that extension could store stale values: "
                "upgrade it, or remove `near`"
            ) from error


def _with_fresh_reads(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Any:
        with FreshReads():
            result = method(*args, **kwargs)
        return _streamed(result) if inspect.isgenerator(result) else result

    return call


def _streamed(parts: Iterator[Any]) -> Iterator[Any]:
    with FreshReads():
        yield from parts
