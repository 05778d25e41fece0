"""The ways in which a node's clients are refused, fail or are disconnected."""

import enum
from typing import Final

from cluster.core.telemetry.calls import LOCK_HELD, Call

CONTENDED: Final = "timed out due to contention on the same key: nothing was done, try again later"
"""A coordinator's error for a change that waited behind others. Callers report it as a reason."""
GAVE_UP_S: Final = 0.1
"""A caller that leaves after waiting this long for the cluster has probably timed out."""


class FailureKind(enum.StrEnum):
    """What has happened to a client. The values are labels of metrics."""

    LOGIN = "login"
    PERMISSION = "permission"
    CONNECTION = "connection"
    DISCONNECT = "disconnect"
    CONTENTION = "contention"
    CALL = "call"
    EXPECTED = "expected"
    """An error that correct programs also cause, such as `NOSCRIPT` or a loader's exception."""


_KINDS: Final = {
    "contended": FailureKind.CONTENTION,
    **dict.fromkeys(("unauthorized", "noauth", "wrongpass", "throttled"), FailureKind.LOGIN),
    **dict.fromkeys(("forbidden", "noperm"), FailureKind.PERMISSION),
    **dict.fromkeys((
        "batch_error", "_transient_batch_error", "clock_skew", "connection_lost", "draining",
        "full", "internal_error", "invalid_key", "invalid_value", "level_conflict", "not_owner",
        "overloaded", "protocol_error", "store_full", "timeout", "unavailable", "value_too_large",
        "wrong_value", "wrongtype",
    ), FailureKind.CALL),
}  # fmt: skip
"""By the outcome of a call. Any other error comes from the caller's own code or commands."""


def kind_of(call: Call) -> FailureKind:
    """Classify a call that has failed."""

    def waited_s(*reasons: str) -> float:
        steps = (step for group in call.steps for step in group)
        return sum(
            took_s for _, kind, why, *_, took_s in steps if kind == "wait" and why in reasons
        )

    if waited_s("contention") > call.took_s / 2 or CONTENDED in call.reason:
        return FailureKind.CONTENTION
    if call.reason.startswith(LOCK_HELD) and not waited_s("contention"):
        return FailureKind.EXPECTED  # the caller only tried whether the lock is free
    has_left = call.outcome in ("cancelled", "lost")
    if has_left and call.took_s - waited_s("blocked", "loader") >= GAVE_UP_S:
        return FailureKind.CALL
    return _KINDS.get(call.outcome, FailureKind.EXPECTED)
