"""Turns the bytes of any Redis client into commands, and visits their fault points.

A command's first fault point is visited when its last byte is written, where the stack still leads
to the application. The second is visited when the client reads the reply, or gives up and closes
the connection.
"""

import asyncio
import re
import sys
import traceback
from functools import partial
from importlib.util import find_spec
from typing import Any, Final

import attrs
import trio

from chaos.errors import NotPossible
from chaos.simulated.workers.boundary import USE_A_FAKE, Fixtures, Host, refusal
from chaos.simulated.workers.escapes import REDIS_CLIENTS, is_in_redis_client
from chaos.simulated.workers.loop_bridge import in_trio
from chaos.simulated.workers.origins import logical_stack
from chaos.simulated.workers.points import BEFORE_REQUEST, Point, point_here, point_in
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.redis.commands import SentCommand, take_values
from chaos.simulated.workers.redis.server import RelayedConnection
from chaos.simulated.workers.redis.sockets import RedisEndpoint
from chaos.simulated.workers.threads import block_on, current_worker_thread
from cluster.core.telemetry.calls import OK, Call

LOCK_MODULES: Final = {f"{name}{way}.lock" for name in REDIS_CLIENTS for way in ("", ".asyncio")}
NO_LUA: Final = "scripts, which redis-py's locks also use, need the `lua` extra: pip install lupa"
ONLY_IN_WORKERS: Final = (
    "with redis=True, only workers can use Redis: call it with `await world.run_worker(function)`"
)
NOT_RESP: Final = f"It does not speak Redis's protocol, so redis=True cannot serve it. {USE_A_FAKE}"
_COMMAND_START: Final = re.compile(rb"\Z|\*(\Z|[1-9]\d*(\r?\Z|\r\n(\Z|\$)))")


def open_wire(host: Host, address: str) -> "Wire":
    """Return a new connection, which is not connected yet."""
    __tracebackhide__ = True
    if isinstance(host, Fixtures):
        assert host.open_redis is not None, "the test has redis=True"
        return Wire(host, address, host.open_redis())
    if (host.environment is None or not current_worker_thread()) and not is_in_redis_client():
        raise refusal(host, "a real connection to", address, USE_A_FAKE)
    if host.environment is None:
        raise host.simulation.refuse(NotPossible(ONLY_IN_WORKERS))
    return WorkerWire(host, address)


class Wire:
    """A stream of bytes to the simulated Redis. This class serves fixtures, which never wait.

    Attributes:
        timeout_s: how long the client waits for a reply, if that is known.
    """

    def __init__(self, host: Host, address: str, end: RedisEndpoint) -> None:
        self.host: Final = host
        self.end: Final = end
        end.address = address
        self.timeout_s: float | None = None
        self._unsent: Final = bytearray()
        self._is_redis = is_in_redis_client()

    def connect(self, timeout_s: float | None) -> None:
        """Open the connection, or raise what a socket would."""

    async def connect_async(self) -> None:
        """Like `connect`, on asyncio."""

    def write(self, data: Any) -> None:
        """Send the commands that these bytes complete."""
        __tracebackhide__ = True
        self._unsent.extend(data)
        self._is_redis = bool(_COMMAND_START.match(self._unsent))
        self.check_protocol()
        if commands := [SentCommand(words) for words, _ in take_values(self._unsent)]:
            self._send(commands)

    def check_protocol(self) -> None:
        """Refuse a client that has sent something else, or that expects a greeting."""
        __tracebackhide__ = True
        if not self._is_redis:
            self._is_redis = True  # closing the connection raises nothing more
            self.end.close()
            raise refusal(self.host, "a connection to", self.end.address, NOT_RESP)

    def _send(self, commands: list[SentCommand]) -> None:
        __tracebackhide__ = True
        self.end.send(commands)

    def read(self, size: int) -> bytes:
        """Remove bytes that have arrived."""
        return self.end.take(size)

    def close(self) -> None:
        """Close the connection."""
        __tracebackhide__ = True
        self.check_protocol()
        self.end.close()


class WorkerWire(Wire):
    """The connection of a worker."""

    def __init__(self, process: Process, address: str) -> None:
        world: Any = process.simulation.world
        self._process: Final = process
        self._server: Final = world.supervisor.redis
        self._link: Final = RelayedConnection(self._server, process)
        super().__init__(process, address, self._link)

    def connect(self, timeout_s: float | None) -> None:
        """See `Wire.connect`."""
        __tracebackhide__ = True
        block_on(self._process, partial(self._link.connect, timeout_s))

    async def connect_async(self) -> None:
        """An asyncio client keeps its timeout to itself, so it is taken from the caller."""
        __tracebackhide__ = True
        for frame, _ in traceback.walk_stack(sys._getframe()):  # noqa: SLF001 - documented
            if frame.f_globals.get("__name__", "").partition(".")[0] in REDIS_CLIENTS:
                self.timeout_s = getattr(frame.f_locals.get("self"), "socket_timeout", None)
                break
        await in_trio(partial(self._link.connect, None))

    def _send(self, commands: list[SentCommand]) -> None:
        __tracebackhide__ = True
        process, simulation = self._process, self._process.simulation
        has_script = any(each.is_script or each.name == "script" for each in commands)
        if has_script and not find_spec("lupa"):
            raise simulation.refuse(NotPossible(NO_LUA))

        async def visit(here: Point) -> None:
            for each in commands:
                self._server.command = each
                if not each.is_handshake and process.reach(each.locate(here)):
                    await trio.lowlevel.checkpoint()
                each.sent_s = simulation.world.now_s()

        if not all(each.is_handshake for each in commands):
            stack = [*logical_stack()]
            modules = {frame.f_globals.get("__name__") for frame, _ in stack}
            here, is_lock = point_in(BEFORE_REQUEST, stack), not modules.isdisjoint(LOCK_MODULES)
            del stack  # it holds this frame, and would keep all local variables alive
            here = attrs.evolve(here, timeout_s=self.timeout_s or 0.0, is_lock=is_lock)
            block_on(process, partial(visit, here))
        self._link.send(commands)

    def read(self, size: int) -> bytes:
        """See `Wire.read`."""
        __tracebackhide__ = True
        data, ended = self._link.take(size), [(each, "") for each in self._link.answered]
        self._link.answered.clear()
        self._report(ended)
        return data

    def close(self) -> None:
        """Close the connection. The exception that is being handled says why a reply is missing."""
        __tracebackhide__ = True
        link, error = self._link, sys.exception()
        super().close()
        why = "closed" if error is None else type(error).__name__
        why = "cancelled" if isinstance(error, asyncio.CancelledError) else why
        ended = [(each, why if error else "") for each in link.answered]
        ended += [(each, why) for each in link.unanswered]
        link.answered.clear()
        link.unanswered.clear()
        self._report(ended)

    def _report(self, ended: list[tuple[SentCommand, str]]) -> None:
        """Visit the fault points after commands, each with the reason why it has no reply."""
        __tracebackhide__ = True
        process, world = self._process, self._process.simulation.world

        async def visit(here: Point) -> None:
            for command, failure in ended:
                point = command.after(here, failure)
                outcome, key = failure or command.error or OK, b"".join(command.keys[:1])
                call = Call(command.name, command.sent_s, world.now_s(), key, outcome=outcome)
                if command.sent_s:  # otherwise it is a message
                    world.traces.called(process.name, call)
                if process.reach(point):
                    await trio.lowlevel.checkpoint()

        if ended and process.is_alive and current_worker_thread() is not None:
            has_message = any(not command.sent_s for command, _ in ended)  # others have a place
            block_on(process, partial(visit, point_here("") if has_message else Point("", "", "")))
