"""Warns about security-related files that every user of this machine can read or change."""

import os
import shlex
import stat
from pathlib import Path


def exposure(option: str, path: str, *, is_secret: bool = True) -> str:
    """Return a warning if a file is world-writable, or is a world-readable secret.

    Args:
        option: the option that names the file.
        path: the file's path.
        is_secret: whether reading the file is enough to gain access.

    Returns:
        One line that includes the command to fix it, or "" if there is no problem.
    """
    if os.name != "posix":
        return ""
    try:
        mode, folder = Path(path).stat().st_mode, Path(path).resolve().parent
        # Anyone can replace a file in a world-writable folder without the sticky bit.
        is_replaceable = folder.stat().st_mode & (stat.S_IWOTH | stat.S_ISVTX) == stat.S_IWOTH
    except OSError:
        return ""  # the file was removed since it was read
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
