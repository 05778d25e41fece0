"""A deleted or trimmed collection is removed in steps, and its neighbours stay whole."""

import gc
import weakref

import pytest

from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from tests.core.log.kit.world import NODES
from tests.redis.core.ordered.commands.run import Store
from tests.redis.core.ordered.commands.test_growth import filled, names
from tests.redis.core.ordered.kit import hostile
from tests.redis.core.ordered.kit.calm import calm, note_entries


def answer(world, line, *words):
    entry = world.submit("n1", [*line.encode().split(), *words])
    while "ended" not in entry:
        world.run_for(0.1)
    return entry["answers"][0]


@pytest.mark.slow
@pytest.mark.parametrize("size", [5_000, 50_000])
def test_upkeep_frees_a_large_list_on_all_owners_in_small_commits(size, monkeypatch):
    monkeypatch.setattr(hostile, "LIMITS", OrderedLimits(value_max=1 << 20, timeout_s=2.0))
    world = calm()
    answer(world, "RPUSH l", *names(range(size)))
    world.run_for(11)
    sizes = note_entries(monkeypatch)
    answer(world, "DEL l")
    world.run_for(15)
    assert sum(sizes) < 2_000, "whole ranges are dropped"
    assert max(logs[16].table.row_count for logs in world.logs.values()) < 10


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_neighbours_survive_the_removal_and_takeovers(seed):
    world = hostile.World(seed)
    world.is_hostile = False
    lists = {f"l{number}": names(range(world.rng.randrange(100, 700))) for number in range(5)}
    for key, elements in lists.items():
        answer(world, f"RPUSH {key}", *elements)
    assert answer(world, "DEL l1") == 1
    answer(world, "LTRIM l3 20 59")
    lists.update(l1=[], l3=lists["l3"][20:60])
    world.is_hostile = True
    for _ in range(3):
        world.run_for(world.rng.uniform(1, 1.5))
        world.restart(world.rng.choice(NODES))
        world.submit("n2", [b"incr", b"n"])
    world.is_hostile = False
    world.run_for(30)
    assert {key: answer(world, f"LRANGE {key} 0 -1") for key in lists} == lists
    world.run_for(30)
    for logs in world.logs.values():
        assert not logs[16].table.count(layout.GARBAGE, layout.after(layout.GARBAGE))
        assert logs[16].table.row_count < sum(map(len, lists.values())) + 30


@pytest.mark.parametrize("size", [600, pytest.param(6_000, marks=pytest.mark.slow)])
@pytest.mark.parametrize("key", ["l", "gaps"])
def test_ltrim_costs_as_much_as_it_keeps(size, key):
    store = filled(size)
    kept = store(f"LRANGE {key} 0 9")
    store(f"LTRIM {key} 0 9")
    assert store.touched < 40
    assert store(f"RPUSH {key} x") == 11
    assert store(f"LRANGE {key} 0 -1") == [*kept, b"x"]


@pytest.mark.parametrize("size", [600, pytest.param(6_000, marks=pytest.mark.slow)])
@pytest.mark.parametrize("kept", [0, 10])
@pytest.mark.parametrize("by", ["MAXLEN", "MINID"])
def test_a_large_xtrim_equals_many_small_ones(size, kept, by):
    at_once, in_steps = stores = Store(), Store()
    for store in stores:
        for number in range(1, size + 1):
            store(f"XADD x {number} f {number}")
        store("XGROUP CREATE x group 0")
        store("XREADGROUP GROUP group me COUNT 3 STREAMS x >")
    for length in (*range(size, kept, -300), kept):
        in_steps(f"XTRIM x MAXLEN {length}")
    threshold = kept if by == "MAXLEN" else size - kept + 1
    assert at_once(f"XTRIM x {by} {threshold}") == size - kept
    assert at_once.rows.count(layout.GARBAGE, layout.after(layout.GARBAGE)) >= 1
    for line in ("XINFO STREAM x FULL", "XADD x 1 f v", "XPENDING x group", "XACK x group 1"):
        assert at_once(line) == in_steps(line)


@pytest.mark.parametrize("size", [600, pytest.param(6_000, marks=pytest.mark.slow)])
def test_removing_most_of_a_sorted_set_writes_only_the_rest(size):
    store, top = filled(size), names(range(size - 10, size))
    store.view().call(COMMANDS["zremrangebyrank"], [b"zremrangebyrank", b"z", b"0", b"-11"])
    assert store.rows.mark() < 30
    assert store("ZRANGE z 0 -1") == top
    assert [store(line, top[3]) for line in ("ZRANK z", "ZREM z", "ZREM z")] == [3, 1, 0]
    assert store("ZREMRANGEBYSCORE a -inf +inf") == size
    assert store("EXISTS a") == 0


@pytest.mark.parametrize(("first", "removed"), [(5, 595), (500, 100)])
def test_hdel_of_many_fields_counts_only_those_that_exist(first, removed):
    store = filled(600)
    assert store("HDEL h", *names(range(first, first + 700)) * 2) == removed
    assert store("HGETALL h") == dict.fromkeys(names(range(first)), b"v")
    assert store("HLEN h") == first


def test_the_copied_rest_of_a_sorted_set_keeps_its_long_names_in_order():
    store = filled(600)
    longs = [b"x" * layout.SHORT_BYTES + name for name in names(range(5))]
    store("ZADD z", *(word for name in longs for word in (b"1000", name)))
    assert store("ZREMRANGEBYSCORE z 0 999") == 600
    assert store("ZRANGE z 0 -1") == longs
    assert [store("ZRANK z", name) for name in longs] == [*range(5)]


@pytest.mark.slow
def test_the_rows_of_a_former_leader_are_freed_without_the_garbage_collector():
    world, owners = calm(names=("n1", "n2", "n3", "n4")), ("n2", "n3", "n4")
    answer(world, "RPUSH l a")
    world.nodes["n1"]._shared.hand_over_at.clear()
    rows = weakref.ref(world.logs["n1"][16].table)
    gc.collect()  # the rows' owners are now old, so only a full collection would find them
    world.use_owners(NODES, owners)
    world.run_for(5)
    world.use_owners(owners, owners)
    world.run_for(30)
    assert rows() is None


@pytest.mark.slow
@pytest.mark.parametrize("size", [900, 1_100])
def test_upkeep_keeps_up_with_clients_that_replace_collections_without_a_pause(size, monkeypatch):
    monkeypatch.setattr(hostile, "LIMITS", OrderedLimits(value_max=1 << 20, timeout_s=2.0))
    world, replace = calm(), ([b"del", b"l"], [b"rpush", b"l", *names(range(size))])
    table = world.logs["n1"][16].table

    def write(rounds):
        for _ in range(rounds):
            entries = [world.submit(name, *replace * 4) for name in world.nodes]
            while not all("ended" in each for each in entries):
                world.run_for(0.002)

    write(2)
    backlog = table.row_count
    while table.row_count >= backlog:  # upkeep begins a second after a write
        world.run_for(0.002)
    write(6)
    assert table.row_count < backlog + 2 * 12 * size, "at most two rounds are not deleted yet"
