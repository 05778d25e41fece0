"""Messages to the journal. Those that it sends are in `core.journal.flushes`."""

import attrs

from actors import Request


@attrs.frozen
class JournalStatus:
    """The state of a node's disk.

    Attributes:
        behind_s: age of the oldest change that may not be on it.
        bytes: size of the journal.
        failure: why the disk fails; empty while it works.
        set_aside_bytes: size of the files with records that were set aside.
        history_cut_to_s: if history was deleted early within the last day, the age it last had.
    """

    behind_s: float
    bytes: int
    failure: str
    set_aside_bytes: int = 0
    history_cut_to_s: float | None = None


@attrs.frozen
class GetJournal(Request[JournalStatus]):
    """Asks `journal` for its status."""
