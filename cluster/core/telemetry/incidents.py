"""The problems of an application that a node can observe."""

import enum
from typing import Final

import attrs


class IncidentKind(enum.StrEnum):
    """The values are labels of metrics, and codes in the story."""

    STALLED_QUEUE = "stalled_queue"
    FLUSHED_QUEUE = "flushed_queue"
    LOCK_TIMEOUT = "lock_timeout"
    LONG_SCRIPT = "long_script"
    LONG_COMMAND = "long_command"


REPORTED_S: Final = dict.fromkeys(IncidentKind, 3600.0) | {
    IncidentKind.STALLED_QUEUE: 12.0,  # it is recorded again for as long as it lasts
    IncidentKind.LOCK_TIMEOUT: 600.0,
}
"""How long after its last occurrence an incident is reported."""


@attrs.frozen
class Incident:
    """One such problem. Every identity may read `text`, so it names no key and no client.

    Attributes:
        key: names the queue or the lock.
        client: names who sent the command, or describes the holder of the lock.
        lasted_s: how long it had lasted when it was last recorded.
        age_s: the time since then.
        database: names the ordered database, if any.
    """

    kind: str
    text: str
    key: str = ""
    client: str = ""
    lasted_s: float = 0.0
    age_s: float = 0.0
    database: str = ""

    @property
    def described(self) -> str:
        """The text with the key and the client, if these are known."""
        text = f"{self.key}: {self.text}" if self.key else self.text
        return f"{text} ({self.client})" if self.client else text
