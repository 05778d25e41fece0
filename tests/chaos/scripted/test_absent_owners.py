"""The script for a node whose own client ignores the failure detector.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from contextlib import contextmanager
from unittest.mock import patch

import pytest

from chaos.history import violation
from chaos.world.absent_owners import demand_commands_without
from cluster.client.machine.probing import SilenceJudge
from cluster.gateway.own_client import OwnDriver
from tests.chaos.scripted.kit import REDIS, shows

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@contextmanager
def own_client_ignores_the_detector():
    """Commands go to the first owner as long as it is connected, and without a probe."""
    with (
        patch.object(OwnDriver, "follow", lambda *_: None),
        patch.object(SilenceJudge, "hold_writes", lambda *_: False),
    ):
        yield


@shows({own_client_ignores_the_detector: violation.LIVENESS}, **REDIS)
async def test_an_owner_falls_silent_while_a_port_is_idle(world):
    async with world.redis_link(world.new_client()) as link:
        await link.open("n1")
        await link.ask([["DBSIZE"]], 5.0)
    await world.sleep(1)
    world.pause("n3")
    await world.sleep(6)
    await demand_commands_without(world, "n3")
    world.resume("n3")
