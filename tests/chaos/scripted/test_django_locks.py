"""Scripts for the planted bugs of Django locks; see `test_expiry`."""

import pytest
import trio

from chaos._selftest.swarm.loads.django_locks import (
    DAY_S,
    HOLD_S,
    KEY_S,
    DjangoLockLoad,
    _lifetime_s,
)
from chaos.history.violation import EXCLUSION, LIVENESS
from cluster.client.methods.fixed_lease import FixedLease
from tests.chaos.planted.expiry import django_lock_bugs as bugs
from tests.chaos.scripted.kit import shows

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@shows({bugs.late_requests_take_locks: LIVENESS, bugs.locks_stay_provisional: EXCLUSION})
async def test_each_node_pauses_in_turn(world):
    loads = [DjangoLockLoad(world=world, lock=f"job{n}", clients=1, rate=20) for n in range(12)]
    async with trio.open_nursery() as nursery:
        for load in loads:
            nursery.start_soon(load.run)
        for node in world.nodes:
            await world.sleep(2)
            with world.pause(node):
                await world.sleep(4)
        nursery.cancel_scope.cancel()
    for load in loads:
        await load.judge()


async def until_a_lasting_lock_is_taken(world, load):
    """Return just after a client has taken a lock that will not expire during the run."""
    async with world.client() as client:
        was_lasting = True
        while True:
            key = f"{load.lock}:{int(world.now_s() / KEY_S)}".encode()
            is_lasting = _lifetime_s(await FixedLease.read(client.cache, key)) > DAY_S / 2
            if is_lasting and not was_lasting:
                return
            was_lasting = is_lasting
            await world.sleep(HOLD_S / 10)


@shows(
    {bugs.failed_releases_are_not_retried: LIVENESS, bugs.any_holder_counts_as_oneself: EXCLUSION}
)
async def test_the_clients_are_cut_off_while_they_hold_locks(world):
    loads = [DjangoLockLoad(world=world, lock=f"job{n}", rate=60) for n in range(4)]
    async with trio.open_nursery() as nursery:
        for load in loads:
            nursery.start_soon(load.run)
        await world.sleep(2)
        await until_a_lasting_lock_is_taken(world, loads[0])
        with world.partition("c*", world.nodes):
            await world.sleep(20)
            nursery.cancel_scope.cancel()
    await world.sleep(10)
    for load in loads:
        await load.judge()


@shows(
    {
        bugs.blocks_hold_locks_without_an_expiry: LIVENESS,
        bugs.locks_are_not_renewed: EXCLUSION,
        bugs.nodes_keep_locks_of_closed_connections: LIVENESS,
        bugs.renewals_shorten_extensions: EXCLUSION,
        bugs.any_extension_counts_as_ones_own: EXCLUSION,
    }
)
async def test_holders_extend_their_locks_while_requests_are_lost(world):
    loads = [DjangoLockLoad(world=world, lock=f"job{n}", clients=1, rate=20) for n in range(8)]
    async with trio.open_nursery() as nursery:
        for load in loads:
            nursery.start_soon(load.run)
        for _ in range(6):
            await world.sleep(2)
            with world.drop("c*", "n*", 1.0, message="Atomic"):
                await world.sleep(1.5)
        nursery.cancel_scope.cancel()
    await world.sleep(10)
    for load in loads:
        await load.judge()
