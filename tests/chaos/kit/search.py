"""Searches for planted bugs in random runs. `tests/chaos/scripted` shows them without a search."""

from itertools import islice

import pytest

from chaos._selftest.swarm.judge import judge, play_plan

RUNS_MAX = 100
"""Most runs for a bug that many seeds show."""


def search_runs(bug, runs, *wanted):
    """Play a generator of runs with a bug, until one violates all wanted properties."""
    with bug():
        for run in islice(runs, RUNS_MAX):
            if {each.property for each in run.violations} >= {*wanted}:
                return run
    pytest.fail(f"none of {RUNS_MAX} runs has violated {wanted}")


def search_plans(bug, plans, wanted, config, *, is_rare):
    """Play plans of the swarm with a bug, until one violates the wanted property.

    A rare bug may take hundreds of plans. It gets those of `--search`, and a miss is only reported.
    """
    most = config.option.search if is_rare else RUNS_MAX
    with bug():
        for plan in islice(plans, most):
            result = judge(play_plan(plan))
            if wanted in result.signature:
                return
            texts = " ".join([result.error, *(each.text for each in result.failures)])
            assert "AttributeError" not in texts, "the planted bug no longer fits the product"
    (pytest.skip if is_rare else pytest.fail)(f"{bug.__name__} was not found in {most} plans")
