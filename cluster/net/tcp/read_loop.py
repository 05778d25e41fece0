"""Reads sockets without a turn of trio's event loop, while trio has nothing else to do.

A lone request wakes nodes three to five times, and the turns of the event loop for that are a tenth
of all its work. So a task that needs no `await` for most of what it reads passes a function to
`read_while`. Whenever the process is idle, the `ReadLoop` waits in trio's place, and calls those
functions itself.

It waits for all that trio would: for the next deadline, and for trio's own epoll descriptor, which
becomes readable for any other socket, for a signal and for a call from a thread. It lets trio go on
once that happens, or a task can run. But the sockets that it reads make that descriptor readable,
too. So while they have data without a pause, other sockets, signals and threads wait for up to
`ROUNDS_MAX` reads of each.

Without a `ReadLoop`, each task calls its function itself. That is so on systems without epoll, and
with a trio that lacks the private parts which the loop looks at (`_TrioState`).
"""

import contextlib
import contextvars
import select
import sys
from collections.abc import Callable, Iterator, Sized
from typing import Any, Final

import attrs
import trio

try:  # `trio.testing` is where it is documented, but that loads pytest where there is one
    from trio._core._run import wait_all_tasks_blocked
except ImportError:
    from trio.testing import wait_all_tasks_blocked

from cluster.core.telemetry.metrics import Counter, Registry

READS_TOTAL: Final = "hypercache_dist_read_loop_reads_total"

ROUNDS_MAX: Final = 8
"""Most reads of one socket in a row, while it is unknown whether trio has something to do."""

START_READS: Final = 2
CREDIT_MAX: Final = 16
PAUSE_READS: Final = 16
"""To take trio's place costs as much as `START_READS` reads save. The loop remembers savings of up
to `CREDIT_MAX` reads. When they are used up, it leaves the next `PAUSE_READS` to the tasks."""

_WAIT_MAX_S: Final = 3600.0


@attrs.define(eq=False)
class _Reader:
    """A call of `read_while`."""

    read: Callable[[], bool]
    context: contextvars.Context = attrs.field(factory=contextvars.copy_context)
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    """Cancelled when the loop has made the last call of `read`."""
    error: Exception | None = None


@attrs.frozen
class _TrioState:
    """Private parts of trio, which are only read. Its public statistics cost 7 % of a request."""

    epoll: int
    runnable: Sized
    next_deadline: Callable[[], float]
    now: Callable[[], float]


class ReadLoop:
    """Waits in trio's place; see the module. Made by `run_read_loop`.

    Args:
        state: tells whether trio has work.
        reads: counts the calls that it makes.
    """

    def __init__(self, state: _TrioState, reads: Counter) -> None:
        assert sys.platform == "linux", "only there is epoll"
        self._epoll: Final = select.epoll()
        self._epoll.register(state.epoll, select.EPOLLIN)
        self._state: Final = state
        self._reads: Final = reads
        self._readers: Final[dict[int, _Reader]] = {}
        self._pause_left = PAUSE_READS
        self._is_wanted = trio.Event()
        self.suspended = 0
        """How many blocks of `read_loop_suspended` run."""

    async def read_while(self, descriptor: int, read: Callable[[], bool]) -> None:
        """See the function `read_while`."""
        self._epoll.register(descriptor, select.EPOLLIN)
        self._readers[descriptor] = reader = _Reader(read)
        try:
            with reader.scope:
                while True:
                    await trio.lowlevel.wait_readable(descriptor)
                    self._pause_left -= 1
                    if not self._pause_left:
                        self._is_wanted.set()
                    if not read():
                        return
        finally:
            if self._readers.get(descriptor) is reader:  # else it was closed, and its number reused
                del self._readers[descriptor]
                with contextlib.suppress(OSError):  # closing has unregistered it
                    self._epoll.unregister(descriptor)
        if reader.error is not None:
            raise reader.error

    async def run(self) -> None:
        """Take trio's place whenever that pays, until cancelled."""
        reads = self._reads
        try:
            while True:
                await self._is_wanted.wait()
                credit = 0.0
                while credit >= 0:
                    # The runnable tasks omit those of the current turn; now there are none.
                    await wait_all_tasks_blocked()
                    before = reads.value
                    self._read_while_idle()
                    credit = min(credit + reads.value - before - START_READS, CREDIT_MAX)
                self._pause_left, self._is_wanted = PAUSE_READS, trio.Event()
        finally:
            self._readers.clear()
            self._epoll.close()

    def _read_while_idle(self) -> None:
        poll, readers, reads, rounds = self._epoll.poll, self._readers, self._reads, 0
        most, state = len(readers) + 1, self._state
        while not self.suspended and rounds < ROUNDS_MAX:
            if state.runnable or (left_s := state.next_deadline() - state.now()) <= 0:
                return
            if rounds >= ROUNDS_MAX // 2 and not poll(0, most):  # so trio has nothing to do either
                rounds = 0
            rounds += 1
            before = reads.value
            for descriptor, _ in poll(min(left_s, _WAIT_MAX_S), most):
                if (reader := readers.get(descriptor)) is not None:
                    reads.value += 1
                    try:
                        if reader.context.run(reader.read):
                            continue
                    except Exception as error:  # noqa: BLE001 - its own task raises it
                        reader.error = error
                    reader.scope.cancel()
            if reads.value == before:
                return


_LOOP: Final = trio.lowlevel.RunVar[ReadLoop | None]("read loop", None)


async def run_read_loop(
    registry: Registry, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Serve later calls of `read_while` until cancelled; ends at once where there is no loop."""
    reads = registry.counter(
        READS_TOTAL, "Reads from peers and clients that needed no turn of the event loop."
    ).labels()
    if (state := _find_trio_state()) is None:
        task_status.started()
        return
    loop = ReadLoop(state, reads)
    token = _LOOP.set(loop)
    try:
        task_status.started()
        await loop.run()
    finally:
        _LOOP.reset(token)


async def read_while(descriptor: int, read: Callable[[], bool]) -> None:
    """Call `read` each time that a descriptor is readable, until it returns False or raises.

    The call may come from another task, with the context variables of this one.

    Raises:
        trio.ClosedResourceError: as `trio.lowlevel.wait_readable`.
    """
    if (loop := _LOOP.get()) is not None:
        await loop.read_while(descriptor, read)
        return
    await trio.lowlevel.wait_readable(descriptor)
    while read():
        await trio.lowlevel.wait_readable(descriptor)


@contextlib.contextmanager
def read_loop_suspended() -> Iterator[None]:
    """Leave all reads to their tasks while the block runs."""
    loop = _LOOP.get()
    if loop is not None:
        loop.suspended += 1
    try:
        yield
    finally:
        if loop is not None:
            loop.suspended -= 1


async def wait_until_idle() -> None:
    """Wait until no task can run and no socket is ready. The loop would not see such a waiter."""
    with read_loop_suspended():
        await wait_all_tasks_blocked()


def _find_trio_state() -> _TrioState | None:
    task: Any = trio.lowlevel.current_task()
    try:
        runner = task._runner  # noqa: SLF001 - see `_TrioState`
        epoll = runner.io_manager._epoll.fileno()  # noqa: SLF001
        return _TrioState(
            epoll, runner.runq, runner.deadlines.next_deadline, runner.clock.current_time
        )
    except AttributeError:  # the system has no epoll, or this trio is built differently
        return None
