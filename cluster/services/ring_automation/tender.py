"""What the tenders have in common: they look at the cluster again and again."""

from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Outcome
from cluster.services.timer import Timer

LOOK_S: Final = 1.0
"""The usual pause between two looks."""
ASK_TIMEOUT_S: Final = 5.0
DECIDE_TIMEOUT_S: Final = 15.0
"""Longest wait for a decision. Even a majority that is slow to answer decides within 10 s."""


@attrs.frozen
class _Look:
    """Timer: check whether a change is due."""


@attrs.frozen
class _Looked:
    """Result of a check: seconds until the next one."""

    outcome: Outcome[float]


TenderMessage: TypeAlias = _Look | _Looked


class Tender(Behaviour[TenderMessage]):
    """An actor that runs `look` beside its mailbox, with pauses. No other actor sends it mail."""

    def __init__(self) -> None:
        self._timer: Final = Timer(_Look())

    async def started(self, ctx: Context[TenderMessage]) -> None:
        """Set the timer for the first look."""
        self._timer.restart(ctx, LOOK_S)

    def receive(self, ctx: Context[TenderMessage], message: TenderMessage) -> None:
        """Look, and plan the next look."""
        match message:
            case _Look():
                ctx.start_task(self.look, then=_Looked, name="look")
            case _Looked():
                self._timer.restart(ctx, message.outcome.unwrap())
            case _:
                assert_never(message)

    async def look(self) -> float:
        """Request the ring change that is due, if any; returns the pause before the next look."""
        raise NotImplementedError
