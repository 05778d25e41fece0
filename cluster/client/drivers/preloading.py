"""Imports at `connect` what calls would otherwise import on first use.

An import opens files. It fails while the process has no free descriptors, or after a deployment has
deleted its environment, although the open connections still work.
"""

import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from importlib import import_module
from types import LazyImportType
from typing import Final

from cluster.errors import Unavailable

CLIENT_MODULES: Final = (
    "cluster.client.drivers.background", "cluster.client.machine.direct.path",
    "cluster.client.machine.direct.polls", "cluster.client.methods.listing",
    "cluster.client.methods.loading.loads", "cluster.client.methods.watching",
    "cluster.core.identity.masking", "cluster.parsing.plugin_errors", "cluster.wire.credentials",
    "cluster.wire.formats.frame_compression", "cluster.wire.formats.rows", "encodings.idna",
    "_colorize", "fcntl", "termios",
)  # fmt: skip
_PACKAGES: Final = frozenset((
    "actors", "attr", "attrs", "cattrs", "cluster", "h11", "hiredis", "loguru", "msgpack",
    "outcome", "starlette", "trio", "wsproto",
))  # fmt: skip
"""Our packages and their libraries. The program's own lazy imports stay lazy."""
_LAZY_EXPORTS: Final = ("cluster.client", "cluster.local")
"""Packages whose lazy imports are only for programs that ask for these names."""

is_wanted = True
"""Whether clients preload. The command line turns this off, since most commands make one call."""


@cache
def preload_client() -> None:
    """Import everything that a connected client needs, or raise `Unavailable`."""
    try:
        if is_wanted:
            preload(CLIENT_MODULES, with_stdlib=sys.get_lazy_imports() == "all")
    except OSError as error:
        raise Unavailable(f"cannot import the client's modules: {error}") from error


def preload(modules: Iterable[str], *, with_stdlib: bool) -> None:
    """Import modules, and run the lazy imports in `_PACKAGES`, and perhaps Python's own.

    An optional module that is not installed is skipped. The code that needs it reports that.
    """
    for name in modules:
        with suppress(ModuleNotFoundError):
            import_module(name)
    packages = _PACKAGES | sys.stdlib_module_names if with_stdlib else _PACKAGES
    done = set(_LAZY_EXPORTS)
    while found := [name for name in list(sys.modules) if name not in done]:
        done.update(found)
        for name in found:
            if name.partition(".")[0] in packages:
                _run_lazy_imports(sys.modules.get(name))


def _run_lazy_imports(module: object) -> None:
    for name, value in list(getattr(module, "__dict__", {}).items()):
        if type(value) is LazyImportType:
            with suppress(ImportError):
                getattr(module, name)
