"""What a node remembers about other nodes across its own restarts."""

from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeAlias

from cluster.core.owners.peer_journals import TABLES, JournalPosition, JournalRows, PeerJournals
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.types import NO_BOOT, BootId, NodeId, is_fence

BootRows: TypeAlias = tuple[tuple[Any, ...], ...]

_NOT_COMPARED: Final = -1
"""Placeholder that follows each boot in a row. In its place, journals up to 0.9.0 may have the time
of the last comparison, or 0 if only the boot is known to be in the node's journal."""


def saved_rows(boots: Sequence[Any], journals: JournalRows) -> BootRows:
    """Combine boots and journal positions into rows. Positions have names such as "n3/floors"."""
    tables = zip(TABLES, journals, strict=True)
    return *((f"{node}/{name}", *rest) for name, rows in tables for node, *rest in rows), *boots


class KnownBoots:
    """The latest boot of each other node.

    Attributes:
        changes: incremented whenever a boot or fence is recorded.
        fences: the highest fence of each node that has one; see `core.types.fence_above`.
        journals: the other nodes' journal positions.
    """

    def __init__(self) -> None:
        self._latest: Final[dict[NodeId, BootId]] = {}
        self.changes = 0
        self.fences: Final[dict[NodeId, BootId]] = {}
        self.journals: Final = PeerJournals()
        self._rows: BootRows | None = None

    def note(self, node: NodeId, boot: BootId) -> None:
        """Record a node's boot or fence. At the limit, drop the least recently updated node."""
        self._latest[node] = self._latest.pop(node, NO_BOOT)
        known = self.fences if is_fence(boot) else self._latest
        known[node] = max(boot, known.get(node, NO_BOOT))
        if len(self._latest) > MEMBERS_MAX:
            gone = next(iter(self._latest))
            del self._latest[gone]
            self.fences.pop(gone, None)
        self.changes, self._rows = self.changes + 1, None

    def note_proven(self, node: NodeId, boot: BootId, *, began_empty: bool = False) -> None:
        """Record that a node's journal has reached this boot, which is a floor if `began_empty`."""
        self.journals.note_reached(node, JournalPosition(boot, 0))
        if began_empty:
            self.journals.note_floor(node, JournalPosition(boot, 0))

    def latest(self, node: NodeId) -> BootId:
        """Return the latest boot in which a node is known to have run; 0 if there is none."""
        return max(self._latest.get(node, NO_BOOT), self.journals.floor_of(node).boot)

    def as_rows(self) -> BootRows:
        """Return the boots and fences as rows."""
        if self._rows is None:
            pairs = (*self._latest.items(), *self.fences.items())
            self._rows = tuple((node, boot, _NOT_COMPARED) for node, boot in pairs if boot)
        return self._rows

    def restore(self, rows: Iterable[Sequence[Any]]) -> None:
        """Merge rows from `as_rows` or `saved_rows`: a name, followed by (boot, number) pairs."""
        for name, *numbers in rows:
            node, _, table = name.partition("/")
            for boot, number in zip(numbers[::2], numbers[1::2], strict=True):
                if table in TABLES:
                    self.journals.merge(**{table: [(node, boot, number)]})
                    continue
                self.note(name, boot)
                if number != _NOT_COMPARED:
                    self.note_proven(name, boot)
                if number > 0:  # added by a release up to 0.6.0, unless an earlier row had it
                    self.journals.note_comparison(name, boot, number, is_legacy=True)
