"""A client that requests more than a node buffers for it gets the rest when it retries."""

import attrs
import trio

from actors.testing import virtual
from cluster.gateway.websocket import front_door
from tests.cluster.kit.memory_cluster import memory_cluster


@virtual()
async def test_a_client_that_asks_for_much_at_once_gets_everything(monkeypatch):
    small_mailbox = attrs.evolve(front_door.SESSION_MAILBOX, weight_max=200_000)
    monkeypatch.setattr(front_door, "SESSION_MAILBOX", small_mailbox)
    value, found = bytes(150_000), {}
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        for number in range(5):
            await cache.set(f"k{number}", value)

        async def read(number):
            found[number] = await cache.get(f"k{number}", timeout=30)

        system = cluster["n1"].node.system
        system.suspend("front_door/session-1")
        async with trio.open_nursery() as nursery:
            for number in range(5):
                nursery.start_soon(read, number)
                await trio.sleep(0.01)
            system.resume("front_door/session-1")
        assert found == dict.fromkeys(range(5), value)
        assert not cluster.logged("was disconnected")
