"""A node's clocks, random streams and buggify sites, both real and simulated."""

import random
import subprocess
import sys
import time

import pytest
import trio

from actors.testing import VirtualClock, run_virtual
from cluster.environment import (
    BuggifySites,
    MachineClock,
    RealEnvironment,
    SimulatedEnvironment,
    random_stream,
)
from cluster.net.simulation.network import MemoryNetwork
from cluster.net.websocket.transport import WebSocketTransport

DRAW = "from cluster.environment import random_stream as r; print(r(7, 'swim').getrandbits(64))"


def test_streams_are_functions_of_seed_and_name():
    draw = random_stream(7, "swim").getrandbits(64)
    assert random_stream(7, "swim").getrandbits(64) == draw
    assert random_stream(8, "swim").getrandbits(64) != draw
    assert random_stream(7, "gossip").getrandbits(64) != draw
    assert draw == 16100569326185772921, "recorded, so that a seed keeps its meaning"


@pytest.mark.slow
def test_streams_are_the_same_in_every_process():
    draws = {
        subprocess.run(
            [sys.executable, "-c", DRAW],
            env={"PYTHONHASHSEED": seed},
            capture_output=True,
            check=True,
        ).stdout
        for seed in ("1", "2")
    }
    assert draws == {f"{random_stream(7, 'swim').getrandbits(64)}\n".encode()}


async def test_the_real_environment():
    transport = WebSocketTransport()
    first, second = RealEnvironment(None, transport), RealEnvironment(None, transport)
    assert first.seed != second.seed
    assert first.transport is transport
    assert abs(first.wall_ms() / 1000 - time.time()) < 5
    first.skew_ms = -60_000
    assert abs(first.wall_ms() / 1000 + 60 - time.time()) < 5
    assert first.now() <= trio.current_time()
    again = RealEnvironment(first.seed, transport)
    assert again.random("x").random() == first.random("x").random()
    assert first.random("x").random() == first.random("x").random()
    assert not any(first.buggify("link_redials_late", 1.0) for _ in range(10))


def test_the_simulated_environment():
    async def main():
        clock = trio.lowlevel.current_clock()
        assert isinstance(clock, VirtualClock)
        transport = MemoryNetwork(clock, random.Random(1)).transport("n1")
        one = SimulatedEnvironment(3, transport, clock, 1_000_000)
        two = SimulatedEnvironment(3, transport, clock, 1_000_000, skew_ms=-250)
        await trio.sleep(1.5)
        assert one.now() == two.now() == trio.current_time()
        assert one.transport is transport
        assert (one.wall_ms(), two.wall_ms()) == (1_001_500, 1_001_250)
        two.skew_ms = 40
        assert two.wall_ms() == 1_001_540
        assert one.random("a").random() == two.random("a").random()
        assert not one.buggify("slow", 1.0)
        rude = SimulatedEnvironment(3, transport, clock, 0, buggify_sites=BuggifySites(1, ["slow"]))
        assert rude.buggify("slow", 1.0)
        assert not rude.buggify("elsewhere", 1.0)

    run_virtual(main)


# ---------------------------------------------------------------------- buggify


def test_mischief_happens_at_its_sites_at_about_the_rate_and_from_the_seed():
    one, same = (BuggifySites(5, ["slow", "rude"]) for _ in range(2))
    happened = [one.happens("slow", 0.25) for _ in range(2000)]
    assert happened == [same.happens("slow", 0.25) for _ in range(2000)]
    assert 400 < sum(happened) == one.fired["slow"] < 600
    assert not any(one.happens("elsewhere", 1.0) for _ in range(10))


def test_a_site_draws_from_a_stream_of_its_own():
    alone, beside = BuggifySites(5, ["slow"]), BuggifySites(5, ["rude", "slow"])
    mixed = []
    for _ in range(100):
        beside.happens("rude", 0.5)
        mixed.append(beside.happens("slow", 0.5))
    assert mixed == [alone.happens("slow", 0.5) for _ in range(100)]


def test_mischief_that_is_stopped_happens_no_more():
    buggify_sites = BuggifySites(1, ["slow"])
    assert buggify_sites.happens("slow", 1.0)
    buggify_sites.stop()
    assert not buggify_sites.happens("slow", 1.0)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems name the clock differently")
def test_the_clock_of_a_node_counts_suspensions():
    assert MachineClock.current_time.args == (time.CLOCK_BOOTTIME,)
