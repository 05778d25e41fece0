"""The real senders and leaders at their limits, on a store that never fails."""

import attrs
import pytest

from cluster.redis.core.ordered.storing import page_prefix
from cluster.redis.core.ordered.transactions import Ending
from tests.redis.core.ordered import test_hostile_store as hostile


def world_with(monkeypatch, **limits):
    monkeypatch.setattr(hostile, "LIMITS", attrs.evolve(hostile.LIMITS, slice_steps=1000, **limits))
    world = hostile.World(1)
    world.is_hostile = False
    return world


def answer_at(world, node, *words):
    entry = world.submit(node, words)
    while "ending" not in entry:
        world.run_for(0.1)
    assert entry["ending"] is Ending.DONE
    return entry["answers"][0]


@pytest.mark.slow
def test_a_deleted_list_that_is_larger_than_a_node_loads_is_freed(monkeypatch):
    value = bytes(1 << 20)
    world = world_with(monkeypatch, value_max=len(value), cache_bytes=8 << 20, sweep_s=3600.0)
    for _ in range(8):
        answer_at(world, "n1", b"rpush", b"list", *[value] * 10)
    answer_at(world, "n1", b"del", b"list")
    world.run_for(30)
    assert sum(len(world.records[key]) for key in world.keys(page_prefix(16))) < len(value)


def test_new_nodes_find_room_in_the_smallest_head(monkeypatch):
    world = world_with(monkeypatch, value_max=1024)
    for number in range(1, 30):
        name = f"node-{number}".ljust(2 * number, "x")
        monkeypatch.setattr(hostile, "NODES", (name,))
        world.nodes, world.events, world.still_until[name] = {}, [], 0.0
        world.restart(name)
        assert answer_at(world, name, b"incr", b"n") == number
