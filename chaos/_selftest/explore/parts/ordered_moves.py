"""The moves of the search for an ordered database. Each step is played before the next is drawn."""

import random
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import World

_WRITES: Final = ("incr", "incr", "large")


class OrderedMoves:
    """Draws one move around a leader. `members` returns those that the register names now."""

    def __init__(
        self, rng: random.Random, world: World, leader: str, members: Callable[[], Sequence[str]]
    ) -> None:
        self._rng, self._world, self._leader, self._members = rng, world, leader, members
        self._peers: Final = [name for name in world.names if name != leader]

    def draw(self) -> Iterator[Step]:
        """Draw a move. Without `logs=1`, about half of them concern batches."""
        moves = [
            *[self._transact] * 3, self._displace, self._leave_entry, self._replace_member,
            self._restart_rival, *[self._fall_behind] * 2, self._respawn, self._roll,
        ]  # fmt: skip
        if self._world.setup.options.get("logs"):
            moves += [self._stall_disk, self._cut_power]
        else:
            moves += [self._delay_batch, self._abandon_batch, self._delay_poll] * 2
        if len(self._world.setup.ring) < len(self._world.names):
            moves += [self._move_owners] * (2 if len(self._world.setup.ring) > 1 else 12)
        return self._rng.choice(moves)(self._rng, self._leader)

    def _member(self) -> str:
        """Draw a node other than the leader; mostly a member."""
        members = [name for name in self._members() if name != self._leader]
        return self._rng.choice(members if members and self._rng.randrange(5) else self._peers)

    def _hinder(self, name: str, share: float) -> Iterator[Step]:
        """Hold the requests or the answers on some links of a node, perhaps after a few frames."""
        for peer in self._world.names:
            if peer != name and self._rng.random() < share:
                yield "hold", *self._rng.sample((name, peer), 2), self._rng.choice("000123")

    def _transact(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Begin a transaction or a takeover while links of the leader are held."""
        name = rng.choice(self._world.names)
        yield from self._hinder(leader, rng.choice((0, 0, 0.5, 1)))
        if name != leader and not rng.randrange(3):
            yield from (("lead", name, leader), ("wait", "55"))
        else:
            yield "transact", name, rng.choice((*_WRITES, "get"))

    def _displace(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Take the lead from a node that does not notice, and let it read or write afterwards."""
        yield "transact", leader, rng.choice(_WRITES)
        yield from [("transact", leader, "get")] * 2  # the second takes only steps
        rival = self._member()
        if rng.randrange(2):
            yield from (("hold", leader, rival), ("transact", rival, "incr"), ("wait", "55"))
        else:
            yield "suspect", rival, leader
        yield from (("lead", rival, leader), ("wait", "210"), ("transact", rival, "incr"))
        yield "transact", leader, rng.choice(("get", "get", "incr"))
        yield "wait", "210"

    def _leave_entry(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Take over while an entry has reached only some owners. They may compact their logs."""
        yield "transact", leader, rng.choice(_WRITES)
        rival = self._member()
        for peer in self._peers:
            is_missed = peer == rival or rng.randrange(2)
            yield ("hold", leader, peer) if is_missed else ("hold", peer, leader)
        yield from (("transact", leader, rng.choice(_WRITES)), ("wait", rng.choice(("1", "55"))))
        if self._world.setup.options.get("logs"):
            yield from (("compact", name) for name in self._world.names if rng.randrange(2))
        yield from (("lead", rival, leader), ("wait", "210"), ("transact", rival, "incr"))
        yield from ((rng.choice(("lose", "park")), leader, peer) for peer in self._peers)

    def _replace_member(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Let a member be late. It may try to take over while the leader names another."""
        yield "transact", leader, "incr"
        member = self._member()
        link = rng.sample((leader, member), 2)
        yield "hold", *link
        if rng.randrange(2):
            yield from self._hinder(member, 0.5)
            yield "lead", member, leader
        yield from (("transact", leader, rng.choice(_WRITES)), ("wait", "210"))
        yield rng.choice(("lose", "park", "free")), *link
        if rng.randrange(2):
            yield from (("suspect", member, leader), ("lead", member, leader), ("wait", "210"))

    def _restart_rival(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Let a node take over unnoticed, and forget its promise before the old leader asks it."""
        yield "transact", leader, "incr"
        rival = self._member()
        yield from (("hold", peer, leader) for peer in self._peers)
        yield from (("lead", rival, leader), ("wait", "210"), ("transact", rival, "incr"))
        yield from (("lose", peer, leader) for peer in self._peers)
        yield from self._restart(rival)
        yield from (("transact", leader, rng.choice(("get", "incr"))), ("wait", "210"))

    def _restart(self, name: str) -> Iterator[Step]:
        if self._rng.randrange(2):
            yield "respawn", name, self._rng.choice(("memory", "disk"))
        else:
            yield "kill", name
            yield from [("wipe", name)] * self._rng.randrange(2)
            yield from (("start", name), ("pull", name))

    def _respawn(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Restart a node, perhaps during a commit, and then perhaps another."""
        yield from self._hinder(leader, rng.choice((0, 0.5, 1)))
        yield "transact", leader, rng.choice(_WRITES)
        for name in rng.sample(self._world.names, rng.choice((1, 2))):
            yield from self._restart(name)
            yield "wait", rng.choice(("1", "55", "210", "3100"))

    def _roll(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Replace the members with empty nodes in turn, each as soon as the last one is ready."""
        yield "transact", leader, rng.choice(_WRITES)
        members = self._members()
        for name in rng.sample(members, len(members)):
            yield from (("kill", name), ("wipe", name), ("start", name), ("pull", name))
            yield "wait", rng.choice(("1", "55", "3100"))

    def _fall_behind(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Let an owner miss entries, and catch up slowly while commits continue."""
        name = rng.choice(self._peers)
        yield from (("transact", leader, "incr"), ("hold", leader, name))
        for kind in rng.choice((["incr"], ["large", "large"], ["large", "large"])):
            yield from (("transact", leader, kind), ("wait", "210"))
        yield rng.choice(("lose", "lose", "park", "repeat")), leader, name
        yield from (("hold", leader, name, rng.choice("12334")), ("wait", "450"))
        if rng.randrange(2):
            yield from self._hinder(leader, rng.choice((0, 0.5)))
            yield from (("transact", leader, rng.choice(_WRITES)), ("wait", "55"))
        yield rng.choice(("lose", "lose", "park", "repeat")), leader, name
        yield "wait", "450"

    def _stall_disk(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Commit while disks hang, and perhaps compact their logs meanwhile."""
        yield "transact", leader, "incr"
        names = rng.choice(([leader], [self._member()], self._peers, self._world.names))
        yield from (("stall", name) for name in names)
        yield "transact", rng.choice(self._world.names), rng.choice(_WRITES)
        yield from (("compact", name) for name in names if rng.randrange(2))
        yield "wait", rng.choice(("1", "55", "210"))
        yield from (("sync", name) for name in names if rng.randrange(3))

    def _cut_power(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Let all nodes load their logs again, after a write."""
        yield "transact", leader, rng.choice(_WRITES)
        names = rng.sample(self._world.names, len(self._world.names))
        yield from (("compact", name) for name in names if not rng.randrange(3))
        yield from (("respawn", name, "disk") for name in names)

    def _move_owners(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Change the ring as fast as it allows, while the leader is slow. Then stop old owners."""
        world = self._world
        size = min(rng.choice((len(world.setup.ring), world.setup.copies)), len(world.names))
        target = sorted(rng.sample(world.names, size))
        driver = rng.choice(target)
        yield "transact", leader, rng.choice(_WRITES)
        yield from self._hinder(leader, rng.choice((0, 0, 0.5)))
        yield "ring", driver, "".join(name[1] for name in target)
        yield from (("pull", name) for name in target)
        for _ in range(rng.choice((0, 1, 2))):
            yield "wait", rng.choice(("55", "210", "1100"))
            yield from self._hinder(leader, rng.choice((0, 0, 0.5)))
            yield from (("stall", name) for name in target if not rng.randrange(3))
            yield from (("transact", leader, "incr"), ("wait", rng.choice(("1", "210"))))
        yield from [("hold", driver, leader)] * rng.randrange(2)
        yield "ring", driver, "finish" if rng.randrange(6) else "cancel"
        for name in (*(x for x in world.names if x not in target), rng.choice(target)):
            yield from [("kill", name), ("wipe", name)] * rng.choice((0, 1, 1))

    def _delay_batch(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Deliver a copy of a batch, or of its answer, during or after the node's next batch."""
        name = rng.choice(self._peers)
        link = rng.sample((name, leader), 2)
        yield "transact", leader, "get"
        yield "transact", name, "get"
        yield "hold", *link
        yield "transact", name, "incr"
        yield "repeat", *link
        if not rng.randrange(4):  # the copy meets the next boot's number, or a later term
            yield from (("kill", name), ("start", name), ("pull", name))
        elif not rng.randrange(4):
            yield from (("lead", name, leader), ("wait", "55"))
            yield from (("lead", leader, name), ("wait", "55"))
        if rng.randrange(2):
            yield "hold", *link
        yield "transact", name, rng.choice(("incr", "large", "get"))
        yield "unpark", *link

    def _delay_poll(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Deliver a copy of an answered poll in a later term of its leader."""
        name, rival = rng.choices(self._peers, k=2)
        yield "transact", leader, "get"
        yield "transact", name, "get"
        yield "hold", name, leader
        yield "transact", name, "poll"
        yield "repeat", name, leader
        yield from (("lead", rival, leader), ("wait", "55"))
        yield from (("lead", leader, rival), ("wait", "55"))
        yield "transact", leader, "incr"
        yield "unpark", name, leader

    def _abandon_batch(self, rng: random.Random, leader: str) -> Iterator[Step]:
        """Let a node give a batch up, and read. The batch arrives later, perhaps in a new term."""
        yield "transact", leader, "get"
        name = self._member()
        peers = [each for each in self._world.names if each != name]
        yield "transact", name, "get"
        yield from (("hold", name, peer) for peer in peers)
        yield "transact", name, "incr"
        yield "wait", str(max(4000, 2 * self._world.setup.timeout_ms) + 100)
        yield ("overtake",)
        yield "transact", name, "get"
        yield "wait", "1500"
        if rng.randrange(4):
            yield "hold", name, leader
            yield "lead", leader, name
            yield "wait", "210"
        yield "unpark", name, leader
