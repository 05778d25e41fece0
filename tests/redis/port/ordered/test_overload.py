"""An overloaded queue keeps its throughput, and the commands that it refuses have no effect."""

import random

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis import stream as streams
from chaos.clients.redis.link import RedisLink
from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario, run_simulated
from cluster.errors import Unavailable
from tests.redis.port.ordered.kit import ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def whole_commands(monkeypatch):
    monkeypatch.setattr(streams, "CUT_RATE", 0.0)


class Producers:
    """A connection pool that closes a connection after a timeout, as Redis libraries do."""

    def __init__(self, world):
        self._world = world
        self._transport = world.cluster.network.transport("pool")
        self._rng = random.Random(1)
        self._room = trio.CapacityLimiter(300)
        self.idle = []

    async def push(self, number):
        if not self._room.available_tokens:
            raise Unavailable("the pool is exhausted")
        async with self._room:
            if self.idle:
                link = self.idle.pop(self._rng.randrange(len(self.idle)))
            else:
                link = RedisLink(self._transport, lambda: self._world.nodes, self._rng)
            try:
                with trio.fail_after(2):
                    if not link.count:
                        await link.open()
                        await say(link, "SELECT 16")
                    answer = await say(link, f"LPUSH q {number}")
            except trio.TooSlowError:
                await link.close()
                raise
            self.idle.append(link)
        if not isinstance(answer, int):
            raise Unavailable(answer.text)


def test_reconnecting_producers_do_not_starve_the_queue():
    async def scenario(world):
        producers = Producers(world)
        await producers.push(0)
        async with world.open_load(producers.push) as load:
            limit = world.limit_cpu("n*", 0.02)
            await world.demand_recovery(load, await load.measure_capacity(callers=16))
            limit.stop()
        for link in producers.idle:
            await link.close()

    options = {"resp": "0.0.0.0:6379"}
    run = run_simulated(Scenario("test", scenario, nodes=3, options=options), seed=3, flows=False)
    assert run.verdict is Verdict.HELD, (run.error, run.violations)


@virtual()
async def test_refused_pushes_have_no_effect():
    answers = {}

    async def produce(link, name):
        for number in range(3):
            answers[f"{name}-{number}"] = await say(link, f"LPUSH q {name}-{number}")

    async with ordered() as (cluster, connect):
        await say(await connect("n1"), "LLEN q")
        links = [await connect("n2") for _ in range(300)]
        cluster.network.processor("n2").share = 0.008
        async with trio.open_nursery() as nursery:
            for name, link in enumerate(links):
                nursery.start_soon(produce, link, name)
        cluster.network.processor("n2").share = None
        await trio.sleep(5)
        stored = await say(links[0], "LRANGE q 0 -1")
    done = {key for key, each in answers.items() if isinstance(each, int)}
    refused = {key for key in answers.keys() - done if answers[key].text.startswith("LOADING")}
    assert min(len(done), len(refused)) >= 20
    assert len(stored) == len(set(stored))
    assert done <= set(stored)
    assert refused.isdisjoint(stored)


async def count_up(link, times):
    for _ in range(times):
        assert isinstance(await say(link, "INCR n"), int)


@virtual()
async def test_slow_commits_do_not_delay_connections_to_an_idle_node():
    async with ordered() as (cluster, connect), trio.open_nursery() as nursery:
        links = [await connect("n1") for _ in range(20)]
        await count_up(links[0], 1)
        cluster.network.faults.delay(cluster.names, cluster.names, 0.2, 0.2)
        for link in links:
            nursery.start_soon(count_up, link, 4)
        await trio.sleep(2)
        port = cluster["n1"].node.system.cell("resp").current._behaviour
        assert port._services.ordered.is_congested()
        with trio.fail_after(0.3):
            for _ in range(20):
                await connect("n1")
