"""Chaos tests: simulated or real clusters, injected faults, recorded clients and checked promises.

* `world.World` is the object that a scenario gets; `simulated` and `processes` provide its two
  kinds.
* `clients` record their operations in the `history`; `checkers` judge it.
* `runner` plays one scenario from a seed, `swarm` many random ones, and `report` draws a run.

`docs/chaos/scenarios.md` says how to write one. On the command line: `python -m chaos`.
Only `chaos.world` and the names of the scenarios are public.
"""
