"""The actor that serves clients of Redis.

As for HTTP, the code that builds the node opens the listening sockets once, and they outlive this
actor. Each connection has a task that reads what has arrived, executes it and writes the answers.
It executes further commands only once the answers are sent, so a client that does not read its
answers delays only itself. The rest of a long pipeline is received meanwhile (`pipelines`).
While it has nothing to do, it leaves the connection to the one task of `fast_path`.

At a stop, the port accepts and reads nothing more. Each connection executes and answers what was
read, and is closed. So its client may send all unanswered commands again, at another node.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, assert_never

import attrs
import trio

from actors import Behaviour, Context, Reply
from cluster.config.redis_ports import PortKind
from cluster.core.identity.attempts import place_of
from cluster.core.scheduling.shared_capacity import SharedCapacity
from cluster.core.telemetry.client_failures import FailureKind
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.access.access_control import Principal
from cluster.gateway.access.client_slots import ClientSlots
from cluster.gateway.own_client import OwnDriver
from cluster.gateway.scheduling.arrivals import Arrivals, FirstBytes
from cluster.gateway.topics import AnswerTopic
from cluster.net.tcp.stream import TcpStream, UntakenError
from cluster.net.throttled_log import ThrottledLog
from cluster.net.tls.certificates import Certificates
from cluster.net.tls.session import TlsFailed
from cluster.net.websocket.accepted_opening import WITH_TLS, WITHOUT_TLS
from cluster.net.websocket.connection import KEPT_BYTES_MIN, REST_WITHIN_S
from cluster.net.websocket.tls_accepting import accepted
from cluster.redis.core.commands.answers import Problem, encoded
from cluster.redis.core.commands.table import Trait, words_with
from cluster.redis.messages import CheckClients, ToRedisPort, TransactionsEnded
from cluster.redis.port.client import RespClient
from cluster.redis.port.command_log import RUNNING
from cluster.redis.port.connection.executor import RespConnection
from cluster.redis.port.connection.subscriptions import LEFT
from cluster.redis.port.fast_path import LONG_COMMANDS, LoneCommands
from cluster.redis.port.handlers import Services
from cluster.redis.port.parsing import Parsed, RequestParser
from cluster.redis.port.pipelines import (
    PORT,
    RECEIVE_BYTES,
    OverrunError,
    PipelineRoom,
    PipelineStream,
    PipelineTurns,
)
from cluster.redis.port.port import RespPort, RespStream
from cluster.redis.port.transactions.execution import Transactions
from cluster.services.messages.front_door import (
    CloseSlowClient,
    ConnectedClient,
    Drain,
    GetClients,
    Replies,
)
from cluster.services.messages.peers import ChannelsHeard, MembersChanged, PeerProgress
from cluster.services.messages.replicator import GetSlowRequests
from cluster.services.running_time import sleep_running
from cluster.services.stalls import Stalls

OPENING_S: Final = 5.0
"""How long a client has to agree on TLS."""
UNKNOWN_S: Final = 10.0
"""How long a client has to authenticate, if it has to."""
USUAL_S: Final = 1.0
"""After this time without authentication, it makes room for any newcomer at a full port."""
BEGIN_WITHIN_S: Final = 2.0
"""For how long after a stop commands that were read may still begin."""
GRACE_S: Final = 4.0
"""How long after a stop commands may take to finish."""
LINGER_S: Final = 1.0
"""How long data is discarded after the last answer, so that the client can read it."""
DROPPED_BYTES_MAX: Final = 64 * 1024
"""How much of the further bytes of a client that has left is searched for dropped writes."""
OVERRUN_S: Final = 3.0
"""How long a client whose pipeline has no room may take to send the rest, and to read why."""
ENDED_TOTAL: Final = "hypercache_dist_resp_connections_total"
MAX_CLIENTS: Final = b"-ERR max number of clients reached\r\n"
_AT_LIMIT: Final = "the node is at its connection limit, which depends on its open file limit"
SPEAKS_TLS: Final = b"-ERR this port speaks TLS: connect by rediss://, or with --tls\r\n"
WAITED_TOO_LONG: Final = b"-TRYAGAIN this node is overloaded: no command was executed\r\n"
GIVEN_UP: Final = (
    "ERR the remaining commands were not executed, because this node stalled and the client closed "
    "its side of the connection: send them again"
)

_GREETINGS: Final = words_with(Trait.GREETS)
_TLS_BEGINS: Final = b"\x16\x03"


@attrs.frozen(eq=False)
class _Stranger:
    """A connection until its client has authenticated. Addresses share the places for these."""

    number: int
    stream: RespStream
    since: float


class RedisActor(Behaviour[ToRedisPort]):
    """Serves clients of Redis.

    It accepts local replies, `Drain`, `GetClients`, `GetSlowRequests`, and mail about channels.

    Args:
        services: what connections share.
        transactions: executes those of all connections.
        client: connects this node to the cluster as its commands need it.
        ports: accept the connections; they stay open when this actor stops.
        registry: for metrics of connections.
        places: limits connections of all clients, and of each identity.
        connections_max: most open connections.
        certificates: TLS of the connections; None serves without TLS.
    """

    never_waits = True

    def __init__(
        self,
        services: Services,
        transactions: Transactions,
        client: OwnDriver,
        ports: Mapping[PortKind, RespPort],
        *,
        registry: Registry,
        places: ClientSlots,
        connections_max: int,
        certificates: Certificates | None = None,
    ) -> None:
        self._client: Final = client
        self._local: Final = services.store.local
        poller = next(iter(ports.values())).poller()
        self._can_poll: Final = poller.can_wait
        self._stalls: Final = Stalls()
        self._lone: Final = LoneCommands(services, poller, self._stalls)
        self._ports: Final = ports
        self._places: Final = places
        self._connections_max: Final = connections_max
        self._certificates: Final = certificates
        self._open: Final = services.reports.connections
        """By number: the stream of each connection, or None while its own task is busy."""
        self._answering: Final[dict[PipelineStream, None]] = {}
        """The connections that have not sent their last answer yet."""
        self._clients: Final = services.reports.clients
        self._outcomes: Final[dict[int, str]] = {}
        """By number: why this node ends connections."""
        self._strangers: Final = SharedCapacity[_Stranger](
            connections_max, due=lambda each: each.since + USUAL_S, end=self._send_away
        )
        self._room: Final = PipelineRoom(services.request_max, services.access_control.kept)
        self._services: Final = services
        self._refused: Final = services.reports.log.refused
        self._transactions: Final = transactions
        self._activity: Final = services.reports.activity
        self._accepting: Final = trio.CancelScope()
        self._is_reading = True
        """False once the port stops."""
        self._drained: Reply[None] | None = None
        """The reply to `Drain`, until all connections have sent their last answers."""
        self._stopped: Final = trio.Event()
        self._log: Final = ThrottledLog()
        connections = registry.gauge(
            "hypercache_dist_connections", "Open incoming connections.", ("kind",)
        )
        connections.follow(lambda: len(self._open), "resp")
        self._ended: Final = registry.counter(
            ENDED_TOTAL, "Closed Redis connections.", ("outcome",)
        )

    async def started(self, ctx: Context[ToRedisPort]) -> None:
        """Start to accept; if that fails, this actor crashes."""
        ctx.start_task(self._client.run, name="client")
        ctx.start_task(self._local.run, ctx.ref, name="requests")
        ctx.start_task(self._local.own.run, self._services.store.read, name="own_copy")
        if self._can_poll:
            ctx.start_task(self._lone.run, name="lone_commands")
        ctx.start_task(self._stalls.run, name="ticks")
        ctx.start_task(self._activity.run, name="activity")
        ctx.start_task(self._services.publisher.run, ctx.ref, name="channels")
        ctx.start_task(self._transactions.watches.run, name="watches")
        ctx.start_task(self._services.access_control.kept.watch_stalled, name="stalled")
        ctx.start_task(self._serve, name="server")

    def receive(self, ctx: Context[ToRedisPort], message: ToRedisPort) -> None:
        """Pass replies on to the connections that wait for them."""
        match message:
            case Replies():
                self._local.take(message.replies)
            case ChannelsHeard() | PeerProgress():
                self._services.publisher.take(message)
            case MembersChanged():
                self._client.follow(message.members)
                self._services.publisher.take(message)
            case TransactionsEnded() | CheckClients():
                self._services.ordered.take(message)
            case Drain():
                self._drained = ctx.answer_later(message)
                self._accepting.cancel("the node is stopping")
            case CloseSlowClient():
                self._local.lose()
            case GetClients():
                ctx.answer(message, self._connected_clients(ctx.now()))
            case GetSlowRequests():
                ctx.answer(
                    message, self._services.reports.log.slow.slowest(self._services.wall_ms())
                )
            case AnswerTopic():
                self._answer_topic(ctx, message)
            case _:
                assert_never(message)

    def _answer_topic(self, ctx: Context[ToRedisPort], message: AnswerTopic) -> None:
        try:
            ctx.answer(message, self._services.publisher.channels.answer(message.given))
        except Exception as error:  # noqa: BLE001 - it is raised in the asker
            ctx.fail(error)

    def _connected_clients(self, now: float) -> list[ConnectedClient]:
        return [
            ConnectedClient(
                client.remote,
                "" if client.principal is None else client.principal.name,
                now - client.connected_at,
                int(self._open[number] is None or self._lone.is_busy(stream)),
                "redis",
                client.short_name,
            )
            for number, (client, stream) in reversed(self._clients.items())
        ]

    async def stopping(self, ctx: Context[ToRedisPort]) -> None:
        """Let commands finish, and clients read their answers, for a limited time."""
        del ctx
        self._accepting.cancel("the port is closing")
        await self._stopped.wait()

    async def _serve(self) -> None:
        """Accept connections until the port stops, and then give them a limited time to end."""
        try:
            async with trio.open_nursery() as timer:
                async with trio.open_nursery() as connections:
                    with self._accepting:
                        await self._listen(connections)
                    self._stop_reading()
                    timer.start_soon(self._end_in_time, connections.cancel_scope)
                timer.cancel_scope.cancel("all connections have ended")
        finally:
            self._stopped.set()

    def _stop_reading(self) -> None:
        """Let each connection end once it has answered what was read from it.

        If the node stops, its ports refuse connections first, so that these clients find another.
        """
        if self._drained is not None:
            for port in self._ports.values():
                port.refuse()
            self._services.ordered.stop()
        for pipeline in self._answering:
            pipeline.end_input()
        self._lone.stop()
        self._is_reading = False
        self._reply_if_drained()

    def _reply_if_drained(self) -> None:
        if self._drained is not None and not (self._is_reading or self._answering):
            self._drained.send(None)
            self._drained = None

    async def _end_in_time(self, connections: trio.CancelScope) -> None:
        """End the connections that a stop leaves open for long: first between two commands."""
        await sleep_running(BEGIN_WITHIN_S)
        for client, _ in self._clients.values():
            client.is_leaving = True
        await sleep_running(GRACE_S - BEGIN_WITHIN_S)
        connections.cancel("the port is closing")

    async def _listen(self, connections: trio.Nursery) -> None:
        """Accept connections, and start each in the nursery at its turn."""
        arrivals = Arrivals(
            self._services.access_control.turns,
            lambda: self._connections_max - len(self._open),
            self._ended.labels("given_up"),
            self._classify,
            WAITED_TOO_LONG,
            self._note_unopened,
            self._services.ordered.is_congested,
        )
        failures = self._ended.labels("not_accepted")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(arrivals.run)
            for kind, port in self._ports.items():
                handle = partial(self._accept, kind)
                nursery.start_soon(port.accept, connections, handle, arrivals, failures)

    def _classify(self, data: bytes) -> FirstBytes:
        """Return what the first bytes of a connection are."""
        if data.startswith(_TLS_BEGINS):
            return FirstBytes.GREETING
        parsed = _parser_of_first_bytes(self._services).feed(data)
        commands = sum(each[0].lower() not in _GREETINGS for each in parsed.commands)
        if parsed.has_more or commands > 1:
            return FirstBytes.PIPELINE
        return FirstBytes.COMMAND if commands else FirstBytes.GREETING

    def _note_unopened(self, remote: str, data: bytes) -> None:
        """Count the writes of a connection that is dropped unopened, if it needs no credentials."""
        if not self._services.access_control.authority.accepts_anonymous():
            return
        parser = _parser_of_first_bytes(self._services)
        parsed = parser.feed(data)
        commands = [*parsed.commands]
        while parsed.has_more and not parsed.problem:
            parsed = parser.feed(b"")
            commands += parsed.commands
        self._services.reports.refusals.note_unopened(remote, commands)
        if commands:
            self._services.reports.log.record_unopened(commands)

    async def _accept(self, kind: PortKind, tcp: RespStream) -> None:
        """Serve one connection from its first byte to its last. Raises no `Exception`."""
        self._activity.connections += 1
        number = self._activity.connections
        outcome = "done"
        stranger = _Stranger(number, tcp, trio.current_time())
        try:
            if not self._admit(stranger):
                outcome = "refused"
                self._refused.record(_AT_LIMIT, tcp.remote)
                await _end(tcp, MAX_CLIENTS)
                return
            self._open[number] = None
            stream = await self._opened(tcp)
            if stream is None:
                outcome = "refused"
                return
            await self._converse(kind, stranger, stream)
        except* trio.BrokenResourceError, trio.ClosedResourceError:
            outcome = "lost"
        except* TlsFailed as failed:
            outcome = "refused"
            why = str(failed.exceptions[0])
            self._refused.record(why, tcp.remote)
            self._log.say(why, f"resp: connection of {tcp.remote} ended: {why}", peer=tcp.remote)
        except* Exception as errors:  # noqa: BLE001 - whatever it is, it ends this connection only
            outcome = "failed"
            text = f"resp: connection of {tcp.remote} ended by {errors.exceptions!r:.200}"
            self._log.say("failed", text, errors, peer=tcp.remote)
        finally:
            self._ended.labels(self._outcomes.pop(number, outcome)).add()
            self._open.pop(number, None)
            self._clients.pop(number, None)
            self._places.leave(number)
            self._strangers.leave(stranger)
            tcp.close()

    def _admit(self, stranger: _Stranger) -> bool:
        """Give a new connection a place that no client has taken, or that of another stranger."""
        self._strangers.size = self._connections_max - len(self._places)
        return self._strangers.enter(place_of(stranger.stream.remote), stranger, stranger.since)

    def _send_away(self, stranger: _Stranger) -> None:
        self._outcomes[stranger.number] = "refused"
        self._refused.record(_AT_LIMIT, stranger.stream.remote)
        stranger.stream.close()

    async def _opened(self, tcp: RespStream) -> RespStream | None:
        """Agree on TLS if this node has it; None if the client does not do what the node does."""
        own = self._certificates
        if own is None:
            return tcp
        assert isinstance(tcp, TcpStream), "simulated nodes have no certificates"
        with trio.move_on_after(OPENING_S):
            first = await tcp.receive_some(RECEIVE_BYTES)
            tcp.put_back(first)
            if own.plain is None and first and not first.startswith(_TLS_BEGINS):
                self._refused.record(WITHOUT_TLS.reason, tcp.remote)
                await _end(tcp, SPEAKS_TLS)
                return None
            return await accepted(tcp, own.current.http, own.plain)
        return None

    def _take_place(
        self, stranger: _Stranger, client: RespClient, principal: Principal
    ) -> str | None:
        """Give a client the place of its new principal; returns why there is none."""
        self._places.leave(client.number)
        refusal = self._places.take(client.number, principal)
        if refusal is None:
            self._strangers.leave(stranger)
            return None
        self._refused.record(refusal, client.remote)
        if client.principal is not None:
            self._places.take(client.number, client.principal)  # it keeps the place that it had
        return refusal

    async def _converse(self, kind: PortKind, stranger: _Stranger, stream: RespStream) -> None:
        """Set up the state of a client, answer its commands, and close its connection."""
        number = stranger.number

        def is_connected() -> bool:
            return pipeline.is_open()

        def subscriptions() -> tuple[int, int, int]:
            return connection.subscriptions.counts()

        client: RespClient = RespClient(
            self._services.access_control,
            number,
            stream.remote,
            stream.certificate_names,
            lambda principal: self._take_place(stranger, client, principal),
            kind,
            subscriptions=subscriptions,
            is_connected=is_connected,
            kill=lambda: self._kill(client),
        )
        await client.enter(reads_own=self._services.reads_own)
        if not self._is_reading:  # the port has stopped before it read any command
            await _end(stream)
            return
        self._clients[number] = client, stream
        async with trio.open_nursery() as nursery:

            def on_overrun() -> None:
                nursery.start_soon(_close_after, OVERRUN_S, stream)
                self._note_end(client, "overrun", self._why_overrun())

            pipeline = PipelineStream(
                stream,
                self._room,
                nursery,
                lambda: client.principal is not None,
                on_overrun,
                client.tenant,
                lambda: self._stalls.has_delayed(stream, connection.call.replied_at),
            )
            connection = RespConnection(
                self._services,
                self._transactions,
                client,
                pipeline,
                lambda: nursery.start_soon(self._pass_on, client, connection, stream),
            )
            connection.call.session = self._ports[kind].session_of(stream.remote)
            RUNNING.set(connection.call)
            self._answering[pipeline] = None
            try:
                problem = await self._answer(connection, pipeline)
            except OverrunError as overrun:
                problem = f"ERR {self._why_overrun()}"
                _drop_tracebacks(overrun)
            except (trio.BrokenResourceError, trio.ClosedResourceError) as lost:
                _drop_tracebacks(lost)
                if isinstance(lost, UntakenError):
                    self._note_end(client, "lost", str(lost))
                if not pipeline.is_open() and number not in self._outcomes:  # else the node ends it
                    await self._note_dropped(connection, pipeline, [])
                raise
            finally:
                self._lone.forget(stream)
                connection.call.fail("lost")  # if one is running
                self._services.reports.log.end(connection.call)
                connection.close()
                pipeline.close()
                del self._answering[pipeline]
                self._reply_if_drained()
            if problem and number not in self._outcomes:
                self._refused.record(problem, client.traced_as, FailureKind.DISCONNECT)
            if pipeline.is_reset:
                self._outcomes.setdefault(number, "lost")
            await pipeline.stop()
            await _end(stream, encoded(Problem(problem)) if problem else b"")
            nursery.cancel_scope.cancel("the connection ends")

    async def _note_dropped(
        self, connection: RespConnection, pipeline: PipelineStream, parsed: list[Sequence[bytes]]
    ) -> None:
        """Report what a client has left behind: waiting commands, these, and unparsed ones."""
        data, read_bytes = b"", 0
        while read_bytes <= DROPPED_BYTES_MAX:
            more = connection.parser.feed(data)
            parsed += more.commands
            data = b"" if more.has_more else pipeline.receive_now()
            if more.problem or not (more.has_more or data):
                break
            read_bytes += len(data)
            await trio.lowlevel.checkpoint()
        reports = self._services.reports
        reports.refusals.note_dropped(connection.call.client, [*connection.unexecuted(), *parsed])
        if parsed:  # the others are part of the running call
            reports.log.record_dropped(connection.call, parsed)

    def _why_overrun(self) -> str:
        return (
            f"more than {max(self._room.size_bytes, 0)} bytes of commands wait for clients that "
            "read no answers: the rest of this pipeline is not executed; send shorter ones, or "
            "raise --resp-request-max and --client-memory-max"
        )

    def _note_end(self, client: RespClient, outcome: str, why: str) -> None:
        """Count and log that this node ends a connection."""
        self._outcomes[client.number] = outcome
        if outcome != "given_up":  # then the client has left by itself
            self._refused.record(why, client.traced_as, FailureKind.DISCONNECT)
        text = f"resp: connection of {client.remote} ended: {why}"
        self._log.say(outcome, text, peer=client.remote)

    def _kill(self, client: RespClient) -> None:
        """Close a connection. Commands that have begun go on."""
        _, stream = self._clients.pop(client.number)
        self._note_end(client, "killed", "another client has sent CLIENT KILL")
        self._lone.forget(stream)
        self._lone.dismiss(stream)
        stream.close()

    async def _pass_on(
        self, client: RespClient, connection: RespConnection, stream: RespStream
    ) -> None:
        """Send messages of channels; a client that cannot get all of them is cut off."""
        why = await connection.subscriptions.pass_on()
        if why != LEFT:
            self._note_end(client, "cut_off", why)
            stream.close()

    async def _answer(self, connection: RespConnection, pipeline: PipelineStream) -> str:
        """Answer commands until the connection has to end; returns the error to send, if any."""
        client = connection.call.client
        parser = connection.parser
        problem = ""
        is_first = True
        turns = PipelineTurns(self._services.access_control.turns)
        while not problem and not client.is_leaving:
            if (
                is_first
                or pipeline.is_input_ended
                or parser.unfinished_bytes
                or not (self._can_poll and connection.is_plain and pipeline.is_idle)
            ):
                data = await self._receive(client, pipeline)
                may_be_tls = is_first and self._certificates is None  # later bytes may be a value
                if may_be_tls and data.startswith(_TLS_BEGINS):
                    self._refused.record(WITH_TLS.reason, client.remote)
                    break
                if not data:
                    break
                if len(data) == RECEIVE_BYTES:  # else the next read waits, and lets others run
                    await trio.lowlevel.checkpoint()
                is_first = False
                parsed = connection.feed(data, is_short=turns.is_crowded)
            else:
                left = await self._leave_to_lone(connection, pipeline)
                if left is None and not pipeline.held_bytes:
                    break
                data = b""
                # The connection was idle, so `fast_path` has served it, and left these.
                parsed = left or Parsed([])
            is_unfinished = bool(parser.unfinished_bytes)
            is_late = pipeline.is_held_up and (parsed.commands or is_unfinished)
            if is_late and await pipeline.has_closed(expects_more=is_unfinished):
                self._note_end(client, "given_up", "it has left while this node stalled")
                await self._note_dropped(connection, pipeline, [*parsed.commands])
                return GIVEN_UP
            if parsed.commands:
                await self._begin(client, turns, len(parsed.commands))
            problem = await self._execute(connection, pipeline, turns, parsed, len(data))
            if parser.unfinished_bytes >= KEPT_BYTES_MIN and not problem:
                problem = await self._finish(connection, pipeline, turns)
        return problem

    async def _begin(self, client: RespClient, turns: PipelineTurns, commands: int) -> None:
        """Wait for the first turn of a pipeline."""
        found_at = self._services.reports.log.now()
        await turns.begin(self._places.account_of(client.number))
        if client.principal is not None:
            node_turns = self._services.access_control.turns
            node_turns.note_begun(PORT, client, commands, found_at)

    async def _leave_to_lone(
        self, connection: RespConnection, pipeline: PipelineStream
    ) -> Parsed | None:
        """Wait until `fast_path` gives the connection back, and finish what it has begun.

        Returns the commands that are left; None if the client has closed, or the port stops.
        """
        self._open[number := connection.call.client.number] = pipeline.stream
        try:
            rest = await self._lone.serve(connection, pipeline)
        except trio.BrokenResourceError as lost:
            if not pipeline.has_more():
                raise
            _drop_tracebacks(lost)
            pipeline.is_reset = True  # the commands behind a lost answer are still executed
            await connection.answer()
            return Parsed([])
        finally:
            self._open[number] = None
        if rest.write is not None:
            await connection.finish(rest.parsed.commands, rest.write)
            rest.parsed = Parsed([])
        if rest.unsent or pipeline.has_unsent:
            await connection.writer.send(rest.unsent)
        await connection.writer.end_if_left(is_delayed=rest.is_slow)
        if rest.executed is not None:
            await connection.answer_executed(rest.parsed.commands, rest.executed)
            return Parsed([])
        if rest.read is not None:
            connection.reader.begun, rest.read = rest.read, None
            await connection.answer(rest.parsed.commands)
            return Parsed([])
        return None if rest.is_end else rest.parsed

    async def _execute(
        self,
        connection: RespConnection,
        pipeline: PipelineStream,
        turns: PipelineTurns,
        parsed: Parsed,
        size_bytes: int,
    ) -> str:
        """Execute what has arrived; returns why the connection has to end, or nothing.

        The parts of a pipeline that arrive meanwhile share its batches.
        """
        client = connection.call.client
        parser = connection.parser
        turns.count(parsed, size_bytes)
        while True:
            if parsed.commands:
                await connection.take(parsed.commands)
            if parsed.problem or client.is_leaving:
                break
            data = b""
            if not parsed.has_more:
                unfinished_bytes = parser.unfinished_bytes
                may_go_on = unfinished_bytes or len(parsed.commands) >= LONG_COMMANDS
                if may_go_on and unfinished_bytes < KEPT_BYTES_MIN and pipeline.has_more():
                    data = b"" if connection.writer.has_stalled() else pipeline.receive_now()
                if not data:
                    break
            if turns.is_used_up and turns.is_crowded:
                await connection.execute_taken()
            await turns.go_on(self._places.account_of(client.number))
            parsed = connection.feed(data, is_short=turns.is_crowded)
            turns.count(parsed, len(data))
        await connection.answer()
        return parsed.problem

    async def _receive(self, client: RespClient, pipeline: PipelineStream) -> bytes:
        """Wait for commands.

        Returns no bytes if the client has closed the connection or has not authenticated in time,
        or if this actor stops.
        """
        self._open[client.number] = pipeline.stream
        try:
            if client.principal is not None:
                return await pipeline.receive_some()
            with trio.move_on_at(client.entered_at + UNKNOWN_S):
                return await pipeline.receive_some()
        finally:
            self._open[client.number] = None
        return b""

    async def _finish(
        self, connection: RespConnection, pipeline: PipelineStream, turns: PipelineTurns
    ) -> str:
        """Receive the rest of a large command, while the node has room for it.

        Returns why the connection has to end, or nothing.

        Raises:
            trio.BrokenResourceError: it has lost its room while commands were executed.
        """
        kept = self._services.access_control.kept
        tenant = connection.call.client.tenant()
        parser = connection.parser
        problem = ""
        is_executing = is_closed = False

        def on_loss(keeping: trio.CancelScope) -> None:
            nonlocal is_closed
            if is_executing:  # a write must not be cancelled half way; it ends at the next send
                is_closed = True
                pipeline.stream.close()
            else:
                keeping.cancel()

        while not problem and (size_bytes := parser.unfinished_bytes) >= KEPT_BYTES_MIN:
            async with kept.keeping(tenant, size_bytes, on_loss) as keeping:
                while not problem and 0 < parser.unfinished_bytes <= size_bytes:
                    data = b""
                    with trio.move_on_after(REST_WITHIN_S):
                        data = await pipeline.receive_some()
                    if not data and pipeline.is_input_ended:
                        return ""
                    if not data:
                        return "ERR Protocol error: the rest of a command did not arrive"
                    is_executing = True
                    parsed = connection.feed(data)
                    problem = await self._execute(connection, pipeline, turns, parsed, len(data))
                    is_executing = False
                    if is_closed:
                        raise UntakenError(
                            "other clients needed the memory held by a large command"
                        )
                    await turns.go_on(self._places.account_of(connection.call.client.number))
            if keeping.cancelled_caught:
                return "TRYAGAIN a large command took too long, and other clients needed the memory"
        return problem


def _drop_tracebacks(error: BaseException) -> None:
    """Free the answers that the tracebacks of an error and of its causes refer to.

    The node's budget counts them as free by now. But the error of a connection ends up in a cycle,
    and a collection may come only after other clients have taken that room again.
    """
    link: BaseException | None = error
    while link is not None:
        link.__traceback__ = None
        link = link.__context__


async def _close_after(seconds: float, stream: RespStream) -> None:
    """Close a connection later. Commands that have begun go on."""
    await trio.sleep(seconds)
    stream.close()


async def _end(stream: RespStream, last_words: bytes = b"") -> None:
    """Close a connection so that the client can read the last answer."""
    with trio.move_on_after(LINGER_S), suppress(trio.BrokenResourceError):
        await stream.send_all(last_words)
        await stream.linger()
    stream.close()


def _parser_of_first_bytes(services: Services) -> RequestParser:
    """Return a parser with the limits of a client that has authenticated."""
    parser = RequestParser(services.value_max, services.request_max)
    parser.is_known = True
    return parser
