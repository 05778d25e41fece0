"""A world of ordered databases in which only what a test plays goes wrong."""

from math import inf

from cluster.core.log.replication import Replication
from cluster.core.reserved_keys import DATABASES
from tests.redis.core.ordered.kit import hostile

GET, INCR = [b"get", b"n"], [b"incr", b"n"]


class CalmWorld(hostile.World):
    """A world in which nothing fails, and no leader hands over, by itself."""

    def __init__(self, **options):
        super().__init__(0, **options)
        self.is_hostile = False

    def restart(self, name):
        super().restart(name)
        self.nodes[name]._shared.hand_over_at.update(dict.fromkeys(DATABASES, inf))


def calm(**options):
    """A calm world in which n1 leads."""
    world = CalmWorld(**options)
    for name in world.nodes:
        answers_to(world, name, GET)
    return world


def answers_to(world, name, *commands):
    entry = world.submit(name, *commands)
    world.run_for(0.5)
    return entry["answers"]


def note_entries(monkeypatch):
    """Return a list that gets the size of each entry that a leader commits from now on."""
    sizes = []

    def commit(replication, chunks, real=Replication.commit):
        sizes.append(sum(map(len, chunks)))
        return real(replication, chunks)

    monkeypatch.setattr(Replication, "commit", commit)
    return sizes


def hand_over(world, leader, successor):
    node = world.nodes[leader]
    node.sender(16).leader._successor = successor
    world.at(node, node.scheduler.nudge_all)
    world.run_for(0.5)
    assert world.nodes[successor].sender(16).leader


def let_n3_lead(world):
    hand_over(world, "n1", "n3")
    assert world.counts.takeovers == 2
