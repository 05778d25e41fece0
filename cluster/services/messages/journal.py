"""Messages to the journal. The messages that it sends are defined in `core.journal.flushes`."""

import attrs

from actors import Request
from cluster.core.journal.upkeep import OtherSeries


@attrs.frozen
class JournalStatus:
    """The state of a node's journal.

    Attributes:
        behind_s: age of the oldest change that may not be on disk yet.
        bytes: size of the journal.
        failure: the current disk error; empty if there is none.
        set_aside_bytes: size of the quarantined files.
        remedy: what to do about `failure`.
    """

    behind_s: float
    bytes: int
    failure: str
    set_aside_bytes: int = 0
    remedy: str = ""


@attrs.frozen
class GetJournal(Request[JournalStatus]):
    """Asks `journal` for its status."""


@attrs.frozen
class SeriesChanged:
    """Tells `journal` about the files of an ordered database."""

    database: int
    state: OtherSeries


@attrs.frozen
class LogsUnsaved:
    """Tells `journal` since when a log has had unsaved changes; `inf`: all logs keep up."""

    since: float
