"""What an operator should do about each error of a data directory."""

import errno
from typing import Final

DAMAGE_RUNBOOK: Final = "docs/operating/troubleshooting.md#damaged-files"
NO_SPACE: Final = errno.ENOSPC, errno.EDQUOT

_GIVE_ACCESS: Final = "give the user of {} read and write access to its --data-dir and all files"
_REMEDIES: Final[dict[int | None, str]] = {
    errno.ENOSPC: "free space on the disk of {}, or enlarge it",
    errno.EDQUOT: "raise the disk quota of {}",
    errno.EROFS: "remount the disk of {} for writing, or replace it if errors made it read-only",
    errno.EACCES: _GIVE_ACCESS,
    errno.EPERM: _GIVE_ACCESS,
    errno.EMFILE: "raise the open file limit of {} (ulimit -n)",
    errno.ENFILE: "raise the open file limit of the machine of {} (fs.file-max)",
    errno.EAGAIN: "raise the thread limit of {} (ulimit -u, TasksMax, or the pod's PID limit)",
    errno.ENOTDIR: "put the --data-dir of {} back, or create it again (mkdir)",
    errno.ENOTEMPTY: "put the previous --data-dir of {} back, or empty the new one",
    errno.EBUSY: "stop the other process, or give {} a directory of its own",
    errno.EIO: "check the disk of {}, and replace it if it is broken",
}


def disk_remedy(code: int | None, node: str) -> str:
    """Return the advice for an error number; None if the number is unknown."""
    return _REMEDIES.get(code, "check the --data-dir of {} and its disk").format(node)
