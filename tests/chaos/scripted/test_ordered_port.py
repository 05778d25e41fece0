"""A script for a planted bug in the numbers of the port of `--resp-ordered`.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from unittest.mock import patch

import pytest

from chaos.clients.ordered.at_rest import read_everything
from chaos.history.violation import SERIALIZABLE
from cluster.config.redis_ports import PortKind
from tests.chaos.scripted.test_ordered import append, clients, shows_in_order
from tests.redis.port.talk import ORDERED_PORT

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


def the_ordered_port_begins_at_17():
    databases = {PortKind.ALL: range(32), PortKind.ORDERED: range(17, 32)}
    return patch.object(PortKind, "databases", property(databases.get))


@shows_in_order({the_ordered_port_begins_at_17: SERIALIZABLE}, **ORDERED_PORT)
async def test_both_ports_lead_to_one_database(world):
    async with clients(world) as (one, other):
        for _ in range(100):  # reconnect until the two clients use different ports
            if other.link.port is one.link.port:
                await other.link.close()
                await other.connect("n2")
        await append(other)
        await read_everything(one)
    world.check_all()
