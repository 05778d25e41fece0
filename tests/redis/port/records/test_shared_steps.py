"""Commands of several clients on one key share the steps of its coordinator."""

import pytest
import trio

from actors.testing import virtual
from cluster.errors import Timeout
from cluster.redis.port.records import shared_steps
from cluster.redis.port.records.shared_steps import SharedSteps
from tests.redis.port.ports import requests_at
from tests.redis.port.talk import redis_cluster, talker


class Coordinator:
    """A coordinator that returns each call as its answer, after a second."""

    def __init__(self):
        self.steps = []

    async def __call__(self, key, calls):
        self.steps.append((key, len(calls)))
        await trio.sleep(1)
        return list(calls)


async def execute_all(shared, count, key=b"k"):
    """Let `count` clients execute two calls each; returns for each whether it got its answers."""
    answers = {}

    async def use(number):
        calls = [[b"%d" % number], [b"get"]]
        answers[number] = await shared.execute(key, calls) == calls

    async with trio.open_nursery() as nursery:
        for number in range(count):
            nursery.start_soon(use, number)
    return answers


@virtual()
async def test_waiting_commands_are_sent_as_one_step(monkeypatch):
    monkeypatch.setattr(shared_steps, "WAIT_S", 5)
    coordinator = Coordinator()
    shared = SharedSteps(coordinator)
    assert await execute_all(shared, 20) == dict.fromkeys(range(20), True)
    assert coordinator.steps == [(b"k", 2), (b"k", 19 * 2)], "the first client, then all others"
    assert not shared._next


@virtual()
async def test_a_slow_step_holds_up_no_other_for_long():
    coordinator = Coordinator()
    shared = SharedSteps(coordinator)
    assert await execute_all(shared, 20) == dict.fromkeys(range(20), True)
    assert trio.current_time() < 1.1
    assert not shared._next


@virtual()
async def test_those_who_joined_a_client_that_is_interrupted(monkeypatch):
    """They get their answers if the shared step has not begun, and a `Timeout` if it has."""
    monkeypatch.setattr(shared_steps, "WAIT_S", 5)
    for after_s, outcome in ((0.5, list), (1.5, Timeout)):
        shared = SharedSteps(Coordinator())
        found = []

        async def join(shared=shared, found=found):
            found.append(await shared.execute(b"k", [[b"get"]]))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(shared.execute, b"k", [[b"first"]])
            await trio.sleep(0.1)
            with trio.move_on_after(after_s):
                nursery.start_soon(join)
                await shared.execute(b"k", [[b"interrupted"]])
        assert isinstance(found[0], outcome)
        assert not shared._next


@pytest.mark.slow
@virtual()
async def test_many_clients_count_with_few_requests():
    async with redis_cluster(3) as cluster:
        clients = [await talker(cluster) for _ in range(30)]
        before, sums = await requests_at(cluster), []

        async def count(say):
            sums.extend([await say("INCR n") for _ in range(5)])

        async with trio.open_nursery() as nursery:
            for say in clients:
                nursery.start_soon(count, say)
        assert sorted(sums) == list(range(1, 151))
        assert await requests_at(cluster) - before < 20
