"""Served calls: beside a healthy majority, a frozen node fails no call, and lost frames few."""

from collections.abc import Sequence
from typing import Final

from chaos.history.operations import Operation, OperationOutcome
from chaos.history.violation import LIVENESS, Violation

LOSS_RATE: Final = 0.1
FAILED_BY_LOSS_MAX: Final = 0.02
"""While `LOSS_RATE` of all frames are lost, less than this share of the calls may fail."""


def check(calls: Sequence[Operation], when: str, share_max: float = 0.0) -> list[Violation]:
    """Return a violation if calls have failed, unless they are less than a share of all.

    Args:
        calls: all that were made under one fault.
        when: names that fault in the violation.
        share_max: 0: no call may fail.
    """
    assert calls, "no calls prove nothing"
    failed = [call for call in calls if call.outcome is not OperationOutcome.OK]
    if not failed or len(failed) < share_max * len(calls):
        return []
    first = failed[0]
    text = f"{len(failed)} of {len(calls)} calls failed {when}, the first with {first.error}"
    return [Violation(LIVENESS, text, first.key, first.complete_s)]
