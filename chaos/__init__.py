"""Chaos testing: inject faults into a simulated or real cluster, and check its guarantees.

* `world.World` is the API for scenarios; `simulated` and `processes` implement it.
* `clients` record their operations in a `history`, which the `checkers` verify.
* `runner` runs one scenario from a seed, and `report` renders the run as HTML.
* `search` runs a user's scenario with many seeds, and shrinks a failure.
* `_selftest` has the swarm, the failure matrix and the explorer, which test only HyperCache.

See `docs/chaos/scenarios.md` for how to write a scenario, and `python -m chaos` for the commands.
Only the names below, `chaos.world` and the names of the scenarios are public.
"""

from typing import TYPE_CHECKING

__all__ = ["allow_real", "fault_point", "test"]

if TYPE_CHECKING:
    from chaos.search.pytest_runs import test
    from chaos.simulated.workers.boundary import allow_real
    from chaos.simulated.workers.calls import fault_point
else:  # not `lazy` imports: `help` and freezegun read every name, which would load the simulator

    def __getattr__(name: str) -> object:
        if name == "allow_real":
            from chaos.simulated.workers.boundary import allow_real  # noqa: PLC0415 - slow

            return allow_real
        if name == "fault_point":
            from chaos.simulated.workers.calls import fault_point  # noqa: PLC0415 - slow

            return fault_point
        if name != "test":
            raise AttributeError(f"module 'chaos' has no attribute {name!r}")
        from chaos.search.pytest_runs import test  # noqa: PLC0415 - it needs pytest

        return test
