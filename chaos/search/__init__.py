"""Searches for a seed that makes a scenario fail, then replays and shrinks the failure.

command        `python -m chaos run`
pytest_runs    `chaos.test`, together with `pytest_plugin`
findings       replays, shrinks and describes a failure
trials         runs one seed
faults         `World.random_faults`
"""
