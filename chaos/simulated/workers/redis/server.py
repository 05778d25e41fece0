"""Makes the ordered port look like a single Redis server behind TCP.

Invariant: a worker sees only what Redis over TCP could do: a reply, a delay or a reset.

Each connection passes through a relay next to the first node that is ready. Suppose that c1 sends
INCR while it is isolated. The relay retransmits it, as TCP would, and redis-py may time out. If the
node then has no quorum, it returns an error that Redis does not have, so the relay resets the
connection instead. Either way, c1 cannot tell whether the command has run.
"""

import errno
import math
import os
import random
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import Context
from typing import Any, Final

import trio

from chaos.clients.redis.stream import FRAME_BYTES_MAX, RESP_PORTS, MemoryStream
from chaos.errors import NotPossible
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process, Simulation
from chaos.simulated.workers.redis.commands import SentCommand, take_values
from chaos.simulated.workers.redis.sockets import RedisEndpoint
from chaos.simulated.workers.threads import block_on, on_loop
from cluster.config.redis_ports import PortKind
from cluster.core.messages.operations import Effect
from cluster.core.types import MS_PER_S
from cluster.environment import random_stream
from cluster.errors import ConnectionLost
from cluster.net.interface import Connection
from cluster.net.simulation.fault_rules import CLEAR
from cluster.net.simulation.frame_faults import apply_faults
from cluster.redis.core.commands.answers import ErrorCause, Problem, Push, encoded
from cluster.redis.core.commands.table import Trait
from cluster.redis.core.redis_errors import is_error_of_redis
from cluster.redis.core.refused_commands import RefusalReason, RefusedCommand
from cluster.redis.port.reports.refusals import RefusalLog

NODE_OPTIONS: Final = {
    "resp_ordered": f"0.0.0.0:{RESP_PORTS[PortKind.ORDERED]}",
    "value_max": "16MiB",
    "resp_redeliver": "none",  # Redis does not put back an element whose reply was lost
}
DIAL_S: Final = 1.0
RETRANSMIT_S: Final = 0.2
SILENCE_S_MAX: Final = 60.0
"""Longer timeouts are not waited for, since idle nodes cost CPU time too."""
HARMLESS: Final = {"client|no-evict", "client|no-touch", "config", "wait", "waitaof"}
"""The nodes ignore these commands, or answer them as a managed Redis might."""
_EVENTS: Final = [
    prefix + kind
    for prefix in (b"", b"p", b"s")
    for kind in (b"message", b"subscribe", b"unsubscribe")
]


class RedisServer:
    """The simulated Redis of one run.

    Attributes:
        links: the open connections, by the address that their node sees.
        command: the one whose fault point is being visited.
    """

    def __init__(self, simulation: Simulation, patches: Patches) -> None:
        self.simulation: Final = simulation
        self._transport: Final = simulation.cluster.network.transport("redis")
        self.links: Final = dict[str, RelayedConnection]()
        self.command: SentCommand | None = None
        patches.redirect(RefusalLog, "note", self._note_answer)
        patches.redirect(RefusalLog, "_record", self._note_refusal)

    def choose_node(self) -> str:
        """Return the node for a new connection."""
        names, lives = self.simulation.world.nodes, self.simulation.cluster.lives
        ready = (name for name in names if name in lives and lives[name].node.serving.is_set())
        return next(ready, names[0])

    def dial(self, node: str) -> AbstractAsyncContextManager[Connection]:
        """Connect to a node's ordered port, from a host that no network fault affects."""
        return self._transport.dial(f"{node}:{RESP_PORTS[PortKind.ORDERED]}", timeout_s=DIAL_S)

    async def load(self, commands: Sequence[Sequence[bytes]]) -> None:
        """Execute commands that have already run once in a fixture."""
        async with self.dial(self.choose_node()) as end:
            stream, buffer = MemoryStream(end, random_stream(0, "fixtures")), bytearray()
            for words in commands:
                await stream.send_all(encoded([*words]))
                while not take_values(buffer):
                    buffer += await stream.receive_some(FRAME_BYTES_MAX)

    def lose_reply(self, timeout_s: float, rng: random.Random) -> str:
        """Make the command at the current fault point fail, and describe how."""
        assert self.command is not None, "a command is at its fault point"
        if 0 < timeout_s <= SILENCE_S_MAX and rng.choice((True, False)):
            self.command.silence_s = timeout_s + 1
            return f"lost a reply (timeout after {timeout_s:.3g} s)"
        if rng.choice((True, False, False)):
            self.command.is_lost = True
            return "lost a command (connection reset)"
        self.command.silence_s = 0.0
        return "lost a reply (connection reset)"

    def unsupported(self, what: str) -> Exception:
        """Fail the run, even if the application catches the error."""
        return self.simulation.refuse(NotPossible(f"the simulated Redis does not support {what}"))

    def _note_answer(
        self, _: Process, note: Callable[..., None], log: object, client: Any, *call: Any
    ) -> None:
        """Reset a connection before it gets an error that reports an outage of the cluster."""
        note(log, client, *call)
        error = call[-1]
        if isinstance(error, Problem) and not is_error_of_redis(error):
            is_outage = error.cause is ErrorCause.CLUSTER or error.effect is not Effect.NONE
            if is_outage and client.remote in self.links:
                self.links[client.remote].reset()

    def _note_refusal(
        self, _: Process, record: Callable[..., None], log: object, *details: Any
    ) -> None:
        record(log, *details)
        refusal: RefusedCommand = details[0]
        if refusal.reason is not RefusalReason.CLIENT_LEFT and refusal.name not in HARMLESS:
            option = refusal.option.removeprefix("--").replace("-", "_")
            advice = f". Raise the node option {option}" if option else ""
            name = refusal.name.upper().replace("|", " ")
            self.unsupported(f"this {name} command: {details[1]:.200}{advice}")


class RelayedConnection(RedisEndpoint):
    """One connection. Like a kernel, its tasks continue while the worker is paused.

    Attributes:
        unanswered: the commands whose replies the worker has not received.
        answered: those whose replies it has received, until it visits their fault points.
    """

    def __init__(self, server: RedisServer, process: Process) -> None:
        super().__init__()
        self.unanswered: Final = dict[SentCommand, None]()
        self.answered: Final = list[SentCommand]()
        self._server: Final = server
        self.process: Final = process
        self._rng: Final = random_stream(server.simulation.world.seed, f"redis/{process.name}")
        self._node: Final = server.choose_node()
        self._outbox: Final = list[SentCommand]()
        self._expected: Final = deque[SentCommand]()
        self._queued: Final = list[SentCommand]()
        """The commands of the open transaction."""
        self._is_open = self._is_subscribed = self._is_in_transaction = False
        self._changed: Final = trio.lowlevel.ParkingLot()
        self._relaying: Final = trio.CancelScope()

    async def connect(self, timeout_s: float | None) -> None:
        """Open the connection, or raise what a socket would."""
        self.process.at_exit.callback(self._close)
        Context().run(self._server.simulation.world.spawn, self._run)
        try:
            with trio.move_on_after(math.inf if timeout_s is None else timeout_s):
                await self._until(lambda: self._is_open or self.is_reset)
        finally:
            if not self._is_open:
                self._close()
        if not self._is_open and self.is_reset:
            raise OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        if not self._is_open:
            raise TimeoutError("timed out")

    def send(self, commands: Sequence[Any]) -> None:
        """Queue `SentCommand` objects for sending."""
        self.unanswered.update((each, None) for each in commands if not each.is_handshake)
        self._outbox.extend(commands)
        on_loop(self._changed.unpark_all)

    def wait(self, timeout_s: float | None) -> None:
        """See `RedisEndpoint.wait`."""

        async def wait() -> None:
            with trio.move_on_after(math.inf if timeout_s is None else timeout_s):
                await self.readable()

        block_on(self.process, wait)

    async def readable(self) -> None:
        """See `RedisEndpoint.readable`."""
        await self._until(lambda: self.is_readable)

    def close(self) -> None:
        """Close the connection. What the worker has already sent still arrives."""
        if self.process.is_alive and not self.is_closed:
            on_loop(self._close)

    def _close(self) -> None:
        self.is_closed = True
        if self._changed:
            self._changed.unpark_all()

    def reset(self) -> None:
        """Drop the connection on the server's side."""
        self._relaying.cancel()

    async def _until(self, condition: Callable[[], object]) -> None:
        while not condition():
            await self._changed.park()

    async def _run(self) -> None:
        await self._travel(self.process.name, self._node)
        with suppress(ConnectionLost), self._relaying:
            async with self._server.dial(self._node) as end:
                stream = MemoryStream(end, self._rng)
                self._server.links[stream.end.peer.remote] = self
                try:
                    await self._travel(self._node, self.process.name)
                    self._is_open = True
                    self._changed.unpark_all()
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._relay, self._relay_commands, stream)
                        await self._relay(self._relay_replies, stream)
                finally:
                    del self._server.links[stream.end.peer.remote]
        await self._travel(self._node, self.process.name)
        self.is_reset = True
        self._changed.unpark_all()

    async def _relay(self, relay: Callable[[MemoryStream], Any], stream: MemoryStream) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await relay(stream)
        self.reset()

    async def _travel(self, source: str, target: str) -> None:
        """Wait until a segment has crossed the network, and retransmit it if it is lost."""
        network, arrived = self._server.simulation.cluster.network, trio.Event()
        # On a healthy path, the relay's own connection provides the latency.
        while not arrived.is_set() and (path := network.faults.path(source, target)) is not CLEAR:
            if apply_faults(path, b"segment", self._rng).parts:
                network.delivery.run_after_latency(source, target, arrived.set)
            with trio.move_on_after(RETRANSMIT_S):
                await arrived.wait()

    async def _relay_commands(self, stream: MemoryStream) -> None:
        while True:
            await self._until(lambda: self._outbox or self.is_closed)
            await self._travel(self.process.name, self._node)
            if not self._outbox:
                return
            commands, self._outbox[:] = [*self._outbox], []
            data = bytearray()
            for command in commands:
                if command.is_lost:
                    await stream.send_all(bytes(data))
                    await self._until(lambda: not self._expected)
                    return
                data += self._prepare(command)
            await stream.send_all(bytes(data))

    def _prepare(self, command: SentCommand) -> bytes:
        """Return what to send for a command, and expect its reply."""
        if Trait.SUBSCRIBES in command.traits:
            self._is_subscribed = True
            command.result = "sent"  # its replies travel among the messages
            self._finish([command])
            return command.data
        self._expected.append(command)
        if command.name in ("multi", "exec", "discard"):
            self._is_in_transaction = command.name == "multi"
        else:
            command.is_queued = self._is_in_transaction
        return command.data + (encoded([b"PTTL", command.keys[0]]) if _has_probe(command) else b"")

    async def _relay_replies(self, stream: MemoryStream) -> None:
        buffer, replies = bytearray(), deque[tuple[Any, bytes]]()

        async def next_reply() -> tuple[Any, bytes]:
            while not replies:
                if not (data := await stream.receive_some(FRAME_BYTES_MAX)):
                    raise trio.BrokenResourceError
                buffer.extend(data)
                replies.extend(take_values(buffer))
                await self._travel(self._node, self.process.name)
            return replies.popleft()

        while True:
            reply, data = await next_reply()
            is_of_channel = not self._expected or Trait.PUBLISHES in self._expected[0].traits
            if is_of_channel and isinstance(reply, Problem) and not is_error_of_redis(reply):
                return  # an outage that `_note_answer` does not see
            is_event = self._is_subscribed and type(reply) is list and reply and reply[0] in _EVENTS
            if is_event or type(reply) is Push or not self._expected:
                if reply[0] in _EVENTS[::3]:
                    self.answered.append(message := SentCommand([b"message", reply[-2]]))
                    message.answer(reply[-1])
            else:
                ended = self._match(command := self._expected[0], reply)
                if _has_probe(command):
                    ttl_ms, _ = await next_reply()
                    command.ttl_s = max(ttl_ms, 0) / MS_PER_S if type(ttl_ms) is int else None
                if command.silence_s is not None:
                    await trio.sleep(command.silence_s)
                    return
                self._expected.popleft()
                self._finish(ended)
            self.inbox.extend(data)
            self._changed.unpark_all()

    def _match(self, command: SentCommand, reply: Any) -> list[SentCommand]:
        """Note a reply, and return the commands that it completes."""
        if command.is_queued and reply == "QUEUED":
            self._queued.append(command)
            return []
        command.answer(reply)
        if command.name not in ("exec", "discard"):
            return [command]
        queued, self._queued[:] = [*self._queued], []
        for index, each in enumerate(queued):
            if isinstance(reply, list):
                each.answer(reply[index])
            else:
                each.result = "discarded"
        return [*queued, command]

    def _finish(self, commands: list[SentCommand]) -> None:
        for command in commands:
            if command in self.unanswered:
                del self.unanswered[command]
                self.answered.append(command)


def _has_probe(command: SentCommand) -> bool:
    """Whether a hidden PTTL follows a command. Only the server knows what a script has set."""
    return command.is_script and bool(command.keys) and not command.is_queued
