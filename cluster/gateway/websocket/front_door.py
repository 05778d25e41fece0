"""The front door: the websocket port for peers and clients.

One actor listens. After the handshake, each connection is read by its own task (`readers`). A
client's requests go to the replicator as one batch per turn, and a peer's messages are routed to
their target actors. A reader never waits for a mailbox: if the replicator's is full, it refuses the
requests at once. A protocol violation closes only the offending connection, and the reason is
logged and sent to the other side.

Each client has a session actor (`client_writer`) that sends its replies. Incoming peer connections
are receive-only: this node sends on its own outgoing connection (`services.peers.link`).
"""

import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, TypeAlias, assert_never

import attrs
import trio

from actors import (
    Behaviour,
    ChildSpec,
    Context,
    MailboxSpec,
    Outcome,
    Overflow,
    Ref,
    Reply,
    Restart,
)
from cluster.client.drivers.access import ClientAccess
from cluster.core.membership.tickets import LastTickets
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.owners.peer_journals import JournalClaim, JournalVerdict
from cluster.core.ring.cluster_ids import SEEDS_MAX, are_strangers, merged
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.scheduling.usage import InFlight
from cluster.core.telemetry.client_failures import FailureKind
from cluster.core.telemetry.metrics import Counter
from cluster.environment import Environment
from cluster.errors import ClusterError, ConnectionLost
from cluster.gateway.access.access_control import AccessControl, Principal
from cluster.gateway.access.client_slots import ClientSlots
from cluster.gateway.request_gate import RequestGate
from cluster.gateway.scheduling.turns import CLIENTS_FULL
from cluster.gateway.websocket.call_reports import CallReports, ClientAddresses
from cluster.gateway.websocket.client_writer import (
    REPLIES_BYTES,
    ClientWriter,
    HangUp,
    ToClientWriter,
    UnreadReplies,
    weigh,
)
from cluster.gateway.websocket.connected_principals import ConnectedPrincipals
from cluster.gateway.websocket.cut_off_clients import CutOffClients
from cluster.gateway.websocket.graceful_close import GracefulClose
from cluster.gateway.websocket.lease_keeper import LEASES_KEPT
from cluster.gateway.websocket.metrics import FrontDoorMetrics
from cluster.gateway.websocket.readers import ClientReader, PeerReader, ReaderContext, may_follow
from cluster.gateway.websocket.request_samples import RequestSamples
from cluster.net.compressed_connection import compressed
from cluster.net.handshake import HANDSHAKE_TIMEOUT_S, Ask, Seal, accept_handshake, dial_handshake
from cluster.net.interface import AcceptedConnection, Connection, Keep
from cluster.net.websocket.pending_handshakes import PendingHandshakes
from cluster.services.call_records import RefusedConnections
from cluster.services.decisions import DecisionSums, SumsDue
from cluster.services.inboxes import ToFrontDoor
from cluster.services.messages.front_door import (
    BootProven,
    Bound,
    ConnectedClient,
    DisconnectClients,
    Drain,
    GetClientAddresses,
    GetClients,
    GetHotKeys,
    KeysUsed,
    PeerConnection,
    RootsChanged,
    ShakinessChanged,
)
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.replicator import BootsKnown, tell_gone
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext
from cluster.services.peers.liveness import ProgressReporter
from cluster.services.subscriptions import FollowedPeers, FollowedRing
from cluster.wire.codec import Codec
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import (
    ROLE_CLIENT,
    Hello,
    LocalNode,
    Reject,
    Welcome,
    client_hello,
    clone_refusal,
    judge,
)

REPLIES_MAX: Final = 4096
"""Maximum number of queued reply batches per client. A client that exceeds it is disconnected."""

SESSION_MAILBOX: Final = MailboxSpec(
    capacity=REPLIES_MAX, overflow=Overflow.REJECT, weigh=weigh, weight_max=REPLIES_BYTES
)

CLIENTS_MAX: Final = 10_000

PENDING_HANDSHAKES_MAX: Final = 256
"""Maximum number of open connections that have not authenticated yet."""

RING_LATE_S: Final = 0.25
"""Extra time that clients wait for a node's first ring, beyond `ring_within_s`."""

CONNECTION_BITS: Final = 40
"""Width of a connection number. The higher bits hold the front door's incarnation."""


AnswerTo: TypeAlias = Callable[[Principal, str, Mapping[str, Any], float], Awaitable[Any]]
"""Answers a control request, given its principal, topic, arguments and timeout in seconds."""

CHECK_MIN_S: Final = 1.0
CHECK_MAX_S: Final = 0.6 * HANDSHAKE_TIMEOUT_S
"""Bounds on the timeout of `still_runs`, which is twice the probe timeout: the check takes up to
five round trips, and the new node waits only so long for its `Welcome`."""


async def still_runs(
    known: PeerConnection, environment: Environment, options: "FrontDoorOptions", token: str | None
) -> bool:
    """Whether the same boot of a node still answers at its address.

    An open connection proves nothing: if the machine vanished, it was never closed.

    Args:
        known: that boot's connection to this node.
        environment: provides the network.
        options: the frame limits and the probe timeout.
        token: the token that nodes use to authenticate as clients.
    """
    found = await _welcome_at(known.address, known.boot, environment, options, token)
    return found is not None and (found.node_id, found.boot) == (known.node_id, known.boot)


async def _welcome_at(
    address: str,
    session: int,
    environment: Environment,
    options: "FrontDoorOptions",
    token: str | None,
) -> Welcome | None:
    """Return how the node at an address describes itself; None if none answers in time."""
    dial = environment.transport.dial
    timeout_s = min(max(CHECK_MIN_S, 2 * options.probe_timeout_s), CHECK_MAX_S)
    with trio.move_on_after(timeout_s):
        try:
            async with dial(address, timeout_s=timeout_s) as connection:
                # Dial as a client. Nothing is requested, so the session has no effect.
                return await dial_handshake(
                    connection,
                    client_hello(session),
                    Codec("msgpack", options.limits),
                    credential=ClientAccess(token=token).credential(environment.entropy),
                )
        except ClusterError:
            return None
    return None


@attrs.frozen(kw_only=True)
class FrontDoorOptions:
    """Options of the front door.

    Attributes:
        bind: returns the `host:port` to listen on. After a restart, this is the port bound before.
        local: describes this node in handshakes, given the bound address.
        limits: frame limits for decoding.
        access_control: authenticates connections and checks permissions.
        gate: passes client requests to the replicator.
        answer: answers control requests.
        on_bound: called with the bound address.
        known_boots: used to refuse nodes with an outdated journal. Survives an actor crash.
        tickets: the client session tickets. They survive an actor crash, as the reply cache does.
        has_saved_ring: whether the node started with a ring loaded from disk.
        clients_max: maximum number of connected clients. Further ones are refused in the handshake,
            so that peers can always connect.
        ring_within_s: the expected time until a starting node has a ring. Clients that connect
            earlier wait for it. If 0, they are accepted at once and told that there is no ring.
        probe_timeout_s: the failure detector's timeout, which operators raise on slow networks.
    """

    bind: Callable[[], str]
    local: Callable[[str], LocalNode]
    limits: FrameLimits
    access_control: AccessControl
    gate: RequestGate
    answer: AnswerTo
    on_bound: Callable[[str], None]
    known_boots: KnownBoots = attrs.field(factory=KnownBoots)
    tickets: LastTickets = attrs.field(factory=LastTickets)
    has_saved_ring: bool = False
    clients_max: int = CLIENTS_MAX
    ring_within_s: float = 0.0
    probe_timeout_s: float = 0.0


@attrs.frozen
class _Listening:
    address: str


@attrs.frozen
class _ListeningEnded:
    outcome: Outcome[None]


FrontDoorMessage: TypeAlias = ToFrontDoor | _Listening | _ListeningEnded | SumsDue
_Context: TypeAlias = Context[FrontDoorMessage]


class FrontDoor(Behaviour[FrontDoorMessage]):
    """The actor that accepts peers and clients on the websocket port."""

    def __init__(self, node: NodeContext, options: FrontDoorOptions) -> None:
        self._node: Final = node
        self._refused: Final = RefusedConnections(node, "front_door")
        self._options: Final = options
        self._local: LocalNode | None = None
        self._distant: list[str] = []
        self._decisions: Final = DecisionSums(node.trace)
        self._ring: Final = FollowedRing()
        self._peers: Final = FollowedPeers(node.trace)
        node.registry.gauge(*LEASES_KEPT).follow(lambda: 0)  # until the lease keeper starts
        self._reader_context: Final = ReaderContext(
            node,
            node.refs.replicator,
            options.gate,
            options.access_control,
            node.registry.counter(*CLIENTS_FULL).labels(),
            RequestSamples(node),
            CallReports(node, self._decisions),
            CutOffClients(node, self._decisions),
            self._ring,
            self._peers,
            tickets=options.tickets,
        )
        self._connected: Final[dict[int, tuple[Principal, InFlight, float]]] = {}
        """Each client's principal, requests in flight and connect time, by connection number."""
        self._addresses: Final = ClientAddresses()
        self._bound: Final = trio.Event()
        self._failure: OSError | None = None
        self._has_ring: Final = trio.Event()
        self._ring_by = -math.inf
        """The deadline for clients that wait for the first ring."""
        self._peer_sessions: dict[int, PeerConnection] = {}
        self._peer_hellos: Final[dict[int, Hello]] = {}
        self._peer_scopes: dict[int, trio.CancelScope] = {}
        self._clients: Final = GracefulClose()
        self._metrics: Final = FrontDoorMetrics(
            node.registry,
            node.environment.transport,
            open_clients=lambda: len(self._clients),
            open_peers=lambda: len(self._peer_sessions),
        )
        self._principals: Final = ConnectedPrincipals(
            options.access_control, self._metrics.refused, self._clients.end
        )
        self._client_slots: Final = ClientSlots(
            node.node_id, options.clients_max, options.access_control.usages
        )
        self._pending_handshakes: Final = PendingHandshakes(PENDING_HANDSHAKES_MAX)
        self._boots: dict[str, int] = {}
        self._accepted = 0

    async def started(self, ctx: _Context) -> None:
        """Listen; ask the ring keeper and the peers actor to publish their state again."""
        self._ring.subscribe(ctx, self._node)
        self._peers.subscribe(ctx, self._node)
        self._options.gate.has_peers = False
        ctx.start_task(self._principals.follow_rules, name="rules")
        ctx.start_task(self._listen, ctx, then=_ListeningEnded, name="listen")
        await self._bound.wait()
        if self._failure is not None:
            raise self._failure

    def receive(self, ctx: _Context, message: FrontDoorMessage) -> None:
        """Handle ring and peer changes, status queries and shutdown requests."""
        reader_context = self._reader_context
        match message:
            case RingChanged():
                self._ring.use(message.view)
                self._has_ring.set()
            case PeerUp():
                self._peers.add(message)
                self._options.gate.has_peers = True
                self._note_boot(message.node_id, message.boot)
            case PeerDown() | PeersReset():
                self._peers.remove(message)
                self._options.gate.has_peers = bool(self._peers.up)
            case RootsChanged():
                reader_context.cluster_ids = merged(reader_context.cluster_ids, message.cluster_ids)
            case ShakinessChanged():
                self._distant = sorted(message.distant)
                self._options.access_control.turns.set_health(
                    is_degraded=message.is_degraded,
                    is_distant=self._node.node_id in message.distant,
                )
            case BootsKnown():
                self._on_journals_known(message)
            case _Listening():
                self._on_listening(ctx, message.address)
            case Republish():
                self._tell_again(message.to)
            case _ListeningEnded():
                message.outcome.unwrap()
            case Drain():
                self._reader_context.draining = True
                ctx.answer(message, None)
            case DisconnectClients():
                ctx.start_task(
                    self._disconnect_clients, ctx.answer_later(message), message.idle, name="part"
                )
            case GetHotKeys():
                ctx.answer(message, self._reader_context.samples.keys.top(ctx.now(), message.limit))
            case KeysUsed():
                hot_keys = self._reader_context.samples.keys
                hot_keys.note(message.keys, ctx.now(), 1, is_write=message.is_write)
            case GetClients():
                ctx.answer(message, self._connected_clients(ctx.now()))
            case GetClientAddresses():
                ctx.answer(message, self._addresses.of_chains(message.chains))
            case SumsDue():
                self._decisions.on_due(ctx)
            case _:
                assert_never(message)

    # ------------------------------------------------------------------ listening

    async def _listen(self, ctx: _Context) -> None:
        transport = self._node.environment.transport
        transport.turned_away.on_refused = self._refused.record
        async with trio.open_nursery() as nursery:
            try:
                handle = partial(self._handle, ctx)
                address = await nursery.start(transport.serve, self._options.bind(), handle)
            except OSError as error:
                self._failure = error
            else:
                ctx.ref.tell_control(_Listening(address))
            self._bound.set()

    def _on_listening(self, ctx: _Context, address: str) -> None:
        self._local = self._options.local(address)
        if self._options.ring_within_s:
            self._ring_by = ctx.now() + self._options.ring_within_s + RING_LATE_S
        bound = Bound(self._local.address)
        self._node.refs.ring_keeper.tell_control(bound)
        self._node.refs.peers.tell_control(bound)
        self._options.on_bound(address)

    def _tell_again(self, to: Ref[Bound]) -> None:
        """Resend the bound address to an actor. `peers` also gets cluster ids and connections."""
        if self._local is None:
            return
        to.tell_control(Bound(self._local.address))
        peers = self._node.refs.peers
        if to is peers:
            self._tell_cluster_ids()
            for session in self._peer_sessions.values():
                peers.tell_control(session)

    def _tell_cluster_ids(self) -> None:
        assert self._local is not None, "the node listens"
        changed = RootsChanged(self._local.address, self._reader_context.cluster_ids)
        self._node.refs.peers.tell_control(changed)

    # ------------------------------------------------------------------ connections

    async def _handle(self, ctx: _Context, accepted: AcceptedConnection) -> None:
        """Serve one accepted connection until it ends."""
        # Assign the number before the handshake, so that a client's newest connection has the
        # highest one: a client redials only after abandoning its previous connection.
        self._accepted += 1
        number = self._accepted
        try:
            hello, answer, codec = await self._shake_hands(accepted, number)
            limit = self._options.limits.frame_bytes_max
            connection = compressed(accepted, answer.compression, limit)
            if hello.role == ROLE_CLIENT:
                accepted.keep = self._keep(number)
                client = self._client(ctx, connection, codec, hello, answer, number, accepted)
                with client as (session, reader):
                    with self._clients.reading(number, reader):
                        await reader.run()
                    if reason := reader.invalid_reason:
                        self._refused.record(reason, accepted.remote, FailureKind.DISCONNECT)
                    is_exact = not self._principals.may_get_older_answers(number)
                    await self._clients.close_connection(
                        session, connection, reader, is_exact=is_exact
                    )
            else:
                with self._peer(connection, codec, hello, number) as reader:
                    await reader.run()
        finally:
            self._client_slots.leave(number)
            self._principals.gone(number)

    async def _shake_hands(
        self, connection: AcceptedConnection, number: int
    ) -> tuple[Hello, Welcome, Codec]:
        """Authenticate a connection and answer its `Hello`. Newer connections may evict it."""
        pending = self._pending_handshakes.enter(connection.remote)
        admit = self._principals.admitting(connection, number)

        async def admitted(hello: Hello, ask: Ask) -> Seal | Reject:
            seal = await admit(hello, ask)
            if not isinstance(seal, Reject):
                self._pending_handshakes.leave(pending)
            elif hello.role == ROLE_CLIENT:
                self._refused.record(seal.reason, connection.remote, FailureKind.LOGIN)
            return seal

        def judged(hello: Hello) -> Welcome | Reject:
            answer = self._answer(hello, number)
            if isinstance(answer, Reject):
                self._metrics.refused(hello)
                if hello.role == ROLE_CLIENT and not self._clients.is_closed:
                    self._refused.record(answer.reason, connection.remote)
            return answer

        try:
            with pending.scope:
                return await accept_handshake(
                    connection, judged, self._options.limits, admit=admitted, doubt=self._check
                )
        except ConnectionLost:
            self._metrics.silent.value += 1
            raise
        finally:
            self._pending_handshakes.leave(pending)
        self._metrics.silent.value += 1
        raise ConnectionLost(
            f"closed {connection.remote} during the handshake: its slot was needed for other "
            "connections"
        )

    def _answer(self, hello: Hello, number: int) -> Welcome | Reject:
        """Accept or reject a client or peer. An accepted client occupies a slot."""
        if self._local is None:
            return Reject("the node is starting: try again")
        if hello.role == ROLE_CLIENT and self._clients.is_closed:
            return Reject("the node is stopping: try another one")
        reader_context = self._reader_context
        view = self._ring.view
        ring_on_wire = None if view is None else list(view.as_wire())
        is_alone = view is None or [each.id for each in view.everyone()] == [self._node.node_id]
        known_boot = max(self._boots.get(hello.id, 0), self._options.known_boots.latest(hello.id))
        answer = judge(
            hello,
            self._local,
            ring_on_wire,
            known_boot,
            self._journal_refusal(hello),
            stops=reader_context.draining,
            cluster_ids=reader_context.cluster_ids_told,
            is_new=is_alone and not self._options.has_saved_ring,
        )
        if isinstance(answer, Reject):
            namesake = self._other_boot(hello.id, hello.boot) if answer.known_boot else None
            return answer if namesake is None else attrs.evolve(answer, namesake=namesake.address)
        if hello.role == ROLE_CLIENT:
            refusal = self._client_slots.take(number, self._principals[number])
            welcome = attrs.evolve(
                answer,
                ticket_before=self._options.tickets.get(hello.boot),
                health_flags=self._options.access_control.turns.health_flags(),
                distant=self._distant,
            )
            return welcome if refusal is None else Reject(refusal, is_full=True)
        return answer

    def _journal_refusal(self, hello: Hello) -> int:
        """Return the `Reject.known_boot` that refuses a peer's journal; 0 if it is accepted."""
        claim = _claim_of(hello)
        match self._options.known_boots.journals.judge(hello.id, hello.boot, claim):
            case JournalVerdict.OUTDATED:
                return claim.position.boot
            case JournalVerdict.ROLLED_BACK:
                return hello.boot
            case JournalVerdict.CURRENT:
                return 0

    def _on_journals_known(self, news: BootsKnown) -> None:
        """Record journal positions, and disconnect peers whose journals now prove outdated."""
        self._options.known_boots.restore(news.boots)
        self._options.known_boots.journals.merge(
            news.reached, news.floors, news.legacy, news.compared
        )
        raised = {node for node, _, _ in news.floors}
        for number, hello in self._peer_hellos.items():
            if hello.id in raised and self._journal_refusal(hello):
                self._peer_scopes[number].cancel("its journal is outdated")

    def _other_boot(self, node_id: str, boot: int) -> PeerConnection | None:
        """Return the connection from a different boot of the same node id, if any."""
        for up in self._peer_sessions.values():
            if up.node_id == node_id and up.boot != boot:
                return up
        return None

    async def _check(self, hello: Hello) -> Reject | None:
        """Delay a client until this node has a ring, and refuse a node whose id is taken."""
        if hello.role != ROLE_CLIENT:
            return await self._refuse_duplicate_id(hello)
        with trio.move_on_at(self._ring_by):
            await self._has_ring.wait()
        return None

    async def _refuse_duplicate_id(self, hello: Hello) -> Reject | None:
        """Refuse a node if its id is taken, or if it is a stranger and one of its peers' ids is.

        The running node holds data, and would lose its vote once the new boot is known.
        """
        own, node = self._local, self._node
        assert own is not None, "`_answer` has accepted the node"
        taken: dict[str, str] = {}  # the addresses of the nodes that have these ids here

        async def check_id(node_id: str, boot: int) -> None:
            if node_id == own.node_id and boot != own.boot:
                taken[node_id] = own.address
            elif (other := self._other_boot(node_id, boot)) and await self._still_runs(other):
                taken[node_id] = other.address

        async def check_seed(seed: str) -> None:
            found = await _welcome_at(seed, own.boot, node.environment, self._options, node.token())
            if found is not None and found.cluster == own.cluster:
                await check_id(found.node_id, found.boot)

        if are_strangers(hello.roots, self._reader_context.cluster_ids_told):
            async with trio.open_nursery() as nursery:
                for node_id, boot in ((hello.id, hello.boot), *hello.connected):
                    nursery.start_soon(check_id, node_id, boot)
                for seed in self._foreign_seeds(hello):
                    nursery.start_soon(check_seed, seed)
        else:
            await check_id(hello.id, hello.boot)
        if not taken:
            return None
        self._metrics.refused(hello)
        if doubled := taken.keys() - {hello.id}:
            return clone_refusal(own, min(doubled))
        return Reject(
            f"node id {hello.id} is taken by the node at {taken[hello.id]}, which is running: stop "
            "one of the two, or give it another --node-id",
            namesake=taken[hello.id],
        )

    def _foreign_seeds(self, hello: Hello) -> list[str]:
        """Return the seeds of a returning member that are not addresses in this node's ring.

        A clone dials all its seeds at once, so it may not be connected to the other copies yet.
        """
        view = self._ring.view
        if view is None or view.member(hello.id) is None:
            return []
        known = {hello.address, *(each.address for each in view.everyone())}
        return [seed for seed in hello.seeds if seed not in known][:SEEDS_MAX]

    async def _still_runs(self, other: PeerConnection) -> bool:
        node = self._node
        return await still_runs(other, node.environment, self._options, node.token())

    def _note_boot(self, node_id: str, boot: int) -> None:
        """Remember a peer's highest boot. Only the most recently seen peers are kept."""
        self._boots[node_id] = max(boot, self._boots.pop(node_id, 0))
        if len(self._boots) > MEMBERS_MAX:
            del self._boots[next(iter(self._boots))]

    @contextmanager
    def _client(
        self,
        ctx: _Context,
        connection: Connection,
        codec: Codec,
        hello: Hello,
        welcome: Welcome,
        number: int,
        accepted: AcceptedConnection,
    ) -> Iterator[tuple[Ref[ToClientWriter], ClientReader]]:
        """Provide the session and the reader of a client while its connection is served."""
        principal, flight = self._principals[number], self._client_slots[number]
        keep = self._keep(number)  # look up now: the writer may start after the connection ends
        unread = UnreadReplies(self._options.access_control.kept, principal.tenant)
        session: Ref[ToClientWriter] = ctx.start_child(
            ChildSpec(
                f"session-{number}",
                lambda: ClientWriter(
                    connection,
                    codec,
                    self._node.environment,
                    self._metrics.clients,
                    partial(self._options.answer, principal),
                    on_cut_off=partial(_note_cut_off, self._node, self._metrics.cut_off, principal),
                    may_follow=partial(may_follow, principal),
                    health_flags=self._options.access_control.turns.health_flags,
                    flight=flight,
                    keep=keep,
                    unread=unread,
                ),
                restart=Restart.TEMPORARY,
                mailbox=attrs.evolve(SESSION_MAILBOX, weigh=unread.weigh),
            )
        )
        reader_context = self._reader_context
        self._connected[number] = principal, flight, ctx.now()
        self._addresses.connected(number, hello.boot, principal.remote)
        # Unlike `number`, this keeps growing when the front door is restarted.
        unique_number = (ctx.incarnation << CONNECTION_BITS) + number
        reader = ClientReader(
            ctx,
            reader_context,
            connection,
            codec,
            hello.boot,
            unique_number,
            session,
            self._metrics.clients,
            principal,
            flight,
            welcome.ticket_before,
            accepted.read_ahead,
        )
        try:
            yield session, reader
        finally:
            del self._connected[number]
            has_asked = reader.heard_at > -math.inf
            self._addresses.left(number, has_asked=has_asked)
            reader_context.cut_off.left(unique_number)
            unread.close()
            self._clients.connection_ended(number)
            session.tell_control(HangUp())
            # A client that finds its session in use leaves at once. That must not end the session.
            if has_asked:
                tell_gone(self._node.refs.replicator, hello.boot, unique_number)

    def _connected_clients(self, now: float) -> list[ConnectedClient]:
        return [
            ConnectedClient(principal.remote, principal.name, now - since, flight.requests)
            for principal, flight, since in reversed(self._connected.values())
        ]

    def _keep(self, number: int) -> Keep:
        """Return the function that reserves memory for this client from the shared budget."""
        return partial(self._options.access_control.kept.keeping, self._principals[number].tenant)

    async def _disconnect_clients(self, reply: Reply[None], idle: bool) -> None:
        await self._clients.close_all(self._reader_context, idle=idle)
        reply.send(None)

    @contextmanager
    def _peer(
        self, connection: Connection, codec: Codec, hello: Hello, number: int
    ) -> Iterator[PeerReader]:
        """Provide a peer's reader while its connection is served.

        On entry, announce the peer's boot, cluster ids and connection to the other actors, and
        close connections from its older boots. On exit, report it down unless it is still
        connected.
        """
        reader_context = self._reader_context
        self._note_boot(hello.id, hello.boot)
        cluster_ids = merged(reader_context.cluster_ids, (*hello.roots, hello.boot))
        if cluster_ids != reader_context.cluster_ids:
            reader_context.cluster_ids = cluster_ids
            self._tell_cluster_ids()
        if _claim_of(hello).is_whole:
            # A node that starts without a journal proves that all its earlier journals are stale.
            proven = max(hello.journal_boots, default=hello.boot)
            is_empty = not hello.journal_boots
            self._options.known_boots.note_proven(hello.id, proven, began_empty=is_empty)
            reader_context.replicator.tell_control(BootProven(hello.id, proven, is_empty))
        up = PeerConnection(
            hello.id, hello.boot, hello.address, up=True, runs_detector=hello.runs_detector
        )
        self._peer_sessions[number], self._peer_hellos[number] = up, hello
        self._node.refs.peers.tell_control(up)
        scope = self._peer_scopes[number] = trio.CancelScope()
        self._end_older(hello)
        connection.watch(ProgressReporter(self._node, hello.id))
        try:
            with scope:
                yield PeerReader(
                    reader_context, connection, codec, hello.id, hello.boot, self._metrics.peers
                )
        except ConnectionLost as lost:
            self._node.log("info", f"the connection from {hello.id} ended: {lost}", peer=hello.id)
            raise
        finally:
            del self._peer_sessions[number], self._peer_scopes[number], self._peer_hellos[number]
            if up not in self._peer_sessions.values():
                self._node.refs.peers.tell_control(attrs.evolve(up, up=False))

    def _end_older(self, hello: Hello) -> None:
        """End the connections of older boots. A node that still runs dials again and is refused."""
        for number, up in self._peer_sessions.items():
            if up.node_id == hello.id and up.boot < hello.boot:
                self._peer_scopes[number].cancel("a later boot of this node is connected")


def _claim_of(hello: Hello) -> JournalClaim:
    ends_ms = dict(zip(hello.journal_boots, hello.journal_ends_ms, strict=False))
    return JournalClaim.from_wire(ends_ms, hello.journal_position)


def _note_cut_off(
    node: NodeContext, count: Counter, principal: Principal, remote: str, reason: str
) -> None:
    count.value += 1
    node.client_failures.add(FailureKind.DISCONNECT, "front_door", reason, principal.traced_as)
    node.log("warning", f"client {remote} was disconnected: {reason}", peer=remote)
