"""Simulated nodes with buggify assert the invariants of their coordinator; other nodes do not."""

from unittest.mock import patch

import pytest

from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.environment import BuggifySites
from tests.chaos.kit.playing import play


async def one_write(world):
    async with world.client(direct=False) as client:
        await client.set("k", "v")


@pytest.mark.slow
@pytest.mark.parametrize("is_buggified", [True, False])
def test_the_invariants_are_checked_only_with_buggify(is_buggified):
    sites = BuggifySites(1, ()) if is_buggified else None
    with patch.object(Coordinator, "check_invariants") as check:
        run = play(one_write, seed=1, nodes=3, flows=False, buggify_sites=sites)
    assert not run.violations
    assert check.called == is_buggified
