"""Takes a sample of the node's metrics every five seconds, and keeps those of ten minutes.

So a console that is opened during an incident shows how it began. See `core.telemetry.history`.
After each sample, the node records its current problems in the story.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Outcome
from cluster.core.telemetry.history import STEP_S, Sample, SampleHistory
from cluster.core.telemetry.load import RECENT
from cluster.services.messages.history import GetHistory
from cluster.services.node_context import NodeContext
from cluster.services.timer import Timer

STEP_MS: Final = 1000 * STEP_S
EARLY_MS: Final = 500
"""How early by the wall clock a timer may fire."""


@attrs.frozen
class _Take:
    """A sample is due."""


@attrs.frozen
class _Reviewed:
    """The search for problems has ended."""

    outcome: Outcome[None]


Review: TypeAlias = Callable[[Sequence[Sample]], Awaitable[None]]
HistoryMessage: TypeAlias = GetHistory | _Take | _Reviewed
_Context: TypeAlias = Context[HistoryMessage]


class HistoryKeeper(Behaviour[HistoryMessage]):
    """The actor that keeps samples of the metrics of this node; see the module."""

    def __init__(self, node: NodeContext, review: Review) -> None:
        self._review: Final = review
        self._is_reviewing = False
        self._log: Final = node.log
        self._wall_ms: Final = node.environment.wall_ms
        self._timer: Final = Timer(_Take())
        self._history: Final = SampleHistory(node.registry, node.environment.now())

    async def started(self, ctx: _Context) -> None:
        """Begin to take samples."""
        self._wait(ctx)

    def receive(self, ctx: _Context, message: HistoryMessage) -> None:
        """Take a sample, or answer with the samples."""
        match message:
            case GetHistory():
                ctx.answer(message, self._history.after(message.after))
            case _Take():
                self._history.take((self._wall_ms() + EARLY_MS) // STEP_MS, ctx.now())
                self._wait(ctx)
                if not self._is_reviewing:
                    self._is_reviewing = True
                    ctx.start_task(self._review, self._history.after(0)[-RECENT:], then=_Reviewed)
            case _Reviewed():
                self._is_reviewing = False
                if error := message.outcome.error:  # repeated crashes would stop a working node
                    self._log("error", f"the checks for the story have failed: {error!r}")
            case _:
                assert_never(message)

    def _wait(self, ctx: _Context) -> None:
        """Set the timer to the next step of the wall clock, unless that is the present one."""
        wait_ms = STEP_MS - self._wall_ms() % STEP_MS
        if wait_ms < EARLY_MS:
            wait_ms += STEP_MS
        self._timer.restart(ctx, wait_ms / 1000)
