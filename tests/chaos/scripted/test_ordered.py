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
from chaos.clients.ordered.at_rest import push, read_everything, run_alone
from chaos.clients.ordered.client import Sending
from chaos.clients.ordered.keys import TASKS, OrderedKeys
from chaos.clients.redis import stream
from chaos.history.violation import DURABILITY, LIVENESS, PAGES_REMOVED, QUEUES, SERIALIZABLE
from chaos.world import ordered
from tests.chaos.kit.playing import NO_IDLING
from tests.chaos.ordered import ordered_bugs as bugs
from tests.chaos.planted.redis_bugs import bitfield_forgets_other_bits, setbit_forgets_other_bits
from tests.chaos.scripted.kit import NO_REPAIR, REDIS, attempt, during, lose, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]

shows_in_order = partial(shows, sites=["ordered_small_pages"], **REDIS)
LISTS = [f"list-{number}" for number in range(12)]
LARGE_BYTES = 200
"""With so much in each of `LISTS`, a checkpoint is due, and writes several pages."""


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


async def write_pages(client):
    await append(client, LISTS, LARGE_BYTES)
    await trio.sleep(0.1)


@shows_in_order({bugs.commits_have_no_condition: SERIALIZABLE})
async def test_a_leader_writes_that_was_replaced_without_notice(world):
    async with clients(world) as (one, other):
        with during(lose(world, "OrderedPart")):
            await append(other)
        await append(one)
        await read_everything(one)


@shows_in_order({bugs.reads_need_no_commit: SERIALIZABLE})
async def test_a_leader_reads_that_was_replaced_without_notice(world):
    async with clients(world) as (one, other):
        with during(lose(world, "OrderedPart")):
            await append(other)
        await read_everything(one)


@shows_in_order({bugs.transactions_are_not_undone: SERIALIZABLE})
async def test_a_new_leader_misses_pages_in_the_middle_of_a_transaction(world):
    async with clients(world) as (one, other):
        await write_pages(one)
        await world.crash("n1")
        first = other.keys.append("text-1", other.new_element())
        await other.send(Sending([first, *other.keys.read_all()]))


@shows_in_order({bugs.one_replica_tells_that_a_page_is_lost: DURABILITY}, **NO_REPAIR)
async def test_a_new_leader_has_missed_the_writes_of_pages(world):
    async with clients(world) as (one, other):
        lose(world, "ReplicaWrite", "n1", "n2")
        await write_pages(one)
        await world.crash("n1")
        await attempt(read_everything, other)


@shows_in_order({bugs.first_answers_ahead_count: SERIALIZABLE})
async def test_a_leader_crashes_between_a_large_answer_and_its_commit(world):
    """n2 has to discard the answer that n1 has sent ahead of a commit that never happens.

    n2 is frozen so that an append through n3 comes first, which makes that answer out of date.
    """

    async def read_all_and_append(client):
        await append(client, ["text-1"], after=client.keys.read_all())

    async with (
        clients(world) as (one, other),
        world._ordered_client(one.keys, timeout_s=10) as third,
    ):
        await write_pages(one)
        await third.connect("n3")
        lose(world, "RegisterAccept", "n1")
        async with under_way(read_all_and_append, other, for_s=0.1):
            with during(world.freeze_actor("n2", "ordered")):
                await world.crash("n1")
                await append(third)
        await read_everything(third)


@shows_in_order({bugs.no_relay_is_tried: LIVENESS})
async def test_a_node_does_not_reach_the_leader(world):
    async with clients(world):
        await world.demand_one_leader()


@shows_in_order({bugs.batches_run_twice: SERIALIZABLE})
async def test_the_answer_to_a_batch_is_lost(world):
    async with clients(world) as (one, other):
        lost = lose(world, "OrderedPart", "n1", "n2")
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
    {bugs.pages_are_removed_before_the_commit: DURABILITY, bugs.nobody_sweeps: PAGES_REMOVED}
)
async def test_a_leader_crashes_between_a_checkpoint_and_its_commit(world):
    async with clients(world) as (one, other):
        await write_pages(one)
        with during(lose(world, "RegisterAccept")):
            async with under_way(write_pages, one, for_s=0.3):
                await world.crash("n1")
        await attempt(read_everything, other)
    await world.settle(timeout=2, idle_s=0)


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


@shows_in_order(
    {bugs.pages_are_evicted: DURABILITY}, memory_max_bytes=100_000, value_max_bytes=4096
)
async def test_newer_keys_fill_the_memory(world):
    async with clients(world) as (one, other), world.client() as filler:
        await write_pages(one)
        for number in range(50):
            await attempt(filler.cache.set, f"k{number}", bytes(3000))
            await run_alone(one, "EXISTS", "text-1")  # so that the register stays new
            await world.sleep(0.05)
        await world.crash("n1")
        await attempt(read_everything, other)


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


@shows_in_order(
    {bugs.backups_lack_the_tail: SERIALIZABLE, bugs.backups_keep_no_pages: DURABILITY},
    value_max_bytes=4096,
)
async def test_the_database_is_flushed_during_a_backup(world):
    async with clients(world) as (one, _):
        for _ in range(10):  # so that the first answer of the backup loads only some pages
            await append(one, ["list-0"] * 12, LARGE_BYTES)
        await world.sleep(3)  # no removal of pages is under way any more
        await append(one)
        stopping = trio.Event()
        async with under_way(world._take_backups, one.keys, 1, stopping, trio.Event(), for_s=0.1):
            stopping.set()
            await run_alone(one, "FLUSHDB")
            world.hasten_sweeps()
