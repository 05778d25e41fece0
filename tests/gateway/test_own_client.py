"""The clients within a node."""

import socket
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from chaos.simulated import cluster as simulated
from cluster.assembly import gateway_actors
from cluster.assembly.node import Node
from cluster.errors import Unavailable
from cluster.gateway.own_client import OwnDriver
from cluster.management.http.data_endpoints import DataEndpoints
from cluster.net.simulation.fault_rules import FaultRule
from tests.redis.port.ports import ports, say

KEYS = [f"k{number}" for number in range(9)]
AT_ONCE_S = 0.04
"""Less than any time after which a client or a listing asks another node."""
NOTICED_S = 8


async def test_a_client_whose_task_has_ended_is_unavailable():
    client = OwnDriver(lambda: pytest.fail("it dials"), 1.0)
    async with trio.open_nursery() as nursery:
        await nursery.start(client.run)
        nursery.cancel_scope.cancel()
    with pytest.raises(Unavailable, match="is starting or stopping"):
        await client.driver()


@asynccontextmanager
async def silent(cluster, *nodes):
    """Hold all frames of these nodes; the block begins when the others have noticed that."""
    away = frozenset(nodes)
    others = frozenset(cluster.names) - away
    faults = [
        cluster.network.faults.add(FaultRule(kind="clog", sources=sources, targets=targets))
        for sources, targets in ((away, others), (others, away))
    ]
    await trio.sleep(NOTICED_S)
    yield
    for fault in faults:
        fault.stop()


async def at_once(call, *arguments, **options):
    with trio.fail_after(AT_ONCE_S):
        return await call(*arguments, **options)


@pytest.mark.slow
@pytest.mark.parametrize("was_connected", [True, False])
@virtual()
async def test_no_redis_command_waits_for_a_silent_owner(was_connected):
    async with ports() as (cluster, connect):
        link = await connect("n1")
        if was_connected:
            await say(link, "dbsize")
            await trio.sleep(1)
        async with silent(cluster, "n2"):
            for key in KEYS:
                assert await at_once(say, link, f"incr {key}") == 1
            assert sorted(await at_once(say, link, "keys *")) == KEYS
            assert await at_once(say, link, f"del {' '.join(KEYS)}") == len(KEYS)


@pytest.mark.slow
@virtual()
async def test_without_a_majority_commands_are_refused_at_once_until_it_is_back():
    async with ports() as (cluster, connect):
        link = await connect("n1")
        await say(link, "dbsize")
        await trio.sleep(1)
        async with silent(cluster, "n2", "n3"):
            for key in KEYS:
                assert (await at_once(say, link, f"incr {key}")).text.startswith("CLUSTERDOWN")
        await cluster.wait_reachable("n1", "n2", "n3")
        for key in KEYS:
            assert await say(link, f"incr {key}") == 1
        assert await say(link, "dbsize") == len(KEYS)


@pytest.mark.slow
@pytest.mark.parametrize("restarts_port", [False, True])
@virtual()
async def test_the_client_of_the_http_port_waits_for_no_silent_owner(restarts_port):
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        patch.object(gateway_actors, "DataEndpoints", wraps=DataEndpoints) as endpoints,
    ):
        async with ports() as (cluster, _):
            await cluster.stop("n1")
            with patch.object(simulated, "Node", partial(Node, http_listeners=[listener])):
                await cluster.start("n1", seeds=("n2",))
            await cluster.serving()
            # The first argument of `DataEndpoints` returns the client of the port.
            cache = await endpoints.call_args.args[0]()
            await trio.sleep(1)
            async with silent(cluster, "n2"):
                if restarts_port:
                    cluster["n1"].crash("http")
                    await trio.sleep(1)
                    cache = await endpoints.call_args.args[0]()
                for key in KEYS:
                    await at_once(cache.set, key, "a")
                    assert await at_once(cache.incr, f"{key}:count") == 1
                with pytest.raises(Unavailable, match="this node cannot reach n2"):
                    await at_once(cache.control, "keys", node="n2")
                with pytest.raises(Unavailable, match="sees n2 as"):
                    await at_once(cache.control, "status", node="n1", member="n2")
