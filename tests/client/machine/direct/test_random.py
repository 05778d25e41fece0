"""Clients on the direct path under random faults: their quorums give the same guarantees."""

import pytest

from cluster.client.machine import routing
from cluster.client.machine.direct import path
from cluster.client.machine.links import ClientLink
from cluster.core.values import Level
from tests.client.kit.direct_world import KEYS, DirectWorld
from tests.core.replication.changing_ring import ChangingCluster, change_a_little

BURSTS, OPERATIONS = 12, 12


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    """Let a batch of four keys take several rounds to the owners."""
    monkeypatch.setattr(path, "DIRECT_BATCH_KEYS_MAX", 3)
    monkeypatch.setattr(routing, "CLIENT_REQUEST_KEYS_MAX", 3)


def play(seed, nodes=3):
    world = DirectWorld(nodes, seed)
    rng, callers, names = world.rng, list(world.callers.values()), list(world.nodes)
    for node in world.nodes.values():
        node.skew_ms = rng.randrange(-100, 100)
        world.lag_s[node.id] = rng.choice((0.0, 0.0, 0.01))
    for _ in range(BURSTS):
        keys, trouble = KEYS[: rng.choice((1, 1, 4))], rng.random()
        for step in range(OPERATIONS):
            world.run(rng.choice((0.0, 0.0005, 0.002)))
            caller, level = rng.choice(callers), rng.choice((Level.QUORUM, Level.QUORUM, Level.ALL))
            act = rng.choice((caller.set, caller.set, caller.delete, caller.get, caller.get))
            act(*rng.sample(keys, rng.choice((1, 1, len(keys)))), level=level)
            if step != OPERATIONS // 2:
                continue
            if trouble < 0.3:
                world.restart(rng.choice(names))
            elif trouble < 0.4:
                world.cut_off(caller, rng.choice(names))
            elif trouble < 0.5:
                caller.lose(world.address_of(rng.choice(names)))
                caller.settle()
            elif trouble < 0.55 and len(callers) > 2:
                callers.remove(caller)
                caller.die()
        world.run(rng.choice((0.1, 0.5, 2.0)))
        if trouble > 0.7:
            world.mend()
    world.mend()
    world.run(5.0)
    assert not any(caller.waiting for caller in callers), "every operation has an end"
    return world, world.check()


@pytest.mark.swarm
@pytest.mark.parametrize("block", range(4))
def test_quorums_hold_under_random_trouble(block):
    done = begun = handed_over = 0
    for seed in range(block * 25, block * 25 + 25):
        try:
            world, ended = play(seed, nodes=(5, 3, 3, 7, 3)[seed % 5])
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
        done += ended
        asking = [caller.direct for caller in world.callers.values() if caller.direct]
        begun += sum(each.begun for each in asking)
        handed_over += sum(each.handed_over for each in asking)
    assert done > 2000, "too little succeeded"
    assert begun > 1000, "too little was asked of owners"
    assert handed_over > 100, "too little was handed over"


class ChangingWorld(DirectWorld, ChangingCluster):
    """Three of five nodes have bootstrapped the ring, which continues to change."""


def play_changes(seed):
    world = ChangingWorld(5, seed)
    rng, callers = world.rng, list(world.callers.values())
    for _ in range(BURSTS):
        trouble = rng.random()
        for _ in range(OPERATIONS):
            for _ in range(rng.choice((0,) * 9 + (60,))):  # while all that is sent is on its way
                change_a_little(world)
            world.run(rng.choice((0.0, 0.0005, 0.002)))
            caller, level = rng.choice(callers), rng.choice((Level.QUORUM, Level.QUORUM, Level.ALL))
            act = rng.choice((caller.set, caller.set, caller.delete, caller.get, caller.get))
            act(*rng.sample(KEYS, rng.choice((1, 1, len(KEYS)))), level=level)
        if trouble < 0.3:
            world.cut_off(rng.choice(callers), rng.choice(list(world.nodes)))
        world.run(rng.choice((0.1, 0.5, 2.0)))
        if trouble > 0.6:
            world.mend()
    world.mend()
    world.catch_up()
    world.run(5.0)
    assert not any(caller.waiting for caller in callers), "every operation has an end"
    return world, world.check()


@pytest.fixture
def at_once(monkeypatch):
    """Let clients use a new ring as soon as they hear of it, so that they use the direct path
    more often.
    """
    set_ring = routing.Router.set_ring
    monkeypatch.setattr(routing.Router, "set_ring", lambda self, ring, _now: set_ring(self, ring))


def test_quorums_hold_while_clients_work_out_the_next_ring():
    assert sum(play_changes(seed)[1] for seed in range(5)) > 250, "too little succeeded"


@pytest.mark.swarm
@pytest.mark.usefixtures("at_once")
def test_quorums_hold_while_the_ring_changes():
    done = begun = epochs = 0
    for seed in range(20):
        try:
            world, ended = play_changes(seed)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
        done += ended
        begun += sum(each.direct.begun for each in world.callers.values() if each.direct)
        epochs += world.view.epoch
    assert done > 1000, "too little succeeded"
    assert begun > 300, "too little was asked of owners"
    assert epochs > 100, "too little changed"


@pytest.mark.usefixtures("at_once")
def test_they_do_not_if_clients_ask_only_the_owners_in_force(monkeypatch):
    """During a ring change a majority of the target owners is needed, too; coordinators see to
    that.
    """

    def way(self, view, group):
        owners, _ = view.owner_sets[group]
        links = tuple(self._fit[node] for node in owners if node in self._fit)
        return links if len(links) == len(owners) > 1 else ()

    monkeypatch.setattr(path.DirectQuorums, "_way", way)
    monkeypatch.setattr(ClientLink, "is_unheard", lambda *_: False)  # a question brings the ring
    with pytest.raises(AssertionError, match="is older than"):
        play_changes(91)
