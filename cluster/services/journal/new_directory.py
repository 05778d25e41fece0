"""Creates a data directory, unless its name shows that the path is a mistake."""

import re
from pathlib import Path
from typing import Final

from cluster.errors import ConfigError
from cluster.services.journal.syncing import sync_directory

_VARIABLE: Final = re.compile(r"\$[A-Za-z_{(]|%[A-Za-z_]\w+%|\{\{")
"""The start of a variable in a shell, Kubernetes, Windows or a template."""


def create_directory(path: Path, name: str, mode: int = 0o777) -> None:
    """Create a directory and its parents if they are missing, so that they survive a power cut.

    Args:
        path: the directory.
        name: what to call it in error messages.
        mode: its permissions, if it is created.

    Raises:
        ConfigError: the name of a missing folder looks like a variable that was not expanded.
        OSError: a folder cannot be created, or `path` is a file.
    """
    missing = [each for each in (path, *path.parents) if not each.exists()]
    for each in missing:
        if _VARIABLE.search(each.name):
            raise ConfigError(
                f"{name}: {each.name!r} in {path} looks like a variable, but variables are not "
                "expanded here: write the actual path, or create the folder if this is its name"
            )
    path.mkdir(mode, parents=True, exist_ok=True)
    for each in missing:
        sync_directory(each.parent)
