"""Work on files runs in another thread, which a cancelled caller does not wait for."""

import errno
import threading

import pytest
import trio

from cluster.services.journal.files import in_thread


async def test_work_is_done_in_another_thread():
    assert await in_thread(threading.get_ident) != threading.get_ident()


async def test_an_error_reaches_the_caller():
    def fail():
        raise OSError(errno.EIO, "the disk fails")

    with pytest.raises(OSError, match="the disk fails"):
        await in_thread(fail)


async def test_a_caller_that_is_cancelled_begins_no_work(monkeypatch):
    begun = []
    monkeypatch.setattr(trio.lowlevel, "start_thread_soon", lambda work, _: begun.append(work))
    with trio.CancelScope() as scope:
        scope.cancel()
        await in_thread(int)
    assert scope.cancelled_caught
    assert not begun


async def test_a_thread_that_hangs_is_abandoned():
    release = threading.Event()

    def hang():
        token.run_sync_soon(scope.cancel)
        release.wait(60)

    token = trio.lowlevel.current_trio_token()
    with trio.CancelScope() as scope:
        await in_thread(hang)
    release.set()
    assert scope.cancelled_caught
