"""Runs scenarios with workers and random faults, without the pytest plugin."""

import inspect
from functools import partial

from chaos.runner.scenario import Scenario
from chaos.search.trials import SeedTrial, play_trial


def player(scenario, *, nodes=1, horizon_s=3600, redis=False, **arguments):
    """Return a function that runs a trial and returns its result."""
    play, path = partial(scenario, **arguments), inspect.getfile(scenario)
    whole = Scenario("test", play, path, nodes, redis=redis)
    return lambda trial: play_trial(whole, trial, flows=False, horizon_s=horizon_s)[0]


def attempt(scenario, seed=1, **options):
    return player(scenario, **options)(SeedTrial(seed))


def holds(scenario, seed=1, **options):
    result = attempt(scenario, seed, **options)
    assert result.has_held, (seed, result.run.error, result.run.violations)
    return result
