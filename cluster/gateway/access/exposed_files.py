"""Warns of files about access that every user of this machine can read or change."""

import os
import shlex
import stat
from pathlib import Path


def exposure(option: str, path: str, *, is_secret: bool = True) -> str:
    """A warning if every user of this machine can change a file, or read a secret one.

    Args:
        option: the option that names the file.
        path: of the file.
        is_secret: whether the file gives access to those who read it.

    Returns:
        One line with the command that mends it; empty if there is nothing to warn of.
    """
    if os.name != "posix":
        return ""
    try:
        mode, folder = Path(path).stat().st_mode, Path(path).resolve().parent
        # Every user may write to the folder, and no sticky bit protects its files.
        is_replaceable = folder.stat().st_mode & (stat.S_IWOTH | stat.S_ISVTX) == stat.S_IWOTH
    except OSError:
        return ""  # the file was removed a moment ago
    if mode & stat.S_IWOTH or is_replaceable:
        rights = "rw" if is_secret else "w"
        command = f"chmod o-{rights} {shlex.quote(path)}"
        if is_replaceable:
            command = f"chmod o-w {shlex.quote(str(folder))}"
        return (
            f"{option}: every user of this machine can change {path}, and so control who has "
            f"access: {command}"
        )
    if is_secret and mode & stat.S_IROTH:
        return (
            f"{option}: every user of this machine can read {path}, and could use it to gain "
            f"access: chmod o-r {shlex.quote(path)}"
        )
    return ""
