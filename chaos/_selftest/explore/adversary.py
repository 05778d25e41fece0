"""Draws setups and troubles, and decides which move comes next."""

import functools
import random
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final

from chaos._selftest.explore.history import KINDS
from chaos._selftest.explore.moves import Moves
from chaos._selftest.explore.schedule import Setup, Step
from chaos._selftest.explore.world import World, WorldPart

WAITS_MS: Final = ("1", "3", "12", "55", "55", "210", "210", "450")
LONG_WAITS_MS: Final = ("2100", "5100", "5100", "7100", "11100", "11100")
"""Just beyond the timers of the product."""

FOLLOW_UPS: Final = {
    "behind": "shun shun restart ring long",
    "thin": "shun shun shun restart ring",
    "proposed": "replace_holder replace_holder shun write",
    "lost": "release restart",
    "lagging": "contest stale_write stale_write ring",
    "below": "release replace_holder ring read",
    "chosen": "replace_holder ring forget write wait",
    "open": "replace_holder refuse release write",
    "retired": "split_reads",
    "restamped": "stale_write write read",
    "late": "burst burst write repair",
}
"""By kind of situation: moves that may turn it into a wrong answer."""

_MAIN_TROUBLES: Final = ("restart", "ring", "meetings", "loads")
"""Their moves are drawn more often than those of other troubles."""

_OPEN_MAX: Final = 4
"""Most open operations that a burst of calls joins. Each one may double the work of the judge."""

_SMALL_LIMITS: Final = (
    "reply_bytes_max=40", "round_bytes_max=130", "page_bytes=1",
)  # fmt: skip


def draw_setup(rng: random.Random, troubles: Collection[str], words: str = "") -> Setup:
    """Draw a setup for these troubles; `words` of its text form take precedence."""
    pick = rng.choice
    nodes = pick((4, 4, 4, 5)) if "ring" in troubles else pick((3, 4))
    members, replicas = pick((3, nodes)), 3
    if "five" in troubles:
        nodes, members, replicas = pick((5, 5, 6)), pick((5, 5, 5, 4)), 5
    elif "few" in troubles:
        nodes, members, replicas = pick((3, 3, 4)), pick((1, 1, 2, 3)), pick((2, 3, 3, 4))
    elif "batch" in troubles and "ring" not in troubles and pick((0, 1)):
        nodes = members = pick((4, 4, 5))
    apart_ms = pick((0, 5, 30, 30, 70))
    skew = ",".join(str(apart_ms * each) for each in rng.sample(range(nodes), nodes))
    drawn_words = [
        f"nodes={nodes} ring={'123456'[:members]} copies={replicas} skew={skew}",
        f"order={pick((0, rng.randrange(50)))} batches={pick((0, 0, 1))}",
        f"ttl_ms={3_600_000 * ('touch' in troubles or 'clocks' in troubles or pick((0, 0, 1)))}",
        f"timeout_ms={pick((2000, 30_000, 30_000) if 'long' in troubles else (400, *[2000] * 5))}",
        *(each for each in _SMALL_LIMITS if "batch" in troubles and pick((0, 1))),
    ]
    return Setup.parse(" ".join([*drawn_words, words]))


class Adversary(Moves):
    """Draws moves by habits of its own. A trouble with a `_make_` method is a move, too."""

    def __init__(self, rng: random.Random, troubles: Collection[str], world: World) -> None:
        super().__init__(rng, troubles, world)
        pick = rng.choice
        self._weights: dict[Callable[[], Iterable[Step]], float] = {
            self._release: pick((2, 5)),
            self._hold: 0.5,
            self._wait: pick((0.3, 1.5)),
        }
        if "quiet" not in troubles:
            self._weights[self._write] = pick((1, 2.5))
            self._weights |= dict.fromkeys((*self._patterns(), self._shun, self._burst), 0.2)
        for name in troubles:
            if move := getattr(self, "_make_" + name, None):
                self._weights[move] = pick((1, 3) if name in _MAIN_TROUBLES else (0, 1.5))
        for part in world.parts:
            if type(part).move is not WorldPart.move:
                self._weights[functools.partial(part.move, rng)] = pick((4, 8))

    def opening(self) -> Iterator[Step]:
        """Draw the first steps of a schedule."""
        if "direct" in self._troubles:
            for name in self._rng.sample(("c1", "c2", "c3"), self._pick((1, 1, 2))):
                yield "connect", name
        if "quiet" not in self._troubles:
            yield from self.steps(self._pick((0, 0, 0, 1)))
            if "contests" in self._troubles and self._chance(0.7, "refuse"):
                yield from self._make_refuse()
            others = [] if "contests" in self._troubles else [self._miss, *self._patterns()]
            yield from self._pick([self._contest, self._contest, *others])()
        makers = [getattr(self, "_make_" + name, None) for name in self._troubles]
        for move in self._rng.sample(makers, len(makers)):
            if move and self._chance(0.6):
                yield from move()

    def steps(self, moves: int) -> Iterator[Step]:
        """Draw so many moves; each step has to be played before the next one is taken."""
        for move in self._rng.choices([*self._weights], [*self._weights.values()], k=moves):
            yield from move()

    def follow_up(self, kind: object) -> Iterable[Step]:
        """Draw a move that suits a kind of situation, or else any."""
        name = self._pick(FOLLOW_UPS.get(str(kind), "any").split())
        move = getattr(self, f"_make_{name}" if name in self._troubles else f"_{name}", None)
        return move() if move and self._chance(0.75) else self.steps(1)

    def closing(self) -> list[Step]:
        """Draw the last steps: the waiting frames arrive link by link."""
        network = self._world.network
        steps: list[Step] = [("unpark", *link) for link in network.parked]
        steps += [("free", *link) for link in network.held if link in network.queues]
        return self._rng.sample(steps, len(steps))

    def _replace_holder(self) -> Iterator[Step]:
        """Let a node with the newest record lose it, and get its vote again."""
        if "restart" in self._troubles:
            name = self._holder()
            yield from (("overtake",), ("kill", name), ("start", name), ("pull", name))

    def _release(self) -> Iterable[Step]:
        """Let waiting frames of one or two links arrive, or lose them."""
        for how, *link in self.closing()[: self._pick((1, 1, 2))]:
            if how == "free" and self._chance(0.4):
                yield "hold", *link, "1"
            else:
                yield "lose" if self._chance(0.1, "reorder") else how, *link

    def _hold(self) -> Iterator[Step]:
        yield self._pick((("overtake",), ("hold", *self._pair(), self._pick("0012"))))

    def _wait(self) -> Iterator[Step]:
        yield "wait", self._pick(WAITS_MS)

    def _thin_out(self) -> Iterator[Step]:
        """Let open calls end if there are many."""
        if sum(each.outcome == "open" for each in self._world.history) > _OPEN_MAX:
            yield ("heal",)
            yield "wait", "210"

    def _make_sessions(self) -> Iterator[Step]:
        """Let a client see a write that one node has missed, and then read at ONE."""
        yield from self._thin_out()
        client = self._pick(("c1", "c2"))
        yield from self._miss()
        yield from self._call(self._pick(("get", "get", "get", "set")), client, 0)
        yield "get", client, self._pick(("x", "x", "xy")), "O"

    def _make_meetings(self) -> Iterator[Step]:
        """Let ordinary writes and calls of any kind meet on a key, while frames are only slow."""
        yield from self._thin_out()
        hosts = list(self._world.network.hosts)
        kinds = ["set"] * self._pick((0, 1, 2, 2, 3))
        kinds += self._rng.choices(KINDS, k=self._pick((1, 1, 2, 3)))
        if self._chance(0.3):
            self._rng.shuffle(kinds)
        if self._chance(0.3):
            yield "ttl", self._pick(("0", "50", "600"))
        for kind in kinds:
            yield from self._call(kind, self._pick(hosts), self._pick((0, self._hold_chance, 0.8)))
            if self._chance(0.2):
                yield from self._release()

    def _make_loads(self) -> Iterator[Step]:
        """Let a host claim a key and store a value, with other calls and troubles in between."""
        yield from self._thin_out()
        loader = self._caller()
        chance = self._pick((0, 0, self._hold_chance))
        if self._chance(0.5):
            yield ("heal",)
        if self._chance(0.7):
            yield self._pick(("delete", "DEL")), self._caller(), "x"
            yield "wait", "3"
        yield from self._call("claim", loader, chance)
        for _ in range(self._pick((0, 1, 1, 2))):
            kind = self._pick(("delete", "DEL", "DEL", "set", "store", self._pick(KINDS)))
            other = self._pick((loader, self._caller()))
            yield from self._call(kind, other, chance)
            if self._chance(0.3):
                yield from self.steps(1)
            if self._chance(0.5):
                yield from self._call("claim", self._caller(), chance)
        yield from self._call("abandon" if self._chance(0.1) else "store", loader, chance)

    def _make_long(self) -> Iterator[Step]:
        yield "wait", self._pick(LONG_WAITS_MS)

    def _pull(self, name: str) -> Iterator[Step]:
        keys = self._pick("xy") if self._chance(0.5, "batch") else "xy"
        sources = [self._node()[1]] * self._chance(0.3)
        return self._hindered(name, ("pull", name, keys, *sources), self._pick((0, 0, 0.4)))

    def _make_restart(self) -> Iterator[Step]:
        """Let a recovering node pull, or kill a node and mostly start it again."""
        world = self._world
        killed = [name for name in world.names if name not in world.nodes]
        lacking = [name for name, node in world.nodes.items() if node.voting.recovering_bits]
        if lacking and not killed and not self._chance(0.3, "five"):
            yield from self._pull(self._pick(lacking))
            return
        if "quiet" not in self._troubles and not killed and self._chance(0.1):
            yield from self._read_and_replace()
        name = killed[0] if killed and not self._chance(0.3, "five") else self._holder()
        if self._chance(0.8):
            yield ("overtake",)
        yield "kill", name
        if self._chance(0.85):
            yield "start", name, *[self._node()] * self._chance(0.3, "ring")
            if self._chance(0.6):
                yield from self._pull(name)

    def _make_ring(self) -> Iterator[Step]:
        """Begin or end a ring change, or both. Perhaps the nodes that it can spare hear nothing."""
        world, is_secret = self._world, self._chance(0.25)
        if self._chance(0.7):
            yield "overtake", *[self._node()] * self._chance(0.4)
        if not world.view.is_changing:
            size = min(self._pick((0, 0, 0, 1)) + world.setup.copies, len(world.names))
            size = self._pick((1, 1, 2, 3)) if "few" in self._troubles else size
            digits = "".join(sorted(name[1] for name in self._rng.sample(world.names, size)))
            if world.view.table_number > 1 and self._chance(0.5):
                digits = world.setup.ring
            needed = [name for name in world.names if name[1] in digits or world.view.member(name)]
            yield from self._decide(digits, needed if is_secret else world.names)
            if not is_secret and self._chance(0.5):
                return
        if self._chance(0.15):
            yield from self._decide("cancel", world.names)
            return
        nodes = sorted(world.nodes.values(), key=lambda each: not each.voting.recovering_bits)
        if "quiet" not in self._troubles and self._chance(0.4, "registers"):
            yield from self._outlast_ring()
        yield from (("pull", node.name) for node in nodes if node.is_lacking)
        target = [each.id for each in world.view.target] or [*world.names]
        self._rng.shuffle(target)
        if self._chance(0.6):  # new owners last
            target.sort(key=lambda name: name not in world.view.table.rows[0])
        if "quiet" not in self._troubles and not is_secret and self._chance(0.5, "restart"):
            yield from self._read_after_loss(missing=target[0], losing=target[-1])
        elif "quiet" not in self._troubles and self._chance(0.4):
            writer = f"c{target[0][1]}" if self._chance(0.7, "direct") else self._node()
            yield from (("hold", writer, name) for name in target[1:])
            yield from self._call("set", writer, 0)
        yield from self._decide("finish", target if is_secret else world.names)

    def _read_after_loss(self, missing: str, losing: str) -> Iterator[Step]:
        """Read as a change ends, after one owner has missed a write and another has lost it."""
        yield from self._miss(missing)
        yield from (("kill", losing), ("start", losing))
        if self._chance(0.5):
            yield from self._shun()
            return
        silent = [name for name in self._world.nodes if name not in (losing, missing)]
        yield from (("hold", name, losing) for name in silent)
        yield "get", losing, "x", self._pick("QA")
        yield from (("ring", missing, "finish"), ("wait", "55"))

    def _outlast_ring(self) -> Iterator[Step]:
        """Begin a proposal at a new owner, whose answers come only after the ring change."""
        nodes = self._world.nodes
        name = max(nodes, key=lambda each: nodes[each].voting.incomplete)
        yield from (("hold", peer, name) for peer in nodes if peer != name)
        yield from ((self._pick(("get", "incr")), name, "x", "L"), ("overtake",))

    def _make_gaps(self) -> Iterator[Step]:
        """Read during a ring change, after one owner has missed a write and another has lost it."""
        world = self._world
        leaving, missing, losing = self._rng.sample(world.view.table.rows[0], 3)
        yield from self._miss(missing)
        yield from self._decide("".join(n[1] for n in world.names[:4] if n != leaving), world.names)
        yield from (("kill", losing), ("start", losing))
        yield from self._shun()

    def _decide(self, decision: str, informed: list[str]) -> Iterator[Step]:
        """Let one of the `informed` nodes decide a ring; hold their links to all other nodes."""
        driver = self._pick(informed)
        yield from (
            ("hold", a, b) for a in informed for b in self._world.names if b not in informed
        )
        yield from self._hindered(driver, ("ring", driver, decision), self._pick((0, 0, 0, 0.5)))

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
        sender = self._holder()
        peer = self._pick([name for name in self._world.names if name != sender])
        yield "park", sender, peer
        yield "repair", sender, peer, "x", self._pick(("REPAIR", "HINT"))

    def _make_clocks(self) -> Iterator[Step]:
        if "restart" not in self._troubles and self._chance(0.4):
            yield "rewind", "4000000"  # further than the time to live
            yield from self._call("set", self._node(), 0)
            yield from (("get", name, "x") for name in self._world.clients)
            return
        yield (
            "clock",
            self._node(),
            str(self._pick((-9000, -700, -200, 0, 100, 240, 450, 900, 9000))),
        )

    def _make_forget(self) -> Iterator[Step]:
        if self._chance(0.4):
            yield from self._read_and_replace()
        for name in self._pick(([self._node()], list(self._world.nodes))):
            yield from [("forget", name)] * self._pick((1, 2, 2))
