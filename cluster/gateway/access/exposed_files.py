"""Checks whether every user of this machine can change or read a security-related file."""

import os
import shlex
import stat
from pathlib import Path

from loguru import logger

from cluster.errors import ConfigError


def check_file_access(option: str, path: str, *, is_secret: bool = True) -> None:
    """Refuse a world-writable file, and warn about a world-readable secret.

    Args:
        option: the option that names the file.
        path: the file's path.
        is_secret: whether reading the file is enough to gain access.

    Raises:
        ConfigError: anyone can change or replace the file. The message has the command to fix it.
    """
    if os.name != "posix":  # Windows reports every writable file as world-writable
        return
    try:
        mode, folder = Path(path).stat().st_mode, _writable_folder(Path(path))
    except OSError:
        return  # reading the file reports that
    if stat.S_ISCHR(mode):  # such as /dev/null
        return
    if mode & stat.S_IWOTH or folder:
        rights = "rw" if is_secret and not folder else "w"
        raise ConfigError(
            f"{option}: every user of this machine can change {path}, and so control who has "
            f"access; check its contents, then run: chmod o-{rights} {shlex.quote(folder or path)}"
        )
    if is_secret and mode & stat.S_IROTH:
        logger.warning(
            "{}: every user of this machine can read {}, and could use it to gain access: "
            "chmod o-r {}",
            option, path, shlex.quote(path),
        )  # fmt: skip


def _writable_folder(path: Path) -> str:
    """Return a folder in which anyone can replace this file or a link on the way to it, or ""."""
    folder = path.parent
    is_shared = folder.stat().st_mode & (stat.S_IWOTH | stat.S_ISVTX) == stat.S_IWOTH
    # Kubernetes mounts a ConfigMap as a read-only folder with mode 777.
    if is_shared and not os.statvfs(folder).f_flag & os.ST_RDONLY:
        return str(folder.resolve())
    return _writable_folder(folder / path.readlink()) if path.is_symlink() else ""
