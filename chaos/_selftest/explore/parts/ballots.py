"""Restarts within a round of Paxos: between prepare and promise, promise and accept, and after."""

import random
from collections.abc import Hashable, Iterator
from typing import Final

from chaos._selftest.explore.calls import KEYS, PARTITION_OF
from chaos._selftest.explore.history import Broken
from chaos._selftest.explore.network import Link, QueuedFrame
from chaos._selftest.explore.node import NodeHost
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import World, WorldPart
from cluster.core.messages.paxos import RegisterAccept
from cluster.core.replicator.paxos.acceptor import successor
from cluster.core.storage.clock import LOWEST_BALLOT, STAMP_BYTES
from cluster.core.types import Stamp
from cluster.core.values import quorum

_WRITES: Final = ("incr", "incr", "incr", "INCR", "replace", "add", "DEL")


class Balloting(WorldPart):
    """Stalls proposals for `x`, restarts their nodes, and checks that no promise is lost."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._proposed: Final[dict[int, Stamp]] = {}
        """By the epoch of its ring: the highest ballot that owners were asked to accept."""
        world.network.on_post.append(self._note_accepts)

    def _note_accepts(self, frame: QueuedFrame) -> None:
        for message in frame.messages:
            if type(message) is RegisterAccept and KEYS["x"] in message.keys:
                ballot = message.records[message.keys.index(KEYS["x"])][:STAMP_BYTES]
                if ballot > self._proposed.get(frame.header.epoch, b""):
                    self._proposed[frame.header.epoch] = ballot
                    self.check()

    def check(self) -> None:
        """Check that no voting quorum would accept a ballot below one that was proposed."""
        if any(part.removes_records for part in self.world.parts):
            return
        unbound = self._unbound()
        if len(unbound) >= quorum(len(self._owners())):
            raise Broken("a quorum votes without the promise of a proposed ballot", unbound)

    def _owners(self) -> tuple[str, ...]:
        return self.world.view.table.rows[PARTITION_OF["x"]]

    def _unbound(self) -> list[str]:
        """Return the voting owners whose promise is below the highest proposed ballot."""
        world = self.world
        ballot = self._proposed.get(world.view.epoch, b"")
        running = [world.nodes[name] for name in self._owners() if name in world.nodes]
        voting = [node for node in running if not node.voting.is_non_voting(PARTITION_OF["x"])]
        return [node.name for node in voting if _promise_of(node) < ballot]

    def move(self, rng: random.Random) -> Iterator[Step]:
        """Stall a proposal, restart one of its nodes, perhaps let a rival write, and go on."""
        world = self.world
        outsiders = [name for name in world.names if name not in self._owners()]
        proposer = rng.choice(world.names + 3 * outsiders)
        peers = [name for name in self._owners() if name != proposer] or [proposer]
        rng.shuffle(peers)
        if rng.randrange(3):
            yield from self._recover()
        if not rng.randrange(3):
            yield "incr", rng.choice((proposer, *peers)), "x"
        links = [(proposer, name) if rng.randrange(4) else (name, proposer) for name in peers]
        passing = [rng.choice("122"), *rng.choices(rng.choice(("0", "1", "01")), k=len(peers) - 1)]
        for link, count in zip(links, passing, strict=True):
            yield "hold", *link, count
        yield rng.choice(_WRITES), proposer, "x"
        if not rng.randrange(3):
            yield from self._overrule(rng, proposer, peers[0])
        victim = rng.choice((peers[0], peers[0], rng.choice((proposer, *peers))))
        yield from self._restart(rng, victim, proposer)
        if not rng.randrange(3):
            yield rng.choice((*_WRITES, "get")), rng.choice(peers), "x", "L"
        yield from self._go_on(rng, links)

    def _recover(self) -> Iterator[Step]:
        """Bring all replicas back, so that another node may be killed."""
        yield ("heal",)
        for name in self.world.names:
            if name not in self.world.nodes:
                yield "start", name
            if self.world.nodes[name].is_lacking:
                yield "pull", name

    def _overrule(self, rng: random.Random, proposer: str, rival: str) -> Iterator[Step]:
        """Let a rival build on a stalled proposal. Perhaps its record spreads only as a replica."""
        others = [name for name in self._owners() if name != rival]
        is_alone = rng.randrange(3)
        for name in others if is_alone else ():
            yield "hold", rival, name, "0" if name == proposer else "1"
        yield "incr", rival, "x"
        for name in others if is_alone else ():
            yield "lose", rival, name
            yield "repair", rival, name, "x"

    def _restart(self, rng: random.Random, victim: str, proposer: str) -> Iterator[Step]:
        """Restart a node. A proposer without a replica may hear of that only in answers."""
        informers: list[str] = []
        if proposer in self._owners():
            yield "park", proposer, victim
            yield "park", victim, proposer
        elif rng.randrange(2):
            yield "hold", victim, proposer
            informers = [name for name in self.world.names if name not in (victim, proposer)]
        yield from (("hold", name, proposer) for name in informers)
        yield "kill", victim
        yield "start", victim
        if rng.randrange(4):
            yield "pull", victim
        yield from (("park", name, proposer) for name in informers)

    def _go_on(self, rng: random.Random, links: list[Link]) -> Iterator[Step]:
        for link in rng.sample(links, rng.randint(0, len(links))):
            yield rng.choice((("free", *link), ("hold", *link, "1")))
        if not rng.randrange(3):
            yield "wait", rng.choice(("55", "210"))

    def situations(self) -> Iterator[tuple[Hashable, int]]:
        """Name the owners while a promise is open. A recovering one is dangerous."""
        owners = [node for name, node in self.world.nodes.items() if name in self._owners()]
        promising = sum(bool(node.coordinator.replicas.promises.open) for node in owners)
        if promising:
            lacking = sum(node.is_lacking for node in owners)
            unbound = len(self._unbound())
            yield ("promised", promising, lacking, unbound), 2 + bool(lacking) + bool(unbound)


def _promise_of(node: NodeHost) -> Stamp:
    """Return the lowest ballot that a node would accept for `x`."""
    promised, record = node.coordinator.acceptor.promise_and_record(KEYS["x"])
    return max(promised, successor(record)) if record > LOWEST_BALLOT else promised
