"""Scripts for the planted bugs of nodes with disks. They cut the power as the swarm does.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

import random
from functools import partial
from unittest.mock import patch

import pytest

from chaos._selftest.swarm.outage import LATE, NEVER, Outage, play_outage
from chaos.history.violation import (
    BOUNDED_QUEUES,
    FENCING,
    LIVENESS,
    PLANNED_SHARES,
    REGULAR_READS,
    SESSION_GUARANTEES,
)
from cluster.services.journal.memory_files import _File
from tests.chaos.planted import disk_bugs as bugs
from tests.chaos.planted.bugs import sessions_that_forget
from tests.chaos.scripted.kit import NO_REPAIR, attempt, client_at, during, lose, shows

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]

shows_on_disks = partial(shows, data_dir="disk", fsync_interval_s=1.0)
SAVED_S = 1.5


async def write(world, value, ttl_s=None, level="ALL"):
    async with world.client(level=level) as client:
        await client.set("key", value, ttl_s)


async def outage(world, *nodes, **how):
    """Cut the power, wait until nodes serve again, and read what was written last."""
    await play_outage(world, nodes, Outage(down_s=0.1, **how), random.Random(0), lambda: True)


def only_synced(file, _):
    return _File(file.data[: file.synced], file.synced)


async def cut_power_after_a_reply(world, client, slow):
    """Only n1 and n2 can save the write, one of them slowly. The other one never returns."""
    async with client as writer:
        await writer.set("key", "old")  # the direct path opens after the first call
        await world.sleep(SAVED_S)
        with during(world.hang_disk("n3"), world.slow_disk(slow, 100)):
            await writer.set("key", "new")
            with patch.object(_File, "after_crash", only_synced):
                await world.power_cut()
    await world.restart(slow)
    await world.restart("n3")
    await world.cluster.serving(slow, "n3")
    async with client_at(world, slow) as reader:
        await reader.get("key")


@shows({bugs.own_replicas_count_unsaved: REGULAR_READS}, data_dir="disk")
async def test_the_power_fails_before_the_coordinator_has_synced(world):
    await cut_power_after_a_reply(world, client_at(world, "n1"), slow="n1")


@shows(
    {bugs.owners_answer_unsaved: REGULAR_READS, bugs.appends_end_early: REGULAR_READS},
    data_dir="disk",
)
async def test_the_power_fails_before_an_owner_has_synced(world):
    await cut_power_after_a_reply(world, client_at(world, "n1"), slow="n2")


@shows({bugs.direct_replies_are_unsaved: REGULAR_READS}, data_dir="disk")
async def test_the_power_fails_after_a_direct_write(world):
    await cut_power_after_a_reply(world, world.client(direct=True), slow="n2")


@shows_on_disks({bugs.nothing_is_synced: REGULAR_READS, bugs.heads_are_not_synced: REGULAR_READS})
async def test_the_power_fails_after_a_write_was_saved(world):
    await write(world, "saved")
    await world.sleep(SAVED_S)
    with patch.object(_File, "after_crash", only_synced):  # else the seed may keep more
        await outage(world)


@shows_on_disks({bugs.everyone_has_to_be_back: LIVENESS})
async def test_one_node_never_returns(world):
    await world.sleep(SAVED_S)
    await outage(world, victim="n3", fate=NEVER)


@shows_on_disks({bugs.no_ceiling: FENCING})
async def test_clocks_go_back_in_a_cut_that_loses_a_stamp(world):
    await world.sleep(SAVED_S)
    await write(world, "lost", level="LINEARIZABLE")
    await outage(world, clocks_ms=-60_000)
    await write(world, "later", level="LINEARIZABLE")


@shows_on_disks({bugs.one_clock_expires_values: REGULAR_READS})
async def test_a_node_starts_with_its_clock_past_an_expiry(world):
    await write(world, "for an hour", 3600)
    await world.sleep(SAVED_S)
    await outage(world, ahead="n1")
    async with client_at(world, "n1", timeout_s=8) as reader:
        await reader.get("key")


async def only_n3_saves(world):
    await write(world, "old")
    await world.sleep(SAVED_S)
    with during(world.full_disk("n1"), world.full_disk("n2")):
        await write(world, "lost")
        await world.sleep(SAVED_S)


@shows_on_disks({bugs.late_disks_keep_their_writes: REGULAR_READS})
async def test_the_only_disk_with_a_write_returns_late(world):
    await only_n3_saves(world)
    await outage(world, victim="n3", fate=LATE)
    await world.settle(timeout=20, idle_s=0)


@shows_on_disks({bugs.loaded_replicas_are_given_at_once: REGULAR_READS})
async def test_the_late_disk_meets_an_empty_node_first(world):
    await only_n3_saves(world)
    await outage(world, victim="n3", fate=LATE, emptied="n2")
    await world.settle(timeout=20, idle_s=0)


@shows_on_disks({bugs.failed_writes_keep_their_room: BOUNDED_QUEUES})
async def test_a_disk_stays_full(world):
    await world.sleep(SAVED_S)
    world.cluster.disks["n1"].latency_s = 0.0  # so that no sample meets a write halfway
    world.full_disk("n1")
    await write(world, "." * 1000)
    await world.sleep(3)
    await world.take_samples(quiet=True)


@shows_on_disks({bugs.changes_wait_for_no_disk: PLANNED_SHARES})
async def test_the_power_fails_after_a_change_that_no_disk_has_taken(world):
    await world.add_node("n4")
    await world.sleep(SAVED_S)
    with during(*map(world.full_disk, world.nodes)):
        await attempt(world.change, "join", "n4")
        await world.sleep(2)
    await world.outage()
    await world.settle(timeout=20, idle_s=0)


@shows_on_disks({bugs.copies_trust_their_disks: REGULAR_READS})
async def test_clients_of_a_clone_delete_a_key(world):
    await write(world, "kept")
    await world.sleep(SAVED_S)
    with during(world.clone()):
        await world.sleep(3)
    async with world.client() as client:
        await client.get("key")


@shows_on_disks({sessions_that_forget: SESSION_GUARANTEES}, no_read_repair=True, **NO_REPAIR)
async def test_a_session_reads_a_replaced_value_whose_expire_was_in_doubt(world):
    async with world.client(level="ONE") as reader, world.client() as writer:
        await write(world, "old")
        await world.sleep(2 * SAVED_S)
        await writer.expire("key", 3500)
        await world.outage()
        await world.sleep(8)
        await writer.expire("key", 3400, level="ALL")  # a version that only a weak read will show
        lose(world, "ReplicaWrite", "*", "n3")
        async with client_at(world, "n1") as other:
            await other.set("key", "new")
        await reader.get("key", level="QUORUM")
        world.partition([reader.name, "n3"], ["n1", "n2"])
        await world.sleep(4)
        await attempt(reader.get, "key")
