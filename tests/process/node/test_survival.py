"""The purpose of the cluster, on real processes and under load: it survives kills, pauses,
partitions.

The load is steady and does not wait for answers, so a cluster that hangs cannot hide it; see
`cluster.bench.load.steady`. A request that begins before a fault is noticed may fail; later ones
must not. How soon a fault is noticed is tested in virtual time (`tests/cluster`) and measured by
`tests.measure.killed_node`: here other processes may delay any node for any time.
"""

import http.client
import math
import urllib.parse
from contextlib import asynccontextmanager

import attrs
import pytest
import trio

from cluster.bench.load.steady import SteadyLoad, failures, value_of
from cluster.client import Cache, Consistency, connect
from cluster.errors import Timeout, Unavailable
from cluster.launch import LocalCluster, launch_cluster
from tests.process.kit.breaking import (
    PATIENCE_S,
    add,
    ask_http,
    order,
    page,
    states_at,
    through,
    wait_until,
)
from tests.process.kit.raw import PATIENT_HTTP

pytestmark = pytest.mark.process

PROBES = ("--probe-interval", "2s", "--probe-timeout", "2s", *PATIENT_HTTP)
"""Options of nodes that declare a peer dead after four seconds instead of one.

On a busy machine the remaining nodes may stand still for a while, too.
"""
DOWN_S = 2.0
CALM_S = 1.0
DRAIN_S = 60.0
SPREAD_S = 20.0
"""How long writes acknowledged while a node became ready may still be on their way to it."""
RATE = 80.0
OPERATIONS_MIN = 50
"""With fewer operations, the test would prove nothing."""
PRELOADED = 500
LOAD_KEYS = 500
OPERATION_S = 60.0
TRY_S = 0.5
REFUSALS = 5
KEYS_PER_CONNECTION = 500


@attrs.frozen
class Stage:
    """A cluster, a client, and the load on the cluster."""

    cluster: LocalCluster
    cache: Cache
    load: SteadyLoad

    async def preload(self):
        """Write further keys besides those of the load; return the number of each key's write."""
        kept = {f"kept-{number}": number for number in range(PRELOADED)}
        await self.cache.set_many({key: value_of(number) for key, number in kept.items()})
        await self.load.fill()
        return kept


@asynccontextmanager
async def staged(tmp_path, *options):
    async with (
        launch_cluster(3, options=(*PROBES, *options), log_dir=tmp_path / "nodes") as cluster,
        connect(*cluster.addresses, timeout=OPERATION_S) as cache,
    ):
        yield Stage(
            cluster, cache, SteadyLoad(cache, rate=RATE, keys=LOAD_KEYS, timeout_s=OPERATION_S)
        )
    for node in cluster.nodes:
        assert "Traceback" not in node.log_path.read_text(), "not while it stopped, either"


def chunks(items, size):
    return [items[start : start + size] for start in range(0, len(items), size)]


# ---------------------------------------------------------------------- what nodes say and hold


async def is_ready(node):
    try:
        status, _ = await ask_http(node, "/readyz")
    except OSError:
        return False
    return status == 200


async def sees_all_alive(node):
    return set((await states_at(node)).values()) == {"alive"}


async def sees_away(node, target):
    return (await states_at(node))[target.id] != "alive"


async def sees_dead(node, target):
    return (await states_at(node))[target.id] == "dead"


async def is_avoided(cache, target):
    """Whether a client prefers other nodes to this one."""
    [link] = [each for each in cache.statistics().links if each.address == target.ws]
    return link.state != "up" or link.silent


async def hints_for(node, target):
    return (await page(node, "/dist/hints"))["targets"].get(target.id, 0)


async def have_no_hints(nodes, target):
    return not any([await hints_for(node, target) for node in nodes])


def _own_replicas(node, keys):
    """Return a node's own replica of each key, read through its management port."""
    replicas = {}
    for some in chunks(keys, KEYS_PER_CONNECTION):
        connection = http.client.HTTPConnection(node.http, timeout=PATIENCE_S)
        for key in some:
            connection.request("GET", f"/internal/get?key={urllib.parse.quote(key)}")
            answer = connection.getresponse()
            body = answer.read()
            assert answer.status in (200, 404), (key, answer.status, body)
            replicas[key] = body if answer.status == 200 else None
        connection.close()
    return replicas


async def lacks(node, wanted, load):
    """Return the keys of which the node has no replica or an older one: key -> its replica."""
    replicas = await trio.to_thread.run_sync(_own_replicas, node, list(wanted))
    return {key: replicas[key] for key in wanted if load.is_older(key, replicas[key], wanted[key])}


async def still_lacks(node, wanted, load, patience_s):
    """Return what the node lacks after this time; return early if it lacks nothing."""
    missing = await lacks(node, wanted, load)
    deadline_s = trio.current_time() + patience_s
    while missing and trio.current_time() < deadline_s:
        await trio.sleep(0.05)
        missing = await lacks(node, {key: wanted[key] for key in missing}, load)
    return missing


async def noticed(others, victim):
    """Wait until all other nodes know that a node does not answer; return that time."""
    for node in others:
        await wait_until(sees_away, node, victim)
    return trio.current_time()


async def begun_since(stage, begin_s):
    """Whether enough operations have begun since this time for `check_load`."""
    return len(stage.load.between(begin_s, math.inf)) >= OPERATIONS_MIN


def check_load(stage, begin_s, end_s):
    """Check that no operation from this period has failed, and that no read was ever stale."""
    begun = stage.load.between(begin_s, end_s)
    assert len(begun) >= OPERATIONS_MIN, "there was hardly any load"
    failed = failures(begun)
    assert not failed, [f"{each.began_s - begin_s:.2f} s: {each.failure}" for each in failed[:5]]
    assert stage.load.stale == []


# ---------------------------------------------------------------------- the tests


async def test_a_killed_node_is_hardly_missed_and_comes_back_with_everything(tmp_path):
    async with staged(tmp_path) as stage:
        kept = await stage.preload()
        *others, victim = stage.cluster.nodes
        async with stage.load.running():
            await trio.sleep(CALM_S)
            await victim.kill()
            await wait_until(is_avoided, stage.cache, victim)
            noticed_s = await noticed(others, victim)
            await trio.sleep(DOWN_S)
            before = kept | stage.load.acked
            await victim.restart()
            await wait_until(is_ready, victim)
            acked = kept | stage.load.acked
            assert await lacks(victim, before, stage.load) == {}
            assert await still_lacks(victim, acked, stage.load, SPREAD_S) == {}
            await wait_until(begun_since, stage, noticed_s)
            ended_s = trio.current_time()
        check_load(stage, noticed_s, ended_s)
        for node in others:
            await wait_until(sees_all_alive, node)


@pytest.mark.nightly
async def test_a_node_that_stands_still_is_not_ejected_and_is_given_what_it_missed(tmp_path):
    async with staged(tmp_path) as stage:
        kept = await stage.preload()
        *others, victim = stage.cluster.nodes
        ring = await page(victim, "/cluster/ring")
        boot = (await page(victim, "/dist/status"))["boot"]
        async with stage.load.running():
            await trio.sleep(CALM_S)
            victim.pause()
            await wait_until(is_avoided, stage.cache, victim)
            noticed_s = await noticed(others, victim)
            for node in others:
                await wait_until(sees_dead, node, victim)
            await wait_until(begun_since, stage, noticed_s)
            assert not await have_no_hints(others, victim)
            resumed_s = trio.current_time()
            victim.resume()
            for node in stage.cluster.nodes:
                await wait_until(sees_all_alive, node)
            healed_s = trio.current_time()
            await wait_until(have_no_hints, others, victim, patience_s=DRAIN_S)
            wanted = kept | stage.load.acked
            assert await still_lacks(victim, wanted, stage.load, SPREAD_S) == {}
            await wait_until(begun_since, stage, healed_s)
            ended_s = trio.current_time()
        check_load(stage, noticed_s, resumed_s)
        check_load(stage, healed_s, ended_s)
        for node in stage.cluster.nodes:
            assert await page(node, "/cluster/ring") == ring, "nobody was ejected"
        assert (await page(victim, "/dist/status"))["boot"] == boot, "it did not begin anew"


@pytest.mark.nightly
async def test_the_smaller_side_of_a_partition_refuses_and_heals(tmp_path):
    async with staged(tmp_path, "--chaos") as stage:
        kept = await stage.preload()
        *majority, minority = stage.cluster.nodes
        async with through(stage.cluster, minority, timeout=OPERATION_S) as alone:
            async with stage.load.running():
                await trio.sleep(CALM_S)
                for node in stage.cluster.nodes:
                    await add(node, "cut", "n1,n2", "n3")
                    await add(node, "cut", "n3", "n1,n2")
                errors_before_noticed = {"early-0": await refusal(alone, "early-0", TRY_S)}
                while not all([await sees_away(minority, node) for node in majority]):
                    key = f"early-{len(errors_before_noticed)}"
                    errors_before_noticed[key] = await refusal(alone, key, TRY_S)
                noticed_s = await noticed(majority, minority)
                errors_after_noticed = {}
                for number in range(REFUSALS):
                    errors_after_noticed[f"late-{number}"] = await refusal(
                        alone, f"late-{number}", OPERATION_S
                    )
                await wait_until(begun_since, stage, noticed_s)
                for node in stage.cluster.nodes:
                    assert await order(node, "clear") == {"ended": 2}
                cleared_s = trio.current_time()
                for node in stage.cluster.nodes:
                    await wait_until(sees_all_alive, node)
                healed_s = trio.current_time()
                await alone.set("healed", "yes")
                assert await alone.get("healed") == "yes"
                await wait_until(begun_since, stage, healed_s)
                ended_s = trio.current_time()
            check_load(stage, noticed_s, cleared_s)
            check_load(stage, healed_s, ended_s)
            assert {type(error) for error in errors_after_noticed.values()} == {Unavailable}
            for node in stage.cluster.nodes:
                wanted = kept | stage.load.acked
                assert await still_lacks(node, wanted, stage.load, DRAIN_S) == {}
            refused = [
                key
                for key, error in (errors_before_noticed | errors_after_noticed).items()
                if type(error) is Unavailable
            ]
            assert await alone.get_many(refused, consistency=Consistency.ALL) == {}


async def refusal(cache, key, timeout_s):
    """Check that reads and writes at QUORUM fail, and return the error of the write."""
    with pytest.raises((Unavailable, Timeout)):
        await cache.get("kept-1", timeout=timeout_s)
    with pytest.raises((Unavailable, Timeout)) as caught:
        await cache.set(key, "alone", ttl=None, timeout=timeout_s)
    return caught.value
