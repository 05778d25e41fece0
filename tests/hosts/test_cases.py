"""The network cases, in the simulation and on separate hosts."""

import subprocess
import sys

import attrs
import pytest

from chaos.history.result import Verdict
from chaos.runner.scenario import run_simulated
from tests.hosts.__main__ import NAMES
from tests.hosts.cases import CASES, ONLY_ON_HOSTS
from tests.hosts.network import why_unavailable
from tests.hosts.world import ROOT

SIMULATED_IN_CI = (
    "brief_partition",
    "read_1_mib",
    "queued_reads",
    "write_15_mib",
    "hint",
    "rebalancing",
    "three_regions",
    "one_distant_node",
)


def nightly_except(names, cases=CASES):
    return [pytest.param(name, marks=[pytest.mark.nightly] * (name not in names)) for name in cases]


def simulate(scenario):
    run = run_simulated(scenario, seed=0, flows=False)
    assert run.verdict is Verdict.HELD, (run.error, run.violations)


@pytest.mark.swarm
@pytest.mark.parametrize(
    "name", nightly_except(SIMULATED_IN_CI, sorted(CASES.keys() - ONLY_ON_HOSTS))
)
def test_in_the_simulation(name):
    simulate(CASES[name])


@pytest.mark.swarm
def test_nodes_without_a_failure_detector_replace_dead_connections():
    simulate(attrs.evolve(CASES["short"], options={"membership": "static"}))


@pytest.mark.process
@pytest.mark.parametrize("name", nightly_except(["short"], NAMES))
def test_on_hosts(name):
    if reason := why_unavailable():
        pytest.skip(reason)
    subprocess.run([sys.executable, "-m", "tests.hosts", name], cwd=ROOT, check=True)
