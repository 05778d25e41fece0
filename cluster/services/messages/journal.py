"""Messages to the journal. The messages that it sends are defined in `core.journal.flushes`."""

import attrs

from actors import Request


@attrs.frozen
class JournalStatus:
    """The state of a node's journal.

    Attributes:
        behind_s: age of the oldest change that may not be on disk yet.
        bytes: size of the journal.
        failure: the current disk error; empty if there is none.
        set_aside_bytes: size of the quarantined files.
        history_cut_to_s: if history segments were deleted early in the last day, how long the last
            of them had been kept. Otherwise None.
        remedy: what to do about `failure`.
    """

    behind_s: float
    bytes: int
    failure: str
    set_aside_bytes: int = 0
    history_cut_to_s: float | None = None
    remedy: str = ""


@attrs.frozen
class GetJournal(Request[JournalStatus]):
    """Asks `journal` for its status."""
