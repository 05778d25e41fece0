"""Draws setups and hostile steps. A move is a few steps, chosen with a look at the world."""

import functools
import random
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final

from chaos.explore.history import ATOMICS
from chaos.explore.schedule import Setup, Step
from chaos.explore.world import Part, World

WAITS_MS: Final = ("1", "3", "12", "55", "55", "210", "210", "450")
LONG_WAITS_MS: Final = ("2100", "5100", "5100", "7100", "10600")
"""Just beyond the timers of the product."""

_SMALL_LIMITS: Final = (
    "reply_bytes_max=90", "registers_together=2", "round_bytes_max=130", "page_bytes=1",
)  # fmt: skip


def draw_setup(rng: random.Random, troubles: Collection[str], words: str = "") -> Setup:
    """Draw a setup for these troubles; `words` of its text form take precedence."""
    pick = rng.choice
    nodes = pick((4, 4, 4, 5)) if "ring" in troubles else pick((3, 4))
    members, copies = pick((3, nodes)), 3
    if "five" in troubles:
        nodes, members, copies = pick((5, 5, 6)), pick((5, 5, 5, 4)), 5
    elif "few" in troubles:
        nodes, members, copies = pick((3, 3, 4)), pick((1, 2, 3, 3)), pick((2, 3, 3, 4))
    elif "batch" in troubles and pick((0, 1)):
        nodes = members = pick((4, 4, 5))
    apart_ms = pick((0, 5, 30, 30, 70))
    skew = ",".join(str(apart_ms * each) for each in rng.sample(range(nodes), nodes))
    told = [
        f"nodes={nodes} ring={'123456'[:members]} copies={copies} skew={skew}",
        f"order={pick((0, rng.randrange(50)))} batches={pick((0, 0, 1))}",
        f"ttl_ms={3_600_000 * ('touch' in troubles or pick((0, 0, 1)))}",
        f"timeout_ms={pick((2000, 30_000, 30_000) if 'long' in troubles else (400, *[2000] * 5))}",
        *(each for each in _SMALL_LIMITS if "batch" in troubles and pick((0, 0, 1))),
    ]
    return Setup.parse(" ".join([*told, words]))


class Adversary:
    """Draws moves. Each adversary has habits of its own, so that schedules differ in kind."""

    def __init__(self, rng: random.Random, troubles: Collection[str], world: World) -> None:
        self._rng, self._troubles, self._world = rng, troubles, world
        self._pick = pick = rng.choice
        self._holds = pick((0.3, 0.5, 0.7))
        self._registers = pick((0.2, 0.5, 1.0)) * ("registers" in troubles)
        self._weights: dict[Callable[[], Iterable[Step]], float] = {
            self._release: pick((2, 5)),
            self._hold: 0.5,
            self._wait: pick((0.3, 1.5)),
        }
        if "quiet" not in troubles:
            self._weights[self._write] = pick((1, 2.5))
            self._weights[self._contest] = 0.3
            self._weights[self._read] = pick((1, 3))
        for name in troubles:
            if move := getattr(self, "_make_" + name, None):
                self._weights[move] = (
                    pick((1, 3)) if name in ("restart", "ring") else pick((0, 1.5))
                )
        for part in world.parts:
            if type(part).move is not Part.move:
                self._weights[functools.partial(part.move, rng)] = pick((4, 8))

    def opening(self) -> Iterator[Step]:
        """Draw the first steps of a schedule."""
        if "direct" in self._troubles:
            for name in self._rng.sample(("c1", "c2", "c3"), self._pick((1, 1, 2))):
                yield "connect", name
        if "quiet" not in self._troubles:
            yield from self.steps(self._pick((0, 0, 0, 1, 2)))
            yield from self._pick((self._contest, self._contest, self._write))()

    def steps(self, moves: int) -> Iterator[Step]:
        """Draw so many moves; each step has to be played before the next one is taken."""
        for move in self._rng.choices([*self._weights], [*self._weights.values()], k=moves):
            yield from move()

    def _chance(self, chance: float, trouble: str = "") -> bool:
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
            after = self._chance(0.8 if style == "second round" else 0.1 + self._registers / 3)
            yield "hold", *links[-1], *["1"] * after
        yield step
        for link in links:
            if link in network.queues and self._chance(0.7, "reorder"):
                yield self._pick(("park", "park", "park", "lose", "lose", "repeat")), *link

    def _call(self, kind: str, caller: str, chance: float) -> Iterator[Step]:
        level = "O" if self._chance(0.3, "one") else self._pick("QQQQQQQQQQQA")
        if self._chance(self._registers):
            level = "L"
            kind = self._pick(("set", "incr", "incr", *ATOMICS)) if kind == "set" else kind
        keys = ("x", "x", "y", "xy", "xy", "yx", "xyz") if "batch" in self._troubles else ("x",)
        if self._chance(0.2, "batch"):
            yield ("gather",)
            yield kind, caller, self._pick(keys), level
        yield from self._hindered(caller, (kind, caller, self._pick(keys), level), chance)

    def _caller(self) -> str:
        clients = list(self._world.clients)
        return self._pick(clients) if clients and self._chance(0.5) else self._node()

    def _write(self, caller: str = "") -> Iterator[Step]:
        kind = "delete" if self._chance(0.1) else "set"
        return self._call(kind, caller or self._caller(), self._holds)

    def _contest(self) -> Iterator[Step]:
        """Let two hosts write, so that the lower stamp meets the higher one at some owners."""
        high = max(self._world.nodes.values(), key=lambda each: each.skew_ms).name
        low = self._caller()
        low = self._caller() if low == high else low
        if self._chance(0.5):
            yield from self._call("set", low, 0.8)
            yield "wait", "1"
            yield from self._write(high)
            return
        if self._chance(0.3):
            yield from self._call(self._read_kind(), self._caller(), 1.0)
        yield "hold", high, low
        yield from self._call("set", high, self._pick((0, 0, self._holds)))
        yield from self._call("set", low, 0.8)

    def _read_kind(self) -> str:
        return self._pick(("touch", "touch", "expire")) if self._chance(0.6, "touch") else "get"

    def _read(self) -> Iterator[Step]:
        return self._call(self._read_kind(), self._caller(), self._pick((0, self._holds)))

    def _release(self) -> Iterable[Step]:
        network = self._world.network
        steps: list[Step] = [("unpark", *link) for link in network.parked]
        for link in network.held:
            if link in network.queues:
                how = "lose" if self._chance(0.1, "reorder") else "free"
                steps.append(("hold", *link, "1") if self._chance(0.4) else (how, *link))
        return self._rng.sample(steps, min(len(steps), self._pick((1, 1, 2))))

    def _hold(self) -> Iterator[Step]:
        yield self._pick((("overtake",), ("hold", *self._pair(), self._pick("0012"))))

    def _wait(self) -> Iterator[Step]:
        yield "wait", self._pick(LONG_WAITS_MS if self._chance(0.5, "long") else WAITS_MS)

    def _pull(self, name: str) -> Iterator[Step]:
        keys = self._pick("xy") if self._chance(0.5, "batch") else "xy"
        sources = [self._node()[1]] * self._chance(0.3)
        return self._hindered(name, ("pull", name, keys, *sources), self._pick((0, 0, 0.4)))

    def _make_restart(self) -> Iterator[Step]:
        world = self._world
        killed = [name for name in world.names if name not in world.nodes]
        lacking = [name for name, node in world.nodes.items() if node.voting.recovering_bits]
        if lacking and not killed and not self._chance(0.3, "five"):
            yield from self._pull(self._pick(lacking))
            return
        name = killed[0] if killed and not self._chance(0.3, "five") else self._node()
        if self._chance(0.6):
            yield ("overtake",)
        yield "kill", name
        if self._chance(0.85):
            yield "start", name, *[self._node()] * self._chance(0.3, "ring")
            if self._chance(0.6):
                yield from self._pull(name)

    def _make_ring(self) -> Iterator[Step]:
        world, driver = self._world, self._node()
        if self._chance(0.6):
            yield "overtake", *[self._node()] * self._chance(0.5)
        if not world.view.is_changing:
            size = self._pick((0, 0, 0, 1)) + world.setup.copies
            size = self._pick((1, 2, 3)) if "few" in self._troubles else min(size, len(world.names))
            digits = "".join(sorted(name[1] for name in self._rng.sample(world.names, size)))
            is_back = world.view.table_number > 1 and self._chance(0.5)
            step = "ring", driver, world.setup.ring if is_back else digits
            yield from self._hindered(driver, step, self._pick((0, 0, 0, 0.4)))
            if self._chance(0.6):
                return
        decision = "cancel" if self._chance(0.15) else "finish"
        for node in sorted(world.nodes.values(), key=lambda each: not each.voting.recovering_bits):
            if node.is_lacking and decision == "finish":
                yield "pull", node.name
        yield from self._hindered(driver, ("ring", driver, decision), self._pick((0, 0, 0.4)))

    def _make_refuse(self) -> Iterator[Step]:
        refusing = [name for name, node in self._world.nodes.items() if node.refusal]
        if refusing and self._chance(0.7):
            yield "refuse", refusing[0]
        else:
            yield "refuse", self._node(), self._pick(("FULL", "OVERLOADED"))

    def _make_suspect(self) -> Iterator[Step]:
        nodes = self._world.nodes
        apart = [(a, b) for a in nodes for b in nodes if a != b and b not in nodes[a].links]
        if apart and self._chance(0.5):
            yield "trust", *self._pick(apart)
        elif self._world.clients and self._chance(0.5):
            yield "cut", self._pick(list(self._world.clients)), self._node()
        else:
            yield "suspect", *self._pair()

    def _make_pause(self) -> Iterator[Step]:
        paused, hosts = self._world.network.paused, list(self._world.network.hosts)
        yield ("resume", min(paused)) if paused else ("pause", self._pick(hosts))

    def _make_repair(self) -> Iterator[Step]:
        yield "repair", *self._pair(), "x", self._pick(("REPAIR", "HINT"))

    def _make_clocks(self) -> Iterator[Step]:
        if "restart" not in self._troubles and self._chance(0.3):
            yield "rewind", "4000000"  # further than the time to live
            return
        yield (
            "clock",
            self._node(),
            str(self._pick((-9000, -700, -200, 0, 100, 240, 450, 900, 9000))),
        )

    def _make_forget(self) -> Iterator[Step]:
        for name in self._pick(([self._node()], list(self._world.nodes))):
            yield from [("forget", name)] * self._pick((1, 2, 2))
