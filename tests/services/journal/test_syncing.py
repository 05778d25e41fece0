"""Syncing files and directories, on systems with and without `F_FULLFSYNC`."""

import errno
import fcntl
import os
from unittest.mock import Mock

import pytest

from cluster.services.journal.syncing import sync_directory, sync_file

FULL = 51


@pytest.fixture
def system(monkeypatch):
    """Stand in for the calls of macOS."""
    calls = Mock()
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", FULL, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", calls.fcntl)
    monkeypatch.setattr(os, "fsync", calls.fsync)
    monkeypatch.setattr(os, "sync", calls.sync)
    return calls


def test_a_full_sync_is_used_where_there_is_one(system, monkeypatch):
    sync_file(7)
    monkeypatch.delattr(fcntl, "F_FULLFSYNC")
    sync_file(8)
    assert system.mock_calls == [("fcntl", (7, FULL)), ("fsync", (8,))]


def test_a_file_system_without_it_gets_a_plain_sync(system):
    system.fcntl.side_effect = OSError(errno.ENOTSUP, "not supported")
    sync_file(7)
    system.fsync.assert_called_once_with(7)


def test_a_failing_disk_is_not_hidden(system, tmp_path):
    system.fcntl.side_effect = OSError(errno.EIO, "the disk fails")
    with pytest.raises(OSError, match="the disk fails"):
        sync_directory(tmp_path)
    system.fsync.assert_not_called()


def test_only_directories_may_be_impossible_to_sync(system, tmp_path):
    system.fcntl.side_effect = system.fsync.side_effect = OSError(errno.EINVAL, "invalid")
    sync_directory(tmp_path)
    with pytest.raises(OSError, match="invalid"):
        sync_file(7)


def test_a_directory_that_cannot_be_listed_is_synced_with_everything(system, monkeypatch, tmp_path):
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", Mock(side_effect=PermissionError))
        sync_directory(tmp_path)
    system.sync.assert_called_once_with()
