"""Progress: while a steady majority is healthy, contention for a key lets no operation fail."""

from collections.abc import Sequence

from chaos.checkers.phrases import counted
from chaos.history.operations import Operation, OperationOutcome
from chaos.history.violation import LIVENESS, Violation


def check(burst: Sequence[Operation], ended_s: float) -> list[Violation]:
    """Return a violation if an operation of a burst did not succeed, or if there was none."""
    if not burst:
        return [Violation(LIVENESS, "no client of a burst could connect.", at_s=ended_s)]
    failed = [one for one in burst if one.outcome is not OperationOutcome.OK]
    if not failed:
        return []
    text = (
        f"{len(failed)} of {counted(len(burst), 'operation')} of a burst did not succeed, though "
        f"a majority was healthy; the first one: {failed[0].error}."
    )
    return [Violation.by(LIVENESS, text, failed[0], (failed[0],))]
