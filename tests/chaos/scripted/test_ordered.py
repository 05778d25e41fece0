"""Scripts for the planted bugs of ordered databases.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import pytest
import trio

from chaos.checkers.ordered.queues import PUT_BACK_S
from chaos.clients.ordered.at_rest import move_to, push, read_everything, run_alone
from chaos.clients.ordered.client import Sending
from chaos.clients.ordered.keys import TASKS, OrderedKeys
from chaos.clients.redis import stream
from chaos.history.violation import (
    CONVERGENCE,
    LIVENESS,
    OWNERS_ONLY,
    QUEUES,
    ROWS_REMOVED,
    SERIALIZABLE,
)
from chaos.simulated.watch import behaviour_of
from chaos.world import ordered
from cluster.redis.ordered.actor import OrderedActor
from tests.chaos.kit.playing import NO_IDLING
from tests.chaos.ordered import ordered_bugs as bugs
from tests.chaos.planted.redis_bugs import bitfield_forgets_other_bits, setbit_forgets_other_bits
from tests.chaos.scripted.kit import REDIS, attempt, during, lose, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]

shows_in_order = partial(shows, sites=["ordered_small_pages"], **REDIS)
LISTS = [f"list-{number}" for number in range(12)]
LARGE_BYTES = 200
"""With so much in each of `LISTS`, an answer with all of them is sent ahead."""


@asynccontextmanager
async def clients(world):
    """Yield a client of n1, which leads database 16, and a client of n2."""
    keys = OrderedKeys(16)
    world._used[keys.database] = ordered._Used(keys)
    async with world._ordered_client(keys, 10) as one, world._ordered_client(keys, 10) as other:
        await one.connect("n1")
        await other.connect("n2")
        assert (await append(one)).is_ok
        yield one, other


async def append(client, keys=("text-1",), padding=0, *, after=()):
    for key in keys:
        client.keys.growing.setdefault(key, 0)
    appends = [client.keys.append(key, client.new_element(), padding) for key in keys]
    return await client.send(Sending([*after, *appends]))


async def fill_lists(client):
    await append(client, LISTS, LARGE_BYTES)
    await trio.sleep(0.1)


def roles(world):
    """Return the leader of database 16, the other in-sync owner, and the third owner."""
    for node in world.up():
        sender = behaviour_of(world.cluster[node], "ordered", OrderedActor)._used.get(16)
        if replication := sender and sender.leader and sender.leader.replication:
            members = replication.registration.members
            return node, *sorted(replication.followers, key=lambda each: each not in members)
    raise AssertionError("there is no leader")


def apart(world, node):
    return during(lose(world, "OrderedPart", node), lose(world, "OrderedPart", "n*", node))


@shows_in_order({bugs.commits_wait_for_no_owner: SERIALIZABLE})
async def test_a_leader_writes_that_was_replaced_without_notice(world):
    async with clients(world) as (one, other):
        with apart(world, "n1"):
            assert (await append(other)).is_ok
            await append(one)
        await attempt(read_everything, other)


@shows_in_order({bugs.reads_ask_no_owner: SERIALIZABLE})
async def test_a_leader_reads_that_was_replaced_without_notice(world):
    async with clients(world) as (one, other):
        with apart(world, "n1"):
            assert (await append(other)).is_ok
            await attempt(read_everything, one)


@shows_in_order({bugs.uncommitted_changes_stay: CONVERGENCE})
async def test_a_leader_is_replaced_during_a_commit(world):
    async with clients(world) as (one, other):
        with apart(world, "n1"):
            async with under_way(append, one, ["list-1"], for_s=0.1):
                await append(other)
            await world.sleep(5)
        await world.sleep(5)
        await world._check_rows(16)


@shows_in_order({bugs.transactions_are_not_undone: SERIALIZABLE})
async def test_a_transaction_turns_out_to_need_slices(world):
    async with clients(world) as (one, other):
        await fill_lists(one)
        first = other.keys.append("text-1", other.new_element())
        await other.send(Sending([first, *other.keys.read_all()]))


@shows_in_order({bugs.any_owner_takes_over: SERIALIZABLE})
async def test_the_leader_crashes_while_an_owner_is_behind(world):
    async with clients(world) as (one, other):
        leader, _, behind = roles(world)
        lose(world, "OrderedPart", leader, behind)
        await fill_lists(one)
        await world.crash(leader)
        await move_to(other, behind)
        await attempt(read_everything, other)


@shows_in_order({bugs.first_answers_ahead_count: SERIALIZABLE}, nodes=4)
async def test_a_leader_crashes_between_a_large_answer_and_its_commit(world):
    """A node that is no owner has to discard an answer whose commit never happens.

    It is frozen so that an append through an owner comes first, which outdates that answer.
    """

    async def read_all_and_append(client):
        await append(client, ["text-1"], after=client.keys.read_all())

    async with clients(world) as (one, other):
        await fill_lists(one)
        leader, *followers = roles(world)
        (outsider,) = {*world.nodes} - {leader, *followers}
        await move_to(one, followers[0])
        await move_to(other, outsider)
        await append(other)
        lose(world, "OrderedPart", leader, followers)
        async with under_way(read_all_and_append, other, for_s=0.1):
            with during(world.freeze_actor(outsider, "ordered")):
                await world.crash(leader)
                await append(one)
        await read_everything(one)


@shows_in_order({bugs.no_relay_is_tried: LIVENESS})
async def test_a_node_does_not_reach_the_leader(world):
    async with clients(world):
        await world.demand_one_leader(hand_overs=0)


@shows_in_order({bugs.batches_run_twice: SERIALIZABLE})
async def test_the_answer_to_a_batch_is_lost(world):
    async with clients(world) as (one, other):
        leader, _, not_in_sync = roles(world)  # so the commit needs none of the lost messages
        await move_to(other, not_in_sync)
        await append(other)
        lost = lose(world, "OrderedPart", leader, not_in_sync)
        async with under_way(append, other, for_s=0.1):
            lost.stop()
        await read_everything(one)


@shows_in_order(
    {bugs.loading_hides_a_write: SERIALIZABLE, bugs.loading_follows_a_write: SERIALIZABLE}
)
async def test_a_node_hears_nothing_of_the_first_write_of_a_pipeline(world):
    async with clients(world) as (one, other):
        appends = [other.keys.append("text-1", other.new_element()) for _ in range(2)]
        await append(other)
        with during(world.cut(("n1", "n3"), "n2")), patch.object(stream, "CUT_RATE", 0.0):
            await other.send(*(Sending([each]) for each in appends))
        await read_everything(one)


@shows_in_order({bugs.watch_sees_no_change: SERIALIZABLE})
async def test_a_watched_key_is_written(world):
    async with clients(world) as (one, other):
        reads = await one.watch(["text-1"])
        await append(other)
        await append(one, after=[reads])
        await read_everything(one)


@shows_in_order(
    {setbit_forgets_other_bits: SERIALIZABLE, bitfield_forgets_other_bits: SERIALIZABLE}
)
async def test_two_nodes_change_one_bitmap(world):
    async with clients(world) as (one, other):
        for client in one, other, one:
            await append(client, ["bitmap-1"])
        await read_everything(one)


@shows_in_order({bugs.stores_leave_out_a_member: SERIALIZABLE})
async def test_members_move_to_a_union(world):
    async with clients(world) as (one, _):
        await append(one, ["set-1", "set-1"])
        await run_alone(one, "SUNIONSTORE", "set-1:old", "set-1")
        await run_alone(one, "DEL", "set-1")
        await read_everything(one)


@shows_in_order(
    {bugs.members_outlive_their_key: ROWS_REMOVED, bugs.followers_delete_nothing: CONVERGENCE}
)
async def test_a_collection_is_deleted(world):
    async with clients(world) as (one, _):
        await run_alone(one, "RPUSH", "unchecked", *map(str, range(100)))
        await run_alone(one, "DEL", "unchecked")
        await world._check_rows(16)


@shows_in_order({bugs.former_owners_keep_their_rows: OWNERS_ONLY}, nodes=4)
async def test_an_owner_leaves_the_ring(world):
    async with clients(world):
        *_, owner = roles(world)
        await world.change("leave", owner)
        await world.changed()
        await world._check_rows(16)


@shows_in_order(
    {bugs.answers_wait_for_no_disk: SERIALIZABLE}, data_dir="disk", fsync_interval_s=5.0
)
async def test_the_power_fails_right_after_an_answer(world):
    async with clients(world) as (one, _):
        await world.saved()
        with during(*(world.slow_disk(node, 100) for node in world.nodes)):
            await append(one)
        await world.outage()
    await world.settle(**NO_IDLING)


@shows_in_order({bugs.nobody_is_woken: QUEUES, bugs.clients_never_leave: QUEUES})
async def test_clients_block_and_the_first_one_leaves(world):
    async with clients(world):
        await world.settle(**NO_IDLING)  # `at_rest.serve_in_order` is this script


@shows_in_order({bugs.nothing_is_put_back: QUEUES})
async def test_a_node_crashes_before_its_client_has_the_popped_task(world):
    async with clients(world) as (one, other):
        await push(one, TASKS)
        with during(world.cut("n2", other.name)):
            async with under_way(other.pop, TASKS, 1, for_s=0.2):
                await world.crash("n2")
    await world.settle(**NO_IDLING)


@shows_in_order({bugs.confirmations_are_ignored: QUEUES})
async def test_a_popped_task_is_confirmed_by_the_next_command(world):
    async with clients(world) as (one, _):
        for _ in range(2):
            await push(one, TASKS)
            await one.pop(TASKS, 1)
        await append(one)
        await world.sleep(PUT_BACK_S + 2)
        await one.pop(TASKS)
        await one.pop(TASKS)


@shows_in_order({bugs.records_are_not_checked: QUEUES})
async def test_a_record_fails_at_a_node_that_nobody_hears_and_its_worker_goes_on(world):
    async with clients(world) as (one, other):
        await push(one, TASKS)
        pop = await one.pop(TASKS, 1)
        lost = [lose(world, each, "n2") for each in ("OrderedPart", "RegisterPrepare")]
        with during(*lost):
            await append(other)  # n2 loses its leader, so it refuses the record
            await other.acknowledge(pop)
        assert not pop.receipt.is_ok
        await one.link.close()
        await world.sleep(PUT_BACK_S)
    await world.settle(**NO_IDLING)


@shows_in_order({bugs.workers_are_not_remembered: QUEUES})
async def test_a_worker_dies_before_it_records_its_second_task(world):
    async with clients(world) as (one, _):
        await push(one, TASKS, 2)
        await one.consume(TASKS, 1, "n2")
        (await one.pop(TASKS, 1)).is_dropped = True
        with during(world.cut(one.name, "n1")):  # only keep-alive tells its node
            await one.link.close()
            await world.sleep(1)
    await world.settle(**NO_IDLING)


@shows_in_order({bugs.records_confirm_nothing: QUEUES})
async def test_a_task_is_acknowledged_at_another_node_and_the_node_of_its_pop_crashes(world):
    async with clients(world) as (one, other):
        await push(one, TASKS)
        await other.consume(TASKS, 1, "n3")
        await world.crash("n2")
        await world.sleep(PUT_BACK_S + 2)
        await one.pop(TASKS)


@shows_in_order({bugs.backups_pin_no_copy: SERIALIZABLE}, value_max_bytes=4096)
async def test_the_database_is_flushed_during_a_backup(world):
    async with clients(world) as (one, _):
        for _ in range(10):  # so that the backup takes several answers
            await append(one, ["list-0"] * 12, LARGE_BYTES)
        await append(one)
        stopping = trio.Event()
        async with under_way(world._take_backups, one.keys, 1, stopping, trio.Event(), for_s=0.1):
            stopping.set()
            await run_alone(one, "FLUSHDB")
