"""Chaos tests: simulated or real clusters, injected faults, recorded clients and checked promises.

* `world.World` is the object that a scenario gets; `simulated` and `processes` provide its two
  kinds.
* `clients` record their operations in the `history`; `checkers` judge it.
* `runner` plays one scenario from a seed, `swarm` many random ones, and `report` draws a run.
* `search` tries many seeds of a user's scenario, and shrinks a failure.

`docs/chaos/scenarios.md` says how to write one. On the command line: `python -m chaos`.
Only `chaos.test`, `chaos.world` and the names of the scenarios are public.
"""

from typing import TYPE_CHECKING

__all__ = ["test"]

if TYPE_CHECKING:
    from chaos.search.pytest_runs import test
else:

    def __getattr__(name: str) -> object:
        if name != "test":
            raise AttributeError(f"module 'chaos' has no attribute {name!r}")
        from chaos.search.pytest_runs import test  # noqa: PLC0415 - it needs pytest

        return test
