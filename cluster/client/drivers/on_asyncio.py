"""The driver for asyncio and compatible loops such as uvloop.

The event loop calls the driver when bytes arrive or a connection closes. Open connections have no
tasks, all deadlines share one timer, and each caller waits on a future. The client can be used only
in the loop in which it was connected.
"""

import asyncio
import contextlib
import errno
import os
import select
import socket
import ssl
import weakref
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from math import inf
from types import TracebackType
from typing import Any, Final, cast

from cluster.client.drivers import host
from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.client_connections import ClientConnections
from cluster.client.drivers.limits import ATTEMPT_S
from cluster.client.machine.call_log import begin
from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.statistics import Statistics
from cluster.errors import Unavailable, WrongContext
from cluster.net.addresses import parse_address
from cluster.net.tcp.dns_threads import LookupResult, SocketAddress, find
from cluster.net.tcp.error_texts import system_text
from cluster.net.tcp.keep_alive import keep_alive
from cluster.net.tls.errors import why_not
from cluster.wire.codec import CodecName

_CLOSED: Final = "the client is closed"

_PEER_CLOSED: Final[int] = getattr(select, "POLLRDHUP", 0)
"""The poll event for a socket closed by its peer. Without it, `poll` still reports resets."""


class _Event:
    """A `OneShotEvent` for asyncio tasks."""

    __slots__ = ("_event", "is_set", "set")

    def __init__(self) -> None:
        self._event = event = asyncio.Event()
        self.is_set: Final = event.is_set
        self.set: Final = event.set

    async def wait(self, timeout_s: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._event.wait()
        return self.is_set()


class _Block(AbstractContextManager["_Block"]):
    """A block that can be cancelled at an `await`, like one in `asyncio.timeout`."""

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None, "methods run in a task"
        self._task = task
        self._before = task.cancelling()
        self._is_cancelled = self._is_over = False

    def cancel(self) -> None:
        if not self._is_cancelled and not self._is_over:
            self._is_cancelled = True
            self._task.cancel()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        """Suppress this block's cancellation, unless the task was also cancelled from outside."""
        self._is_over = True
        if not self._is_cancelled:
            return False
        is_ours = self._task.uncancel() <= self._before
        return is_ours and kind is not None and issubclass(kind, asyncio.CancelledError)


class _AsyncioConnection(asyncio.Protocol):
    """An asyncio protocol that passes one connection's events to `ClientConnections`."""

    def __init__(self, driver: "AsyncioDriver", address: str) -> None:
        self._connections = driver.connections
        self._driver = driver
        self.address = address
        self.transport: asyncio.Transport | None = None
        self.attempt: asyncio.Task[None] | None = None
        """The task that opens the connection."""
        self.is_full = False
        self.is_over = False
        """Whether the connection has been closed by the client or reported as lost."""
        self._ending: Final = select.poll() if hasattr(select, "poll") else None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)  # uvloop does not subclass it
        if self.is_over:
            self.transport.abort()
            return
        sock = transport.get_extra_info("socket")
        keep_alive(sock)
        if self._ending is not None:
            self._ending.register(sock.fileno(), _PEER_CLOSED)
        self._connections.opened(self.address)
        self._driver.set_timer()

    def write(self, data: bytes | bytearray) -> None:
        """Send data, unless the node has closed the connection.

        After a failed write, the event loop discards unread data, which may include the final
        answers and the last message of a node that has shut down.
        """
        assert self.transport is not None, "the client was told that it is open"
        try:
            if self._ending is not None and self._ending.poll(0):
                return
        except OSError as error:
            if error.errno != errno.EINVAL:  # the process's descriptor limit is 0
                raise
        self.transport.write(data)

    def data_received(self, data: bytes) -> None:
        if self.is_over:
            return
        if self._connections.received(self.address, data):
            # The tasks that were answered run first, since they were scheduled before this.
            asyncio.get_running_loop().call_soon(self._send_held_back)
        self._driver.set_timer()

    def _send_held_back(self) -> None:
        self._connections.send_held_back(self.address)
        self._driver.set_timer()

    def pause_writing(self) -> None:
        """Stop sending, because the node is not reading fast enough."""
        self.is_full = True

    def resume_writing(self) -> None:
        self.is_full = False
        if not self.is_over:
            self._connections.writable(self.address)
            self._driver.set_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        why = (
            "dropped by the other side or the network"
            if exc is None
            else _why_connection_failed(exc)
        )
        self.lose(f"connection to {self.address} ended: {why}")

    def lose(self, reason: str) -> None:
        """Report the connection as lost, at most once."""
        if not self.is_over:
            self.is_over = True
            self._driver.lose(self, reason)


class AsyncioDriver:
    """Runs a `ClientCore` in an asyncio event loop; see `Driver`.

    Args:
        seeds: addresses to dial first.
        codec: the frame format.
        access: how the client encrypts connections and identifies itself.
    """

    def __init__(self, seeds: Sequence[str], codec: CodecName, access: ClientAccess) -> None:
        self.now: Final = host.now
        self.rng: Final = host.UniqueRandom(host.entropy)
        self.signature: Final = host.signature
        self.sleep: Final = asyncio.sleep
        self.new_event: Final = _Event
        self.new_block: Final = _Block
        self.connections: Final = ClientConnections(
            seeds, codec, host.new_random(), self.now, self, access
        )
        self.core: Final[ClientCore] = self.connections.core
        self._trust: Final = access.tls
        self._loop: Final = asyncio.get_running_loop()
        self._by_address: dict[str, _AsyncioConnection] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._wakes_at = inf
        self._is_send_scheduled = False
        self._closed = ""
        """The reason why the client is closed, or empty while it is open."""
        self._is_forked = False
        self._process: Final = host.process_id()
        self._news = asyncio.Event()
        """Set after each event, so that `start` rechecks the connections."""
        _drivers.add(self)

    # ---------------------------------------------------------------- Driver interface

    @property
    def is_closed(self) -> bool:
        """Whether the client is closed."""
        return bool(self._closed)

    def deadline(self, timeout_s: float) -> float:
        """Return the time `timeout_s` seconds from now, on the client's clock.

        Raises:
            WrongContext: the client belongs to another loop.
        """
        self._notice_fork()
        if asyncio._get_running_loop() is not self._loop:  # noqa: SLF001 - documented, and quick
            raise WrongContext(self._closed) if self._is_forked else self._elsewhere()
        return self.now() + timeout_s

    def run(self, operation: BatchOperation, name: str = "") -> Awaitable[Any]:
        """Start an operation; await the returned object until every key has its outcome.

        Raises:
            Unavailable: the client is closed.
            WrongContext: the client belongs to another process.
        """
        self._notice_fork()
        if self._closed:
            raise (WrongContext if self._is_forked else Unavailable)(self._closed)
        begin(operation, name, self.now())
        self.core.submit(operation)
        if not self._is_send_scheduled and self.core.actions.dirty:
            self._is_send_scheduled = True
            self._loop.call_soon(self._settle)  # deferred, to batch other tasks' requests
        elif self.core.actions.wake_at < self._wakes_at:
            self.set_timer()  # the queued operation may have the earliest deadline
        if operation.done:
            self.core.calls.completed((operation,), self.now())
            return asyncio.sleep(0)
        operation.waiter = future = self._loop.create_future()
        return self._outcome(operation, future)

    def statistics(self) -> Statistics:
        """Return the current counters and connection states."""
        return self.core.statistics()

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        """Start a background task that stops when the client closes; see `Driver.start_soon`."""
        self._start(function, *arguments)

    async def finish(self, function: Callable[[], Awaitable[None]], limit_s: float) -> None:
        """Call a function and wait for it, even if the caller is cancelled; see `Driver.finish`."""
        task = self._start(function)
        until, cancelled = self.now() + limit_s, None
        while not task.done() and (left_s := until - self.now()) > 0:
            try:
                await asyncio.wait([task], timeout=left_s)
            except asyncio.CancelledError as error:
                cancelled = error
        if cancelled is not None:
            raise cancelled
        if task.done() and not task.cancelled():  # closing the client cancels it
            task.result()

    # ---------------------------------------------------------------- startup and shutdown

    async def start(self, timeout_s: float, *, required: bool) -> None:
        """Start connecting, and return once a node has answered.

        Unless `required` is true, also return if no node is reachable or the timeout expires.

        Raises:
            Unavailable: no node answered in time, or all refused the handshake.
            Unauthorized: instead of `Unavailable`, if a node has rejected the credentials.
        """
        connections = self.connections
        self.core.calls.on_due = self._wake
        connections.carry_out()
        self.set_timer()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not connections.is_decided(required=required):
                    self._news.clear()
                    await self._news.wait()
        if required:
            connections.check_answered(timeout_s)

    async def close(self) -> None:
        """Fail all operations in flight, reject new ones, and stop the background tasks."""
        self._notice_fork()
        if self._closed:
            return
        if asyncio.get_running_loop() is not self._loop:
            if not self._loop.is_closed():
                raise self._elsewhere()
            self._closed = f"{_CLOSED}: its event loop has ended"  # sockets ended with it
            return
        self._closed = f"{_CLOSED}: connect again"
        self.connections.close(_CLOSED)
        if self._timer is not None:
            self._timer.cancel()
        tasks = [task for task in self._tasks if task is not asyncio.current_task()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        await asyncio.sleep(0)  # transports close in the next turn of the loop

    def _notice_fork(self) -> None:
        """Close the client after a fork that bypassed Python's fork hooks."""
        if host.process_id() != self._process:
            self.forked()

    def forked(self) -> None:
        """Close silently in a forked process: the parent continues to use the session."""
        if self._closed:
            return
        self._is_forked = True
        self._closed = (
            "this process was forked from the one that connected this client: connect in each "
            "process, after the fork"
        )
        for connection in self._by_address.values():
            if connection.transport is not None:
                _detach_socket(connection.transport.get_extra_info("socket"))

    # ---------------------------------------------------------------- timers and callers

    def set_timer(self) -> None:
        """Set the timer for the next `ClientConnections.tick`; called after every event."""
        self._news.set()
        wake_at = min(self.connections.actions.wake_at, self.core.calls.due_at)
        if wake_at < self._wakes_at and not self._closed:
            if self._timer is not None:
                self._timer.cancel()
            self._wakes_at = wake_at
            self._timer = self._loop.call_later(max(0.0, wake_at - self.now()), self._tick)

    def _wake(self) -> None:
        if not self._closed and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self.set_timer)

    def _settle(self) -> None:
        self._is_send_scheduled = False
        if not self._closed:
            self.connections.carry_out()
            self.set_timer()

    def _tick(self) -> None:
        self._wakes_at, self._timer = inf, None
        self.connections.tick()
        self.set_timer()

    async def _outcome(self, operation: BatchOperation, future: asyncio.Future[None]) -> None:
        try:
            await future
        except BaseException:  # the caller was cancelled or garbage-collected
            operation.waiter = None
            self.core.forget(operation)
            self.core.calls.completed((operation,), self.now())
            raise

    def _start(
        self, function: Callable[..., Awaitable[None]], *arguments: Any
    ) -> asyncio.Task[None]:
        async def work() -> None:
            await function(*arguments)

        task = self._loop.create_task(work())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _elsewhere(self) -> WrongContext:
        state = "an event loop that has ended" if self._loop.is_closed() else "another event loop"
        return WrongContext(
            f"this client was connected in {state}: connect once per loop. From other threads, "
            "use asyncio.run_coroutine_threadsafe or cluster.client.blocking"
        )

    # ---------------------------------------------------------------- Sockets interface

    def dial(self, address: str) -> None:
        """Start to connect to a node."""
        connection = self._by_address[address] = _AsyncioConnection(self, address)
        connection.attempt = self._start(self._connect, connection)

    def send(self, address: str, data: bytes | bytearray) -> bool:
        """Send or buffer all data, and return False if the send buffer is now full."""
        self._notice_fork()
        connection = self._by_address[address]
        connection.write(data)
        return not connection.is_full

    def hang_up(self, address: str) -> None:
        """Close the connection to a node, or stop dialling it."""
        connection = self._by_address.pop(address)
        connection.is_over = True
        if connection.transport is not None:
            if self._trust is None or connection.transport.get_write_buffer_size():
                connection.transport.close()
            else:  # with TLS, closing would wait for the other side
                connection.transport.abort()
        elif connection.attempt is not None:
            connection.attempt.cancel()

    def complete(self, operation: BatchOperation) -> None:
        """Wake the caller of a completed operation."""
        waiter, operation.waiter = operation.waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    # ---------------------------------------------------------------- connections

    def lose(self, connection: _AsyncioConnection, reason: str) -> None:
        """Handle a closed connection or a failed connection attempt."""
        if self._by_address.get(connection.address) is connection:
            del self._by_address[connection.address]
        if not self._closed:
            self.connections.lost(connection.address, reason)
            self.set_timer()

    async def _connect(self, connection: _AsyncioConnection) -> None:
        """Try each of the host's addresses in turn. `ClientConnections` limits the total time."""
        reason = "it has no address"
        try:
            places = await self._places(connection.address)
            while places:
                limit_s = ATTEMPT_S if len(places) > 1 else None
                try:
                    async with asyncio.timeout(limit_s):
                        sock = await self._dial(*places.pop(0))
                    await self._open(connection, sock)
                except TimeoutError:
                    reason = "no answer"
                except OSError as error:
                    reason = _why_connection_failed(error)
                else:
                    return
        except OSError as error:
            reason = error.strerror or str(error)
        connection.lose(f"cannot connect to {connection.address}: {reason}")

    async def _places(self, address: str) -> list[SocketAddress]:
        answer: asyncio.Future[LookupResult] = self._loop.create_future()

        def set_answer(found: LookupResult) -> None:
            if not answer.done():
                answer.set_result(found)

        def pass_to_loop(found: LookupResult) -> None:
            with contextlib.suppress(RuntimeError):  # the loop has ended meanwhile
                self._loop.call_soon_threadsafe(set_answer, found)

        find(*parse_address(address), then=pass_to_loop)
        found = await answer
        if isinstance(found, OSError):
            raise found
        return found

    async def _dial(self, family: socket.AddressFamily, place: Any) -> socket.socket:
        # asyncio disables Nagle's algorithm only if the socket's protocol is set explicitly.
        sock = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        try:
            sock.setblocking(False)
            await self._loop.sock_connect(sock, place)
        except BaseException:
            sock.close()
            raise
        return sock

    async def _open(self, connection: _AsyncioConnection, sock: socket.socket) -> None:
        encryption: dict[str, Any] = {}
        if self._trust is not None:
            host, _ = parse_address(connection.address)
            context = self._trust.context_for(connection.address)
            encryption = {"ssl": context, "server_hostname": host.removesuffix(".")}
        try:
            await self._loop.create_connection(lambda: connection, sock=sock, **encryption)
        except BaseException:
            sock.close()
            raise


def _why_connection_failed(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return why_not(error)
    return system_text(error).lower() if isinstance(error, OSError) and error.errno else str(error)


def _detach_socket(sock: Any) -> None:
    """Point an inherited connection's file descriptor at the null device.

    A normal close would go through the event loop, whose selector is shared with the parent
    process.
    """
    with contextlib.suppress(OSError), open(os.devnull, "rb") as nothing:  # noqa: PTH123
        os.dup2(nothing.fileno(), sock.fileno(), inheritable=False)


_drivers: Final[weakref.WeakSet[AsyncioDriver]] = weakref.WeakSet()


def _part_from_parent() -> None:
    for driver in list(_drivers):
        driver.forked()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_part_from_parent)
