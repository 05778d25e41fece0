"""Writes many keys of one request in one round, without a prepare.

The coordinator that wrote a key last may write it again without a prepare (`acceptor.successor`).
Mostly all owners accept, and every key of the request has the same outcome. Then no key needs a
decision, a line or a proposal of its own.

In any other case each key continues as the proposal that it stands for (`take_apart`), under the
same ballot: an owner that has accepted it confirms that again. So all other rules are in one place,
and nothing is refused, retried or given up here.
"""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from itertools import chain
from typing import Final

import attrs

from cluster.core.key_limits import ROUND_KEYS_MAX
from cluster.core.messages.operations import Delete, Origin, Write
from cluster.core.messages.paxos import RegisterAccept, RegisterAccepted
from cluster.core.owners.routes import Route
from cluster.core.owners.tally import QuorumAnswer, QuorumTally
from cluster.core.paxos.acceptor import STRIDE, Acceptor, drop_oldest
from cluster.core.paxos.ancestry import ancestry_after
from cluster.core.paxos.late_accepts import LateAccepts
from cluster.core.replication.context import CoordinatorContext, NodeReply, size_of
from cluster.core.replication.quorum import Round
from cluster.core.replication.request import PendingRequest
from cluster.core.replication.rounds import RoundHandler, Rounds
from cluster.core.storage import record as rec
from cluster.core.storage.clock import READING_BYTES, STAMP_BYTES, ballot, hlc_of
from cluster.core.storage.table import RecordTable
from cluster.core.values import COUNTER_BITS, SUCCESSOR_MAX_MS, BootId, Level, NodeId, Stamp

SUCCESSORS_MAX: Final = 10_000
"""Keys that are remembered as writable without a prepare."""


@attrs.define(eq=False)
class OneRoundWrite(Round):
    """Keys of one request, each with a new record that is made from one of this node."""

    request: PendingRequest
    indices: Sequence[int]
    """Positions of the keys in the request."""
    quorum: int
    records: list[bytes]
    ancestries: list[bytes]
    accepted: QuorumTally[None] = attrs.field(factory=QuorumTally, init=False)
    """Owners that have accepted all records."""
    behind: dict[NodeId, Sequence[int]] = attrs.field(factory=dict, init=False)
    """Owners that answered after the records were chosen, with the positions that they refused."""
    is_chosen: bool = attrs.field(default=False, init=False)

    def awaits(self, node: NodeId) -> bool:
        """Whether this owner has not answered yet."""
        return node not in self.accepted and node not in self.behind

    def message(self, node: NodeId = "") -> RegisterAccept:
        """The message with the keys that an owner gets."""
        keys, records = self.share(node, self.keys), self.share(node, self.records)
        ancestries, chains = self.share(node, self.ancestries), [self.request.chain]
        return RegisterAccept(self.round_id, self.deadline, keys, records, ancestries, chains)

    @property
    def has_quorum(self) -> bool:
        """Whether a quorum of the owners of each key has accepted."""
        if self.shares is None:
            return self.accepted.is_quorum(self.quorum, None)
        return self.shares.is_covered(self.accepted.counted(), self.quorum)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answer that a node gave before this boot; True if there was one."""
        return self.accepted.void(node, boot)


class OneRoundWrites(RoundHandler[OneRoundWrite]):
    """The one-round writes of one node, and the keys that it may write without a prepare."""

    def __init__(
        self,
        context: CoordinatorContext,
        rounds: Rounds,
        acceptor: Acceptor,
        late_accepts: LateAccepts,
        over: Callable[[OneRoundWrite], None],
        take_apart: Callable[[OneRoundWrite, bool], None],
    ) -> None:
        """Start without writes.

        Args:
            context: shared with the other parts of the coordinator.
            rounds: of the node.
            acceptor: of this node.
            late_accepts: brings chosen records to owners that lack them.
            over: called when the records are chosen and the request has their stamps.
            take_apart: makes each key a proposal; its flag is whether to ask the owners at once.
        """
        super().__init__(context, rounds)
        rounds.handle(OneRoundWrite, self)
        self._acceptor: Final = acceptor
        self._late_accepts: Final = late_accepts
        self._over: Final = over
        self._take_apart: Final = take_apart
        self._boot: Final = context.settings.boot.to_bytes(8, "big")
        self.written: Final[dict[bytes, tuple[Stamp, bytes]]] = {}
        """The last record of a key that this node has written, and its ancestry. The record is
        chosen, and the next one needs no prepare."""
        self.busy: Final[set[bytes]] = set()
        """Keys of one-round writes that are not chosen yet. Other steps on these keys wait."""

    def note(self, keys: Sequence[bytes], written: Iterable[tuple[Stamp, bytes]]) -> None:
        """Remember these records, which this node has written and which are chosen."""
        self.written.update(zip(keys, written, strict=True))
        if len(self.written) > SUCCESSORS_MAX:
            drop_oldest(self.written)

    # ------------------------------------------------------------------ requests

    def begin(
        self,
        pending: PendingRequest,
        groups: Mapping[int, Sequence[int]],
        request: Write | Delete,
        lines: Container[bytes],
    ) -> Mapping[int, Sequence[int]]:
        """Write the keys that need no prepare: in one round, which the next `flush` sends.

        Args:
            pending: gets an open part for that round.
            groups: indices of the request's keys by group of partitions.
            request: the write or delete.
            lines: keys that have steps waiting or under way.

        Returns:
            `groups` with the remaining keys.
        """
        routes = self._context.routes
        quiet = [each for group, each in groups.items() if self._is_quiet(routes.route(group))]
        indices = quiet[0] if len(quiet) == 1 else sorted(chain.from_iterable(quiet))
        if not self._context.settings.registers_together <= len(indices) <= ROUND_KEYS_MAX:
            return groups
        taken = self._begin(pending, indices, _bodies_of(request, self._context.wall_ms), lines)
        if len(taken) == len(pending.keys):
            return {}
        begun = set(taken)
        left = {group: [at for at in each if at not in begun] for group, each in groups.items()}
        return {group: each for group, each in left.items() if each}

    def _begin(
        self,
        pending: PendingRequest,
        indices: Sequence[int],
        bodies: Sequence[bytes],
        lines: Container[bytes],
    ) -> Sequence[int]:
        """Begin a round for those of these keys that need no prepare, and return them."""
        context = self._context
        keys = pending.keys
        if len(indices) < len(keys):
            keys, bodies = [keys[at] for at in indices], [bodies[at] for at in indices]
        size = size_of(keys, bodies)
        fits = size <= context.settings.round_bytes_max // 2
        if not (fits and self._acceptor.are_unpromised(keys) and self._has_room(keys, bodies)):
            return ()
        taken: list[int] = []
        records: list[bytes] = []
        ancestries: list[bytes] = []
        boot, find, from_bytes = self._boot, self.written.pop, int.from_bytes
        lowest = ballot(max(0, context.wall_ms - SUCCESSOR_MAX_MS) << COUNTER_BITS, 0)
        oldest = from_bytes(lowest[:READING_BYTES], "big")
        rows = zip(indices, keys, RecordTable.get_many(context.table, keys), bodies, strict=True)
        for index, key, held, body in rows:
            if key in lines:
                continue
            stamp, ancestry = find(key, _NOT_WRITTEN)
            reading = from_bytes(stamp[:READING_BYTES], "big") + STRIDE
            if reading < oldest or held is None or not held.startswith(stamp):
                continue
            taken.append(index)
            records.append(reading.to_bytes(READING_BYTES, "big") + boot + body)
            ancestries.append(ancestry_after(stamp, ancestry))
        if not taken:
            return ()
        if len(taken) < len(indices):
            keys = [pending.keys[index] for index in taken]
        route = context.routes.of_key(keys[0])
        round_ = OneRoundWrite(
            context.new_id(), route.owners, pending, taken, route.quorum, records, ancestries,
            keys=keys, size_bytes=size, deadline=pending.deadline,
        )  # fmt: skip
        if context.routes.group_count > 1:
            round_.spread(context.routes.owners_of(keys))
        pending.open_parts += 1
        self.busy.update(keys)
        context.clock.advance_to(hlc_of(max(records)))
        context.counters.register_successors += len(keys)
        self._acceptor.store_accepted(keys, records, ancestries)
        round_.accepted.add(QuorumAnswer(context.settings.node_id, context.settings.boot, 0, None))
        self._rounds.gather(round_.round_id, round_)
        return taken

    def _is_quiet(self, route: Route) -> bool:
        """Whether this node is an owner, all copies vote, and no ring change is under way."""
        is_steady = route.mixes and not self._context.routes.closed
        return is_steady and route.local and route.serves[Level.LINEARIZABLE]

    def _has_room(self, keys: Sequence[bytes], bodies: Sequence[bytes]) -> bool:
        """Whether the local copies have room for all keys; otherwise each is checked by itself."""
        memory_limit = self._context.memory_limit
        if memory_limit is None:
            return True
        return memory_limit.has_room_for(
            keys, [_ANY_STAMP + body for body in bodies], Origin.CLIENT
        )

    def start(self, round_: OneRoundWrite) -> None:
        """Ask the other owners; this node has accepted the records already."""
        context = self._context
        context.counters.rounds += 1
        self._rounds.open(round_)
        self._rounds.send(round_, context.routes.reached(round_.owners))
        self._look(round_)

    # ------------------------------------------------------------------ answers

    def on_answer(self, round_: OneRoundWrite, sender: NodeId, reply: NodeReply) -> bool:
        """Count an owner that has accepted all records; take the round apart on any other answer.

        Once the records are chosen, only note which of them an owner has refused.
        """
        if not isinstance(reply, RegisterAccepted):
            return False
        higher = reply.higher and round_.located(sender, reply.higher)
        if higher is None:
            return False
        refused = [at for at, _ in higher]
        self._rounds.peer_latency.answered(sender, self._context.now - round_.opened_at)
        if not round_.is_chosen and (refused or reply.warming):
            self._part(round_)
        elif refused:
            round_.behind[sender] = refused
            self._end_if_told(round_)
        else:
            round_.accepted.add(QuorumAnswer(sender, reply.boot, reply.warming, None))
            self._look(round_)
        return True

    def refused(self, round_: OneRoundWrite) -> None:
        """Take the round apart if it is not chosen, since an owner refuses to answer."""
        if round_.is_chosen:
            self._end_if_told(round_)
        else:
            self._part(round_)

    def _look(self, round_: OneRoundWrite) -> None:
        if not round_.is_chosen and round_.has_quorum:
            self._finish(round_)
        if round_.is_chosen:
            self._end_if_told(round_)

    def _finish(self, round_: OneRoundWrite) -> None:
        round_.is_chosen = True
        request, stamps = round_.request, [record[:STAMP_BYTES] for record in round_.records]
        self.note(round_.keys, zip(stamps, round_.ancestries, strict=True))
        self.busy.difference_update(round_.keys)
        request.stamp = stamps[-1]
        request.restamped = request.restamped or {}
        request.restamped.update(zip(round_.indices, stamps, strict=True))
        owners = round_.owners_at(0)
        request.asked = len(owners)
        request.answered = max(request.answered, len(round_.accepted.keys() & owners))
        self._over(round_)

    def _end_if_told(self, round_: OneRoundWrite) -> None:
        """End the round once every reachable owner has answered or refuses to."""
        for node in self._context.routes.reached(round_.owners):
            if round_.awaits(node) and node not in round_.refused:
                return
        self.expire(round_)

    def _part(self, round_: OneRoundWrite, *, asks: bool = True) -> None:
        self._rounds.close(round_)
        self.busy.difference_update(round_.keys)
        self._take_apart(round_, asks)

    # ------------------------------------------------------------------ time and ring

    def repeat(self, round_: OneRoundWrite) -> None:
        """Resend the round, or end it: if it is chosen, or some keys may do without the others."""
        if round_.is_chosen or round_.shares is not None:
            self.expire(round_)
        else:
            super().repeat(round_)

    def restart(self, round_: OneRoundWrite) -> None:
        """Use the new ring: take the round apart if it is not chosen, otherwise end it."""
        if round_.is_chosen:
            self.expire(round_)
        else:
            self._part(round_, asks=False)

    def expire(self, round_: OneRoundWrite) -> None:
        """End the round. Owners that have not accepted a chosen record get it later."""
        if not round_.is_chosen:
            self._part(round_)
            return
        self._rounds.close(round_)
        keys, records = round_.keys, round_.records
        for node in round_.owners:
            if node in round_.behind:
                behind = round_.behind[node]
                some = [keys[at] for at in behind], [records[at] for at in behind]
                self._late_accepts.note(node, *some)
            elif node not in round_.accepted:
                self._late_accepts.note(node, round_.share(node, keys), round_.share(node, records))


def _bodies_of(request: Write | Delete, wall_ms: int) -> Sequence[bytes]:
    """The part of each key's record that follows the stamp."""
    if isinstance(request, Delete):
        return [rec.tombstone(b"")] * len(request.keys)
    if not request.ttl_ms:
        return request.bodies
    expiry_ms = rec.expiry_after(wall_ms, request.ttl_ms)
    return [rec.make(b"", body, expiry_ms) for body in request.bodies]


_NOT_WRITTEN: Final = (b"", b"")
_ANY_STAMP: Final = b"\xff" * STAMP_BYTES
"""Stands for the stamp of a record that is not made yet: above every held one."""
