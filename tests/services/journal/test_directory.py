"""A data directory stays with one node, and each error about it names its cause."""

import errno
import os
import shutil
import sys
from contextlib import closing

import pytest

from cluster.errors import ConfigError
from cluster.services.journal.appender import Append
from cluster.services.journal.directory_lock import DirectoryLock
from cluster.services.journal.files import Directory


async def append(directory, content):
    """Add to the first segment."""
    segment = directory._path / "journal-0000000001"
    at = len(segment.read_bytes().rstrip(b"\0")) if segment.exists() else 0
    with closing(directory.appender()) as appender:
        appender.begin(Append(1, at, content))
        await appender.ended()


@pytest.fixture
def path(tmp_path):
    return tmp_path / "n1"


@pytest.fixture
async def directory(path):
    with closing(Directory(str(path))) as opened:
        await opened.create(1, b"head")
        yield opened


@pytest.fixture
def without_reservations(monkeypatch):
    """As on macOS, or for a node in another container."""
    monkeypatch.setattr(DirectoryLock, "_reserve_path", lambda *_: None)


@pytest.mark.skipif(sys.platform != "linux", reason="needs abstract sockets")
async def test_the_path_stays_locked_when_the_directory_is_moved(directory, path):
    path.rename(path.with_name("moved"))
    path.with_name("link").symlink_to(path)
    for each in (path, path.with_name("link"), path.with_name("moved")):
        with pytest.raises(ConfigError, match="is used by another process"):
            Directory(str(each))
    Directory(str(path.with_name("n2"))).close()


@pytest.mark.usefixtures("without_reservations")
async def test_a_directory_that_is_created_again_is_locked_again(directory, path):
    path.rename(path.with_name("moved"))
    with pytest.raises(OSError, match="the directory was deleted or moved"):
        await append(directory, b"lost")
    path.mkdir()
    await directory.create(2, b"head")
    assert await directory.sizes() == [(2, 4)]
    with pytest.raises(ConfigError, match="is used by another process"):
        Directory(str(path))


@pytest.mark.usefixtures("without_reservations")
async def test_a_directory_that_another_node_has_taken_is_left_alone(directory, path):
    shutil.rmtree(path)
    with closing(Directory(str(path))) as other:
        with pytest.raises(OSError, match="is used by another process"):
            await directory.create(2, b"head")
        await other.create(1, b"other")
    for access in (append(directory, b"mixed"), directory.delete(1)):
        with pytest.raises(OSError, match="replaced by one with another journal"):
            await access
    assert (path / "journal-0000000001").read_bytes() == b"other"


async def test_nothing_is_appended_to_an_older_copy(directory, path):
    shutil.copytree(path, path.with_name("copy"))
    await append(directory, b" one")
    path.rename(path.with_name("moved"))
    path.with_name("copy").rename(path)
    with pytest.raises(OSError, match="replaced by one with another journal"):
        await append(directory, b" two")
    shutil.rmtree(path)
    path.with_name("moved").rename(path)
    await append(directory, b" two")
    assert (path / "journal-0000000001").read_bytes().rstrip(b"\0") == b"head one two"


@pytest.mark.usefixtures("without_reservations")
async def test_a_deleted_lock_file_is_replaced_without_a_failure(directory, path):
    (path / "lock").unlink()
    await append(directory, b" one")
    with pytest.raises(ConfigError, match="is used by another process"):
        Directory(str(path))


async def test_a_relative_path_survives_a_change_of_the_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(Directory("n1")) as directory:
        monkeypatch.chdir("n1")
        await directory.create(1, b"head")
    assert (tmp_path / "n1" / "journal-0000000001").exists()


@pytest.mark.parametrize("below", ["", "/below"])
@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("file", "/file is a file, not a directory"),
        ("link", "/link is a symbolic link to unmounted, which is missing"),
    ],
)
def test_the_wrong_part_of_a_path_is_named(tmp_path, name, below, message):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("unmounted")
    with pytest.raises(ConfigError, match=message):
        Directory(f"{tmp_path}/{name}{below}")


@pytest.mark.parametrize(
    ("code", "remedy"),
    [
        (errno.EACCES, "read and write access"),
        (errno.EROFS, "remount the disk"),
        (errno.ENOSPC, "free space"),
        (errno.EDQUOT, "raise the disk quota"),
        (errno.EMFILE, "raise the open file limit"),
        (errno.EIO, "replace it if it is broken"),
    ],
)
def test_an_error_at_startup_names_the_file_and_a_remedy(tmp_path, monkeypatch, code, remedy):
    def refuse(path, *_):
        raise OSError(code, os.strerror(code), path)

    with monkeypatch.context() as patched:
        patched.setattr(os, "open", refuse)
        with pytest.raises(ConfigError, match=f"/lock: {os.strerror(code)}: .*{remedy}"):
            Directory(str(tmp_path))
    Directory(str(tmp_path)).close()
