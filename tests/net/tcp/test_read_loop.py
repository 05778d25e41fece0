"""The read loop reads in place of tasks, and keeps nothing else of trio waiting."""

import contextvars
import runpy
import signal
import socket
import sys
import threading
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from cluster.client import connect
from cluster.core.telemetry.metrics import Registry
from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from cluster.net.tcp import read_loop
from cluster.net.tcp.read_loop import (
    READS_TOTAL,
    ROUNDS_MAX,
    read_loop_suspended,
    read_while,
    run_read_loop,
    wait_until_idle,
)
from cluster.net.websocket.frames import BINARY, frame_of
from cluster.net.websocket.transport import WebSocketTransport
from tests.net.websocket.test_transport import serve, upgraded
from tests.net.worlds import LIMITS, TEST_TIMEOUT_S
from tests.process.kit.raw import UNHURRIED

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has epoll")


@asynccontextmanager
async def running():
    """A nursery, with a loop that is used from the first read on. Nothing may need a timeout."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(read_loop, "PAUSE_READS", 1)
        patch.setattr(read_loop, "START_READS", 0)
        with trio.fail_after(TEST_TIMEOUT_S) as patience:
            async with trio.open_nursery() as nursery:
                await nursery.start(run_read_loop, Registry())
                yield nursery
                assert trio.current_time() < patience.deadline
                nursery.cancel_scope.cancel()


class Reader:
    """Reads a socket to which a thread writes until the loop makes a read; then it calls `then`."""

    def __init__(self, then=lambda: True):
        self.near, self.far = socket.socketpair()
        self.then, self.by_loop, self.by_task = then, 0, 0
        self._has_read = threading.Semaphore()

    async def run(self):
        self._task = trio.lowlevel.current_task()
        thread = threading.Thread(target=self._write)
        self._is_done = False
        with self.near, self.far:
            thread.start()
            try:
                await read_while(self.near.fileno(), self._read)
            finally:
                self._is_done = True
                self._has_read.release()
                thread.join()

    def _write(self):
        while self._has_read.acquire() and not self._is_done:
            threading.Event().wait(0.001)  # the process becomes idle
            self.far.send(b"x")

    def _read(self):
        self.near.recv(1)
        if trio.lowlevel.current_task() is self._task:
            self.by_task += 1
            self._has_read.release()
            return True
        self.by_loop += 1
        return self.then()


async def test_a_task_goes_on_when_the_loop_has_made_its_last_read():
    name, seen = contextvars.ContextVar("name"), []

    def last():
        seen.append(name.get())
        return False

    async with running():
        name.set("of the task")
        await Reader(last).run()
    assert seen == ["of the task"]


async def test_the_error_of_a_read_is_raised_in_its_own_task():
    async with running():
        with pytest.raises(ZeroDivisionError):
            await Reader(lambda: 1 / 0).run()
        await Reader(lambda: False).run()


async def test_a_task_that_a_read_wakes_runs_before_the_next_read():
    woken = trio.Event()

    def wake():
        reader.far.send(b"x")
        woken.set()
        return True

    async with running() as nursery:
        nursery.start_soon((reader := Reader(wake)).run)
        await woken.wait()
        assert reader.by_loop == 1


async def test_a_task_of_the_same_turn_is_not_kept_waiting():
    has_begun = trio.Event()
    async with running() as nursery:
        nursery.start_soon(Reader(lambda: has_begun.set() or True).run)
        await has_begun.wait()
        for _ in range(50):  # trio picks the order within a turn at random
            await trio.lowlevel.checkpoint()


async def test_a_deadline_that_a_read_sets_is_kept():
    async with running() as nursery:
        with trio.CancelScope() as scope:

            def set_deadline():
                scope.relative_deadline = 0.01
                return True

            nursery.start_soon(Reader(set_deadline).run)
            await trio.sleep_forever()


@pytest.mark.parametrize("source", ["socket", "thread", "signal"])
@pytest.mark.parametrize("is_flooded", [False, True])
async def test_what_trio_waits_for_is_served(source, is_flooded):
    near, far = socket.socketpair()
    called, token = trio.Event(), trio.lowlevel.current_trio_token()

    def cause():
        if is_flooded:
            reader.far.send(b"x")
        if reader.by_loop > 1:
            return True
        if source == "socket":
            far.send(b"x")
        elif source == "thread":
            token.run_sync_soon(called.set)
        else:
            signal.raise_signal(signal.SIGUSR1)
        return True

    with near, far, trio.open_signal_receiver(signal.SIGUSR1) as signals:
        async with running() as nursery:
            nursery.start_soon((reader := Reader(cause)).run)
            if source == "socket":
                await trio.lowlevel.wait_readable(near)
            elif source == "thread":
                await called.wait()
            else:
                await anext(signals)
            assert 1 <= reader.by_loop <= (ROUNDS_MAX if is_flooded else 1)


async def test_a_task_that_waits_for_idleness_is_not_kept_waiting():
    has_begun = trio.Event()
    async with running() as nursery:
        nursery.start_soon(Reader(lambda: has_begun.set() or True).run)
        await has_begun.wait()
        for _ in range(50):  # trio picks the order of the two waiters at random
            await wait_until_idle()


@pytest.mark.parametrize("why", ["suspended", "another trio"])
async def test_tasks_read_for_themselves(why, monkeypatch):
    if why == "another trio":
        monkeypatch.setattr(trio.lowlevel, "current_task", object)
    async with running() as nursery:
        monkeypatch.undo()
        with read_loop_suspended() if why == "suspended" else trio.CancelScope():
            nursery.start_soon((reader := Reader()).run)
            while reader.by_task < 10 and not reader.by_loop:  # noqa: ASYNC110 - it tells nobody
                await trio.sleep(0.01)
            assert reader.by_loop == 0


async def test_frames_keep_their_order_whoever_takes_them():
    sizes = [10, 11, 300, 12, 100_000, 13, 14, 15, 16, 301, 17] * 5
    frames = [bytes([number]) * size for number, size in enumerate(sizes)]
    taken, returned, both, has_ended = [], [], [], trio.Event()

    def take(frame):
        if len(frame) < 100:
            taken.append(frame)
            both.append(frame)
        return len(frame) < 100

    async def handle(connection):
        connection.take = take
        try:
            while True:
                returned.append(await connection.receive())
                both.append(returned[-1])
        finally:
            has_ended.set()

    async with running() as nursery:
        stream = await upgraded(await serve(nursery, WebSocketTransport(LIMITS), handle))
        for number, frame in enumerate(frames, 1):
            await stream.send_all(frame_of(BINARY, frame, 0))
            while number % 7 and len(both) < number:  # noqa: ASYNC110 - some arrive together
                await trio.sleep(0.001)
        await stream.aclose()
        await has_ended.wait()
    assert both == frames
    assert taken
    assert returned


async def test_a_connection_goes_on_after_an_error_of_take():
    """So the reader of a client makes its task wait before the next frame."""
    taken, errors = [], trio.Semaphore(0)

    async def handle(connection):
        connection.take = lambda frame: taken.append(frame) or 1 / 0
        for _ in range(5):
            with pytest.raises(ZeroDivisionError):
                await connection.receive()
            errors.release()

    async with running() as nursery:
        stream = await upgraded(await serve(nursery, WebSocketTransport(LIMITS), handle))
        for number in range(5):
            await wait_until_idle()
            await stream.send_all(frame_of(BINARY, b"the frame %d" % number, 0))
            await errors.acquire()
        await stream.aclose()
    assert taken == [b"the frame %d" % number for number in range(5)]


@pytest.mark.process
async def test_a_node_uses_it():
    async with (
        launch_cluster(1, options=("--resp=127.0.0.1:0", *UNHURRIED)) as nodes,
        connect(*nodes.addresses, timeout=TEST_TIMEOUT_S) as cache,
        await trio.open_tcp_stream(*parse_address(nodes.nodes[0].resp)) as stream,
    ):
        with trio.fail_after(TEST_TIMEOUT_S):
            reads = 0
            while not reads:
                for _ in range(50):
                    await stream.send_all(b"GET key\r\n")
                    assert await stream.receive_some() == b"$-1\r\n"
                (series,) = (await cache.control("stats"))["metrics"][READS_TOTAL]["series"]
                reads = series["value"]


def test_a_trio_that_has_moved_its_parts_is_asked_where_it_documents_them(monkeypatch):
    monkeypatch.delattr("trio._core._run.wait_all_tasks_blocked")
    moved = runpy.run_path(read_loop.__file__)
    assert moved["wait_all_tasks_blocked"] is trio.testing.wait_all_tasks_blocked
