"""Eviction of records and registers, and watermarks. Steps decide when memory is short.

To the judge, an eviction is a delete that takes effect once or never. So a value may vanish, but
neither it nor an older one may come back. State may not vanish (`KeyState.is_state`).
The setup needs a `memory_max` that is never reached.
With `deletes=1` most moves delete values instead, so that watermarks stand for tombstones.
"""

import random
from collections.abc import Hashable, Iterable, Iterator
from typing import Final

from chaos._selftest.explore.calls import KEYS, PARTITION_OF, PARTITIONS, value_in
from chaos._selftest.explore.history import KeyOperation
from chaos._selftest.explore.node import Extension, NodeHost
from chaos._selftest.explore.schedule import ScheduleError, Step
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.replicator.common.output import Effects
from cluster.core.storage.clock import LOWEST_BALLOT
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.watermarks import Watermarks


class Evicting(WorldPart):
    """Gives each node an `Evictor`."""

    removes_records = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._memories: Final[dict[str, _Memory]] = {}

    def started(self, node: NodeHost) -> None:
        """Add the evictor of a new boot."""
        self._memories[node.name] = memory = _Memory(node)
        node.extensions.append(memory)

    def do_evict(self, name: str) -> None:
        """Let a node evict one record of its choice."""
        if node := self.world.awake(name):
            self._may_vanish(name, [key for key in KEYS if value_in(node.record(key))])
            self._memories[name].evict()
            node.settle()

    def do_drop(self, name: str) -> None:
        """Let a node drop markers and tombstones. Their watermarks may evict other keys, too."""
        if node := self.world.awake(name):
            held = [key for key in KEYS if node.record(key)]
            self._memories[name].drop_markers()
            raised = {PARTITION_OF[key] for key in held if not node.record(key)}
            self._may_vanish(name, [key for key in KEYS if PARTITION_OF[key] in raised])
            node.settle()

    def _may_vanish(self, name: str, keys: Iterable[str]) -> None:
        began = self.world.network.new_id()
        self.world.history.extend(
            KeyOperation(
                name, "delete", key, "Q", began, outcome="unknown", error="(eviction)",
                is_eviction=True,
            )
            for key in keys
        )  # fmt: skip

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Drop markers, or evict while some peers miss that."""
        nodes = self.world.nodes
        if any(self._memories[name].has_markers for name in nodes) and rng.randrange(4):
            yield from self._drop(rng)
            return
        if not rng.randrange(3):
            yield from rng.choice((self._hand_on, self._hand_on, self._evict_alone))(rng)
            return
        holders = [name for name, node in nodes.items() if value_in(node.record("x"))]
        name = rng.choice(holders or list(nodes))
        yield from [("set", name, "x")] * (not holders)
        late = rng.sample([e for e in self.world.names if e != name], rng.choice((0, 1, 1, 1, 2)))
        yield from [("hold", name, peer) for peer in late]
        if rng.randrange(3):
            yield "set", name, rng.choice("xxxz")
        yield self._ending(rng, name)
        yield from [(rng.choice(("park", "lose")), name, peer) for peer in late]
        if rng.randrange(2):
            yield from self._drop(rng)

    def _ending(self, rng: random.Random, name: str) -> Step:
        """Draw the step by which a node ends a value."""
        if self.world.setup.options.get("deletes") and rng.randrange(5):
            return "delete", name, "x", rng.choice("QQQL")
        return "evict", name

    def _hand_on(self, rng: random.Random) -> Iterator[Step]:
        """Evict a value that one owner has missed, and read at a new or restarted owner."""
        owners = self.world.view.rows[PARTITION_OF["x"]]
        names = rng.sample(self.world.names, len(self.world.names))
        first, second, behind, *others = sorted(names, key=lambda name: name not in owners)
        yield "set", first, "x", "A"
        for step, fate in ((("set", first, "x"), "park"), (self._ending(rng, first), "lose")):
            yield from (("hold", first, behind), step, ("wait", "12"), (fate, first, behind))
        yield from [("drop", first), ("drop", second)] * rng.randrange(2)
        if others and rng.randrange(2):
            reader = others[0]
            yield "ring", reader, "".join(sorted(name[1] for name in (second, behind, reader)))
        else:
            reader = second
            yield from (("kill", reader), ("start", reader))
            yield from [("evict", behind)] * rng.randrange(2)
            yield from [("set", first, "z"), ("wait", "12")] * rng.randrange(2)
            slow = rng.choice((first, behind))
            yield from (("hold", slow, reader), ("pull", reader), ("drop", reader))
            yield from (("free", slow, reader), ("suspect", reader, first))
        yield from (("get", reader, "x"), ("unpark", first, behind), ("get", reader, "x"))

    def _evict_alone(self, rng: random.Random) -> Iterator[Step]:
        """Leave a watermark, the value and nothing at three owners, and read by two quorums."""
        owners = self.world.view.rows[PARTITION_OF["x"]]
        names = rng.sample(self.world.names, len(self.world.names))
        first, holder, behind, *_ = sorted(names, key=lambda name: name not in owners)
        yield from (("hold", first, behind), ("set", first, "x"), ("wait", "12"))
        yield from (("hold", first, holder), self._ending(rng, first), ("drop", first))
        yield from (("lose", first, holder), ("lose", first, behind))
        for reader, unasked in ((rng.choice((first, behind)), holder), (behind, first)):
            yield "suspect", reader, unasked
            yield "get", reader, rng.choice(("x", "x", "xy")), rng.choice("QQL")
            yield "trust", reader, unasked

    def _drop(self, rng: random.Random) -> Iterator[Step]:
        names = list(self.world.nodes)
        yield from [
            ("drop", e) for e in names if self._memories[e].has_markers and rng.randrange(5)
        ]
        if rng.randrange(3):
            stale = [name for name in names if value_in(self.world.nodes[name].record("x"))]
            yield (
                rng.choice(("get", "get", "incr")),
                rng.choice(names + 3 * stale),
                "x",
                rng.choice("QAL"),
            )

    def situations(self) -> Iterator[tuple[Hashable, int]]:
        """Name the replicas of `x`. A value beside watermarks is dangerous."""
        world, states = self.world, []
        for name in world.view.rows[PARTITION_OF["x"]]:
            if node := world.nodes.get(name):
                record, marks = node.record("x"), self._memories[name].table.watermarks
                absent = "marker" if record else "watermark" if marks.highest else ""
                state = "value" if value_in(record) else absent
                states.append((state, record > LOWEST_BALLOT, node.is_lacking))
        kinds = [each[0] for each in states]
        if "watermark" in kinds or "marker" in kinds:
            yield (
                ("evicted", *sorted(states)),
                min(3, kinds.count("watermark")) + 3 * ("value" in kinds),
            )


class _Pressure(MemoryLimit):
    """A limit that is reached while bytes are `wanted`."""

    @property
    def held_bytes(self) -> int:
        return self.begins_max if self.wanted else 0


class _Memory(Extension):
    def __init__(self, node: NodeHost) -> None:
        if not isinstance(node.table, EvictingTable):
            raise ScheduleError("eviction needs a limit: add `memory_max=100000` to the setup")
        self.table: Final[EvictingTable] = node.table
        Watermarks.__init__(self.table.watermarks, PARTITIONS, 1)  # `x` and `z` share one
        self.table.watermarks.lacking = node.voting.recovering_bits
        self._limit: Final = _Pressure(
            self.table, node.coordinator.settings.memory_max, evicts=True
        )
        rng, uses = random.Random(node.boot), self.table.popularity  # noqa: S311 - it has to repeat
        self._evictor: Final = node.coordinator.evictor(self._limit, uses, rng)
        no_room = MemoryLimit(self.table, 1, evicts=True)
        self.drop_markers: Final = node.coordinator.evictor(no_room, uses, rng).free_markers

    @property
    def has_markers(self) -> bool:
        return bool(self.table.gone > self.table.gone_registers or self.table.tombstones)

    def evict(self) -> None:
        self._limit.wanted = 1
        self._evictor.follow_memory()  # it reserves room for the markers of registers
        self._evictor.step()
        self._limit.wanted = 0

    def settled(self, effects: Effects | None) -> bool:
        del effects
        return bool(self.table.queued_markers and self._evictor.step())
