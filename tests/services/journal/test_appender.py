"""Appends to real files: the zeros ahead, files that vanish, and a disk that fails or hangs."""

import errno
import fcntl
import os
import threading
from contextlib import ExitStack, closing

import pytest
import trio

from cluster.core.journal.frames import ALLOCATED_BYTES
from cluster.services.journal.appender import Append
from cluster.services.journal.files import Directory
from cluster.services.journal.memory_files import MemoryFiles
from tests.kit.threads import refuse_a_thread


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


@pytest.fixture
def pipes(monkeypatch):
    """The descriptors of all pipes that were made."""

    def pipe(real=os.pipe):
        made.extend(ends := real())
        return ends

    made = []
    monkeypatch.setattr(os, "pipe", pipe)
    return made


def is_open(descriptor):
    try:
        os.fstat(descriptor)
    except OSError:
        return False
    return True


async def test_a_closed_appender_leaves_reused_descriptors_alone(directory, segment, pipes):
    with closing(directory.appender()) as appender:
        appender.begin(Append(1, 1, b"b"))
        await appender.ended()
    with trio.fail_after(30):
        while any(map(is_open, pipes)):  # noqa: ASYNC110 - its thread closes them
            await trio.sleep(0.001)
    other = segment.with_name("other")
    with ExitStack() as files:
        while files.enter_context(other.open("ab")).fileno() < max(pipes):
            pass
        appender.begin(Append(1, 2, b"c"))
        appender.close()
    assert (other.read_bytes(), segment.read_bytes().rstrip(b"\0")) == (b"", b"ab")


@pytest.mark.parametrize("code", [errno.EMFILE, errno.EAGAIN], ids=["second pipe", "thread"])
async def test_an_append_that_cannot_start_leaks_nothing_and_the_next_works(
    directory, segment, pipes, monkeypatch, code
):
    def only_one_pipe(pipe=os.pipe):
        if pipes:
            raise OSError(errno.EMFILE, "Too many open files")
        return pipe()

    with monkeypatch.context() as patched:
        if code == errno.EMFILE:
            patched.setattr(os, "pipe", only_one_pipe)
        else:
            refuse_a_thread(patched)
        appender = directory.appender()
        appender.begin(Append(1, 1, b"b"))
        with pytest.raises(OSError, check=lambda error: error.errno == code):
            await appender.ended()
    assert pipes
    assert not any(map(is_open, pipes))
    with closing(appender):
        appender.begin(Append(1, 1, b"B"))
        await appender.ended()
    assert segment.read_bytes().rstrip(b"\0") == b"aB"


async def test_other_accesses_also_report_a_lack_of_threads_as_a_failure(directory, monkeypatch):
    for access in directory.sizes, directory.check_in_place:
        refuse_a_thread(monkeypatch)
        with pytest.raises(BlockingIOError, match="can't start new thread"):
            await access()


async def test_a_simulated_appender_ignores_an_append_after_it_was_closed():
    files = MemoryFiles()
    await files.create(1, b"a")
    appender = files.appender()
    appender.close()
    appender.begin(Append(1, 1, b"b"))
    assert await files.read(1) == b"a"
