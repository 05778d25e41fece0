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
        ConfigError: the name of a missing folder looks like a variable that was not expanded,
            or a part of the path is a file or a broken link.
        OSError: a folder cannot be created.
    """
    missing = [each for each in (path, *path.parents) if not each.is_dir()]
    for each in missing:
        if each.exists() and not each.is_dir():  # another process may have just created it
            raise ConfigError(f"{name}: {each} is a file, not a directory")
        if each.is_symlink():
            raise ConfigError(
                f"{name}: {each} is a symbolic link to {each.readlink()}, which is missing or "
                "inaccessible: mount or create that directory, or correct the link"
            )
        if _VARIABLE.search(each.name):
            raise ConfigError(
                f"{name}: {each.name!r} in {path} looks like a variable, but variables are not "
                "expanded here: write the actual path, or create the folder if this is its name"
            )
    path.mkdir(mode, parents=True, exist_ok=True)
    try:
        for each in missing:
            sync_directory(each.parent)
    except OSError:
        for each in missing:  # or the next start would find them, and believe that they are saved
            each.rmdir()
        raise
