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
class _Said:
    """One subject: `at` is the time of its last line, `last_at` that of its last repeat."""

    at: float
    last_at: float
    since: int = 0
    """Repeats since its last line."""
    repeats: int = 0
    """How many lines were written after the first."""

    @property
    def period_s(self) -> float:
        """How long the subject is silent after its last line, in seconds."""
        return PERIOD.pause_s(self.repeats)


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
        self._said: dict[str, _Said] = {}

    def suffix(self, subject: str, now: float) -> str | None:
        """The end of the line if it is to be written now; None if it is not.

        Args:
            subject: the topic of the line; lines with the same subject count as repeats.
            now: the time.
        """
        if subject not in self._said and len(self._said) >= SUBJECTS_MAX:
            self._forget(now)
            if len(self._said) >= SUBJECTS_MAX and self._all_matter:
                del self._said[next(iter(self._said))]
            elif len(self._said) >= SUBJECTS_MAX:
                subject = ""
        said = self._said.get(subject)
        if said is None or now - said.last_at >= said.period_s:
            since = 0 if said is None else said.since
            self._said[subject] = _Said(now, now)
            return _more(since)
        said.last_at = now
        if now - said.at < said.period_s:
            said.since += 1
            return None
        return self._say(said, now)

    def held(self, now: float) -> list[tuple[str, str]]:
        """Subjects whose repeats stopped a while ago, each with its suffix.

        They are in the order of their last repeats. Callers that log states (up, down, up) call
        this every minute.
        """
        stopped = [
            (said.last_at, subject, said)
            for subject, said in self._said.items()
            if subject and said.since and now - said.last_at >= PERIOD.first_s
        ]
        return [
            (subject, self._say(said, now))
            for _, subject, said in sorted(stopped, key=lambda each: each[0])
        ]

    def _say(self, said: _Said, now: float) -> str:
        since, said.since = said.since, 0
        said.at = now
        said.repeats += 1
        return _more(since)

    def _forget(self, now: float) -> None:
        """Forget subjects that have not been repeated during their silence."""
        for subject, said in list(self._said.items()):
            if now - said.last_at >= said.period_s:
                del self._said[subject]


def _more(since: int) -> str:
    return f" ({since} more like this since the last such line)" if since else ""
