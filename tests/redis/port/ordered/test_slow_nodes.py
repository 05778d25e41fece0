"""A slow node costs the others no more than a dead one, and a takeover needs only a few syncs."""

import random
from contextlib import asynccontextmanager
from statistics import fmean
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.core.evidence import Reason
from cluster.redis.ordered.log_reports import LogReports
from tests.redis.port.ordered.kit import actor_of, ask, counted, leaders, members, ordered, roles
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

OTHERS = ["n2", "n3"]
FAST_S = 0.006
"""Twice the time of a call in a healthy cluster."""


async def mean_s(connect, nodes, after_s, measured_s=2.0):
    """Call through these nodes, and return the mean duration of the calls after a time."""
    since, times, rng = trio.current_time() + after_s, [], random.Random(1)

    async def call(link):
        while (began := trio.current_time()) < since + measured_s:
            assert isinstance(await say(link, "INCR n"), int)
            if began >= since:
                times.append(trio.current_time() - began)
            await trio.sleep(rng.uniform(0.2, 0.6))

    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(call, await connect(node))
    return fmean(times)


@asynccontextmanager
async def led_by_n1(**options):
    async with ordered(**options) as (cluster, connect):
        await say(await connect("n1"), "INCR n")
        assert leaders(cluster) == ["n1"]
        yield cluster, connect


@virtual()
async def test_a_late_leader_is_replaced_and_its_clients_do_not_bring_the_lead_back():
    with patch.object(LogReports, "record_move", autospec=True) as moves:
        async with led_by_n1() as (cluster, connect):
            delay = cluster.network.faults.delay("n1", OTHERS, 0.03, 0.03)
            assert await mean_s(connect, OTHERS, after_s=6) < FAST_S
            delay.stop()
            link = await connect("n1")
            for _ in range(110):
                await say(link, "INCR n")
            assert counted(cluster, "takeovers_total") == 2
    (why,) = {each.args[2].reason for each in moves.call_args_list}
    assert why is Reason.LEADER_LATE


@virtual()
async def test_a_late_node_does_not_get_the_lead_as_the_only_sender():
    async with led_by_n1() as (cluster, connect):
        cluster.network.faults.delay("n2", ["n1", "n3"], 0.03, 0.03)
        link = await connect("n2")
        for _ in range(210):
            await say(link, "INCR n")
        assert leaders(cluster) == ["n1"]


@pytest.mark.parametrize(
    ("sources", "targets", "delay_s"),
    [
        (["n1"], ["n2"], 0.1),
        (["n2"], ["n1", "n3"], 0.1),
        (["n1", *OTHERS], ["n1", *OTHERS], 0.1),
    ],
    ids=["one link", "a distant client node", "all links"],
)
@virtual()
async def test_the_lead_stays_if_the_leader_is_not_to_blame(sources, targets, delay_s):
    async with led_by_n1() as (cluster, connect):
        cluster.network.faults.delay(sources, targets, delay_s, delay_s)
        assert await mean_s(connect, ["n2"], after_s=8) > delay_s
        assert counted(cluster, "takeovers_total") == 1


@virtual()
async def test_a_load_that_makes_every_leader_late_moves_the_lead_once():
    async def slow_down_each_leader():
        while True:
            (leader, *_) = leaders(cluster) or ["n1"]
            others = [each for each in cluster.names if each != leader]
            delay = cluster.network.faults.delay(leader, others, 0.05, 0.05)
            await trio.sleep(0.2)
            delay.stop()

    async with led_by_n1() as (cluster, connect), trio.open_nursery() as nursery:
        nursery.start_soon(slow_down_each_leader)
        await mean_s(connect, cluster.names, after_s=15)
        nursery.cancel_scope.cancel()
        assert counted(cluster, "takeovers_total") == 2


@virtual()
async def test_slices_of_long_work_do_not_count_against_a_leader():
    async def work(scheduler):
        while True:
            await trio.sleep(0.05)
            scheduler.long_work_s += 0.04

    async with led_by_n1() as (cluster, connect), trio.open_nursery() as nursery:
        nursery.start_soon(work, actor_of(cluster, "n1")._core.scheduler)
        cluster.network.faults.delay("n1", OTHERS, 0.03, 0.03)
        await mean_s(connect, OTHERS, after_s=6)
        nursery.cancel_scope.cancel()
        assert counted(cluster, "takeovers_total") == 1


@virtual()
async def test_a_late_member_is_replaced_under_a_light_load():
    async with led_by_n1() as (cluster, connect):
        _, member = members(cluster)
        cluster.network.faults.delay(member, "n1", 0.03, 0.03)
        assert await mean_s(connect, ["n1"], after_s=3) < FAST_S


@virtual()
async def test_large_answers_over_a_slow_link_hold_up_no_other_node():
    async def swap(link):
        while True:
            await ask(link, "GETSET", "large", value)

    value = random.Random(1).randbytes(150_000).hex()
    async with ordered(4) as (cluster, connect), trio.open_nursery() as nursery:
        owners, (distant,) = roles(cluster)
        await ask(await connect(owners[0]), "SET", "large", value)
        cluster.network.faults.slow_link(owners, distant, 200_000)
        nursery.start_soon(swap, await connect(distant))
        assert await mean_s(connect, owners, after_s=2, measured_s=4) < FAST_S
        nursery.cancel_scope.cancel()


async def served_after_s(link):
    began = trio.current_time()
    while not isinstance(await say(link, "INCR n"), int):
        assert trio.current_time() < began + 30
        await trio.sleep(0.05)
    return trio.current_time() - began


@pytest.mark.parametrize("save_s", [1.2, 2.4])
@virtual()
async def test_a_takeover_on_slow_disks_needs_a_few_saves(save_s):
    async with led_by_n1(data_dir="disk") as (cluster, connect):
        links = [await connect(node) for node in OTHERS]
        for node in cluster.names:
            cluster.break_disk(node, delay_s=save_s / 2, failure=0)  # a write and a sync
        cluster.kill("n1")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(served_after_s, links[0])
            assert await served_after_s(links[1]) < 10.5 * save_s


@pytest.mark.parametrize(("down", "restarted"), [("n1", "n2"), ("n2", "n1")])
@virtual()
async def test_service_resumes_soon_when_a_node_restarts_while_another_is_down(down, restarted):
    async with led_by_n1(data_dir="disk") as (cluster, connect):
        link = await connect("n3")
        cluster.kill(down)
        await served_after_s(link)
        await cluster.stop(restarted)
        began = trio.current_time()
        await cluster.start(restarted, seeds=("n3",), data_dir="disk", resp="0.0.0.0:6379")
        await served_after_s(link)
        assert trio.current_time() - began < 3
