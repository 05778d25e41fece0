"""Gives a new file the rights of the one that it replaces, so that the same users can read it."""

import errno
import os
import stat
from pathlib import Path
from typing import Final

_ACL: Final = "system.posix_acl_access"
_NO_ACL: Final = (errno.ENODATA, errno.ENOTSUP)


def copy_rights(old: Path, descriptor: int) -> None:
    """Give an open file the user, group and mode of another one, and on Linux its ACL.

    Raises:
        OSError: they cannot be copied. Only root may give a file to another user, or to a group
            that this user is not in. The mode is unchanged then, since it was meant for others.
    """
    wanted, found = old.stat(), os.fstat(descriptor)
    if (wanted.st_uid, wanted.st_gid) != (found.st_uid, found.st_gid):
        os.fchown(descriptor, wanted.st_uid, wanted.st_gid)
    if hasattr(os, "getxattr"):
        try:
            os.setxattr(descriptor, _ACL, os.getxattr(old, _ACL))
        except OSError as error:
            if error.errno not in _NO_ACL:
                raise
    if stat.S_IMODE(wanted.st_mode) != stat.S_IMODE(found.st_mode):  # FAT refuses any change
        os.fchmod(descriptor, stat.S_IMODE(wanted.st_mode))
