"""The state that the parts of the coordinator share: identity, clock, table, routes, output.

Output is gathered until the caller takes it: one list of messages per node and one list of replies
per session. So everything that one batch of mail causes is sent as one batch.
"""

from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Final, Protocol, TypeAlias

import attrs

from cluster.core.commands import KeyCommands
from cluster.core.messages.operations import (
    ClientReply,
    ReplicaReply,
    ReplicaRequest,
    Uncounted,
)
from cluster.core.messages.paxos import RegisterReply, RegisterRequest
from cluster.core.owners.calm import Calm
from cluster.core.owners.release_0_2 import OldPeers
from cluster.core.owners.routes import Route, Routes
from cluster.core.replicator.replication.request import GET, PendingRequest
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import HybridClock, hlc_of
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.promises import Promises
from cluster.core.storage.record import is_lease, value_stamp_of
from cluster.core.storage.table import RecordTable
from cluster.core.values import ITEM_BYTES, BootId, NodeId, Stamp

NodeRequest: TypeAlias = ReplicaRequest | RegisterRequest
"""A message from a coordinator to owners."""

NodeReply: TypeAlias = ReplicaReply | RegisterReply
"""The answer of an owner."""


IDLE_AFTER_S: Final = 1.0
"""After this time without clients, background work need not leave room for them."""

HELD_S: Final = 0.01
"""Longest time for which a message waits for others to the same node; see `hold`."""

VERSION_BYTES: Final = 32
"""Size assumed for the version that is sent with each key of a read."""


@attrs.frozen
class Settings:
    """The part of the node's configuration that the coordinator needs.

    Attributes:
        node_id: this node.
        boot: the boot of this node.
        value_max: longest new value of a client, in bytes; held values may be longer.
        requests_max: most client requests that may be pending; further ones fail as `OVERLOADED`.
        round_bytes_max: most bytes of keys and records in one round, at most half a frame. Larger
            batches are split; only a single key may exceed it.
        timeout_max_s: longest time until the deadline of a client's request.
        reply_bytes_max: most bytes of records in one reply to a node, at most half a frame.
        client_reply_bytes_max: the same for a client. A single record may exceed either.
        memory_max: most bytes that records may take, see `MemoryLimit`; 0: there is no limit.
        evicts: whether the node evicts records when that limit is reached.
        resend_first_s: pause before the first resend.
        hedging: whether a read asks one more owner when those it has asked take long.
        hedge_max_s: longest time before such a hedge.
        read_repair: whether owners that a read finds behind are repaired in the background.
        repair_keys: most keys in one batch of such repairs.
        clock_doubt: says why this node should not use its clock yet; empty: it may.
        commands: executes the commands of Redis; None: they are refused.
    """

    node_id: NodeId
    boot: BootId
    value_max: int = 1 << 20
    requests_max: int = 20_000
    round_bytes_max: int = 1 << 20
    timeout_max_s: float = 60.0
    reply_bytes_max: int = 1 << 21
    client_reply_bytes_max: int = attrs.Factory(lambda self: self.reply_bytes_max, takes_self=True)
    resend_first_s: float = 0.2
    hedging: bool = True
    hedge_max_s: float = 0.05
    read_repair: bool = True
    repair_keys: int = 200
    memory_max: int = 0
    evicts: bool = True
    clock_doubt: Callable[[], str] = lambda: ""
    commands: KeyCommands | None = None


@attrs.define
class Counters:
    """Events since the start; the names are those of the statistics.

    Attributes:
        requests: requests received.
        requests_repeated: retries of a write that the node already knew.
        requests_expired: requests that did not begin, since their deadline had passed.
        requests_overloaded: requests that did not begin, since too many were pending at the node or
            in flight for the client.
        requests_unavailable: requests that ended as `Unavailable`.
        requests_timed_out: requests that ended as `Timeout`.
        requests_refused: requests that did not begin, since their arguments were invalid.
        rounds: rounds started.
        restamps: keys written again with a higher stamp.
        writes_asked_first: keys whose write began by asking owners for their stamps, since an owner
            was away, recovering, refusing or being replaced.
        rereads: keys that were read again, since newer writes had replaced the record found.
        resends: messages sent again.
        writes_held: messages of small writes that waited for others to the same owner.
        write_backs: keys that a read wrote to a majority before it answered.
        read_repairs: keys that a read sent to other owners after it had answered.
        read_repairs_coalesced: read repairs that were merged with a waiting one.
        read_repairs_dropped: read repairs dropped because the peer was away or too many were
            waiting.
        read_hedges: additional owners asked because others were slow.
        read_hedges_won: hedges that answered first.
        read_hedges_refused: hedges that were not sent, since there had been too many.
        reads_timing: slow owners asked in addition, to see whether they are still slow.
        reads_apart: keys of mixed rounds that were read again, since their copies differed or an
            owner failed.
        acks_warming: acknowledgements without a vote, from copies that are being recovered.
        answers_late: answers of owners that came after the end, or twice.
        answers_void: answers that came from an earlier boot.
        answers_refused: answers that were refusals.
        answers_invalid: answers that made no sense.
        stamps_skewed: stamps of owners that were too far ahead.
        boots_refused: boots of other nodes, as named by a peer, that were too far ahead or one too
            many. The answers with them did not count.
        rounds_let_go: completed writes that were dropped while an owner was still behind, because
            it was unreachable or too many such writes were waiting.
        direct_writes: writes on the direct path.
        direct_reads: reads on the direct path that several owners get.
        direct_reads_at_one: those that only this owner gets.
        direct_refused: requests on the direct path that were refused.
        direct_taken_over: writes that a client had begun on the direct path, and this node
            continued.
        outcomes_forgotten: outcomes dropped from the reply cache before their client confirmed
            them.
        register_prepares: proposals that took two rounds of messages.
        register_prepares_refused: promises that this node refused because it has too many.
        register_promises_settled: attempts to clear promises that had been open for 65 s.
        register_successors: proposals that took one round.
        register_contended: proposals that took two rounds because another node had written the key
            in the last 10 s.
        register_accepts_late: keys that an owner received after the write, since the thrifty round
            had left it out.
        register_duels: proposals blocked by another node.
        register_unknown: proposals with an unknown outcome.
        register_upgrades: reads and writes of other levels that continued at `LINEARIZABLE`,
            because an owner holds a register's record or has promised one.
        register_adoptions: writes at `ONE` that met a register after their answer, and were then
            proposed to it.
        register_upkeep_dropped: background proposals that were dropped because there were too many.
        locks_above_ceiling: how often a lock was not accepted, because its token was above the
            ceiling on the disk.
    """

    requests: int = 0
    requests_repeated: int = 0
    requests_expired: int = 0
    requests_overloaded: int = 0
    requests_unavailable: int = 0
    requests_timed_out: int = 0
    requests_refused: int = 0
    rounds: int = 0
    restamps: int = 0
    writes_asked_first: int = 0
    rereads: int = 0
    resends: int = 0
    writes_held: int = 0
    write_backs: int = 0
    read_repairs: int = 0
    read_repairs_coalesced: int = 0
    read_repairs_dropped: int = 0
    read_hedges: int = 0
    read_hedges_won: int = 0
    read_hedges_refused: int = 0
    reads_timing: int = 0
    reads_apart: int = 0
    acks_warming: int = 0
    answers_late: int = 0
    answers_void: int = 0
    answers_refused: int = 0
    answers_invalid: int = 0
    stamps_skewed: int = 0
    boots_refused: int = 0
    rounds_let_go: int = 0
    direct_writes: int = 0
    direct_reads: int = 0
    direct_reads_at_one: int = 0
    direct_refused: int = 0
    direct_taken_over: int = 0
    outcomes_forgotten: int = 0
    register_prepares: int = 0
    register_prepares_refused: int = 0
    register_promises_settled: int = 0
    register_successors: int = 0
    register_contended: int = 0
    register_accepts_late: int = 0
    register_duels: int = 0
    register_unknown: int = 0
    register_upgrades: int = 0
    register_adoptions: int = 0
    register_upkeep_dropped: int = 0
    locks_above_ceiling: int = 0


@attrs.define
class UnackedWrites:
    """Completed writes that one owner has not acked: the keys, and the records as written."""

    keys: list[bytes] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    chains: list[int] = attrs.field(factory=list)
    """Of the requests that wrote them, as far as this node has coordinated these; for the trace."""


@attrs.define
class Effects:
    """The actions that the caller of the coordinator has to take now, besides sending replies."""

    sends: dict[NodeId, list[NodeRequest]] = attrs.field(factory=dict)
    """Messages per node."""
    finished: list[PendingRequest] = attrs.field(factory=list)
    """Requests that are answered now, for metrics and trace."""
    delivered: list[PendingRequest] = attrs.field(factory=list)
    """Background deliveries that have ended, successful or not."""
    missed: dict[NodeId, UnackedWrites] = attrs.field(factory=dict)
    """Completed writes that an owner has missed, by owner."""
    doubtful: list[bytes] = attrs.field(factory=list)
    """Keys of writes that ended without being done: their owners may differ."""
    contention: dict[int, float] = attrs.field(factory=dict)
    """Seconds that requests have just waited for others on their keys, by chain; for the trace."""


class Registers(Protocol):
    """Continues requests of other levels for keys of level LINEARIZABLE; see `paxos.intake`."""

    def continue_as_register(
        self, request: PendingRequest, index: int, record: bytes = b"", tried: Sequence[Stamp] = ()
    ) -> None:
        """Continue one key of a request, since an owner reports that the key is a register."""

    def propose_late_write(self, key: bytes, record: bytes, op: str) -> None:
        """Take a write at level ONE into the register that it met only after it was answered."""

    def check_replaced(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Adopt such writes that are held here and that these records are about to replace."""

    def clear_promise(self, key: bytes) -> bool:
        """Propose a key's record again to clear an abandoned promise; False: not now."""


class CoordinatorContext:
    """State shared by the write and the read half; see the module."""

    def __init__(
        self,
        settings: Settings,
        clock: HybridClock,
        table: RecordTable,
        new_id: Callable[[], int],
        memory_limit: MemoryLimit | None = None,
    ) -> None:
        self.settings: Final = settings
        self.clock: Final = clock
        self.table: Final = table
        self.promises: Final = Promises(table)
        self.routes: Final = Routes(settings.node_id)
        self.old_peers: Final = OldPeers(settings.node_id, table)
        self.new_id: Final = new_id
        self.registers: Registers
        self.counters: Final = Counters()
        self.memory_limit = memory_limit
        self.wall_ms = 0
        self.now = 0.0
        """Wall clock in milliseconds, and seconds on the node's clock, as the shell has read them
        for the current batch of mail."""
        self.ceiling: int | None = None
        """The ceiling on this node's disk: a clock reading that the tokens of locks must stay
        below. None if the disk needs none, or there is no disk."""
        self.is_disk_stuck = False
        """Whether the disk fails or hangs. Then no local copy of a reserved key votes in the rounds
        of this node, whose replies thus need not wait for that disk."""
        self.pending = 0
        """Client requests that are not answered yet."""
        self.asked_at = -inf
        """When this node last worked for a client, either its own or one of another node."""
        self.effects = Effects()
        """Output since the shell last took it, without the replies."""
        self._held: dict[NodeId, list[NodeRequest]] = {}
        self.held_until: float | None = None
        """When `send_held` is due; None if it is not."""
        self.replies: dict[int, list[ClientReply | ReplicaReply]] = {}
        """Replies since the shell last took them, per session. It replaces the dict by an empty
        one."""
        self.early_sessions: Final[set[int]] = set()
        """The sessions that want an `EarlyWriteReply` if some keys of a write take longer."""
        self.calm: Final = Calm()
        self.unresponsive: Final[dict[NodeId, None]] = {}
        """Nodes that needed a resend, until `Coordinator.take_unresponsive` is called."""

    @property
    def is_clock_sure(self) -> bool:
        """Whether clients may get readings of the wall clock, and give them back.

        The clock of a machine that has just started may be hours ahead. Clients would follow it,
        and take their keys for expired.
        """
        return self.routes.view is not None and not self.settings.clock_doubt()

    @property
    def is_idle(self) -> bool:
        """Whether this node has not worked for any client for `IDLE_AFTER_S`."""
        return self.now > self.asked_at + IDLE_AFTER_S

    def route_for(self, key: bytes, route: Route) -> Route:
        """The route of a key, without the vote of the local copy if that abstains."""
        if self.is_disk_stuck and key.startswith(PREFIX):
            return attrs.evolve(route, votes=False, mixes=False)
        return route

    def votes_on(self, key: bytes) -> bool:
        """Whether the local copy of a key votes, if this node is an owner."""
        return self.route_for(key, self.routes.of_key(key)).votes

    def own_uncounted(self, keys: Sequence[bytes]) -> int:
        """Where an answer of the local copies would not count now: a set of `Uncounted`."""
        routes, own = self.routes, self.settings.node_id
        if routes.confirmed and not (routes.warming_of(own) or self.is_disk_stuck):
            return 0
        if not all(map(self.votes_on, keys)):
            return Uncounted.CURRENT | Uncounted.TARGET
        return Uncounted.CURRENT if any(own in routes.of_key(key).warming for key in keys) else 0

    def is_above_ceiling(self, records: Iterable[bytes]) -> bool:
        """Whether one of these records is a lock whose token could be forgotten in a power cut."""
        ceiling = self.ceiling
        if ceiling is None:
            return False
        for record in records:
            if is_lease(record) and hlc_of(value_stamp_of(record)) > ceiling:
                self.counters.locks_above_ceiling += 1
                return True
        return False

    def send(self, nodes: Iterable[NodeId], message: NodeRequest) -> None:
        """Queue a message for each of these nodes."""
        sends = self.effects.sends
        for node in nodes:
            if node in sends:
                sends[node].append(message)
            else:
                sends[node] = [*self._held.pop(node, ()), message]

    def hold(self, node: NodeId, message: NodeRequest) -> None:
        """Queue a message that leaves with the next one to this node, or else within `HELD_S`."""
        if node in self.effects.sends:
            self.effects.sends[node].append(message)
            return
        self._held.setdefault(node, []).append(message)
        self.counters.writes_held += 1
        if self.held_until is None:
            self.held_until = self.now + HELD_S

    def send_held(self) -> None:
        """Send the messages that wait for others."""
        self.effects.sends.update(self._held)  # no node is in both
        self._held, self.held_until = {}, None

    def answer(self, session_id: int, reply: ClientReply | ReplicaReply) -> None:
        """Queue a reply for a session."""
        self.replies.setdefault(session_id, []).append(reply)

    def judged_at_ms(self, request: PendingRequest) -> int:
        """The wall clock time that decides which records of a request's answer have expired.

        For a read it is the start: a value may have been prolonged since the owners answered.
        """
        return self.started_ms(request) if request.op == GET else self.wall_ms

    def started_ms(self, request: PendingRequest) -> int:
        """The wall clock time at which a request came."""
        return self.wall_ms - int(1000 * (self.now - request.started))

    def finish(self, request: PendingRequest) -> ClientReply:
        """Answer a request whose last part is closed."""
        self.pending -= 1
        reply = request.reply(self.judged_at_ms(request), self.settings.client_reply_bytes_max)
        self.answer(request.session_id, reply)
        request.took_s = self.now - request.started
        self.effects.finished.append(request)
        return reply

    def delivered(self, request: PendingRequest) -> None:
        """Report a background delivery that has ended."""
        request.took_s = self.now - request.started
        self.effects.delivered.append(request)

    def missed(
        self,
        node: NodeId,
        keys: Sequence[bytes],
        records: Sequence[bytes],
        chains: Sequence[int] = (),
    ) -> None:
        """Report completed writes that an owner has not acked.

        If this node itself has missed them, its copies are compared instead: a node keeps no hints
        for itself. The placeholder of a void member gets none either.
        """
        if node == self.settings.node_id:
            self.effects.doubtful.extend(keys)
            return
        if self.routes.view is not None and node in self.routes.view.placeholders:
            return
        found = self.effects.missed.setdefault(node, UnackedWrites())
        found.keys.extend(keys)
        found.records.extend(records)
        found.chains.extend(filter(None, chains))

    def take_output(self) -> Effects | None:
        """Take the output since the last call, without the replies; None if there is none."""
        out = self.effects
        if not (out.sends or out.finished or out.delivered or out.missed or out.doubtful):
            return None
        self.effects = Effects()
        return out


def size_of(keys: Sequence[bytes], records: Sequence[bytes | None] | None) -> int:
    """Bytes that keys count for in a round: all with their records, or all read if that is None."""
    size = sum(map(len, keys)) + ITEM_BYTES * len(keys)
    if records is None:
        return size + VERSION_BYTES * len(keys)
    return size + sum(map(len, filter(None, records)))


def pieces(
    indices: Sequence[int],
    keys: Sequence[bytes],
    records: Sequence[bytes | None] | None,
    bytes_max: int,
) -> list[tuple[Sequence[int], int]]:
    """Split indices, in their order, into pieces of limited size; a single index may exceed it.

    Args:
        indices: of some of the keys.
        keys: the keys of a request or round.
        records: one for each of the keys at `indices`; None: the keys are only read.
        bytes_max: most bytes of keys and records in a piece.

    Returns:
        The pieces, each with its size in bytes.
    """
    if len(indices) == len(keys) and (total := size_of(keys, records)) <= bytes_max:
        return [(indices, total)]
    found: list[tuple[Sequence[int], int]] = []
    start = size = 0
    for at, index in enumerate(indices):
        record_bytes = VERSION_BYTES if records is None else len(records[index] or b"")
        more = len(keys[index]) + record_bytes + ITEM_BYTES
        if at > start and size + more > bytes_max:
            found.append((indices[start:at], size))
            start, size = at, 0
        size += more
    found.append((indices[start:], size))
    return found
