"""The part of a node's budget for clients that ordered databases use.

* **Large work** waits in a `CopyLine`, which has a quarter: the large transactions that the leaders
  execute.
* **Exports** have a quarter for the old rows that they keep (`inspecting`).
* **One transaction** has at most as many bytes as the whole budget has room for with their copies.

Beside that, the transactions of the node's own clients that wait for a leader have at most as many
bytes as the budget (`LeaderBacklog`).
"""

from collections.abc import Callable
from typing import Final

import attrs

from cluster.redis.core.commands.answers import ErrorCause, Problem

LARGE_WORK_BYTES: Final = 256 * 1024
"""Smaller work neither waits nor counts."""
COPIES: Final = 4
"""About so many copies of its bytes exist at a node while that works on a transaction."""
LINE_SHARE: Final = 4
PINS_SHARE: Final = 4
LINE_BYTES_MAX: Final = 128 << 20
"""More would be no faster, and would hold up commits on the links between nodes."""
TRANSACTION_VALUES: Final = 4
"""A transaction may always have so many values of the largest size."""
SMALL_BYTES: Final = 16 * 1024
"""Transactions up to this size always wait for their leader. A connection has one at a time."""

TOO_LARGE: Final = "nothing was done: a command, script or transaction has at most"

_PLENTY_BYTES: Final = 1 << 62


@attrs.frozen
class BudgetAccess:
    """What one actor knows of the memory of its node. The defaults are those without a limit.

    Attributes:
        size_bytes: returns the present size of the budget.
        note_use: called with the bytes that the actor uses of it from now on.
        reserve_bytes: returns by how much all but pushes may still let a full database grow.
    """

    size_bytes: Callable[[], int] = lambda: _PLENTY_BYTES
    note_use: Callable[[int], None] = lambda _: None
    reserve_bytes: Callable[[], int] = lambda: 0


def transaction_bytes_max(budget_bytes: int, value_max: int) -> int:
    """The most bytes that a transaction may have, write or answer, and that a command may read."""
    return max(budget_bytes // COPIES, TRANSACTION_VALUES * value_max, LARGE_WORK_BYTES)


def why_beyond_budget(bytes_max: int) -> Problem:
    """The error for a transaction that has more bytes than these."""
    return Problem(
        f"OOM {TOO_LARGE} {bytes_max} bytes with the memory that is left: use smaller ones, give "
        "the node more memory, or raise --client-memory-max",
        cause=ErrorCause.CLIENT_MEMORY_MAX,
    )


class LeaderBacklog:
    """The transactions of one node's clients that have no outcome yet, except for small ones.

    Workers pop and acknowledge by small ones, so they go on while producers are refused.

    Attributes:
        size_bytes: of these transactions together.
    """

    def __init__(self) -> None:
        self._sizes: Final[dict[int, int]] = {}
        self.size_bytes = 0

    def enter(self, chain: int, size_bytes: int, budget_bytes: int) -> bool:
        """Add a transaction if it is the only one, or fits; returns whether it may wait."""
        if size_bytes <= SMALL_BYTES:
            return True
        if self._sizes and self.size_bytes + size_bytes > budget_bytes:
            return False
        assert chain not in self._sizes, "each transaction has a chain of its own"
        self._sizes[chain] = size_bytes
        self.size_bytes += size_bytes
        return True

    def leave(self, chain: int) -> None:
        """Remove a transaction that has its outcome."""
        self.size_bytes -= self._sizes.pop(chain, 0)


class CopyLine:
    """Databases with large work, oldest first. The first always begins, and others if they fit.

    Attributes:
        taken_bytes: of the work that has begun, with its copies.
    """

    def __init__(self) -> None:
        self._wanted: Final[dict[int, int]] = {}
        self._taken: Final[dict[int, int]] = {}
        self.taken_bytes = 0

    def begin(self, database: int, size_bytes: int, budget_bytes: int) -> bool:
        """Join the line, or keep the place there; returns whether the work may begin now."""
        wanted_bytes = max(self._wanted.get(database, 0), COPIES * size_bytes)
        self._wanted[database] = wanted_bytes
        more_bytes = wanted_bytes - self._taken.get(database, 0)
        if more_bytes and not self._has_turn(database, more_bytes, budget_bytes):
            return False
        self._taken[database] = wanted_bytes
        self.taken_bytes += more_bytes
        return True

    def _has_turn(self, database: int, more_bytes: int, budget_bytes: int) -> bool:
        """Whether a database is first in line, or all before it have begun and its work fits."""
        line = [*self._wanted]
        ahead = line[: line.index(database)]
        is_next = all(self._taken.get(each) == self._wanted[each] for each in ahead)
        fits = self.taken_bytes + more_bytes <= min(budget_bytes // LINE_SHARE, LINE_BYTES_MAX)
        return not ahead or (is_next and fits)

    def end(self, database: int) -> bool:
        """Leave the line; returns whether the database was in it."""
        self.taken_bytes -= self._taken.pop(database, 0)
        return self._wanted.pop(database, None) is not None


class LeaderBudget:
    """The large work and the exports of all databases at one node."""

    def __init__(self, access: BudgetAccess) -> None:
        self._access: Final = access
        self._line: Final = CopyLine()
        self._pinned_bytes = 0

    def cover_pins(self, size_bytes: int) -> int:
        """Note the memory that exports keep; returns the part that exceeds their share."""
        self._pinned_bytes = min(size_bytes, self._access.size_bytes() // PINS_SHARE)
        self._publish()
        return size_bytes - self._pinned_bytes

    def begin_large(self, database: int, size_bytes: int) -> bool:
        """Whether a database may work on so many bytes now. If not, it keeps its place."""
        may_begin = self._line.begin(database, size_bytes, self._access.size_bytes())
        self._publish()
        return may_begin

    def end_large(self, database: int) -> bool:
        """Let others have the room of a database; returns whether it had or wanted any."""
        was_in_line = self._line.end(database)
        if was_in_line:
            self._publish()
        return was_in_line

    def _publish(self) -> None:
        self._access.note_use(self._line.taken_bytes + self._pinned_bytes)
