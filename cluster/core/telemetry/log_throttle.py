"""Log lines that repeat are written once, then more and more rarely, with the number of repeats.

This is for lines that other programs cause: a client that dials ten times a second, a scanner, a
limit that is reached, a peer that refuses this node or keeps connecting and disconnecting. The
first line is written at once. Repeats within a minute are counted, then those within two minutes,
and so on up to an hour. If the repeats stop, the last one that was counted is written a minute
later (`held`), so that the last line in the log is true.
"""

from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff

PERIOD: Final = ExponentialBackoff(60.0, 3600.0)
"""How long a subject is silent after each line."""

SUBJECTS_MAX: Final = 256
"""Most subjects that are tracked separately at the same time."""


@attrs.define
class _SubjectState:
    """When a subject was last written and last occurred, and how often."""

    written_at: float
    occurred_at: float
    suppressed: int = 0
    """Repeats since its last line."""
    later_lines: int = 0
    """How many lines were written after the first."""

    @property
    def period_s(self) -> float:
        """How long the subject is silent after its last line, in seconds."""
        return PERIOD.pause_s(self.later_lines)


class LogThrottle:
    """Decides which repeated lines are written. Times are seconds on any clock."""

    def __init__(self, *, all_matter: bool = False) -> None:
        """Start without subjects.

        Args:
            all_matter: what to do with new subjects beyond `SUBJECTS_MAX`. If true, each is
                written, and the oldest subject is forgotten for it. Otherwise they count as one
                subject, since unknown clients can make up any number of them.
        """
        self._all_matter: Final = all_matter
        self._subjects: dict[str, _SubjectState] = {}

    def suffix(self, subject: str, now: float) -> str | None:
        """The end of the line if it is to be written now; None if it is not.

        Args:
            subject: the topic of the line; lines with the same subject count as repeats.
            now: the time.
        """
        if subject not in self._subjects and len(self._subjects) >= SUBJECTS_MAX:
            self._forget(now)
            if len(self._subjects) >= SUBJECTS_MAX and self._all_matter:
                del self._subjects[next(iter(self._subjects))]
            elif len(self._subjects) >= SUBJECTS_MAX:
                subject = ""  # the one subject that all further ones share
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
        """Subjects whose repeats stopped a while ago, each with its suffix.

        They are in the order of their last repeats. Callers that log states (up, down, up) call
        this every minute.
        """
        stopped = {
            subject: state
            for subject, state in self._subjects.items()
            if subject and state.suppressed and now - state.occurred_at >= PERIOD.first_s
        }
        subjects = sorted(stopped, key=lambda subject: stopped[subject].occurred_at)
        return [(subject, self._note_written(stopped[subject], now)) for subject in subjects]

    def _note_written(self, state: _SubjectState, now: float) -> str:
        """Note that a line of a subject is written now, and return its suffix."""
        suffix = _suffix_for(state.suppressed)
        state.suppressed = 0
        state.written_at = now
        state.later_lines += 1
        return suffix

    def _forget(self, now: float) -> None:
        """Forget subjects that have not been repeated during their silence."""
        for subject, state in list(self._subjects.items()):
            if now - state.occurred_at >= state.period_s:
                del self._subjects[subject]


def _suffix_for(suppressed: int) -> str:
    return f" ({suppressed} more like this since the last such line)" if suppressed else ""
