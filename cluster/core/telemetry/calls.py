"""A call as its caller saw it, with the requests that carried it.

Nodes record each request under a chain of its own, since one request may serve many calls. A call
links to these chains. Times are seconds on the caller's clock.
"""

from operator import itemgetter
from typing import Final, TypeAlias

import attrs

OK: Final = "ok"
SLOW_S: Final = 0.01
"""Calls that take longer count as slow."""
FAR_S: Final = 0.02
"""A link with a round trip this long gets a note `RoundTrip`."""
LARGE_BYTES: Final = 200_000
"""A slow call whose values have so many bytes gets a note `Size`."""
STEPS_MAX: Final = 128
"""Steps that are kept of a call: half of them from its start, and half from its end."""
REASON_CHARS_MAX: Final = 500
"""Characters that are kept of the reason for a failure."""
CALLER_LEFT: Final = "the caller stopped waiting: it was cancelled or interrupted"
"""The reason of a call that has ended without an answer or an error of its own."""

NO_NODE: Final = ""
NO_CHAIN: Final = 0
NO_WAIT: Final = 0.0
"""Fill the places of a `Step` that its kind does not use."""

WAITING_CALLS: Final = frozenset(("lock", "get_or_load"))
"""Calls that wait for application code by design. They are ranked separately from other slow calls,
which they would otherwise crowd out."""

Step: TypeAlias = tuple[float, str, str, str, int, float]
"""Time, kind (`attempt`, `answer`, `wait`), type, node, chain of the request, length of a wait.

The kind `note` has the types `Stall` and `RoundTrip`, with their lengths, and `Size`, with bytes
in place of a chain.
"""
STEP_TIME: Final = 0
STEP_KIND: Final = 1
STEP_NODE: Final = 3
STEP_CHAIN: Final = 4
"""Positions in a `Step`."""


@attrs.define(eq=False)
class Call:
    """One call of a method of a client, or one request to a port.

    Attributes:
        key: the first of its keys.
        level: its consistency level; 0: unknown.
        steps: a list for each request or wait. Calls in one request share its list, which also gets
            the answers that come after their end.
        chain: its id in traces; 0: it has none yet.
        outcome: `ok`, or the name of its error; empty while it runs.
        reason: why it has failed, without any key or value; empty if it has not.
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

    @property
    def took_s(self) -> float:
        """How long the caller has waited."""
        return self.ended - self.started

    @property
    def first_request(self) -> int:
        """The chain of its first request; 0: it has sent none."""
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
        """Return at most `STEPS_MAX` steps, in order of time."""
        steps = sorted((step for group in self.steps for step in group), key=itemgetter(STEP_TIME))
        if len(steps) > STEPS_MAX:
            # One wait replaces the middle. Else a node whose answer is left out would seem to
            # have taken all that time.
            head = steps[: STEPS_MAX // 2 - 1]
            tail = steps[-(STEPS_MAX // 2) :]
            next_attempt = next((step for step in tail if step[STEP_KIND] == "attempt"), tail[0])
            since = head[-1][STEP_TIME]
            until = next_attempt[STEP_TIME]
            wait = (until, "wait", "further attempts", NO_NODE, NO_CHAIN, until - since)
            steps = sorted([*head, wait, *tail], key=itemgetter(STEP_TIME))
        return steps
