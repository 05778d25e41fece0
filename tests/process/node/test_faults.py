"""Faults that are injected into real nodes, started with `--chaos`, and removed while they run."""

import json
import math
import urllib.error
import urllib.request

import pytest
import trio

from cluster.client import Consistency
from cluster.client.control.link import ask_node
from cluster.errors import InvalidValue, Overloaded, Timeout, Unavailable
from tests.process.kit.breaking import PATIENCE_S, add, order, through

pytestmark = pytest.mark.process

ONE, QUORUM, ALL = Consistency.ONE, Consistency.QUORUM, Consistency.ALL
NOT_DONE = (Timeout, Unavailable)
"""The errors of a quorum that is out of reach; `Unavailable` if the time ran out before a
request was sent.
"""
LAG = "hypercache_dist_loop_lag_seconds"


@pytest.fixture
async def broken_cluster(shared_chaos_cluster):
    """Three node processes that can have faults, which are removed after the test."""
    yield shared_chaos_cluster
    for node in shared_chaos_cluster.nodes:
        await order(node, "clear")
    for node in shared_chaos_cluster.nodes:
        await reaches_all(node)


async def counters(node):
    return (await order(node, "list"))["counters"]


async def reaches_all(node):
    """Wait until this node sees all members alive."""
    with trio.fail_after(PATIENCE_S):
        while True:
            body = await ask_node(node.ws, "members", {}, PATIENCE_S)
            if all(each["state"] == "alive" for each in body["members"]):
                return
            await trio.sleep(0.02)


def post(node, body):
    request = urllib.request.Request(f"http://{node.http}/dist/faults", data=body, method="POST")
    try:
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)


@pytest.mark.nightly
async def test_a_type_of_message_is_lost_between_two_nodes(broken_cluster):
    first, second, third = broken_cluster.nodes
    async with through(broken_cluster, first) as cache:
        await cache.set("before", 1, consistency=ALL)
        lost_before = [(await counters(node))["lost"] for node in broken_cluster.nodes]
        fault_id = await add(first, "drop", "n1", "n2", rate=1.0, message="ReplicaWrite")
        await cache.set("lost", 2)
        assert await ask_node(second.ws, "record", {"key": "lost"}, PATIENCE_S) is None
        assert await ask_node(third.ws, "record", {"key": "lost"}, PATIENCE_S) is not None
        with pytest.raises(NOT_DONE):
            await cache.set("all", 3, ttl=None, consistency=ALL, timeout=0.5)
        lost_after = [(await counters(node))["lost"] for node in broken_cluster.nodes]
        assert lost_after[0] > lost_before[0]
        assert lost_after[1:] == lost_before[1:], "only the sender counts the loss"
        assert await order(first, "stop", id=fault_id) == {"ended": 1}
        assert await order(first, "stop", id=fault_id) == {"ended": 0}
        await cache.set("all", 4, consistency=ALL)


async def test_a_cut_node_is_not_reached_until_the_cut_ends(broken_cluster):
    first, _, third = broken_cluster.nodes

    for node in (first, third):
        await add(node, "cut", "n1,n2", "n3")
        await add(node, "cut", "n3", "n1,n2")
    async with through(broken_cluster, first) as cache:
        await cache.set("key", "majority")
        with pytest.raises(NOT_DONE):
            await cache.set("key", "all", ttl=None, consistency=ALL, timeout=0.5)
    async with through(broken_cluster, third) as cache:
        with pytest.raises(NOT_DONE):
            await cache.set("key", "alone", ttl=None, timeout=0.5)
    for node in (first, third):
        assert await order(node, "clear") == {"ended": 2}
    for node in (first, third):
        await reaches_all(node)
    async with through(broken_cluster, third) as cache:
        await cache.set("key", "healed", consistency=ALL)
        assert await cache.get("key", consistency=ALL) == "healed"


async def written(cache, value):
    """Write a value, with retries: while the link to n2 flaps, n3 may be suspected for a
    moment, too.
    """
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                return await cache.set("key", value)
            except Unavailable:
                await trio.sleep(0.05)


@pytest.mark.nightly
async def test_damaged_frames_end_their_connection_and_nothing_else(broken_cluster):
    first, second, _ = broken_cluster.nodes
    fault_id = await add(first, "corrupt", "n1", "n2", rate=0.3)
    async with through(broken_cluster, first) as cache:
        for value in range(40):
            await written(cache, value)
        assert (await counters(first))["corrupted"] > 0
        await order(first, "stop", id=fault_id)
        await reaches_all(first)
        await cache.set("key", "healed", consistency=ALL)
    assert second.running


async def test_the_clock_is_skewed_and_set_right(broken_cluster):
    first, second, _ = broken_cluster.nodes

    async def ahead_ms():
        """Return the least and most that one clock is ahead, since time passes between the two
        questions.
        """
        began = trio.current_time()
        one = await ask_node(first.ws, "status", {}, PATIENCE_S)
        other = await ask_node(second.ws, "status", {}, PATIENCE_S)
        least = one["wall_ms"] - other["wall_ms"]
        return least - 1, least + 1 + 1000 * (trio.current_time() - began)

    assert await order(first, "skew", ms=-60_000) == {"skew_ms": -60_000}
    least, most = await ahead_ms()
    assert least <= -60_000 <= most
    await order(first, "skew", ms=0)
    least, most = await ahead_ms()
    assert least <= 0 <= most


async def test_the_event_loop_lags(broken_cluster):
    first, *_ = broken_cluster.nodes

    async def late():
        """Return how many timers fired more than 50 ms late."""
        stats = await ask_node(first.ws, "stats", {}, PATIENCE_S)
        [series] = stats["metrics"][LAG]["series"]
        bounds = [*series["bounds"], math.inf]
        return sum(n for bound, n in zip(bounds, series["counts"], strict=True) if bound > 0.05)

    before = await late()
    await order(first, "lag", ms=200)
    with trio.fail_after(PATIENCE_S):
        while await late() < before + 3:  # noqa: ASYNC110 - a process
            await trio.sleep(0.1)
    assert await order(first, "lag", ms=0) == {"lag_ms": 0}


async def test_an_actor_is_frozen_and_a_mailbox_is_full(broken_cluster):
    first, *_ = broken_cluster.nodes
    await order(first, "freeze", actor="replicator")
    async with through(broken_cluster, first) as cache:
        with pytest.raises(NOT_DONE):
            await cache.set("key", 1, ttl=None, timeout=0.3)
    await order(first, "thaw", actor="/n1/replicator")
    await order(first, "squeeze", actor="replicator")
    assert (await order(first, "list"))["squeezed"] == ["/n1/replicator"]
    async with through(broken_cluster, first) as cache:
        with pytest.raises((Overloaded, *NOT_DONE)):  # or too late for a retry
            await cache.set("key", 2, ttl=None, timeout=1)
    await order(first, "release", actor="replicator")
    async with through(broken_cluster, first) as cache:
        await cache.set("key", 3, consistency=ALL)
        assert await cache.get("key") == 3


async def test_faults_by_http_and_bad_ones(broken_cluster):
    first, *_ = broken_cluster.nodes
    given = {"action": "add", "id": "a", "kind": "clog", "sources": "n1", "targets": "n2"}
    status, body = await trio.to_thread.run_sync(post, first, json.dumps(given).encode())
    assert (status, body) == (200, {"id": "a"})
    given["targets"], given["id"] = "n9", "b"
    status, body = await trio.to_thread.run_sync(post, first, json.dumps(given).encode())
    assert (status, body["error"]) == (400, "InvalidValue")
    assert body["message"] == "faults: targets: unknown node 'n9'; known: n1, n2, n3"
    assert len((await order(first, "list"))["faults"]) == 1


async def test_without_chaos_nothing_can_be_broken(shared_cluster):
    first, *_ = shared_cluster.nodes
    with pytest.raises(InvalidValue, match="start the node with --chaos"):
        await order(first, "list")
    status, body = await trio.to_thread.run_sync(post, first, b'{"action": "list"}')
    assert status == 400
    assert "start the node with --chaos" in body["message"]
    tree = json.dumps(await ask_node(first.ws, "actors", {}, PATIENCE_S))
    assert "stutter" not in tree
