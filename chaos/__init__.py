"""Chaos testing: inject faults into a simulated or real cluster, and check its guarantees.

* `world.World` is the API for scenarios; `simulated` and `processes` implement it.
* `clients` record their operations in a `history`, which the `checkers` verify.
* `runner` runs one scenario from a seed, and `report` renders the run as HTML.
* `search` runs a user's scenario with many seeds, and shrinks a failure.
* `_selftest` has the swarm, the failure matrix and the explorer, which test only HyperCache.

See `docs/chaos/scenarios.md` for how to write a scenario, and `python -m chaos` for the commands.
Only the names below, `chaos.world` and the names of the scenarios are public.
"""

lazy from chaos.search.pytest_runs import test
lazy from chaos.simulated.workers.boundary import allow_real
lazy from chaos.simulated.workers.calls import fault_point

__all__ = ["allow_real", "fault_point", "test"]
