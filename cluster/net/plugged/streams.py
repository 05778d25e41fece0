"""Dials and listens through a `StreamTransport`. A failure affects one attempt or connection."""

import errno
import itertools
import random
from collections.abc import Awaitable, Callable
from typing import Any, Final, NoReturn, TypeAlias

import trio

from cluster.core.telemetry.metrics import Counter
from cluster.core.telemetry.plugin_failures import PluginFailures, PluginKind
from cluster.errors import ConnectionLost
from cluster.net.addresses import PORT_MAX, format_address, parse_address
from cluster.net.dial_causes import NotListening
from cluster.net.nurseries import plain_nursery
from cluster.net.plugged.calls import TransportFailed, call
from cluster.net.plugged.relay import adopt, close
from cluster.net.tcp.accept_loop import PAUSE_S
from cluster.net.tcp.stream import TcpStream
from cluster.net.throttled_log import ThrottledLog
from cluster.plugins import StreamTransport

LISTEN_TIMEOUT_S: Final = 10.0
FREE_PORTS: Final = range(49_152, PORT_MAX + 1)
PORTS_TRIED_MAX: Final = 20
"""The number of `FREE_PORTS` to try when listening on port 0."""

_CHANCE: Final = random.Random()  # noqa: S311 - no secret, and never simulated
_Handle: TypeAlias = Callable[[TcpStream], Awaitable[None]]


class PluggedStreams:
    """Opens and accepts streams through a transport plug-in.

    Args:
        transport: the plug-in.
        failures: where the node records the plug-in's errors.
        also_tcp: whether the node also listens on TCP, at the same address.
    """

    def __init__(
        self,
        transport: StreamTransport,
        failures: PluginFailures | None = None,
        *,
        also_tcp: bool = False,
    ) -> None:
        self.also_tcp: Final = also_tcp
        self._failures: Final = failures or PluginFailures()
        self._transport: Final = transport
        self.name: Final = type(transport).__name__
        self._log: Final = ThrottledLog()
        self._accepted: Final = itertools.count(1)

    async def dial(self, nursery: trio.Nursery, address: str) -> TcpStream:
        """Open a stream that lives no longer than the nursery, or raise `ConnectionLost`."""
        try:
            parse_address(address)  # validate it, since it may come from another node
            stream = await call(self._transport, "dial", address, returns=(trio.abc.Stream,))
            return await adopt(nursery, stream, address, self._log_failure)
        except (TransportFailed, OSError, ValueError) as error:
            is_refused = isinstance(error.__cause__, ConnectionRefusedError)
            if isinstance(error, TransportFailed) and not is_refused:
                self._record(error)
            kind = NotListening if is_refused else ConnectionLost
            raise kind(f"cannot connect to {address}: {error}") from error

    async def listen(self, address: str) -> tuple[trio.abc.Listener[Any], str]:
        """Return a listener and its address. For port 0, try random ports until one is free."""
        host, port = parse_address(address)
        ports = [port] if port else _CHANCE.sample(FREE_PORTS, PORTS_TRIED_MAX)
        kinds = (trio.abc.Listener,)
        while True:
            bound = format_address(host, ports.pop())
            try:
                listener = await call(
                    self._transport, "listen", bound, returns=kinds, within_s=LISTEN_TIMEOUT_S
                )
            except TransportFailed as failure:
                cause = failure.__cause__
                is_taken = isinstance(cause, OSError) and cause.errno == errno.EADDRINUSE
                if not is_taken:
                    raise OSError(errno.EIO, f"cannot listen on {bound}: {failure}") from failure
                if not ports:
                    text = f"cannot listen on {bound}: address already in use"
                    if self.also_tcp:  # not EADDRINUSE, since another --bind would not help
                        text += f"; with --also-tcp, {self.name} must leave that TCP port free"
                        raise OSError(errno.EIO, text) from None
                    raise OSError(errno.EADDRINUSE, text) from failure
            else:
                return listener, bound

    async def accept_all(
        self,
        listener: trio.abc.Listener[Any],
        failures: Counter,
        nursery: trio.Nursery,
        handle: _Handle,
    ) -> NoReturn:
        """Start `handle` for each accepted stream until cancelled, and then close the listener."""
        try:
            while True:
                try:
                    stream = await call(listener, "accept", returns=(trio.abc.Stream,))
                except TransportFailed as failure:
                    failures.value += 1
                    self._log_failure(failure)
                    await trio.sleep(PAUSE_S)
                else:
                    nursery.start_soon(self._serve_one, stream, handle, failures)
        finally:
            await close(listener, self._log_failure)

    async def _serve_one(self, stream: trio.abc.Stream, handle: _Handle, failures: Counter) -> None:
        # A stream may have no address, so give it a synthetic one.
        remote = format_address("transport", next(self._accepted) % PORT_MAX)
        async with plain_nursery() as nursery:
            try:
                adopted = await adopt(nursery, stream, remote, self._log_failure)
            except OSError as error:
                failures.value += 1
                self._log_failure(error)
            else:
                await handle(adopted)

    def _record(self, failure: Exception) -> None:
        self._failures.record(PluginKind.TRANSPORT, f"--transport: {failure}", trio.current_time())

    def _log_failure(self, failure: Exception) -> None:
        self._record(failure)
        method = str(failure).partition(" ")[0]  # throttle by method, as the rest may vary
        self._log.say(method, f"the transport {self.name} fails: {failure}")
