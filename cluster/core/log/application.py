"""What a log knows about its application, which gives the rows their meaning.

The leader's application reads and changes the rows through a `LentTable` (`StoredLog.lend`), and
passes the changes to `Replication.commit`. Other owners apply them without the application.
"""

from typing import Protocol

from cluster.core.log.changes import UncommittedChanges
from cluster.core.log.table import Changes, RowTable


class LogApplication(Protocol):
    """The application of all logs at one node."""

    @property
    def abilities(self) -> tuple[int, ...]:
        """Ranks this node among owners that could lead. The highest is preferred."""

    @property
    def loss_advice(self) -> str:
        """What an operator should do if all owners have lost the rows."""

    def rows_after_loss(self, why: str) -> Changes:
        """Return the rows with which the log continues then."""


class LentTable(Protocol):
    """The application's view of the table while its node leads."""

    @property
    def table(self) -> RowTable:
        """The rows, including uncommitted changes."""

    @property
    def uncommitted(self) -> UncommittedChanges | None:
        """The changes of the transactions that have ended since the last commit."""

    @property
    def is_in_transaction(self) -> bool:
        """Whether a transaction is under way, so that the table cannot be copied."""

    def abort(self) -> None:
        """Undo the changes of that transaction, if there is one."""
