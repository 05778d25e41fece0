"""Throttles repeated log lines with exponential backoff, and counts the suppressed repeats.

This is for lines triggered by other programs: a client that dials ten times a second, a scanner, an
exceeded limit, a peer that refuses this node or keeps reconnecting. The first line is written at
once. Repeats are then suppressed for one minute, then for two, and so on up to an hour. If the
repeats stop, a caller that polls `held` writes the last suppressed one a minute or two later, with
its age. Before it writes a line about a peer, that caller also writes the lines of `held_about`.
The log therefore ends with the peer's current state.
"""

from collections.abc import Callable
from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff

PERIOD: Final = ExponentialBackoff(60.0, 3600.0)
"""How long repeats are suppressed after each line."""

SUBJECTS_MAX: Final = 256
"""Maximum number of subjects tracked separately."""


@attrs.define
class _SubjectState:
    """The throttling state of one subject."""

    written_at: float
    occurred_at: float
    peer: str
    suppressed: int = 0
    """Number of repeats since the last written line."""
    later_lines: int = 0
    """How many lines were written after the first."""

    @property
    def period_s(self) -> float:
        """How long repeats are suppressed after the last line, in seconds."""
        return PERIOD.pause_s(self.later_lines)


class LogThrottle:
    """Decides which repeated lines are written. Times are seconds on any clock."""

    def __init__(self, *, all_matter: bool = False) -> None:
        """Create a throttle.

        Args:
            all_matter: how to handle new subjects beyond `SUBJECTS_MAX`. If true, each is written
                and evicts the oldest subject. Otherwise they share one subject, since unknown
                clients can create any number of them.
        """
        self._all_matter: Final = all_matter
        self._subjects: dict[str, _SubjectState] = {}

    def suffix(self, subject: str, now: float, peer: str = "") -> str | None:
        """Return the suffix to append to the line, or None if the line should be suppressed.

        Args:
            subject: the topic of the line. Lines with the same subject count as repeats.
            now: the current time.
            peer: the peer that the line is about, if any.
        """
        if subject not in self._subjects and len(self._subjects) >= SUBJECTS_MAX:
            self._forget(now)
            if len(self._subjects) >= SUBJECTS_MAX and self._all_matter:
                del self._subjects[next(iter(self._subjects))]
            elif len(self._subjects) >= SUBJECTS_MAX:
                subject = ""  # shared by all overflow subjects
        state = self._subjects.get(subject)
        if state is None or now - state.occurred_at >= state.period_s:
            suppressed = 0 if state is None else state.suppressed
            self._subjects[subject] = _SubjectState(now, now, peer)
            return _suffix_for(suppressed)
        state.occurred_at = now
        if now - state.written_at < state.period_s:
            state.suppressed += 1
            return None
        return self._note_written(state, now)

    def held(self, now: float) -> list[tuple[str, str]]:
        """Return (subject, suffix) for each subject whose suppressed repeats have stopped.

        The result is ordered by last repeat. Callers that log state changes (up, down, up) call
        this every minute.
        """
        return self._release(lambda state: now - state.occurred_at >= PERIOD.first_s, now)

    def held_about(self, peer: str, now: float) -> list[tuple[str, str]]:
        """Like `held`, but for all suppressed lines about a peer, however recent."""
        return self._release(lambda state: state.peer == peer, now)

    def _release(
        self, is_due: Callable[[_SubjectState], bool], now: float
    ) -> list[tuple[str, str]]:
        due = {
            subject: state
            for subject, state in self._subjects.items()
            if subject and state.suppressed and is_due(state)
        }
        lines = []
        for subject, state in sorted(due.items(), key=lambda each: each[1].occurred_at):
            state.suppressed -= 1  # the last repeat is the line that is now written
            age = f" ({now - state.occurred_at:.0f} s ago)"
            lines.append((subject, age + self._note_written(state, now)))
        return lines

    def _note_written(self, state: _SubjectState, now: float) -> str:
        """Record that a subject's line is being written, and return its suffix."""
        suffix = _suffix_for(state.suppressed)
        state.suppressed = 0
        state.written_at = now
        state.later_lines += 1
        return suffix

    def _forget(self, now: float) -> None:
        """Forget subjects that have not recurred for a whole suppression period."""
        for subject, state in list(self._subjects.items()):
            if now - state.occurred_at >= state.period_s:
                del self._subjects[subject]


def _suffix_for(suppressed: int) -> str:
    return f" ({suppressed} more like this since the last such line)" if suppressed else ""
