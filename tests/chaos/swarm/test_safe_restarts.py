"""The episode that stops nodes when that is safe finds one that is wrong about it."""

from contextlib import nullcontext
from unittest.mock import patch

import attrs
import pytest

from chaos._selftest.finite_queue.play import queue_scenario
from chaos._selftest.finite_queue.sizes import draw_sizes
from chaos._selftest.finite_queue.trial import QueueRole
from chaos.history.violation import SAFE_TO_RESTART
from chaos.runner.scenario import run_simulated
from cluster.management.control import api


async def ask_nobody(_node, _view, _members, known, *_):
    return known


@pytest.mark.parametrize(
    "is_planted",
    [pytest.param(True, marks=pytest.mark.swarm), pytest.param(False, marks=pytest.mark.nightly)],
)
def test_a_node_that_does_not_ask_its_peers_is_found(is_planted):
    sizes = attrs.evolve(draw_sizes(1, 3), is_disk_tight=False, backlog_share=0.4)
    scenario = queue_scenario("restarts", sizes, [("safe_restarts", QueueRole.NEITHER)])
    with patch.object(api, "ask_fitness", ask_nobody) if is_planted else nullcontext():
        run = run_simulated(scenario, seed=1, flows=False)
    assert not run.error
    assert {each.property for each in run.violations} == (
        {SAFE_TO_RESTART} if is_planted else set()
    )
