"""Scripts for the planted bugs of the near cache.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from functools import partial

import pytest

from chaos.history.violation import NEAR_READS
from tests.chaos.planted import near_bugs as bugs
from tests.chaos.scripted.kit import client_at, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@shows({bugs.leases_that_begin_with_the_answer: NEAR_READS})
async def test_an_answer_travels_for_most_of_its_lease(world):
    async with client_at(world, "n1", near_s=0.5) as reader, world.client() as writer:
        await writer.set("key", "old")
        world.delay("n1", reader.name, 400, 400)
        async with under_way(reader.get, "key", for_s=0.02):
            await writer.set("key", "new")
        await world.sleep(0.2)
        await reader.get("key")


@shows({bugs.answers_that_overtake_writes: NEAR_READS})
async def test_the_answer_to_a_write_comes_after_that_to_a_later_read(world):
    async with client_at(world, "n1", near_s=5) as near, world.client() as other:
        world.delay("n3", "n1", 100, 100)
        async with under_way(partial(near.set, level="ALL"), "key", "old", for_s=0.02):
            await other.set("key", "new")
            await near.get("key")
        await near.get("key")
