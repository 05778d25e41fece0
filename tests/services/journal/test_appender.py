"""Appends to real files: the zeros ahead, files that vanish, and a disk that fails or hangs."""

import errno
import fcntl
import os
import threading
from contextlib import closing

import pytest
import trio

from cluster.core.journal.frames import ALLOCATED_BYTES
from cluster.services.journal.appender import Append
from cluster.services.journal.files import Directory


@pytest.fixture
def segment(tmp_path):
    return tmp_path / "n1" / "journal-0000000001"


@pytest.fixture
async def directory(segment):
    with closing(Directory(str(segment.parent))) as opened:
        await opened.create(1, b"a")
        yield opened


@pytest.fixture
async def append(directory):
    async def append_and_wait(at, content, number=1):
        appender.begin(Append(number, at, content))
        await appender.ended()

    with closing(directory.appender()) as appender:
        yield append_and_wait


async def test_each_append_is_one_synchronous_write_and_most_replace_zeros(
    append, segment, monkeypatch
):
    def note(file, content, at):
        writes.append((at, len(content)))
        assert fcntl.fcntl(file, fcntl.F_GETFL) & os.O_DSYNC
        return pwrite(file, content, at)

    writes, pwrite = [], os.pwrite
    monkeypatch.setattr(os, "pwrite", note)
    large = b"d" * ALLOCATED_BYTES
    for at, content in (1, b"b"), (2, b"c"), (3, large):
        await append(at, content)
    assert writes == [(1, ALLOCATED_BYTES - 1), (2, 1), (3, 2 * ALLOCATED_BYTES - 3)]
    assert segment.read_bytes() == b"abc" + large + bytes(ALLOCATED_BYTES - 3)


async def test_a_short_write_is_continued(append, segment, monkeypatch):
    await append(1, b"b")
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda file, content, at: pwrite(file, content[:2], at))
    await append(2, b"cdefg")
    assert segment.read_bytes().rstrip(b"\0") == b"abcdefg"


async def test_a_segment_that_was_begun_again_is_opened_again(append, directory, segment):
    await append(1, b"old")
    await directory.create(1, b"A")
    await append(1, b"B")
    assert segment.read_bytes().rstrip(b"\0") == b"AB"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda path: path.unlink(), "No such file"),
        (lambda path: path.write_bytes(b""), "truncated"),
        (lambda path: path.parent.rename(path.parent.with_name("moved")), "deleted or moved"),
    ],
)
async def test_the_next_append_notices_that_its_file_is_gone(append, segment, change, message):
    await append(1, b"b")
    change(segment)
    with pytest.raises(OSError, match=message):
        await append(2, b"c")


async def test_an_error_reaches_the_caller_and_later_appends_work(
    append, directory, segment, monkeypatch
):
    def fail(*_):
        raise OSError(errno.EIO, "the disk fails")

    with monkeypatch.context() as patched:
        patched.setattr(os, "pwrite", fail)
        with pytest.raises(OSError, match="the disk fails"):
            await append(1, b"b")
    await directory.create(2, b"A")
    await append(1, b"B", number=2)
    assert segment.with_name("journal-0000000002").read_bytes().rstrip(b"\0") == b"AB"


async def test_a_write_that_hangs_is_abandoned(directory, monkeypatch):
    def hang(_file, content, _at):
        token.run_sync_soon(scope.cancel)
        release.wait(60)
        return len(content)

    release, token = threading.Event(), trio.lowlevel.current_trio_token()
    monkeypatch.setattr(os, "pwrite", hang)
    with closing(directory.appender()) as appender, trio.CancelScope() as scope:
        appender.begin(Append(1, 1, b"b"))
        await appender.ended()
    release.set()
    assert scope.cancelled_caught
