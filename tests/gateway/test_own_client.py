"""The clients within a node."""

import pytest
import trio

from cluster.errors import Unavailable
from cluster.gateway.own_client import OwnDriver


async def test_a_client_whose_task_has_ended_is_unavailable():
    client = OwnDriver(lambda: pytest.fail("it dials"), 1.0)
    async with trio.open_nursery() as nursery:
        await nursery.start(client.run)
        nursery.cancel_scope.cancel()
    with pytest.raises(Unavailable, match="starts or stops"):
        await client.driver()
