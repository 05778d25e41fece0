"""Values that expire within a schedule: locks, rate limits, sessions and cached values.

The judge knows of expiry in every schedule. This part draws the calls and waits that test it.
"""

import random
from collections.abc import Hashable, Iterator
from typing import Final

import attrs

from chaos._selftest.explore.calls import PARTITION_OF, value_in
from chaos._selftest.explore.node import NodeHost
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import WorldPart
from cluster.core.storage import record as rec
from cluster.core.storage.clock import LOWEST_BALLOT

SHORT_TTLS_MS: Final = ("50", "600", "600", "2500")
TTLS_MS: Final = (*SHORT_TTLS_MS, "0", "20000", "20000", "3600000")

_WAIT_MAX_MS: Final = 30_000
_SWEPT_MAX: Final = 10_000


@attrs.frozen
class _Use:
    """The kinds of calls by which programs create a value, change it or its expiry, and end it."""

    creating: tuple[str, ...]
    changing: tuple[str, ...]
    ending: tuple[str, ...]


_LOCK: Final = _Use(("add",), ("renew",), ("release", "add", "remove"))
_RATE_LIMIT: Final = _Use(("incr",), ("incr", "INCR", "EXPIRE"), ("incr", "INCR", "DEL"))
_SESSION: Final = _Use(("set", "add"), ("EXPIRE", "EXPIRE", "KEEPTTL"), ("DEL", "DEL", "KEEPTTL"))
_CACHED: Final = _Use(("set",), ("touch", "expire", "update"), ("delete", "remove", "DEL", "add"))


class Expiring(WorldPart):
    """Lets `x` expire while calls on it are under way."""

    def do_sweep(self, name: str) -> None:
        """Let a node replace its expired values by expiry markers, if it trusts its clock."""
        if (node := self.world.awake(name)) and node.clock_trust.is_trusted:
            node.table.expire(node.coordinator.time.wall_ms, _SWEPT_MAX)
            node.settle()

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Use `x` in one way."""
        use = rng.choice((_LOCK, _RATE_LIMIT, _SESSION, _CACHED))
        if rng.randrange(2):
            return self._live(rng, use)
        return self._touch_late(rng) if use is _CACHED else self._prolong_alone(rng, use)

    def _touch_late(self, rng: random.Random) -> Iterator[Step]:
        """Stall a new expiry between its read and its write, until the old one has passed.

        It uses `z`, since other moves soon make `x` a register.
        """
        alone, *others = rng.sample(self.world.names, len(self.world.names))
        yield ("heal",)
        yield "ttl", "600"
        yield "set", alone, "z", "A"
        yield from (("hold", name, alone) for name in others)
        yield "ttl", "20000"
        yield rng.choice(("touch", "touch", "expire")), alone, "z"
        yield from (("hold", alone, name) for name in others)
        yield from (("free", name, alone) for name in others)
        yield "wait", "900"
        if rng.randrange(2):
            yield ("overtake",)
        yield "ttl", "2500"
        for kind in (rng.choice(("DEL", "DEL", "incr")), rng.choice(("set", "delete", "get"))):
            yield kind, rng.choice((alone, *others)), "z"
        yield ("heal",)

    def _prolong_alone(self, rng: random.Random, use: _Use) -> Iterator[Step]:
        """Prolong a register at a node that is cut off. It expires at the others, which use it."""
        alone, *others = rng.sample(self.world.names, len(self.world.names))
        yield ("heal",)
        yield "ttl", rng.choice(("20", "600"))  # the first is less than clocks may differ
        yield "delete", rng.choice(others), "x", "L"
        yield rng.choice(use.creating), alone, "x"
        yield "wait", "3"
        yield from (("repair", alone, name, "x") for name in others)
        yield from (("hold", alone, name) for name in others)
        yield "ttl", rng.choice(("0", "20000"))
        yield rng.choice(use.changing), alone, "x"
        yield "wait", rng.choice(("900", "2100"))
        for name in rng.sample(others, rng.choice((0, 1, len(others), len(others)))):
            yield "sweep", name
        for kind in rng.choices((*use.ending, *use.changing, "get"), k=rng.choice((1, 1, 2))):
            yield kind, rng.choice(others), "x"
            yield "wait", "55"
        yield ("heal",)
        yield "repair", alone, rng.choice(others), "x"
        yield "get", alone, "x"

    def _live(self, rng: random.Random, use: _Use) -> Iterator[Step]:
        """Play some stages of the life of a value."""
        hosts = list(self.world.network.hosts)
        user = rng.choice(hosts)
        if not self._lives_ms() or not rng.randrange(3):
            yield "ttl", rng.choice(SHORT_TTLS_MS)
            yield rng.choice(use.creating), user, "x"
        for _ in range(rng.choice((0, 1, 1, 2))):
            yield "wait", rng.choice(("1", "55", "300"))
            yield "ttl", rng.choice(TTLS_MS)
            caller = user if use is _LOCK else rng.choice((user, rng.choice(hosts)))
            yield from self._hindered(rng, rng.choice(use.changing), caller)
        if rng.randrange(4):
            yield from self._approach_expiry(rng)
        for _ in range(rng.choice((0, 1, 1, 2))):
            kind = rng.choice((*use.ending, *use.ending, *use.changing, "get"))
            yield kind, user if kind in ("renew", "release") else rng.choice(hosts), "x"
            yield "wait", "55"
        if rng.randrange(2):
            yield ("heal",)
            yield "get", rng.choice(hosts), "x", rng.choice("QAL")

    def _hindered(self, rng: random.Random, kind: str, caller: str) -> Iterator[Step]:
        """Make a call whose first or second round may reach only some nodes, or none."""
        share = rng.choice((0, 0.5, 1, 1))
        after = rng.choice("01")
        cut_off = [name for name in self.world.nodes if name != caller and rng.random() < share]
        for name in cut_off:
            yield "hold", caller, name, after
        yield kind, caller, "x"
        if cut_off and not rng.randrange(3):
            yield "wait", str(self.world.setup.timeout_ms + 10)
            for name in cut_off:
                yield rng.choice(("lose", "park")), caller, name

    def _approach_expiry(self, rng: random.Random) -> Iterator[Step]:
        """Wait until about the time at which a replica expires by the clock of its owner."""
        if lives_ms := self._lives_ms():
            yield "wait", str(max(1, rng.choice(lives_ms) + rng.choice((-10, 1, 1, 400, 400))))
        for name in list(self.world.nodes):
            if not rng.randrange(3):
                yield "sweep", name

    def _lives_ms(self) -> list[int]:
        """Return the time that is left to each replica of `x` that expires soon."""
        left_ms = [
            rec.expiry_of(node.record("x")) - node.wall_ms
            for node in self.world.nodes.values()
            if value_in(node.record("x"))
        ]
        return [each for each in left_ms if 0 < each < _WAIT_MAX_MS]

    def situations(self) -> Iterator[tuple[Hashable, int]]:
        """Name the replicas of `x`. It is dangerous if only some of them have expired."""
        world = self.world
        owners = [world.nodes[n] for n in world.view.rows[PARTITION_OF["x"]] if n in world.nodes]
        stages = sorted(map(_stage_at, owners))
        if "expired" in stages or "swept" in stages:
            is_register = any(node.record("x") > LOWEST_BALLOT for node in owners)
            undecided = [each.action for each in world.history if not each.is_certain]
            danger = 1 + bool(undecided) + 3 * ("alive" in stages)
            yield ("expired", *stages, is_register, *undecided[-1:]), danger


class Rebooting(WorldPart):
    """Restarts a node with its records and a wrong clock. It needs `disks=1`, and `expiry`."""

    def do_reboot(self, name: str, ms: str) -> None:
        """Restart a node unconnected, its machine so far ahead, unless another clock is wrong."""
        world = self.world
        before = world.nodes.get(name)
        is_other_wrong = any(
            each.clock_error_ms for each in world.nodes.values() if each is not before
        )
        if before is None or is_other_wrong:
            return
        world.do_kill(name)
        if name in world.nodes:
            return
        node = world.boot_again(name)
        for partition in range(before.table.partitions):
            records = before.table.partition(partition)
            node.table.apply_many(list(records), list(records.values()))
        node.agreed_time.set_members(each.id for each in node.view.members)
        node.clock_error_ms = int(ms)

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Restart an owner of a value, whose timers fire before or after it meets a peer."""
        name, peer = rng.sample(self.world.names, 2)
        yield "ttl", rng.choice(TTLS_MS)
        yield rng.choice(("set", "add")), peer, "x"
        yield "reboot", name, rng.choice(("30000", "4000000"))
        events = [("sweep", name), ("trust", name, peer), ("trust", peer, name), ("get", name, "x")]
        yield from rng.sample(events, rng.randint(1, len(events)))
        yield from (("heal",), ("pull", name), ("get", name, "x"))


def _stage_at(node: NodeHost) -> str:
    record = node.record("x")
    if not record or rec.is_tombstone(record):
        return "absent"
    if rec.is_visible(record, node.wall_ms):
        return "alive"
    return "expired" if value_in(record) else "swept"
