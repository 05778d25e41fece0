"""Random faults, and the search of `python -m chaos run`."""

import json
import time
from contextlib import suppress

import pytest

from chaos.__main__ import main
from chaos.history.result import Verdict
from chaos.search import faults
from cluster.client.blocking import connect
from cluster.errors import ClusterError
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow

RETRIES = """
import trio
from cluster.client import connect
from cluster.errors import ClusterError
NODES = 1
orders = []
async def sell():
    async with connect() as cache:
        for _ in range(5):
            orders.append(1)
            while True:
                try:
                    assert await cache.incr("orders") <= len(orders)
                    break
                except ClusterError:
                    await trio.sleep(1)
async def scenario(world):
    async with world.random_faults("lose_replies"):
        await world.run_worker(sell)
"""


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_the_command_shrinks_a_failure_and_prints_its_replay(written, capsys, tmp_path):
    def run(*arguments):
        assert main([*arguments, "--json", "--trace", str(tmp_path / "kept")]) == 5
        return json.loads(capsys.readouterr().out)

    found = run("run", written(RETRIES), "--seeds", "20", "--jobs", "2")
    [fault] = found["random_faults"]
    assert ("cache.incr" in fault["source"], found["replay_warning"]) == (True, "")
    assert run(*found["command"].split()[3:])["digest"] == found["digest"]


@pytest.mark.parametrize("kind", faults.KINDS)
def test_each_kind_strikes_and_has_ended_after_its_block(kind, monkeypatch):
    monkeypatch.setattr(faults, "RATES", [1.0])

    def work():
        with suppress(ClusterError):
            connect().set("k", 1)
        time.sleep(0.1)

    async def scenario(world):
        async with world.random_faults(kind):
            await world.run_workers(work)
        await world.run_worker(lambda: connect(timeout=0.1).set("k", 2, consistency="ALL"))

    result = holds(scenario, nodes=3)
    assert len(result.run.faults) >= len(result.faults) > 0


@pytest.mark.parametrize("kinds", [(), ("kill",)])
def test_an_empty_block_or_an_unknown_kind_is_refused(kinds):
    async def scenario(world):
        async with world.random_faults(*kinds):
            await world.sleep(1)

    result = attempt(scenario)
    assert (result.run.verdict, result.origin.split()[0]) == (Verdict.USAGE, "ScenarioError")
