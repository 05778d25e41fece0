"""Files that belong to another group, as those of a service do."""

import errno
import os
import stat

import pytest

SERVICE_GROUP = 64123


def rights_of(path):
    found = path.stat()
    return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)


def share_with_a_group(path):
    """Let another group read a file, and return its rights. Skips the test if there is none."""
    groups = [SERVICE_GROUP] if os.geteuid() == 0 else os.getgroups()
    others = [each for each in groups if each != path.stat().st_gid]
    if not others:
        pytest.skip("this user has only one group")
    os.chown(path, -1, others[0])
    path.chmod(0o640)
    return rights_of(path)


def forbid_giving_away(monkeypatch):
    """Imitate a user who may not change the user or group of a file."""

    def refuse(*_):
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "fchown", refuse)
