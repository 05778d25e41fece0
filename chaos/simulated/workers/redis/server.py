"""Makes an in-memory server, or the ordered port of a cluster, look like Redis behind TCP.

Invariant: a worker sees only what Redis over TCP could do: a reply, a delay or a reset.

Each connection passes through a relay next to its server. Suppose that c1 sends INCR while it is
isolated. The relay retransmits it, as TCP would, and redis-py may time out. If the server is a node
that then has no quorum, it returns an error that Redis does not have, so the relay resets the
connection instead. Either way, c1 cannot tell whether the command has run.
"""

import errno
import math
import os
import random
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from itertools import count
from typing import Any, Final

import trio

from chaos.clients.redis.stream import FRAME_BYTES_MAX, RESP_PORTS, MemoryStream
from chaos.errors import NotPossible
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process, Simulation
from chaos.simulated.workers.redis.addresses import Addresses, server_of
from chaos.simulated.workers.redis.commands import SentCommand, take_values
from chaos.simulated.workers.redis.memory_server import MemoryServer
from chaos.simulated.workers.redis.refusals import RefusingState
from chaos.simulated.workers.redis.sockets import RedisEndpoint
from chaos.simulated.workers.redis.tcp import ServerEnd, TcpDirection
from chaos.simulated.workers.threads import on_loop
from cluster.config.redis_ports import PortKind
from cluster.core.messages.operations import Effect
from cluster.core.types import MS_PER_S
from cluster.environment import random_stream
from cluster.errors import ConnectionLost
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
SILENCE_S_MAX: Final = 60.0
"""Longer timeouts are not waited for, since idle nodes cost CPU time too."""
HARMLESS: Final = {"client|no-evict", "client|no-touch", "config", "wait", "waitaof"}
"""The nodes ignore these commands, or answer them as a managed Redis might."""
ONE_CLUSTER: Final = (
    "a cluster is a single Redis server: for a list of addresses, remove `nodes` and `options`"
)
_EVENTS: Final = [
    prefix + kind
    for prefix in (b"", b"p", b"s")
    for kind in (b"message", b"subscribe", b"unsubscribe")
]


class RedisServer:
    """The simulated Redis of one run: its in-memory servers, or the nodes if there are any.

    Attributes:
        command: the one whose fault point is being visited.
    """

    def __init__(self, simulation: Simulation, patches: Patches, addresses: Addresses) -> None:
        self.simulation: Final = simulation
        self.command: SentCommand | None = None
        self._addresses: Final = addresses
        self._ports: Final = count(1)
        self._events: Final = count()
        self._proxied: Final = dict[str, ServerEnd]()
        """The open connections to nodes, by the address that their node sees."""
        self._servers: Final = simulation.world.redis_servers
        number = 1 if isinstance(addresses, bool) else len(addresses)
        if not simulation.cluster.names:
            for name in (f"redis{index + 1}" for index in range(number)):
                self._servers[name] = MemoryServer(name, simulation, self._note_refusal)
        elif number > 1:
            raise NotPossible(ONE_CLUSTER)
        else:
            self._transport = simulation.cluster.network.transport("redis")
            patches.redirect(RefusalLog, "note", self._note_answer)
            patches.redirect(RefusalLog, "_record", self._record_refusal)

    def host_for(self, address: str) -> str:
        """Return the server or node for a new connection."""
        try:
            index = server_of(self._addresses, address)
        except NotPossible as error:
            raise self.simulation.refuse(error) from None
        if self._servers:
            return [*self._servers][index]
        names, lives = self.simulation.world.nodes, self.simulation.cluster.lives
        ready = (name for name in names if name in lives and lives[name].node.serving.is_set())
        return next(ready, names[0])

    def new_address(self, client: str) -> str:
        """Return the address of a client's new connection."""
        return f"{client}:{next(self._ports)}"

    def moment(self) -> tuple[float, int]:
        """Return the fields of a `RequestExecution` that happens now."""
        return self.simulation.cluster.clock.current_time(), next(self._events)

    def accept(self, host: str, end: ServerEnd, on_open: Callable[[], None]) -> None:
        """Start to serve a connection, or close it."""
        if not self._servers:
            Context().run(self.simulation.world.spawn, self._proxy, host, end, on_open)
        elif Context().run(self._servers[host].accept, end):
            on_open()
        else:
            end.close()

    async def _proxy(self, node: str, end: ServerEnd, on_open: Callable[[], None]) -> None:
        """Connect to a node's ordered port, from a host that no network fault affects."""

        async def copy(source: Any, target: Any) -> None:
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while data := await source.receive_some(FRAME_BYTES_MAX):
                    await target.send_all(data)
            nursery.cancel_scope.cancel()

        address = f"{node}:{RESP_PORTS[PortKind.ORDERED]}"
        with suppress(ConnectionLost):
            async with self._transport.dial(address, timeout_s=DIAL_S) as connection:
                rng = random_stream(self.simulation.world.seed, f"redis/{end.remote}")
                stream = MemoryStream(connection, rng)
                self._proxied[stream.end.peer.remote] = end
                on_open()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(copy, end, stream)
                    await copy(stream, end)
                del self._proxied[stream.end.peer.remote]
        end.close()

    async def load(self, commands: Sequence[Sequence[bytes]], address: str = "") -> None:
        """Execute commands that have already run once in a fixture."""
        replies, buffer = trio.Semaphore(0), bytearray()

        def receive(data: bytes) -> None:
            buffer.extend(data)
            for _ in take_values(buffer):
                replies.release()

        end = ServerEnd(self.new_address("fixtures"), receive, lambda: None)
        self.accept(self.host_for(address), end, lambda: None)
        for words in commands:
            end.feed(encoded([*words]))
            await replies.acquire()
        end.close()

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

    def _note_answer(
        self, _: Process, note: Callable[..., None], log: object, client: Any, *call: Any
    ) -> None:
        """Reset a connection before it gets an error that reports an outage of the cluster."""
        note(log, client, *call)
        error = call[-1]
        if isinstance(error, Problem) and not is_error_of_redis(error):
            is_outage = error.cause is ErrorCause.CLUSTER or error.effect is not Effect.NONE
            if is_outage and client.remote in self._proxied:
                self._proxied[client.remote].close()

    def _record_refusal(
        self, _: Process, record: Callable[..., None], log: object, *details: Any
    ) -> None:
        record(log, *details)
        self._note_refusal(*details[:2])

    def _note_refusal(self, refusal: RefusedCommand, error: str) -> None:
        if refusal.reason is not RefusalReason.CLIENT_LEFT and refusal.name not in HARMLESS:
            option = refusal.option.removeprefix("--").replace("-", "_")
            advice = f". Raise the node option {option}" if option else ""
            name = refusal.name.upper().replace("|", " ")
            text = f"the simulated Redis does not support this {name} command: {error:.200}{advice}"
            self.simulation.refuse(NotPossible(text))


class RelayedConnection(RedisEndpoint):
    """One connection. Like a kernel, it keeps working while the worker is paused.

    Attributes:
        unanswered: the commands whose replies the worker has not received.
        answered: those whose replies it has received, until it visits their fault points.
    """

    _to_server: TcpDirection
    _to_client: TcpDirection

    def __init__(self, server: RedisServer, process: Process) -> None:
        super().__init__()
        self.unanswered: Final = dict[SentCommand, None]()
        self.answered: Final = list[SentCommand]()
        self._server: Final = server
        self.process: Final = process
        self._end: Final = ServerEnd(server.new_address(process.name), self._reply, self._hang_up)
        self._expected: Final = deque[SentCommand]()
        self._queued: Final = list[SentCommand]()
        """The commands of the open transaction."""
        self._replies: Final = bytearray()
        self._replied = 0.0, 0
        """When the server has sent the latest bytes."""
        self._probed: tuple[Any, bytes] | None = None
        """A script's reply, until that of its probe has arrived."""
        self._is_open = self._is_subscribed = self._is_in_transaction = False
        self._loses_commands = self._loses_replies = False
        self._changed: Final = trio.lowlevel.ParkingLot()

    async def connect(self, timeout_s: float | None) -> None:
        """Open the connection, or raise what a socket would."""
        try:
            host, client = self._server.host_for(self.address), self.process.name
        except NotPossible:
            self.is_closed = True
            raise
        cluster = self._server.simulation.cluster
        rng = self.process.local(
            TcpDirection, lambda: random_stream(cluster.seed, f"redis/{client}")
        )
        self._to_server = TcpDirection(cluster, rng, client, host)
        self._to_client = TcpDirection(cluster, rng, host, client)
        self.process.at_exit.callback(self._close)
        on_open = partial(self._to_client.send, self._open)
        self._to_server.send(partial(self._server.accept, host, self._end, on_open))
        try:
            with trio.move_on_after(math.inf if timeout_s is None else timeout_s):
                while not (self._is_open or self.is_reset):
                    await self._changed.park()
        finally:
            if not self._is_open:
                self._close()
        if not self._is_open and self.is_reset:
            raise OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        if not self._is_open:
            raise TimeoutError("timed out")

    def send(self, commands: Sequence[Any]) -> None:
        """Send `SentCommand` objects."""
        self.unanswered.update((each, None) for each in commands if not each.is_handshake)
        self._to_server.send(partial(self._relay_commands, [*commands]))

    async def readable(self) -> None:
        """See `RedisEndpoint.readable`."""
        while not self.is_readable:
            await self._changed.park()

    def close(self) -> None:
        """Close the connection. What the worker has already sent still arrives."""
        if self.process.is_alive and not self.is_closed:
            self._close()

    def _close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self._to_server.send(self._end.feed_end)
            if self._changed:
                on_loop(self._changed.unpark_all)

    # ------------------------------------------------------------------ at the server

    def _relay_commands(self, commands: Sequence[SentCommand]) -> None:
        for command in commands:
            self._loses_commands |= command.is_lost
            if not self._loses_commands:
                command.execution.at_s, command.execution.number = self._server.moment()
                self._end.feed(self._prepare(command))
        self._reset_after_loss()

    def _reset_after_loss(self) -> None:
        if self._loses_commands and not self._expected:
            self._end.close()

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

    def _reply(self, data: bytes) -> None:
        if not self.is_closed:
            self._to_client.send(partial(self._relay_replies, data, self._server.moment()))

    def _hang_up(self) -> None:
        if not self.is_closed:
            self._to_client.send(self._reset)

    # ------------------------------------------------------------------ at the worker

    def _open(self) -> None:
        self._is_open = True
        self._changed.unpark_all()

    def _reset(self) -> None:
        self.is_reset = True
        self._changed.unpark_all()

    def _relay_replies(self, data: bytes, moment: tuple[float, int]) -> None:
        self._replies.extend(data)
        self._replied = moment
        for reply, reply_data in take_values(self._replies):
            if not (self._loses_replies or self.is_closed):
                self.inbox.extend(self._take(reply, reply_data))
        self._reset_after_loss()
        self._changed.unpark_all()

    def _take(self, reply: Any, data: bytes) -> bytes:
        """Note a reply or message, and return what the worker gets now."""
        is_of_channel = not self._expected or Trait.PUBLISHES in self._expected[0].traits
        if is_of_channel and isinstance(reply, Problem) and not is_error_of_redis(reply):
            return self._lose_replies(0.0)  # an outage that `_note_answer` does not see
        is_event = self._is_subscribed and type(reply) is list and reply and reply[0] in _EVENTS
        if is_event or type(reply) is Push or not self._expected:
            if reply[0] in _EVENTS[::3]:
                self.answered.append(message := SentCommand([b"message", reply[-2]]))
                message.answer(reply[-1])
                message.execution.at_s, message.execution.number = self._replied
            return data
        command, ttl_ms = self._expected[0], None
        if self._probed is not None:
            ttl_ms, (reply, data), self._probed = reply, self._probed, None
        elif _has_probe(command):
            self._probed = reply, data
            return b""
        ended = self._match(command, reply)
        if type(ttl_ms) is int:
            command.ttl_s = max(ttl_ms, 0) / MS_PER_S
        for each in ended:
            each.execution.at_s, each.execution.number = self._replied
            if RefusingState.OOM.value in each.mistake:  # a fault has caused it
                each.mistake = ""
        if command.silence_s is not None:
            return self._lose_replies(command.silence_s)
        self._expected.popleft()
        self._finish(ended)
        return data

    def _lose_replies(self, reset_after_s: float) -> bytes:
        self._loses_replies = True
        self._server.simulation.cluster.clock.call_later(reset_after_s, self._end.close)
        return b""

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
