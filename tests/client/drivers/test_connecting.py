"""Connecting while the cluster cannot be reached."""

import pytest
import trio

from cluster.errors import Unauthorized, Unavailable
from tests.client.kit.fake_cluster import everywhere, in_time
from tests.kit.waiting import until


@everywhere()
async def test_an_optional_client_starts_without_a_cluster_and_connects_later(town):
    for node in town.nodes:
        town.stop(node)
    await trio.sleep(0.01)
    with trio.fail_after(60):
        async with town.connect(*town.addresses, required=False, timeout=100) as cache:
            with pytest.raises(Unavailable, match="no node can be reached") as caught:
                await cache.get("k")
            assert all(address in str(caught.value) for address in town.addresses)
            await town.serve(town.nodes[1], town.addresses[1])
            await until(lambda: cache.statistics().links[1].state == "up")
            await cache.set("k", 1)
            assert await cache.get("k") == 1


@everywhere()
async def test_addresses_may_come_from_a_list_with_blanks_after_its_commas(town):
    async with town.connect(*", ".join(town.addresses).split(",")) as cache:
        await cache.set("k", "v")
        assert await cache.get("k") == "v"


@in_time
async def test_an_optional_client_waits_for_a_silent_node_until_the_timeout(town):
    town.network.faults.cut(["client"], ["n1"])
    async with town.connect(required=False, timeout=0.5) as cache:
        assert trio.current_time() == pytest.approx(0.5)
        with pytest.raises(Unavailable):
            await cache.get("k")


@everywhere()
async def test_a_client_with_a_token_refuses_nodes_that_check_none(town):
    for options in ({}, {"mutual_auth": False}, {"mutual_auth": True}):
        with pytest.raises(Unauthorized, match="--auth-file, or remove the token"):
            async with town.connect(token="web", **options):
                pass
    async with town.connect(token="web", required=False) as cache:
        with pytest.raises(Unauthorized, match="--auth-file, or remove the token"):
            await cache.set("k", 1)
    assert not any(node.requests for node in town.nodes)
