"""Invariants that are checked after each step, so that a fault shows without a lucky reader.

They look at messages, tables and answers, and at no round.
"""

from typing import Final

import attrs

from chaos._selftest.explore.calls import KEYS, PARTITION_OF, value_in
from chaos._selftest.explore.history import WRITES, Broken, KeyOperation
from chaos._selftest.explore.network import START_S, QueuedFrame
from chaos._selftest.explore.node import Extension, NodeHost
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.messages.operations import DirectWrite, ReplicaWrite
from cluster.core.replicator.common.output import Effects
from cluster.core.replicator.paxos.ancestry import is_of
from cluster.core.storage.clock import LOWEST_BALLOT, STAMP_BYTES, is_final
from cluster.core.types import Stamp
from cluster.core.values import quorum

STAMPS_MAX: Final = {"n": 2, "c": 3}
"""Most stamps of one write: at a node, and at a client that may hand it over to a node."""

_SHORT_S: Final = 0.8
"""A schedule that has ended by then was too short for long pauses between resends."""

_NAMES: Final = {key: name for name, key in KEYS.items()}


class Invariants(WorldPart):
    """The invariants of the quorum rules."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.stamps: Final[dict[tuple[str, int | None], list[Stamp]]] = {}
        """By key and value: the stamps with which it was sent."""
        self.holders: Final[dict[tuple[str, Stamp], set[tuple[int, str]]]] = {}
        """By key and stamp: the owners that have held it with a vote, each with its table."""
        self.chosen: Final[set[tuple[str, Stamp]]] = set()
        """The keys and stamps that a voting majority has held, or a read has returned."""
        self.floors: Final[dict[str, Stamp]] = {}
        """By key: the highest stamp that an answer has named."""
        self._sent: Final[set[tuple[bytes, bytes]]] = set()
        self._restamped: Final[list[KeyOperation]] = []
        self._checked_at = (0, 0)
        world.network.on_post.append(self._note_stamps)

    def started(self, node: NodeHost) -> None:
        """Watch the table of a node."""
        node.extensions.append(_TableWatch(self, node))

    def _note_stamps(self, frame: QueuedFrame) -> None:
        for message in frame.messages:
            kind = type(message)
            if kind is DirectWrite or (kind is ReplicaWrite and not message.origin):
                for item in zip(message.keys, message.records, strict=True):
                    if item not in self._sent and item[0] in _NAMES:
                        self._sent.add(item)
                        self._note_stamp(_NAMES[item[0]], item[1])

    def _note_stamp(self, key: str, record: bytes) -> None:
        """Note a stamp with which a value is sent. If it is a further one, check the last."""
        value = value_in(record)
        stamps = self.stamps.setdefault((key, value), [])
        if record[:STAMP_BYTES] in stamps:
            return
        stamps.append(record[:STAMP_BYTES])
        if len(stamps) > 1:
            writes = [e for e in self.world.history if e.value == value and e.key == key]
            if len(writes) == 1:  # else a script has written the same value twice
                self._restamped.extend(writes)
                self._check_ruled_out(writes[0], stamps[-2])

    def _check_ruled_out(self, write: KeyOperation, guess: Stamp) -> None:
        """Check that no repair or write-back could give a restamped guess a majority."""
        view, key = self.world.view, write.key
        owners, holders = view.table.rows[PARTITION_OF[key]], self.holders.get((key, guess), ())
        able = [
            n
            for n in owners
            if (view.table_number, n) in holders or self._votes_without(n, key, guess)
        ]
        if holders and len(able) >= quorum(len(owners)):
            raise Broken("a majority can hold a guess that is restamped", write)

    def note_held(self, node: NodeHost, key: str, stamp: Stamp) -> None:
        """Note the stamp that a node holds now."""
        partition, table = PARTITION_OF[key], node.view.table_number
        owners = node.view.table.rows[partition]
        if node.name in owners and not node.voting.is_non_voting(partition):
            holders = self.holders.setdefault((key, stamp), set())
            holders.add((table, node.name))
            is_majority = sum(each[0] == table for each in holders) >= quorum(len(owners))
            if is_majority and not node.view.moves(partition):  # else a read needs the target, too
                self.chosen.add((key, stamp))

    def floor_before(self, operation: KeyOperation) -> Stamp:
        """Return the highest stamp of its key that an answer had named before a call."""
        key, began = operation.key, operation.began
        earlier = [e for e in self.world.history if e.ended < began and e.key == key]
        return max([each.stamp for each in earlier if each.is_certain], default=b"")

    def ended(self, operation: KeyOperation) -> None:
        """Check that a write is above all that was complete before it began."""
        key, stamp = operation.key, operation.stamp
        if stamp and (operation.kind, operation.level) == ("get", "O"):
            self._check_session(operation)
        if not (stamp and operation.is_certain):
            return
        if operation.kind not in WRITES:
            # An `expire` raises the stamp of the value that was read.
            sent = self.stamps.get((key, operation.result), ()) if operation.result else ()
            same = [each for each in sent if is_of(stamp, each)]
            self.chosen.update((key, each) for each in (stamp, *same))
        if stamp > self.floors.get(key, b""):
            self.floors[key] = stamp
            self._check_quorums()
        elif operation.kind in WRITES and stamp < self.floor_before(operation) < LOWEST_BALLOT:
            raise Broken("a write is acknowledged below a complete one", operation)

    def _check_session(self, read: KeyOperation) -> None:
        """Check that a client reads no older record at ONE than it has read or written before."""
        world = self.world
        if read.caller not in world.clients:
            return
        may_be_purged = any(part.removes_records for part in world.parts)
        earlier = [
            each
            for each in world.history
            if (each.caller, each.key) == (read.caller, read.key) and each.ended < read.began
        ]
        # Ballots are above all ordinary stamps. But a write is newer than what its own client has
        # seen before, also if it has gone to an owner that did not know of the register yet.
        reached_writes = [x for x in earlier if x.kind in WRITES and b"" < x.stamp <= read.stamp]
        for each in earlier:
            if each.kind not in ("get", *WRITES) or each.stamp <= read.stamp:
                continue
            is_ordinary_after_register = each.stamp >= LOWEST_BALLOT > read.stamp
            is_overwritten = any(each.ended < write.began for write in reached_writes)
            if not (is_ordinary_after_register and (may_be_purged or is_overwritten)):
                raise Broken("a session goes back", read)

    def check(self) -> None:
        """Check the stamps of writes, and that every voting quorum has the acknowledged records."""
        world = self.world
        if self._checked_at == (moment := (world.network.deliveries, len(world.history))):
            return
        self._checked_at = moment
        for write in self._restamped:
            stamps = self.stamps[write.key, write.value]
            if len(stamps) > STAMPS_MAX[write.caller[0]]:
                raise Broken("a write takes too many stamps", write)
            if any((write.key, each) in self.chosen for each in stamps[:-1]):
                raise Broken("a majority has held a guess that is restamped", write)
        self._check_quorums()

    def _check_quorums(self) -> None:
        for key, floor in self.floors.items():
            owners = self.world.view.table.rows[PARTITION_OF[key]]
            behind = [name for name in owners if self._votes_without(name, key, floor)]
            if len(behind) >= quorum(len(owners)):
                raise Broken("a quorum votes without an acknowledged record", f"{key} at {behind}")

    def healed(self) -> None:
        """Check that calls end soon after short troubles; only a contested guess may wait on."""
        world, nodes = self.world, self.world.nodes.values()
        if world.network.now > START_S + _SHORT_S or len(nodes) < len(world.names):
            return
        if any(e.is_lacking or e.coordinator.clock.refused or e.view != world.view for e in nodes):
            return
        for call in (each for node in nodes for each in node.calls.values()):
            waiting = [each for each in call.operations if each.outcome == "open"]
            if world.view.placeholders:  # as for an absent owner, ALL may wait until its deadline
                waiting = [each for each in waiting if each.level != "A"]
            if waiting and not any(map(self._is_contested, waiting)):
                raise Broken("a call stalls after the troubles", waiting[0])

    def _is_contested(self, operation: KeyOperation) -> bool:
        stamps = self.stamps.get((operation.key, operation.value or None))
        if operation.kind not in WRITES or not stamps or (operation.value and is_final(stamps[-1])):
            return False
        replicas = [node.record(operation.key)[:STAMP_BYTES] for node in self.world.nodes.values()]
        return max(replicas) > min(stamps) or bool(self.world.setup.parts)

    def finish(self) -> None:
        """Check that no call is open long after its deadline."""
        world = self.world
        calls = [call for node in world.nodes.values() for call in node.calls.values()]
        for call in (
            *calls,
            *(e for client in world.clients.values() for e in client.calls.values()),
        ):
            is_late = call.batch.deadline + 1 < world.network.now
            if is_late and any(each.outcome == "open" for each in call.operations):
                raise Broken("a call outlasts its deadline", call.operations[0])

    def _votes_without(self, name: str, key: str, floor: Stamp) -> bool:
        """Whether a node votes on a key although its record is older than `floor`."""
        world = self.world
        node = world.nodes.get(name)
        if node is None or (record := node.record(key)) >= floor:
            return False
        if node.view.table_number != world.view.table_number:
            return False
        if any(part.removes_records for part in world.parts) and (
            not record or floor > LOWEST_BALLOT
        ):
            return False
        return not node.voting.is_non_voting(PARTITION_OF[key])


@attrs.define
class _TableWatch(Extension):
    invariants: Invariants
    node: NodeHost
    seen: object = None

    def settled(self, effects: Effects | None) -> bool:
        del effects
        node = self.node
        records = node.table.get_many(list(_NAMES))
        if self.seen != (state := (records, node.voting.non_voting_bits, node.view.epoch)):
            self.seen = state
            for key, record in zip(KEYS, records, strict=True):
                if record:
                    self.invariants.note_held(node, key, record[:STAMP_BYTES])
        return False
