"""The scripts for wrong answers of PFCOUNT, DBSIZE and the commands on bits.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from unittest.mock import patch

import pytest
import trio

from chaos._selftest.swarm.loads.counts import ELEMENTS_MAX, CountLoad
from chaos.history.violation import COUNTS
from cluster.core.storage.counting import KeyCounter
from cluster.redis.core.commands.hyperloglog import commands, sketch
from cluster.redis.port.records import key_counts
from tests.chaos.planted.redis_bugs import bitfield_forgets_other_bits, setbit_forgets_other_bits
from tests.chaos.scripted.kit import NO_REPAIR, REDIS, during, shows

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


def pfadd_forgets_earlier_elements():
    """PFADD begins with an empty sketch."""
    add = sketch.with_elements
    return patch.object(commands, "with_elements", lambda _, new: add(sketch.EMPTY, new))


def counts_outlast_writes():
    """An owner remembers a count though its partition has changed."""
    return patch.object(KeyCounter, "_state_of", lambda *_: 0)


def counts_outlast_expiry():
    """An owner remembers a count as long as the digest of its partition stays the same."""
    return patch.object(KeyCounter, "_state_of", lambda self, at, _: self._table.digests.root(at))


def the_highest_count_wins():
    """An owner that has missed a delete needs no majority for its count."""
    return patch.object(key_counts, "agreed_count", lambda counts, _: max(counts).keys)


@shows({pfadd_forgets_earlier_elements: COUNTS}, value_max_bytes=256, **REDIS)
async def test_a_hyperloglog_counts_each_element_of_the_load(world):
    load = CountLoad(world)
    async with world.redis_link(world.new_client()) as link:
        await link.open("n1")
        for _ in range(ELEMENTS_MAX + 1):
            await load.add_element(link)
            await load.count_elements(link)
    await load.judge()


@shows({setbit_forgets_other_bits: COUNTS, bitfield_forgets_other_bits: COUNTS}, **REDIS)
async def test_two_nodes_change_the_bits_of_one_key(world):
    load = CountLoad(world)

    async def write_at(node):
        async with world.redis_link(world.new_client()) as link:
            await link.open(node)
            await load.set_bit(link)
            await load.add_to_field(link)

    async with trio.open_nursery() as nursery:
        for node in "n1", "n2":
            nursery.start_soon(write_at, node)
    await load.judge()


@shows({counts_outlast_writes: COUNTS, the_highest_count_wins: COUNTS}, **REDIS, **NO_REPAIR)
async def test_an_owner_misses_the_delete_of_a_counted_key(world):
    load = CountLoad(world)
    async with world.redis_link(world.new_client()) as link:
        await link.open("n2")
        await load.add_key(link)
        await world.sleep(1)
        await load.count_keys(link)
        with during(world.isolate("n1")):
            await world.sleep(6)
            await load.delete_key(link)
            await world.sleep(6)
    await world.sleep(6)
    await load.judge()


@shows({counts_outlast_expiry: COUNTS}, **REDIS)
async def test_a_counted_key_expires(world):
    load = CountLoad(world)
    async with world.redis_link(world.new_client()) as link:
        await link.open("n1")
        await link.ask([["SET", "session", 1, "PX", 2000]], 5.0)
        await world.sleep(1)
        await load.count_shared_keys(link)
    await world.sleep(1.5)
    await load.judge()
