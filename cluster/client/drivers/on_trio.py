"""The driver for programs on trio.

One task sends the requests of all callers, in the turn of the event loop after them, so that
requests of several tasks leave together; it also handles the timers that are due. Each connection
has a task that reads it, and another one only while the other side accepts no more data. A waiting
caller is a parked task: there is no nursery, scope or event per operation. Failed connections are
passed to `ClientConnections` as events, and never raise out of a task. Ctrl-C does not interrupt
these tasks, but the program's own.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final

import trio

from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.client_connections import ClientConnections
from cluster.client.drivers.framing import WholeFrames
from cluster.client.drivers.host import UniqueRandom, process_id
from cluster.client.drivers.limits import DIAL_TIMEOUT_S
from cluster.client.drivers.loops import elsewhere
from cluster.client.machine.call_log import begin
from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import BatchOperation
from cluster.environment import Environment
from cluster.errors import ConnectionLost, Unavailable, WrongContext
from cluster.net.forking import notify_after_fork, notify_late
from cluster.net.interface import Connection
from cluster.wire.codec import CodecName

DIRECT_RATE: Final = 0.5
"""The share of clients that use the direct path, in simulations with buggify."""

BUGGIFY_CLOSE_RATE: Final = 0.01
"""The share of frames after which a client closes the connection for no reason, with buggify."""


class _TrioConnection(WholeFrames):
    """A connection to an address, or the attempt to get one."""

    __slots__ = ("connection", "scope", "unsent")

    def __init__(self) -> None:
        super().__init__()
        self.scope: Final = trio.CancelScope()
        """The scope of the task that reads the connection; cancelled when the client closes the
        connection.
        """
        self.connection: Connection | None = None
        self.unsent: list[bytes] | None = None
        """Frames to send once the connection accepts more; None: it accepts them at once."""


class _Event:
    """A `OneShotEvent` for tasks."""

    __slots__ = ("_event", "is_set", "set")

    def __init__(self) -> None:
        self._event = event = trio.Event()
        self.is_set: Final = event.is_set
        self.set: Final = event.set

    async def wait(self, timeout_s: float) -> bool:
        """Wait for the event; see `OneShotEvent.wait`."""
        with trio.move_on_after(timeout_s):
            await self._event.wait()
        return self.is_set()


class TrioDriver:
    """Runs a `ClientCore` in a nursery; see `Driver`.

    Args:
        seeds: addresses to dial first.
        environment: provides the clock, randomness and network.
        nursery: runs the tasks of all connections; its owner cancels it at the end.
        codec: format of frames.
        access: how the client encrypts connections and identifies itself.
    """

    def __init__(
        self,
        seeds: Sequence[str],
        environment: Environment,
        nursery: trio.Nursery,
        codec: CodecName,
        access: ClientAccess,
        transport_name: str,
    ) -> None:
        self.rng: Final = UniqueRandom(environment.entropy)
        self.now: Final = environment.now
        self.sleep: Final = trio.sleep
        self.new_event: Final = _Event
        self.new_block: Final = trio.CancelScope
        self._connections: Final = ClientConnections(
            seeds, codec, environment.random("client"), self.now, self, access, environment.entropy,
            transport_name, **_buggified_options(environment),
        )  # fmt: skip
        self.core: Final[ClientCore] = self._connections.core
        self.statistics: Final = self.core.statistics
        self.core.calls.on_call = getattr(environment, "on_call", None)
        self.core.calls.on_due = self._wake
        self._environment = environment
        self._nursery = nursery
        self._by_address: dict[str, _TrioConnection] = {}
        self._worker: trio.lowlevel.Task | None = None
        """The task of `_work` while it has nothing to do; otherwise None."""
        self._sleep = trio.CancelScope()
        """Ends when the client needs its next `tick`."""
        self._wakes_at = inf
        self._news = trio.Event()
        """Set after each event, for `start`."""
        self._closed = ""
        """Why the client is closed; empty: it is open."""
        self._is_forked = False
        self._process = process_id()
        self._run = trio.lowlevel.current_trio_token()
        notify_after_fork(self)

    # ---------------------------------------------------------------- what a cache asks for

    @property
    def is_closed(self) -> bool:
        """Whether the client is closed."""
        return bool(self._closed)

    def deadline(self, timeout_s: float) -> float:
        """Return the time `timeout_s` seconds from now, on the client's clock.

        Raises:
            WrongContext: trio is not running.
        """
        self._notice_fork()
        try:
            return self.now() + timeout_s
        except RuntimeError:  # trio's own text does not name the client or a solution
            raise elsewhere("a client that was connected in trio") from None

    def run(self, operation: BatchOperation, name: str = "") -> Awaitable[Any]:
        """Start an operation; await the returned object until every key has its outcome.

        If the caller is cancelled, its operation is dropped. This is not a coroutine itself, which
        saves one level for each caller that is woken.

        Raises:
            Unavailable: the client is closed.
            WrongContext: the client belongs to another process, thread or `trio.run`.
        """
        self._notice_fork()
        core = self.core
        if self._closed:
            raise (WrongContext if self._is_forked else Unavailable)(self._closed)
        if trio.lowlevel.current_trio_token() is not self._run:
            raise WrongContext(
                "this client was connected in another trio.run: connect once in each, or forward "
                "the call with trio.from_thread.run"
            )
        begin(operation, name, self.now())
        core.submit(operation)
        if self._worker is not None and (
            core.actions.dirty or core.actions.wake_at < self._wakes_at
        ):
            trio.lowlevel.reschedule(self._worker)
            self._worker = None
        if operation.done:
            core.calls.completed((operation,), self.now())
            return trio.lowlevel.checkpoint()  # noqa: ASYNC105 - the caller awaits it
        operation.waiter = trio.lowlevel.current_task()
        abort = partial(_leave, self, operation)
        return trio.lowlevel.wait_task_rescheduled(abort)  # noqa: ASYNC105 - as above

    def follow(self, absent: frozenset[str], boots: Mapping[str, int]) -> None:
        """Give a node's own client that node's view of the members; see `ClientCore.follow`."""
        self.core.follow(absent, boots, self.now())
        self._wake()

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Start a task, which ends with the client at the latest; see `Driver.start_soon`."""
        self._nursery.start_soon(_without_interrupt, function, *arguments)

    async def finish(self, function: Callable[[], Awaitable[None]], limit_s: float) -> None:
        """Call a function and wait for it, even if the caller is cancelled; see `Driver.finish`."""
        with trio.move_on_after(limit_s, shield=True):
            await function()

    # ---------------------------------------------------------------- beginning and end

    async def start(self, timeout_s: float, *, required: bool) -> None:
        """Start to connect; returns once a node has answered.

        If that is not `required`, this also returns when no node can be reached, or at the time
        limit.

        Raises:
            Unavailable: no node answered in time, or all refused the handshake. The message gives
                the reason for each address.
        """
        self._nursery.start_soon(self._work)
        with trio.move_on_after(timeout_s):
            while not self._connections.is_decided(required=required):
                self._news = trio.Event()
                await self._news.wait()
        if required:
            self._connections.check_answered(timeout_s)

    def close(self) -> None:
        """Fail all operations in flight, and accept no more."""
        self._notice_fork()
        self._closed = self._closed or (
            "the client is closed: its block `async with connect(...)` has ended"
        )
        self._connections.close("the client is closed")

    def _notice_fork(self) -> None:
        """Close after a fork that Python was not told of."""
        if process_id() != self._process:
            self._process = process_id()
            notify_late()

    def forked(self, in_trio: bool) -> None:
        """Close in a forked process: the parent continues to use the session."""
        if self._closed:
            return
        self._is_forked = True
        self._closed = (
            "this process was forked from the one that connected this client: connect in each "
            "process, after the fork; from within trio, start processes by multiprocessing's "
            "'spawn' or by trio.run_process"
        )
        if in_trio:
            self.core.calls.on_call = lambda _: None  # the parent reports them
            self.core.calls.pending.clear()
            self._connections.close("this process was forked")

    # ---------------------------------------------------------------- time and callers

    @trio.lowlevel.enable_ki_protection
    async def _work(self) -> None:
        """Carry out the requests of callers, and timers that are due."""
        while not self._closed:
            with trio.CancelScope() as self._sleep:
                self._wakes_at = inf
                while True:
                    self._notice_fork()
                    self._connections.tick()
                    self._set_timer()
                    self._worker = trio.lowlevel.current_task()
                    await trio.lowlevel.wait_task_rescheduled(self._stop_waiting)

    def _wake(self) -> None:
        """Have `_work` tick; from another thread, this is left to its next turn."""
        is_here = trio.lowlevel.in_trio_run() and trio.lowlevel.current_trio_token() is self._run
        if is_here and self._worker is not None and not self._closed:
            trio.lowlevel.reschedule(self._worker)
            self._worker = None

    def _stop_waiting(self, _: Any) -> trio.lowlevel.Abort:
        self._worker = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _set_timer(self) -> None:
        """Have `_work` wake when the client needs it; called after every event."""
        wake_at = self._connections.actions.wake_at
        if wake_at < self._wakes_at:
            self._wakes_at = wake_at
            self._sleep.deadline = trio.current_time() + (wake_at - self.now())
        self._news.set()

    # ---------------------------------------------------------------- what the connections ask for

    def dial(self, address: str) -> WholeFrames:
        """Start to connect to a node."""
        state = self._by_address[address] = _TrioConnection()
        self._nursery.start_soon(self._serve, address, state)
        return state

    def send(self, address: str, data: bytes | bytearray) -> bool:
        """Send one frame to a node; False: send no more until the connection is writable."""
        state, frame, environment = self._by_address[address], bytes(data), self._environment
        if environment.is_buggified and environment.buggify(
            "client_closes_after_frame", BUGGIFY_CLOSE_RATE
        ):
            state.scope.cancel()
        if state.unsent is not None:
            state.unsent.append(frame)
            return False
        connection = state.connection
        assert connection is not None, "the client was told that it is open"
        is_accepted = connection.send_now(frame)
        if is_accepted and not connection.has_unsent:
            return True
        state.unsent = [] if is_accepted else [frame]
        self._nursery.start_soon(self._send_rest, address, state, connection)
        return False

    def hang_up(self, address: str) -> None:
        """Close the connection to a node, or stop dialling it."""
        self._by_address.pop(address).scope.cancel()

    def complete(self, operation: BatchOperation) -> None:
        """Wake the caller of a completed operation."""
        if operation.waiter is not None:
            trio.lowlevel.reschedule(operation.waiter)
            operation.waiter = None

    # ---------------------------------------------------------------- connections

    @trio.lowlevel.enable_ki_protection
    async def _serve(self, address: str, state: _TrioConnection) -> None:
        """Run one connection, from dialling until it ends."""
        reason = "closed by fault injection"
        with state.scope:
            try:
                dialling = self._environment.transport.dial(address, timeout_s=DIAL_TIMEOUT_S)
                async with dialling as state.connection:
                    try:
                        await trio.lowlevel.checkpoint_if_cancelled()
                        await self._read(address, state, state.connection)
                    finally:
                        await state.connection.aclose(state.reason, state.code)
            except ConnectionLost as error:
                reason = str(error)
        if self._by_address.get(address) is state:
            del self._by_address[address]
            self._connections.lost(address, reason)
            self._set_timer()

    async def _read(self, address: str, state: _TrioConnection, connection: Connection) -> None:
        """Pass on what arrives, until the connection ends or the client has closed it."""
        connections = self._connections
        connection.watch(state.on_sign)
        connections.opened(address)
        while True:
            self._set_timer()
            frame = await connection.receive()
            self._notice_fork()
            if self._by_address.get(address) is not state:
                return  # it was closed after the frame had arrived
            if connections.received(address, frame):
                await trio.lowlevel.checkpoint()  # let the tasks that were answered run
                connections.send_held_back(address)

    @trio.lowlevel.enable_ki_protection
    async def _send_rest(
        self, address: str, state: _TrioConnection, connection: Connection
    ) -> None:
        """Send what the connection has not accepted at once; its reader notices if it ends."""
        with suppress(ConnectionLost):
            await connection.flush()
            while state.unsent:
                await connection.send(state.unsent.pop(0))
            state.unsent = None
            if self._by_address.get(address) is state:
                self._connections.writable(address)
                self._set_timer()


@trio.lowlevel.enable_ki_protection
async def _without_interrupt(function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
    """Call a function so that Ctrl-C does not interrupt it."""
    await function(*arguments)


def _buggified_options(environment: Environment) -> dict[str, Any]:
    """Return arguments of `ClientCore` that buggify a client for as long as it runs."""
    options = {}
    if environment.buggify("client_never_bundles"):
        options["bundle"] = False
    if environment.buggify("client_prefers_no_owner"):
        options["prefer_owners"] = False
    if environment.is_buggified:  # use both ways there, and not only the faster one
        options["direct"] = environment.buggify("client_asks_owners", DIRECT_RATE)
    return options


def _leave(driver: TrioDriver, operation: BatchOperation, _: Any) -> trio.lowlevel.Abort:
    """Drop the operation of a cancelled caller."""
    operation.waiter = None
    driver.core.forget(operation)
    driver.core.calls.completed((operation,), driver.now())
    return trio.lowlevel.Abort.SUCCEEDED
