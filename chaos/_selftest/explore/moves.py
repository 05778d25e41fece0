"""Moves that make calls race. A move is a few steps, chosen with a look at the world."""

import random
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import pairwise

from chaos._selftest.explore.calls import KEYS, PARTITION_OF
from chaos._selftest.explore.history import ATOMICS
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import World


class Moves:
    """Draws calls, and the held links around them. Each step is played before the next is drawn."""

    def __init__(self, rng: random.Random, troubles: Collection[str], world: World) -> None:
        self._rng, self._troubles, self._world = rng, troubles, world
        self._pick = pick = rng.choice
        self._hold_chance = pick((0.3, 0.5, 0.7))
        self._register_chance = pick((0.2, 0.4, 0.6, 1.0)) * ("registers" in troubles)

    def _chance(self, chance: float, trouble: str = "") -> bool:
        """Return True with this probability; never if it names a trouble that is off."""
        return (not trouble or trouble in self._troubles) and self._rng.random() < chance

    def _node(self) -> str:
        return self._pick(list(self._world.nodes))

    def _pair(self) -> list[str]:
        return self._rng.sample(self._world.names, 2)

    def _hindered(self, name: str, step: Step, chance: float) -> Iterator[Step]:
        """Play a step while some links of its host are held."""
        network, links = self._world.network, []
        style = self._pick(("some", "some", "some", "second round", "all")) if chance else "some"
        for peer in self._world.nodes:
            if peer == name or (style == "some" and not self._chance(chance)):
                continue
            links.append((name, peer) if self._chance(0.65) else (peer, name))
            after = self._chance(
                0.8 if style == "second round" else 0.1 + self._register_chance / 3
            )
            yield "hold", *links[-1], *["1"] * after
        yield step
        for link in links:
            if link in network.queues and self._chance(0.7, "reorder"):
                yield self._pick(("park", "park", "park", "lose", "lose", "repeat")), *link

    def _call(self, kind: str, caller: str, chance: float, keys: str = "") -> Iterator[Step]:
        level = "O" if self._chance(0.3, "one") else self._pick("QQQQQQQQQQQA")
        if self._chance(self._register_chance):
            level = "L"
            kind = self._pick(("set", "incr", "incr", *ATOMICS)) if kind == "set" else kind
        some = ("x", "x", "y", "xy", "xy", "yx", "xzy") if "batch" in self._troubles else ("x",)
        if self._chance(0.2, "batch"):
            yield ("gather",)
            yield kind, caller, self._pick(some), level
        yield from self._hindered(caller, (kind, caller, keys or self._pick(some), level), chance)

    def _patterns(self) -> list[Callable[[], Iterable[Step]]]:
        """The moves that make replicas differ."""
        more = (self._interrupt, self._prepare_past) if "registers" in self._troubles else ()
        return [self._contest, self._miss, self._linger, self._reach_one, self._split_reads, *more]

    def _caller(self) -> str:
        """Draw a host; often one that is behind in some way, or has an open call."""
        world = self._world
        preferred = [
            n
            for n, e in world.nodes.items()
            if e.voting.incomplete or e.view.epoch < world.view.epoch
        ]
        preferred += [each.caller for each in world.history if each.outcome == "open"]
        if preferred and self._chance(0.3):
            return self._pick(preferred)
        return (
            self._pick(list(world.clients)) if world.clients and self._chance(0.5) else self._node()
        )

    def _write(self, caller: str = "") -> Iterator[Step]:
        kind = "delete" if self._chance(0.1) else "set"
        return self._call(kind, caller or self._caller(), self._hold_chance)

    def _contest(self) -> Iterator[Step]:
        """Let two hosts write, so that the lower stamp meets the higher one at some owners."""
        high = max(self._world.nodes.values(), key=lambda each: each.skew_ms).name
        low = self._caller()
        low = self._caller() if low == high else low
        if low != high and self._chance(0.2, "registers"):
            yield from self._overtake_guess(high, low)
            return
        if self._chance(0.5):
            yield from self._call("set", low, 0.8)
            yield "wait", "1"
            yield from self._write(high)
            return
        if self._chance(0.3):
            yield from self._call(self._read_kind(), self._caller(), 1.0)
        if high != low:
            yield "hold", high, low
        yield from self._call("set", high, self._pick((0, 0, self._hold_chance)))
        yield from self._call("set", low, 0.8)

    def _overtake_guess(self, high: str, low: str) -> Iterator[Step]:
        """Make a key a register, while a guess below a complete write is still under way."""
        peers = [name for name in self._world.nodes if name != low]
        yield from (("hold", high, low), ("set", high, "x"))
        yield from (("hold", low, name) for name in peers)
        yield "set", low, "x"
        yield from (("park", low, name) for name in peers)
        yield from (("free", high, low), ("set", low, "x"), ("incr", low, "x"))

    def _miss(self, other: str = "") -> Iterator[Step]:
        """Let one node miss a write."""
        other = other or self._node()
        writer = self._pick([name for name in self._world.names if name != other])
        hinder, mend = self._pick(
            (("hold", "lose"), ("hold", "park"), ("suspect", "trust"), ("suspect", "trust"))
        )
        yield hinder, writer, other
        yield from self._call("set", writer, 0)
        if self._chance(0.7, "long"):
            yield "wait", "11100"  # then an ordinary write is late for a register
        yield mend, writer, other

    def _reach_one(self) -> Iterator[Step]:
        """Let the record of a write reach only one other node."""
        writer, reached = self._caller(), self._node()
        is_register = self._chance(self._register_chance)
        for name in self._world.nodes:
            if name not in (writer, reached):
                yield "hold", writer, name, *["1"] * is_register
        yield "incr" if is_register else "set", writer, "x"

    def _split_reads(self) -> Iterator[Step]:
        """Leave a write at one node; then read with that node, and without it."""
        names, level = self._world.names, "L" if self._chance(0.7, "registers") else "Q"
        owners, nodes = self._world.view.rows[PARTITION_OF["x"]], self._world.nodes.values()
        retired = [each.name for each in nodes if each.table.retired_registers.of(KEYS["x"])]
        drawn = self._rng.sample(names, len(names))
        writer, first, second, *_ = sorted(drawn, key=lambda n: (n not in owners, n in retired))
        yield from (("hold", writer, name) for name in names if name != writer)
        yield from (("set", writer, "x"), ("overtake",))
        if self._chance(0.6, "touch"):
            yield self._pick(("touch", "expire")), writer, "x", self._pick("OOQ")
        for reader, avoided in ((first, second), (second, writer)):
            yield from (("suspect", reader, avoided), ("get", reader, "x", level))
            yield "trust", reader, avoided

    def _interrupt(self) -> Iterator[Step]:
        """Let a node write registers again that another one has written without it."""
        (first, second), keys = self._pair(), "xy" if "batch" in self._troubles else "x"
        yield "set", first, keys, "L"
        yield from (("suspect", second, first), ("incr", second, "x"), ("trust", second, first))
        yield from self._hindered(
            first, ("set", first, keys, "L"), self._pick((0, self._hold_chance))
        )

    def _prepare_past(self) -> Iterator[Step]:
        """Prepare a register without the only node that has an ordinary write, and read there."""
        (writer, proposer), names = self._pair(), self._world.names
        others = [name for name in names if name not in (writer, proposer)]
        yield from (("hold", writer, name) for name in (proposer, *others))
        yield from (("set", writer, "x"), ("overtake",), ("suspect", proposer, writer))
        if is_early := self._chance(0.5):
            yield from (("hold", writer, name, self._pick("01")) for name in others)
            yield from (("hold", writer, proposer), ("get", writer, "x"))
        yield from (("hold", proposer, name, "1") for name in others)
        yield "incr", proposer, "x"
        for name in others:
            yield ("free", writer, name) if is_early else ("repair", writer, name, "x")
        if not is_early:
            yield "get", writer, "x", self._pick("QQL")
        yield from (("free", proposer, name) for name in others)

    def _stale_write(self) -> Iterator[Step]:
        """Write at a node with the last ring, and then at one with the oldest."""
        nodes = sorted(self._world.nodes.values(), key=lambda e: (e.view.epoch, e.skew_ms))
        yield "clock", nodes[-1].name, str(max(node.skew_ms for node in nodes) + 5)
        yield "set", nodes[-1].name, "x"
        yield self._pick(("set", "set", "get")), nodes[0].name, "x"

    def _burst(self) -> Iterator[Step]:
        """Let calls queue up at the node with the oldest record."""
        nodes = self._world.nodes
        name = min(nodes, key=lambda each: nodes[each].record("x"))
        yield from (("overtake",), ("trust", self._holder(), name))
        yield from (("hold", name, peer) for peer in nodes if peer != name)
        yield "set", name, "x"
        for kind in (
            self._pick(("get", "get", "set")),
            *self._rng.sample(("incr", "get", "set"), 2),
        ):
            is_atomic = self._chance(0.8, "registers")
            yield (kind, name, "x", "L") if is_atomic else (self._pick(("set", "get")), name, "x")
            if self._chance(0.5, "repair"):
                yield "repair", self._holder(), name, "x"

    def _shun(self) -> Iterator[Step]:
        """Read at the hosts without the newest record, while those with it are slow to answer."""
        nodes = self._world.nodes
        newest = max(node.record("x") for node in nodes.values())
        holders = [name for name, node in nodes.items() if node.record("x") == newest]
        yield ("overtake",)
        keys = self._pick(("x", "xy", "xy")) if "batch" in self._troubles else "x"
        for name, node in nodes.items():
            if node.voting.recovering_count > 1 and self._chance(0.6, "batch"):
                yield "pull", name, "y"
        others = [name for name in self._world.network.hosts if name not in holders]
        for name in self._rng.sample(others, len(others)):
            yield from (("hold", holder, name) for holder in holders)
            yield from self._call("set" if self._chance(0.1) else "get", name, 0, keys)
        for name in others if self._world.view.is_changing and self._chance(0.5) else ():
            yield "ring", name, "finish"
        yield "wait", "55"

    def _linger(self) -> Iterator[Step]:
        """Keep the answers from a writer, so that others can use its record while it waits."""
        writer = self._caller()
        links = [(name, writer) for name in self._world.nodes if name != writer]
        links = [link[::-1] if self._chance(0.3) else link for link in links]
        yield from (("hold", *link) for link in links)
        yield from self._call("set", writer, 0)
        yield from ((self._pick(("lose", "park")), *each) for each in links if writer[0] == "n")
        yield from self._call("set", self._caller(), 0)

    def _read_and_replace(self) -> Iterator[Step]:
        """Let a guess be read at two owners and replaced, while its writer has reached only one."""
        owners = self._rng.sample(row := self._world.owners_of("x"), len(row))
        writer = self._pick([owners[0], *self._world.clients])
        yield from (("hold", writer, name) for name in owners[1:])
        yield from (("set", writer, "x"), ("overtake",))
        for reader, avoided in pairwise(owners[1:]):
            yield from (("suspect", reader, avoided), ("get", reader, "x"))
            yield from (("trust", reader, avoided), ("set", reader, "x"))

    def _holder(self) -> str:
        """Draw a node; mostly one with the newest record."""
        nodes = self._rng.sample(list(self._world.nodes.values()), len(self._world.nodes))
        return max(nodes, key=lambda e: e.record("x")).name if self._chance(0.8) else nodes[0].name

    def _read_kind(self) -> str:
        return self._pick(("touch", "touch", "expire")) if self._chance(0.6, "touch") else "get"

    def _read(self) -> Iterator[Step]:
        for _ in range(self._pick((1, 1, 2))):
            yield from self._call(
                self._read_kind(), self._caller(), self._pick((0, self._hold_chance))
            )
