"""Scripts for the planted bugs that bring deleted one-time codes back; see `kit.shows`."""

import pytest

from chaos._selftest.swarm.loads.codes import Codes
from chaos.history.violation import NO_RESURRECTION
from tests.chaos.planted.deletes import code_bugs as bugs
from tests.chaos.scripted.kit import client_at, during, shows

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@shows({bugs.listings_that_wait_for_no_disk: NO_RESURRECTION}, data_dir="disk")
async def test_the_power_fails_after_a_repeated_clear_on_full_disks(world):
    codes = Codes(world)
    async with world.client(timeout_s=1.0) as client:
        await codes.issue(client.cache, "codes:")
        await world.sleep(2)
        with during(*map(world.full_disk, world.nodes)):
            await codes.revoke(client.cache, "codes:")
            await world.power_cut()
    for node in world.nodes:
        await world.restart(node)
    await world.cluster.serving()
    await codes.judge()


@shows({bugs.imports_that_write_twice: NO_RESURRECTION}, data_dir="disk")
async def test_a_code_is_popped_while_its_import_waits_for_an_answer(world):
    codes = Codes(world)
    async with client_at(world, "n1") as client, client_at(world, "n2") as redeemer:
        world.delay("n1", client.name, 200, 200)
        world.spawn(codes.redeem, redeemer.cache, "codes:")
        await codes.issue(client.cache, "codes:")
    assert "codes:redeemed" in codes.gone
    await codes.judge()
