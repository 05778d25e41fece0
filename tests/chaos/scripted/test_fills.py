"""Scripts for the planted bugs of fills, which restores use; see `kit.shows`."""

import pytest

from chaos.checkers import fills
from chaos.history.violation import FILLS_STAY_ORDINARY, LINEARIZABLE
from tests.chaos.planted import bugs
from tests.chaos.scripted.kit import NO_REPAIR, client_at, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@shows({bugs.fills_with_current_stamps: LINEARIZABLE}, **NO_REPAIR)
async def test_a_write_arrives_between_the_read_and_the_write_of_a_fill(world):
    async with client_at(world, "n1") as writer, client_at(world, "n3") as restorer:
        world.delay("n1", "n3", 800, 800, both=True)
        world.delay("n1", "n2", 300, 300, message="ReplicaWrite")
        world.delay("n3", "n2", 400, 400, message="ReplicaWrite")
        async with under_way(writer.set, "key", "live", for_s=0.1):
            await restorer.fill("key", "restored")
        await writer.get("key")


@shows({bugs.fills_that_create_registers: FILLS_STAY_ORDINARY})
async def test_an_absent_key_is_restored(world):
    async with world.client() as client:
        await client.fill("key", "restored")
        assert await client.get("key") == "restored"
    world.found(fills.check(world.history.operations))
