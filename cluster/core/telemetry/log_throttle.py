"""Throttles repeated log lines with exponential backoff, and counts the suppressed repeats.

This is for lines triggered by other programs: a client that dials ten times a second, a scanner, an
exceeded limit, a peer that refuses this node or keeps reconnecting. The first line is written at
once. Repeats are then suppressed for one minute, then for two, and so on up to an hour. If the
repeats stop, a caller that polls `held` writes the last suppressed one a minute or two later, so
that the log ends with the current state.
"""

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

    def suffix(self, subject: str, now: float) -> str | None:
        """Return the suffix to append to the line, or None if the line should be suppressed.

        Args:
            subject: the topic of the line. Lines with the same subject count as repeats.
            now: the current time.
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
            self._subjects[subject] = _SubjectState(now, now)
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
        stopped = {
            subject: state
            for subject, state in self._subjects.items()
            if subject and state.suppressed and now - state.occurred_at >= PERIOD.first_s
        }
        subjects = sorted(stopped, key=lambda subject: stopped[subject].occurred_at)
        for state in stopped.values():
            state.suppressed -= 1  # the last repeat is the line that is now written
        return [(subject, self._note_written(stopped[subject], now)) for subject in subjects]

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
