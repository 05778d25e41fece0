"""Names the situation of a world coarsely, so that the search can go on from rare ones.

A situation is a tuple that begins with its kind. Its danger estimates how near it is to a wrong
answer. Nothing here is a verdict.
"""

from collections.abc import Hashable, Iterator, Mapping
from typing import Final, TypeAlias, get_args

from chaos._selftest.explore.calls import EPOCH_MS, KEYS, PARTITION_OF
from chaos._selftest.explore.client import ClientHost
from chaos._selftest.explore.history import READS, KeyOperation
from chaos._selftest.explore.invariants import Invariants
from chaos._selftest.explore.network import QueuedFrame
from chaos._selftest.explore.node import NodeHost
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.rare_branches import REACHED
from cluster.core.replicator.common.output import NodeReply
from cluster.core.storage.clock import LOWEST_BALLOT, STAMP_BYTES, hlc_of, is_final
from cluster.core.types import COUNTER_BITS, SUCCESSOR_MAX_MS, Stamp

_REPLIES: Final = frozenset(get_args(NodeReply))
_Found: TypeAlias = Iterator[tuple[Hashable, int]]


class Situations(WorldPart):
    """The situations of the quorum rules: of answers, rare branches, replicas and open writes."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._facts: Final = next(each for each in world.parts if isinstance(each, Invariants))
        self._reached = dict(REACHED)
        self._answers: Final[dict[tuple[str, int], set[tuple[int, ...]]]] = {}
        """By asking host and round: the kinds of unusual answers that it has had."""
        self._news: Final[list[tuple[Hashable, int]]] = []
        self._beginnings: Final[dict[KeyOperation, tuple[int, list[NodeHost], Stamp]]] = {}
        """By write: the epoch, the running nodes and the highest complete stamp when it began."""
        world.network.on_delivery.append(self._note_answers)

    def _note_answers(self, frame: QueuedFrame) -> None:
        world, asker = self.world, frame.receiver.name
        for reply in frame.messages:
            if type(reply) in _REPLIES:
                is_void = world.nodes.get(frame.sender.name) is not frame.sender
                higher = [1 + (e[1] > LOWEST_BALLOT) for e in getattr(reply, "higher", ())]
                after = bool(getattr(reply, "after", 0) or any(getattr(reply, "forgotten", ())))
                if any(kind := (reply.refused, reply.warming, is_void, after, *higher[:2])):
                    kinds = self._answers.setdefault((asker, reply.round_id), set())
                    kinds.add(kind)
                    marks = type(reply).__name__, asker[0], world.view.is_changing, frozenset(kinds)
                    self._news.append((("answers", marks), min(2, len(kinds))))

    def situations(self) -> _Found:
        """Name what has happened since the last call, and the state of each key."""
        world = self.world
        yield from self._news
        self._news.clear()
        if self._reached != REACHED:
            before, self._reached = self._reached, dict(REACHED)
            for name in sorted(e.name for e, count in REACHED.items() if count != before.get(e)):
                yield ("rare", name, world.view.is_changing, world.setup.nodes), 2
        hosts: list[NodeHost | ClientHost] = [*world.nodes.values(), *world.clients.values()]
        calls = [call for host in hosts for call in host.calls.values()]
        pending = [each for call in calls for each in call.operations if each.outcome == "open"]
        for key in sorted(KEYS.keys() & {each.key for each in world.history}):
            yield from self._of_key(key, [each for each in pending if each.key == key])

    def _of_key(self, key: str, pending: list[KeyOperation]) -> _Found:
        world, partition = self.world, PARTITION_OF[key]
        owners = [world.nodes[n] for n in world.view.rows[partition] if n in world.nodes]
        replicas = {node: node.record(key)[:STAMP_BYTES] for node in owners}
        non_voting = {node for node in owners if node.voting.is_non_voting(partition)}
        for each in pending:
            if each.kind == "set" and (key, each.value) in self._facts.stamps:
                yield from self._of_write(each, pending, replicas, non_voting)
        floor, newest = self._facts.floors.get(key, b""), max(replicas.values(), default=b"")
        if pending and any(k == key and stamp > newest for k, stamp in self._facts.holders):
            yield ("lost", pending[0].caller[0], pending[0].level, len(owners) - len(non_voting)), 3
        yield from self._of_old_register(key, pending, replicas)
        lags = sorted(world.view.epoch - node.view.epoch for node in world.nodes.values())
        if lags[-1]:
            yield (
                ("lagging", *lags, len(owners), bool(pending)),
                min(2, lags[-1]) * (len({*lags}) - 1),
            )
        if min(replicas.values(), default=b"") == newest:
            return
        states = sorted(
            (
                replica < floor,
                replica == newest,
                node in non_voting,
                bool(node.coordinator.replicas.promises.open),
            )
            for node, replica in replicas.items()
        )
        empty = [
            node for node in non_voting if node.boot >> COUNTER_BITS > EPOCH_MS
        ]  # after a restart
        is_split = "reply_bytes_max" in world.setup.options and any(
            node.voting.recovering_count == 1 for node in empty
        )
        marks = world.view.is_changing, len(empty), is_split, sum(e.is_lacking for e in owners)
        if pending and newest > max(floor, LOWEST_BALLOT):
            is_owner = world.nodes.get(pending[0].caller) in replicas
            yield ("proposed", *states, marks, len(pending) > 1, is_owner), 3 - is_owner
        elif behind := {node for node in owners if replicas[node] < floor}:
            tables = world.view.owner_sets[world.view.groups[partition]]
            lacking = {node.name for node in behind if node in empty or not node.voting.incomplete}
            is_thin = any(2 * len(lacking.intersection(each)) > len(each) for each in tables)
            is_synced = sum(node.is_lacking for node in owners) == len(empty)
            more = world.view.is_changing * (1 + (is_split or is_synced))
            danger = bool(behind - non_voting) * (2 + is_thin * (1 + more))
            yield ("thin" if is_thin else "behind", *states, marks, floor > LOWEST_BALLOT), danger

    def _of_old_register(
        self, key: str, pending: list[KeyOperation], replicas: Mapping[NodeHost, Stamp]
    ) -> _Found:
        """Name a register that an owner has missed or forgotten, so that it takes other writes."""
        newest = max(replicas.values(), default=b"")
        if not newest:
            retired = sum(bool(node.table.retired_registers.of(KEYS[key])) for node in replicas)
            if 0 < retired < len(replicas):
                yield ("retired", retired), 6
        if newest <= LOWEST_BALLOT:
            return
        for node, replica in replicas.items():
            age_ms = node.coordinator.time.wall_ms - (hlc_of(newest) >> COUNTER_BITS)
            if node.coordinator.counters.register_adoptions and node.coordinator.pending:
                yield ("late", "adopted", min(3, len(pending))), 5
            elif (
                replica < LOWEST_BALLOT
                and age_ms > SUCCESSOR_MAX_MS
                and not node.coordinator.replicas.promises.open
            ):
                yield ("late", bool(replica), bool(pending), len(node.links)), 5 - bool(pending)

    def _of_write(
        self,
        write: KeyOperation,
        pending: list[KeyOperation],
        replicas: Mapping[NodeHost, Stamp],
        non_voting: set[NodeHost],
    ) -> _Found:
        world, facts = self.world, self._facts
        if write not in self._beginnings:
            floor = facts.floor_before(write)
            self._beginnings[write] = world.view.epoch, list(world.nodes.values()), floor
        epoch, running, floor = self._beginnings[write]
        guess, *later = facts.stamps[write.key, write.value]
        holders = {name for _, name in facts.holders.get((write.key, guess), ())}
        newer = {node for node, replica in replicas.items() if replica > guess}
        having = sum(replica == guess for replica in replicas.values())
        has_reader = any(each.kind in READS and each.began < write.began for each in pending)
        is_shaken = world.view.epoch > epoch or any(e not in running or e.refusal for e in replicas)
        if is_final(guess):
            kind, danger = "final", int(is_shaken)
        elif later:  # the guess must never get a majority
            kind, danger = "restamped", 2 + bool(having)
        elif (write.key, guess) in facts.chosen:  # it must never be restamped
            kind, danger = "chosen", min(2, len(newer)) + bool(newer) * (1 + is_shaken)
        elif guess < floor:  # it must never be acknowledged
            kind, danger = "below", 1 + bool(holders) * (1 + has_reader + is_shaken)
        else:
            kind, danger = "open", bool(newer) * (1 + is_shaken) + bool(having)
        states = sorted(
            (e.name in holders, e in newer, e in non_voting, e in running) for e in replicas
        )
        is_register = max(replicas.values(), default=b"") > LOWEST_BALLOT
        marks = write.caller[0], world.nodes.get(write.caller) in replicas, has_reader, is_register
        yield (kind, *states, marks, min(2, world.view.epoch - epoch), is_shaken), danger
