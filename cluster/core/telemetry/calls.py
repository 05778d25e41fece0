"""A call as its caller saw it, with the requests that carried it.

Nodes record each request under its own trace ID (chain), since one request may serve many calls. A
call links to these IDs. Times are seconds on the caller's clock.
"""

from operator import itemgetter
from typing import Final, TypeAlias

import attrs

OK: Final = "ok"
LOCK_HELD: Final = "the lock was held by others until the timeout expired: "
"""Begins the reason of a caller that gave up on a lock. The holder follows, up to a semicolon."""
BEHIND_COMMIT: Final = "the commit before"
"""The wait of a transaction for the previous batch of its node, or commit of its leader."""
SLOW_S: Final = 0.01
"""Calls that take longer count as slow."""
FAR_S: Final = 0.02
"""A link with at least this round-trip time gets a `RoundTrip` note."""
LARGE_BYTES: Final = 200_000
"""A slow call whose values total at least this size gets a `Size` note."""
STEPS_MAX: Final = 128
"""Maximum number of steps kept per call: half from its start and half from its end."""
REASON_CHARS_MAX: Final = 500
"""Maximum length of a failure reason."""
CALLER_LEFT: Final = "the caller stopped waiting: it was cancelled or interrupted"
"""The failure reason for a call that ended without an answer or an error of its own."""

NO_NODE: Final = ""
NO_CHAIN: Final = 0
NO_WAIT: Final = 0.0
"""Placeholders for unused `Step` fields."""

WAITING_CALLS: Final = frozenset(("lock", "get_or_load"))
"""Calls that wait for application code by design. They are ranked separately from other slow calls,
which they would otherwise crowd out."""

Step: TypeAlias = tuple[float, str, str, str, int, float]
"""Time, kind (`attempt`, `answer`, `wait` or `note`), type, node, request trace ID, wait duration.

Notes of type `Stall` and `RoundTrip` carry a duration. `Size` notes store a byte count in place of
the trace ID.
"""
STEP_TIME: Final = 0
STEP_KIND: Final = 1
STEP_NODE: Final = 3
STEP_CHAIN: Final = 4
"""Positions in a `Step`."""


@attrs.define(eq=False)
class Call:
    """One client method call, or one request to a port.

    Attributes:
        key: its first key.
        level: its consistency level, or 0 if unknown.
        steps: one list per request or wait. Calls batched in one request share its list, which also
            receives answers that arrive after they end.
        chain: its trace ID, or 0 if it has none yet.
        outcome: `ok` or the error name. Empty while the call is running.
        reason: why it failed, without any key or value. Empty unless it failed.
        is_refused: whether it failed and certainly had no effect.
    """

    name: str
    started: float
    ended: float = 0.0
    key: bytes = b""
    key_count: int = 0
    level: int = 0
    steps: list[list[Step]] = attrs.field(factory=list)
    chain: int = 0
    outcome: str = ""
    reason: str = ""
    is_refused: bool = False

    @property
    def took_s(self) -> float:
        """How long the caller waited."""
        return self.ended - self.started

    @property
    def first_request(self) -> int:
        """The trace ID of the first request, or 0 if none was sent."""
        return next(
            (
                step[STEP_CHAIN]
                for group in self.steps
                for step in group
                if step[STEP_KIND] == "attempt"
            ),
            0,
        )

    def kept_steps(self) -> list[Step]:
        """Return at most `STEPS_MAX` steps, in chronological order."""
        steps = sorted((step for group in self.steps for step in group), key=itemgetter(STEP_TIME))
        if len(steps) > STEPS_MAX:
            # Replace the middle with a single wait. Otherwise a node whose answer was omitted would
            # seem to have taken all that time.
            head = steps[: STEPS_MAX // 2 - 1]
            tail = steps[-(STEPS_MAX // 2) :]
            next_attempt = next((step for step in tail if step[STEP_KIND] == "attempt"), tail[0])
            since = head[-1][STEP_TIME]
            until = next_attempt[STEP_TIME]
            wait = (until, "wait", "further attempts", NO_NODE, NO_CHAIN, until - since)
            steps = sorted([*head, wait, *tail], key=itemgetter(STEP_TIME))
        return steps
