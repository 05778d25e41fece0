"""Connections wait in the line until the node is idle, and none is left there."""

import random
from types import SimpleNamespace

import pytest
import trio

from actors.testing import virtual
from cluster.core.scheduling.fair_queue import (
    IDLE_WAIT_S,
    IDLE_WAITS,
    TURN_WORK,
    FairAccount,
    LinePlace,
)
from cluster.core.telemetry.busiest_clients import PERIOD_S, BusiestClients
from cluster.core.telemetry.metrics import Registry
from cluster.environment import RealEnvironment
from cluster.gateway.scheduling import turns as module
from cluster.gateway.scheduling.turns import SAMPLED_EVERY, ClientTurns
from cluster.wire.client_messages import BUSY, DEGRADED

CLIENT = SimpleNamespace(shown_as="billing")


def turns_of(wait_until_idle=trio.lowlevel.checkpoint):
    """Return the turns of a node, the series of its metrics by name, and its busiest clients."""
    environment = SimpleNamespace(now=trio.current_time, wait_until_idle=wait_until_idle)
    registry, busiest = Registry(), BusiestClients()
    turns = ClientTurns("n1", environment, registry, busiest)
    return turns, {each.name: each.series for each in registry.families()}, busiest


async def flood(turns, done, name, account=None, times=30, work=TURN_WORK):
    """Take `times` turns as one connection, and append `name` to `done` after each."""
    account, place = account or FairAccount(), LinePlace(work)
    for _ in range(times):
        await turns.wait(account, place)
        turns.use(place, work)
        done.append(name)


@virtual()
async def test_many_connections_of_one_account_get_no_more_than_one_of_another():
    (turns, _, _), done, crowd = turns_of(), [], FairAccount()
    async with trio.open_nursery() as nursery:
        for _ in range(9):
            nursery.start_soon(flood, turns, done, "crowd", crowd)
        nursery.start_soon(flood, turns, done, "single")
    assert 13 <= done[20:50].count("single") <= 17, "about half of 30 turns, once all wait"


@pytest.mark.parametrize(("clients", "health_flags"), [(2, 0), (30, BUSY)])
@virtual()
async def test_a_node_is_busy_for_a_while_after_a_long_wait_for_a_first_turn(clients, health_flags):
    turns, _, _ = turns_of(trio.sleep_forever)
    async with trio.open_nursery() as nursery:
        for _ in range(clients):
            nursery.start_soon(flood, turns, [], "", None, 1)
    assert turns.health_flags() == health_flags
    turns.set_health(is_degraded=True, is_distant=False)
    assert turns.health_flags() == health_flags | DEGRADED
    await trio.sleep(module.BUSY_S)
    assert turns.health_flags() == DEGRADED


async def test_begun_work_ends_before_the_next_cycle(monkeypatch):
    monkeypatch.setattr(module, "IDLE_WAIT_S", 60)
    (turns, _, _), done = turns_of(RealEnvironment(1, None).wait_until_idle), []

    async def under_way():
        for _ in range(50):
            await trio.lowlevel.checkpoint()
        done.append("begun")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(under_way)
        nursery.start_soon(flood, turns, done, "new", None, 1)
    assert done == ["begun", "new"]


@virtual()
async def test_the_line_moves_though_the_node_is_never_idle():
    turns, series, _ = turns_of(trio.sleep_forever)
    await flood(turns, [], "", times=10)
    assert trio.current_time() == pytest.approx(10 * IDLE_WAITS * IDLE_WAIT_S)
    paused = series["hypercache_dist_client_pauses_seconds_total"][()]
    assert paused.value == pytest.approx(trio.current_time())


@pytest.mark.parametrize("seed", range(20))
@virtual()
async def test_waiters_that_are_cancelled_at_any_moment_leave_no_other_one_behind(seed):
    rng, done, account = random.Random(seed), [], FairAccount()

    async def wait_until_idle():
        await trio.sleep(rng.choice((0, 0.0005, 0.002)))

    turns, _, _ = turns_of(wait_until_idle)

    async def leaves(after_s, work):
        with trio.move_on_after(after_s):
            await flood(turns, [], "", account, 1_000, work)

    async with trio.open_nursery() as nursery:
        for _ in range(8):
            nursery.start_soon(leaves, rng.randrange(40) * 0.0005, rng.choice((30, TURN_WORK)))
        nursery.start_soon(flood, turns, done, "stays", account, 40)
    assert len(done) == 40
    assert (len(turns.line), account.in_line) == (0, 0)


@virtual()
async def test_waits_clients_and_refusals_are_counted():
    turns, series, busiest = turns_of()
    await trio.sleep(1.5)
    for _ in range(2 * SAMPLED_EVERY):
        turns.note_begun("redis", CLIENT, 1, arrived_at=1.25)
    turns.note_refused("websocket", CLIENT, 6, arrived_at=0.0)
    assert "n1 is overloaded" in str(turns.refusal())
    assert series[module.SHED_TOTAL]["websocket",].value == 6
    assert series[module.WAIT_SECONDS]["redis",].sum == 2 * 0.25
    assert series[module.WAIT_SECONDS]["websocket",].sum == 1.5
    [found] = busiest.top(1.5, 5)
    assert (found.client, round(found.requests_per_s * (PERIOD_S + 1.5))) == (
        "billing",
        2 * SAMPLED_EVERY + 6,
    )
