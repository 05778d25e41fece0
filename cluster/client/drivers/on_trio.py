"""The driver for trio.

One task handles timers and sends new requests. It runs one scheduler turn after the callers, so
that requests from several tasks are batched. Each connection has a reader task, and a writer task
only while its send buffer is full. A waiting caller is simply a parked task, with no nursery,
cancel scope or event per operation. Connection failures are passed to `ClientConnections` as events
and never propagate out of a task. Ctrl-C interrupts the program's tasks rather than the driver's.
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
from cluster.client.drivers.host import UniqueRandom, process_id, signature
from cluster.client.drivers.limits import DIAL_TIMEOUT_S
from cluster.client.drivers.loops import elsewhere
from cluster.client.machine.call_log import begin
from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import BatchOperation
from cluster.environment import Environment, SimulatedEnvironment
from cluster.errors import ConnectionLost, Unavailable, WrongContext
from cluster.net.forking import notify_after_fork, notify_late
from cluster.net.interface import Connection
from cluster.wire.codec import CodecName

DIRECT_RATE: Final = 0.5
"""The fraction of clients that use the direct path in simulations with buggify."""

BUGGIFY_CLOSE_RATE: Final = 0.01
"""With buggify, the probability that a client closes its connection after sending a frame."""


class _TrioConnection(WholeFrames):
    """An open connection or a connection attempt."""

    __slots__ = ("connection", "scope", "unsent")

    def __init__(self) -> None:
        super().__init__()
        self.scope: Final = trio.CancelScope()
        """The reader task's scope, which is cancelled when the client closes the connection."""
        self.connection: Connection | None = None
        self.unsent: list[bytes] | None = None
        """Frames queued under backpressure, or None while frames can be sent immediately."""


class _Event:
    """A `OneShotEvent` for trio tasks."""

    __slots__ = ("_event", "is_set", "set")

    def __init__(self) -> None:
        self._event = event = trio.Event()
        self.is_set: Final = event.is_set
        self.set: Final = event.set

    async def wait(self, timeout_s: float) -> bool:
        with trio.move_on_after(timeout_s):
            await self._event.wait()
        return self.is_set()


class TrioDriver:
    """Runs a `ClientCore` in a nursery; see `Driver`.

    Args:
        seeds: addresses to dial first.
        environment: provides the clock, randomness and network.
        nursery: runs the connection tasks. Its owner cancels it when the client closes.
        codec: the frame format.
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
        self.signature = signature
        if isinstance(environment, SimulatedEnvironment):
            self.signature = lambda: b"1@simulated@%d" % environment.wall_ms()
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
        """The `_work` task while it is parked, and None otherwise."""
        self._sleep = trio.CancelScope()
        """Expires when the next `tick` is due."""
        self._wakes_at = inf
        self._news = trio.Event()
        """Set after each event, so that `start` rechecks the connections."""
        self._closed = ""
        """The reason why the client is closed, or empty while it is open."""
        self._is_forked = False
        self._process = process_id()
        self._run = trio.lowlevel.current_trio_token()
        notify_after_fork(self)

    # ---------------------------------------------------------------- Driver interface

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
        except RuntimeError:  # trio's message mentions neither the client nor a remedy
            raise elsewhere("a client that was connected in trio") from None

    def run(self, operation: BatchOperation, name: str = "") -> Awaitable[Any]:
        """Start an operation; await the returned object until every key has its outcome.

        If the caller is cancelled, its operation is dropped. This method is not a coroutine, which
        saves one stack frame each time a caller resumes.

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
                "this client was connected in another trio.run: connect once per run, or forward "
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
        """Pass a node's membership view to its own client; see `ClientCore.follow`."""
        self.core.follow(absent, boots, self.now())
        self._wake()

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Start a background task that stops when the client closes; see `Driver.start_soon`."""
        self._nursery.start_soon(_without_interrupt, function, *arguments)

    async def finish(self, function: Callable[[], Awaitable[None]], limit_s: float) -> None:
        """Call a function and wait for it, even if the caller is cancelled; see `Driver.finish`."""
        with trio.move_on_after(limit_s, shield=True):
            await function()

    # ---------------------------------------------------------------- startup and shutdown

    async def start(self, timeout_s: float, *, required: bool) -> None:
        """Start connecting, and return once a node has answered.

        Unless `required` is true, also return if no node is reachable or the timeout expires.

        Raises:
            Unavailable: no node answered in time, or all refused the handshake. The message gives
                the reason for each address.
            Unauthorized: instead of `Unavailable`, if a node has rejected the credentials.
        """
        self._nursery.start_soon(self._work)
        with trio.move_on_after(timeout_s):
            while not self._connections.is_decided(required=required):
                self._news = trio.Event()
                await self._news.wait()
        if required:
            self._connections.check_answered(timeout_s)

    def close(self) -> None:
        """Fail all operations in flight, and reject new ones."""
        self._notice_fork()
        self._closed = self._closed or (
            "the client is closed: its block `async with connect(...)` has ended"
        )
        self._connections.close("the client is closed")

    def _notice_fork(self) -> None:
        """Close the client after a fork that bypassed Python's fork hooks."""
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
            self.core.calls.on_call = lambda _: None  # the parent reports its own calls
            self.core.calls.pending.clear()
            self._connections.close("this process was forked")

    # ---------------------------------------------------------------- timers and callers

    @trio.lowlevel.enable_ki_protection
    async def _work(self) -> None:
        """Send the callers' requests and run due timers."""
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
        """Wake `_work`. From another thread, do nothing and rely on its next run."""
        is_here = trio.lowlevel.in_trio_run() and trio.lowlevel.current_trio_token() is self._run
        if is_here and self._worker is not None and not self._closed:
            trio.lowlevel.reschedule(self._worker)
            self._worker = None

    def _stop_waiting(self, _: Any) -> trio.lowlevel.Abort:
        self._worker = None
        return trio.lowlevel.Abort.SUCCEEDED

    def _set_timer(self) -> None:
        """Schedule the next wake-up of `_work`. Call this after every event."""
        wake_at = self._connections.actions.wake_at
        if wake_at < self._wakes_at:
            self._wakes_at = wake_at
            self._sleep.deadline = trio.current_time() + (wake_at - self.now())
        self._news.set()

    # ---------------------------------------------------------------- Sockets interface

    def dial(self, address: str) -> WholeFrames:
        """Start to connect to a node."""
        state = self._by_address[address] = _TrioConnection()
        self._nursery.start_soon(self._serve, address, state)
        return state

    def send(self, address: str, data: bytes | bytearray) -> bool:
        """Send one frame to a node. False means to pause until the connection is writable."""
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
        """Pass received frames to `ClientConnections` until either side closes the connection."""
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
        """Send the queued frames. If the connection is lost, its reader task reports that."""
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
    """Call a function with protection from `KeyboardInterrupt`."""
    await function(*arguments)


def _buggified_options(environment: Environment) -> dict[str, Any]:
    """Return `ClientCore` arguments that buggify a client for its whole lifetime."""
    options = {}
    if environment.buggify("client_never_bundles"):
        options["bundle"] = False
    if environment.buggify("client_prefers_no_owner"):
        options["prefer_owners"] = False
    if environment.is_buggified:  # test both paths, not only the faster one
        options["direct"] = environment.buggify("client_asks_owners", DIRECT_RATE)
    return options


def _leave(driver: TrioDriver, operation: BatchOperation, _: Any) -> trio.lowlevel.Abort:
    """Drop the operation of a cancelled caller."""
    operation.waiter = None
    driver.core.forget(operation)
    driver.core.calls.completed((operation,), driver.now())
    return trio.lowlevel.Abort.SUCCEEDED
