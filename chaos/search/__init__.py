"""Searches for a seed that makes a scenario fail, then replays and shrinks the failure.

command   pytest_runs   `python -m chaos run` | `chaos.test`, with `pytest_plugin`
findings                replays, shrinks and describes a failure
trials                  runs one seed
faults                  `World.random_faults`
"""
