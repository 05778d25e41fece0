"""Races of writes on one key, on whole simulated nodes: no write is lost, and none starves."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from chaos.clients.redis.link import ErrorReply
from tests.chaos.kit.playing import play

REDIS = {"resp": "0.0.0.0:6379"}
KEYS = [f"k{number}" for number in range(10)]


@asynccontextmanager
async def connected(world, *nodes):
    """Yield a Redis connection to each node. Unlike a Python client, it passes on no clock."""
    async with AsyncExitStack() as stack:
        links = []
        for node in nodes:
            links.append(await stack.enter_async_context(world.redis_link(world.new_client())))
            await links[-1].open(node)
        yield links


def set_all(value):
    return ["MSET", *(word for key in KEYS for word in (key, value))]


@pytest.mark.slow
def test_a_write_back_does_not_acknowledge_a_write_whose_stamp_is_too_low():
    """A slow read finds the later write at n1, and brings it to n3 before the write arrives."""

    async def scenario(world):
        async with connected(world, "n1", "n2", "n2") as (behind, ahead, reader):
            world.skew("n2", 50)
            world.delay("n2", "n3", 12, 12)
            world.delay("n2", "n1", 30, 30)
            world.delay("n1", "n3", 60, 60)
            for key in KEYS:
                await reader.send(["GET", key])
                await world.sleep(0.003)
                assert await ahead.ask([["SET", key, "earlier"]], 5) == ["OK"]
                assert await behind.ask([["SET", key, "later"]], 5) == ["OK"]
                await reader.receive()
                await world.sleep(0.2)
            assert await reader.ask([["MGET", *KEYS]], 5) == [["later"] * len(KEYS)]

    assert play(scenario, options=REDIS).counters["restamps"] > 0


@pytest.mark.slow
def test_a_new_owner_does_not_acknowledge_a_write_whose_stamp_is_too_low():
    """The later write waits for n3. Its successor stores it before it has pulled the earlier."""

    async def scenario(world):
        successor = await world.add_node()
        await world.sleep(2)
        async with connected(world, "n1", "n2") as (behind, ahead):
            world.skew("n2", 100)
            world.drop("n2", "n1", 1.0, message="ReplicaWrite")
            world.drop("n1", "n3", 1.0, message="ReplicaWrite")
            assert await ahead.ask([set_all("earlier")], 15) == ["OK"]
            await behind.send(set_all("later"))
            await world.sleep(0.05)
            await world.change("replace", "n3", successor)
            await world.changed()
            world.heal()
            answer = await behind.receive()
            (values,) = await ahead.ask([["MGET", *KEYS]], 15)
            assert isinstance(answer, ErrorReply) or values == ["later"] * len(KEYS)

    play(scenario, options=REDIS | {"request_timeout_s": 10.0})


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_writers_do_not_restamp_above_each_other_while_an_owner_is_down(seed):
    """Busy nodes send the refusal of one write and the next write in the same frame."""

    async def scenario(world):
        await world.crash("n3")
        await world.sleep(3)
        world.busy_nodes(4)
        await world.burst(ways=("redis", "direct"), mix={"set": 1}, is_steady=True)

    run = play(scenario, seed=seed, options=REDIS)
    assert not run.violations
    assert run.counters["restamps"] <= run.outcomes["ok"]
