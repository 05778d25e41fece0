"""`python -m chaos run --json` and `swarm --json` have the fields of 0.3.0."""

import json

import pytest

from chaos.__main__ import main
from chaos._selftest.swarm.batch import Batch
from chaos._selftest.swarm.judge import RunResult
from chaos._selftest.swarm.plan import PlanSelection
from chaos._selftest.swarm.work import Shrunk
from chaos.history.result import Verdict
from chaos.history.violation import Violation
from tests.released.stored_output import check_fields

FORGETFUL = """
import contextlib
from cluster.errors import ClusterError

NODES = 1

async def scenario(world):
    async with world.client() as client:
        await client.set("cart", client.new_value())
    for node in await world.power_cut():
        await world.restart(node)
    await world.sleep(5)
    async with world.client() as client:
        await client.get("cart")
    async with world.cache() as cache:
        world.drop("c*", "n1", 1.0)
        with contextlib.suppress(ClusterError):
            await cache.get("cart")
"""


@pytest.mark.slow
def test_a_run_with_a_violation_and_a_failed_call(tmp_path, capsys):
    scenario = tmp_path / "forgetful.py"
    scenario.write_text(FORGETFUL)
    assert main(["run", str(scenario), "--json", "--trace", str(tmp_path / "kept")]) == 1
    check_fields("chaos-run", json.loads(capsys.readouterr().out))


def test_a_swarm_with_a_failed_and_a_lost_seed(monkeypatch, capsys):
    failed = RunResult(
        seed=0, verdict=Verdict.VIOLATED, failures=(Violation("durability", "a write is lost"),)
    )

    def play(batch):
        batch.tally.results += [failed, RunResult(seed=1, verdict=Verdict.HELD)]
        batch.tally.lost.append((2, "its worker died"))
        batch.tally.counters["rounds"] = 1
        parts = PlanSelection.parse("1/1/-")
        batch._listener.shrunk(Shrunk(result=failed, selection=parts, lines=("crash n1",), runs=3))

    monkeypatch.setattr(Batch, "run", play)
    assert main(["swarm", "--from", "0", "--seeds", "3", "--json"]) != 0
    check_fields("chaos-swarm", json.loads(capsys.readouterr().out))
