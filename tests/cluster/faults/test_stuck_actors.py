"""A node with a stuck essential actor says so, and requests go to the other nodes."""

import pytest
import trio

from chaos._selftest.failure_matrix.cells import cell_of
from chaos._selftest.failure_matrix.play import run_cell
from cluster.core.messages.operations import FailureDetail
from cluster.errors import Timeout
from cluster.gateway.request_gate import ESSENTIAL_ACTORS, RequestGate
from cluster.gateway.scheduling.turns import ClientTurns
from cluster.wire.client_messages import BUSY, DEGRADED
from tests.chaos.kit.playing import play

pytestmark = pytest.mark.slow

OPTIONS = {"resp": "0.0.0.0:6379", "virtual_nodes": 256}
NOTICED_S = 5.0


def flags_of(world, node):
    return world.cluster[node].node.control.access_control.turns.health_flags()


async def readiness(world, node):
    return await world.cluster[node].node.control.readiness(2.0)


async def count_with_old_and_new_clients(world, old):
    for done in range(3):
        async with world.cache(timeout=2) as new:
            for key in "abcdef":
                assert await new.incr(key) == 2 * done + 1
                assert await old.incr(key) == 2 * done + 2
        await world.sleep(1.5)


@pytest.mark.parametrize("actor", ESSENTIAL_ACTORS)
def test_all_clients_avoid_the_node_until_the_actor_resumes(actor):
    async def scenario(world):
        async with world.cache(timeout=2) as old, world.redis_link("c9") as link:
            await old.incr("warm-up")
            await link.open("n1")
            with world.freeze_actor("n1", actor):
                await world.sleep(NOTICED_S)
                assert [flags_of(world, node) for node in world.nodes] == [DEGRADED, 0, 0]
                await count_with_old_and_new_clients(world, old)
                for key in "uvwxyz":
                    commands = [["SET", key, 1], ["INCR", key], ["GET", key]]
                    assert await link.ask(commands, 2) == ["OK", 2, "2"]
            await world.sleep(NOTICED_S)
            assert await readiness(world, "n1") == ""
            if actor == "replicator":  # a detector remembers its late probes for longer
                assert flags_of(world, "n1") == 0
            await world.crash("n2")
            await world.crash("n3")
            assert await old.get("warm-up", consistency="ONE") == 1

    play(scenario, options=OPTIONS)


def test_requests_move_on_even_if_clients_ignore_the_flag(monkeypatch):
    """Clients ignore `DEGRADED` while a node is busy."""
    monkeypatch.setattr(ClientTurns, "health_flags", lambda _: BUSY | DEGRADED)

    async def scenario(world):
        async with world.cache(timeout=2) as old:
            await old.incr("warm-up")
            world.freeze_actor("n1", "replicator")
            await world.sleep(NOTICED_S)
            await count_with_old_and_new_clients(world, old)

    play(scenario, options=OPTIONS)


@pytest.mark.parametrize("stuck", [["n1", "n2"], ["n1", "n2", "n3"]])
def test_nodes_keep_serving_if_most_detectors_are_stuck(stuck):
    async def scenario(world):
        async with world.cache(timeout=2) as cache, world.redis_link("c9") as link:
            await link.open("n1")
            for node in stuck:
                world.freeze_actor(node, "failure_detector")
            await world.sleep(NOTICED_S)
            assert flags_of(world, "n1") == DEGRADED
            for node in stuck:
                assert await world.cluster[node].node.control.readiness(2, needs_quorum=True) == ""
            for key in "abcdef":
                assert await cache.incr(key) == 1
                assert await link.ask([["INCR", key]], 2) == [2]

    play(scenario, options=OPTIONS)


def test_a_node_without_peers_lets_requests_wait():
    async def scenario(world):
        async with world.cache(timeout=2) as cache:
            await cache.set("key", 1)
            world.freeze_actor("n1", "replicator")
            await world.sleep(NOTICED_S)
            assert flags_of(world, "n1") == DEGRADED
            with pytest.raises(Timeout):
                await cache.incr("key")

    play(scenario, nodes=1)


@pytest.mark.parametrize("actor", ["replicator", "resp", "ordered"])
def test_readiness_fails_at_once(actor):
    async def scenario(world):
        assert await readiness(world, "n1") == ""
        with world.freeze_actor("n1", actor):
            # An actor is stuck only while a message waits. It will discard this one.
            world.cluster["n1"].node.system.cell(actor).post_control(None, 0, 0, -1)
            await world.sleep(NOTICED_S)
            with trio.fail_after(0.01):
                if actor == "replicator":
                    with pytest.raises(Timeout) as caught:
                        await readiness(world, "n1")
                    assert caught.value.detail == FailureDetail.ACTOR_STALLED
                else:
                    assert actor in await readiness(world, "n1")
        assert await readiness(world, "n1") == ""

    play(scenario, nodes=1, options=OPTIONS)


HARMLESS = {
    "paused": lambda world: world.pause("n1"),
    "lagging": lambda world: world.lag("n1", 2500),
    "saturated": lambda world: world.limit_cpu("n1", 0.01),
    "slow replicator": lambda world: world.slow_actor("n1", "replicator", 700),
}


@pytest.mark.parametrize("name", HARMLESS)
def test_a_pause_or_overload_does_not_close_the_gate(name, monkeypatch):
    seen, review = set(), RequestGate.review

    def record(gate, is_stuck):
        review(gate, is_stuck)
        seen.add(gate.stuck)

    monkeypatch.setattr(RequestGate, "review", record)

    async def scenario(world):
        async with world.workload(clients=2, rate=20):
            await world.sleep(0.5)
            with HARMLESS[name](world):
                await world.sleep(6)
            await world.sleep(1)

    play(scenario, options={"virtual_nodes": 256})
    assert seen == {""}


@pytest.mark.nightly
def test_the_failure_matrix_notices_a_node_that_hides_its_stuck_replicator(monkeypatch):
    cell = cell_of("stuck_replicator", "none", seed=1)
    assert not run_cell(cell).violations
    monkeypatch.setattr(RequestGate, "review", lambda *_: None)
    assert run_cell(cell).violations
