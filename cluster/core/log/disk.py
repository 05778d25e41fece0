"""What a log needs from the disk of its node."""

from collections.abc import Callable
from typing import Final, Protocol

from cluster.core.log.entries import Image, LogEntry, Position
from cluster.core.log.stored import StoredLog

NO_DISK: Final = "it was started without --data-dir"


def refusal_by(nodes: str) -> str:
    """Return why these owners refuse a log, and the remedy."""
    return (
        f"{nodes} would lose this database in a restart: start every node with --data-dir DIR, or "
        "accept that with --memory-only"
    )


class LogDisk(Protocol):
    """Saves one database. No method waits or raises.

    It reports each position up to which a restart would find the log, and reports None when
    `wants_image` has become true or `failure` has changed. It reports outside of these methods.
    """

    @property
    def wants_image(self) -> bool:
        """Whether `begin` is due, to save the log anew or compact it. Entries may wait for that."""

    @property
    def failure(self) -> str:
        """Why the disk does not work; empty if it does."""

    def append(self, *entries: LogEntry) -> None:
        """Save entries that `StoredLog.accept` has taken, maybe in place of earlier ones."""

    def begin(self, image: Image, *, continues: bool) -> None:
        """Save a whole log. It `continues` if all its entries were loaded or passed to this."""

    def delete(self) -> None:
        """Delete the log, since this node no longer owns the database."""

    def set_aside(self) -> None:
        """Like `delete`, but keep the files for `hypercache restore`."""


type OpenLogDisk = Callable[[int, StoredLog, Callable[[Position | None], None]], LogDisk]
"""Returns the disk of a database, given its log and the function that takes its reports."""
