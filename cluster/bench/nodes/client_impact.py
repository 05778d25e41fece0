"""The effects of a fault on clients."""

from cluster.bench.findings import Figure
from cluster.bench.load.generator import LoadError
from cluster.bench.load.steady import Done, failures
from cluster.bench.nodes.stage import Stage


def failure_rate(name: str, done: list[Done], percent_max: float) -> Figure:
    """Return the share of these operations that failed."""
    failed = failures(done)
    first = f"; the first: {failed[0].failure}" if failed else ""
    return Figure(
        name=name,
        value=len(failed) / max(1, len(done)) * 100,
        unit="%",
        bound=percent_max,
        note=f"{len(failed)} of {len(done):,}{first}",
    )


def check_calm(stage: Stage, begin_s: float, end_s: float) -> None:
    """Check that no operation failed in a period without faults.

    Raises:
        LoadError: an operation failed.
    """
    whole = [each for each in stage.load.between(begin_s, end_s) if each.ended_s < end_s]
    failed = failures(whole)
    if failed:
        raise LoadError(f"an operation failed before any fault was injected: {failed[0].failure}")
