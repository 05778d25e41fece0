"""A new file gets the rights of the one that it replaces."""

import os
import struct

import pytest

from cluster.services.journal.file_rights import copy_rights
from tests.kit.file_rights import SERVICE_GROUP, rights_of

ACL = "system.posix_acl_access"
NOBODY = 0xFFFFFFFF
ENTRIES = ((1, 6, NOBODY), (2, 4, 64124), (4, 0, NOBODY), (16, 4, NOBODY), (32, 0, NOBODY))
"""What `setfacl -m u:64124:r` makes of mode 600: owner, that user, group, mask, others."""


def copied(old):
    new = old.with_name("new")
    with new.open("w") as file:
        copy_rights(old, file.fileno())
    return new


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may give a file to another user")
def test_user_group_and_mode(tmp_path):
    old = tmp_path / "old"
    old.touch(0o400)
    os.chown(old, 64124, SERVICE_GROUP)
    assert rights_of(copied(old)) == (64124, SERVICE_GROUP, 0o400)


@pytest.mark.skipif(not hasattr(os, "setxattr"), reason="only on Linux are ACLs attributes")
def test_an_acl(tmp_path):
    old = tmp_path / "old"
    old.touch(0o600)
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *each) for each in ENTRIES)
    try:
        os.setxattr(old, ACL, acl)
    except OSError as error:
        pytest.skip(f"this file system takes no ACL: {error.strerror}")
    assert os.getxattr(copied(old), ACL) == acl
