"""Scripts for the planted bugs of ordinary reads and writes.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

import pytest

from chaos.history.violation import (
    APPLIED_ONCE,
    CONVERGENCE,
    NO_RESURRECTION,
    READS_NEVER_GO_BACK,
    REGULAR_READS,
    SESSION_GUARANTEES,
)
from cluster.core.storage.clock import boot_of
from tests.chaos.planted import bugs
from tests.chaos.scripted.kit import NO_REPAIR, attempt, client_at, during, lose, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


def a_replicator_that_always_forgets():
    return bugs.a_replicator_that_forgets(after=1)


@shows(
    {
        bugs.stamps_the_wrong_way_in_tables: REGULAR_READS,
        bugs.stamps_the_wrong_way_in_reads: REGULAR_READS,
        bugs.a_quorum_of_one: REGULAR_READS,
        a_replicator_that_always_forgets: REGULAR_READS,
    },
    **NO_REPAIR,
)
async def test_a_read_through_an_owner_that_has_missed_a_write(world):
    async with client_at(world, "n1") as writer, client_at(world, "n3") as reader:
        await writer.set("key", "old", level="ALL")
        await world.sleep(0.1)
        lose(world, "ReplicaWrite", "n1", "n3")
        await writer.set("key", "new")
        await reader.get("key")


@shows({bugs.tombstones_ignored: NO_RESURRECTION}, **NO_REPAIR)
async def test_a_read_through_an_owner_that_has_missed_a_delete(world):
    async with client_at(world, "n1") as writer, client_at(world, "n3") as reader:
        await writer.set("key", "old", level="ALL")
        lose(world, "ReplicaWrite", "n1", "n3")
        await writer.delete("key")
        await reader.get("key")


@shows({bugs.writes_repeated_elsewhere: APPLIED_ONCE})
async def test_a_coordinator_crashes_before_it_answers_a_write(world):
    async with world.client(direct=False) as writer, world.client() as reader:
        await world.sleep(1)  # the writer is connected to all nodes
        lost = lose(world, "WriteReply", "n*", writer.name)
        async with under_way(writer.set, "key", "once", for_s=0.01):
            await reader.get("key")
            lost.stop()
            boot = boot_of(bytes((await reader.cache.get_entry("key")).stamp))
            await world.crash(next(n for n in world.nodes if world.cluster[n].node.boot == boot))
        await reader.get("key")


@shows({bugs.sessions_that_forget: SESSION_GUARANTEES}, **NO_REPAIR)
async def test_a_session_moves_to_an_owner_that_lacks_its_write(world):
    async with client_at(world, "n1", level="ONE", timeout_s=8) as client:
        await client.set("key", "old", level="ALL")
        lose(world, "ReplicaWrite")
        await client.set("key", "new")
        await world.crash("n1")
        world.heal()
        await world.sleep(5)
        await attempt(client.get, "key")


@shows({bugs.touches_that_do_nothing: REGULAR_READS})
async def test_a_touched_key_is_read_after_its_first_expiry(world):
    async with world.client() as client:
        await client.set("key", "value", 1)
        await client.touch("key", 60)
        await world.sleep(2)
        await client.get("key")


@shows({bugs.acknowledged_but_not_stored: CONVERGENCE}, **NO_REPAIR)
async def test_keys_are_written_to_all_owners_and_never_read(world):
    async with client_at(world, "n1", level="ALL") as client:
        for number in range(20):
            await client.set(f"k{number}", client.new_value())
    await world.settle(timeout=1, idle_s=0)


@shows({bugs.reads_without_write_back: READS_NEVER_GO_BACK}, **NO_REPAIR)
async def test_a_read_finds_a_record_that_only_one_owner_has(world):
    async with client_at(world, "n1", timeout_s=0.2) as one, client_at(world, "n3") as other:
        await one.set("key", "old", level="ALL")
        with during(lose(world, "ReplicaWrite")):
            await attempt(one.set, "key", "new")
            await world.sleep(1)  # it is not sent again
        world.partition("n1", "n3")
        world.delay("n1", "n2", 50, 50, message="ReplicaWrite")  # a later repair comes too late
        await one.get("key")
        await other.get("key")


@shows({bugs.repair_removes_what_the_peer_lacks: REGULAR_READS}, no_hints=True, sync_interval_s=1.0)
async def test_owners_compare_replicas_that_one_of_them_lacks(world):
    keys = [f"k{number}" for number in range(20)]
    async with client_at(world, "n1") as client:
        lose(world, "ReplicaWrite", "n*", "n3")
        lose(world, "DigestRequest", "n3")  # else it fetches the records by itself
        await client.set_many({key: client.new_value() for key in keys})
        await world.sleep(15)
        world.isolate("n3")
        await client.get_many(keys)
