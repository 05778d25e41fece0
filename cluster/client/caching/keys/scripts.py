"""Maps a function's file to the module names that other processes may use for it.

With `python sales/jobs.py`, it is unknown whether other processes import that file as `jobs` or
`sales.jobs`, and `costs/jobs.py` may be `jobs` too. A script therefore reads results only under its
path, but invalidates them under every name that it may have.
"""

import functools
import os
import sys
from itertools import takewhile
from pathlib import Path
from typing import Any

from cluster.client.caching.keys.names import (
    FILES_REMEMBERED,
    PROGRAMS,
    file_of,
    globals_of,
    name_of_file,
    variables_of,
)


def script_of(named: Any) -> str:
    """Return the path of a function's or class's file, or "" if its module name identifies it."""
    variables = globals_of(named)
    file, module = file_of(variables), variables.get("__name__", "")
    if file is None:
        return ""
    if module in PROGRAMS:
        is_run_as_module = getattr(variables.get("__spec__"), "name", module) not in PROGRAMS
        is_identified = is_run_as_module or _is_in_importable_package(file)
    else:  # plug-in loaders and `runpy` may give any name to a file
        is_registered = file_of(variables_of(module)) == file
        is_identified = is_registered and module.rpartition(".")[2] in file
    return "" if is_identified else os.path.abspath(file)  # noqa: PTH100 - links stay unresolved


@functools.lru_cache(FILES_REMEMBERED)
def _is_in_importable_package(file: str) -> bool:
    depth = name_of_file(file).count(".") - Path(file).stem.count(".")
    root = Path(file).resolve().parents[max(depth, 0)]
    return depth > 0 and any(Path(entry).resolve() == root for entry in sys.path)


def module_names_of(named: Any) -> list[str]:
    """Return the names by which a function's file may be imported, starting with the shortest."""
    variables = globals_of(named)
    file = file_of(variables)
    if file is None:
        return []
    return _names_of_file(file, "" if script_of(named) else variables["__name__"])


@functools.lru_cache(FILES_REMEMBERED)
def _names_of_file(file: str, imported_as: str) -> list[str]:
    longest = [name_of_file(file), imported_as]
    if imported_as in ("", *PROGRAMS):  # any folder above a script may be a namespace package
        longest[1:] = map(_dotted, (Path(file).resolve(), Path(file).absolute()))
    paths = [name.removesuffix(".__init__").split(".") for name in longest]
    return [".".join(path[at:]) for path in paths for at in reversed(range(len(path)))]


def _dotted(path: Path) -> str:
    folders = list(takewhile(str.isidentifier, reversed(path.parent.parts)))
    return ".".join([*reversed(folders), path.stem])
