"""Scripts for the planted bugs of ring changes.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from contextlib import nullcontext
from functools import partial

import pytest

from chaos.history.violation import OWNERS_ONLY, PLANNED_MOVES, PLANNED_SHARES, REGULAR_READS
from chaos.scenarios import proposer_ends, voter_restarts
from tests.chaos.planted import ring_bugs as bugs
from tests.chaos.scripted.kit import NO_REPAIR, attempt, client_at, during, lose, shows
from tests.core.ring_keeper import left_out

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]

KEYS = [f"k{number}" for number in range(8)]
ONE_REPLICA = {"nodes": 1, "replication_factor": 1, **NO_REPAIR}


async def write(world, node):
    async with client_at(world, node, timeout_s=0.3) as client:
        await attempt(client.set_many, {key: client.new_value() for key in KEYS})


async def read_after_the_change(world):
    await world.changed()
    async with world.client() as client:
        await client.get_many(KEYS)


@shows(
    {bugs.no_owner_pulls: REGULAR_READS, bugs.former_owners_keep_their_replicas: OWNERS_ONLY},
    **ONE_REPLICA,
)
async def test_the_only_owner_is_replaced(world):
    await world.add_node("n2")
    await write(world, "n1")
    await world.change("join", "n2", leave="n1")
    await read_after_the_change(world)
    await world.settle(timeout=2, idle_s=0)


@shows({bugs.remaining_owners_pull_nothing: REGULAR_READS}, **NO_REPAIR)
async def test_only_the_owner_remains_that_has_missed_writes(world):
    lose(world, "ReplicaWrite", "n*", "n3")
    await write(world, "n1")
    await world.change("leave", "n1", "n2", force=True)
    await read_after_the_change(world)


async def begin_to_replace(world):
    """n2 pulls its half of the keys from n1. n3 cannot, until the returned fault ends."""
    new = [await world.add_node(), await world.add_node()]
    stuck = lose(world, "TransferReply", "n1", "n3")
    await world.change("join", *new, leave="n1")
    await world.sleep(2)
    return stuck


@shows({bugs.one_table_is_asked: REGULAR_READS}, **ONE_REPLICA)
async def test_writes_miss_a_new_owner_that_has_pulled_already(world):
    with during(await begin_to_replace(world)):
        lose(world, "ReplicaWrite")
        await write(world, "n1")
    await read_after_the_change(world)


@shows({bugs.pulls_count_for_ever: REGULAR_READS}, **ONE_REPLICA)
async def test_writes_come_between_a_cancelled_change_and_its_repetition(world):
    with during(await begin_to_replace(world)):
        await world.cancel_change()
        await world.changed()
    await write(world, "n1")
    await world.change("join", "n2", "n3", leave="n1")
    await read_after_the_change(world)


@shows({bugs.any_epoch_is_answered: REGULAR_READS}, **ONE_REPLICA)
async def test_no_write_is_lost_through_a_coordinator_with_an_outdated_ring(world):
    """The former owner n1 has to refuse the writes. With the bug it takes them: reads miss them."""
    new_owner = await world.add_node()
    coordinator = await world.add_node()
    await world.sleep(2)  # both learn the ring in which n1 owns all keys
    with during(lose(world, "RingState", targets=coordinator)):
        await world.change("join", new_owner, leave="n1")
        await world.changed("n1", new_owner)
        await write(world, coordinator)
    await read_after_the_change(world)


def without_load(world):
    """Let a scenario of the catalogue play only its faults and changes."""
    world.workload = lambda **_: nullcontext()
    world.settle = partial(world.settle, idle_s=0)
    return world


@shows({left_out.who_starts_reads_first: PLANNED_MOVES})
async def test_a_voter_restarts(world):
    await voter_restarts.scenario(without_load(world))


@shows(
    {
        left_out.what_was_accepted_is_completed: PLANNED_SHARES,
        left_out.the_latest_ring_is_proposed: PLANNED_SHARES,
    },
    nodes=proposer_ends.NODES,
)
async def test_a_proposer_crashes(world):
    await proposer_ends.scenario(without_load(world))
