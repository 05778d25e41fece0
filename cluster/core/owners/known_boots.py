"""What a node remembers about other nodes across its own restarts."""

from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeAlias

from cluster.core.owners.peer_journals import JournalPosition, PeerJournals
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.values import NO_BOOT, BootId, NodeId, is_fence

BootRows: TypeAlias = tuple[tuple[Any, ...], ...]

_NOT_COMPARED: Final = -1
"""Follows each boot in a row. Releases up to 0.6.0 store the time of its last comparison there, or
0 if they only know that the node's journal lists the boot."""


class KnownBoots:
    """The latest boot of each other node.

    Attributes:
        changes: how often anything was learned of boots.
        fences: the highest fence of each node that has one; see `core.values.fence_above`.
        journals: the positions of their journals.
    """

    def __init__(self) -> None:
        self._latest: Final[dict[NodeId, BootId]] = {}
        self.changes = 0
        self.fences: Final[dict[NodeId, BootId]] = {}
        self.journals: Final = PeerJournals()
        self._rows: BootRows | None = None

    def note(self, node: NodeId, boot: BootId) -> None:
        """Note a boot of a node, or a fence. The nodes that were noted last are kept."""
        self._latest[node] = self._latest.pop(node, NO_BOOT)
        known = self.fences if is_fence(boot) else self._latest
        known[node] = max(boot, known.get(node, NO_BOOT))
        if len(self._latest) > MEMBERS_MAX:
            gone = next(iter(self._latest))
            del self._latest[gone]
            self.fences.pop(gone, None)
        self.changes, self._rows = self.changes + 1, None

    def note_proven(self, node: NodeId, boot: BootId, *, began_empty: bool = False) -> None:
        """Note a boot that the current journal of a node has, unless that journal began later."""
        self.journals.note_reached(node, JournalPosition(boot, 0))
        if began_empty:
            self.journals.note_floor(node, JournalPosition(boot, 0))

    def latest(self, node: NodeId) -> BootId:
        """Return the latest boot in which a node is known to have run; 0: none."""
        return max(self._latest.get(node, NO_BOOT), self.journals.floor_of(node).boot)

    def as_rows(self) -> BootRows:
        """Return the boots and fences in the format that all releases read."""
        if self._rows is None:
            pairs = (*self._latest.items(), *self.fences.items())
            self._rows = tuple((node, boot, _NOT_COMPARED) for node, boot in pairs if boot)
        return self._rows

    def restore(self, rows: Iterable[Sequence[Any]]) -> None:
        """Add saved rows: a node, followed by pairs of boot and time of comparison."""
        for node, *numbers in rows:
            for boot, compared_ms in zip(numbers[::2], numbers[1::2], strict=True):
                self.note(node, boot)
                if compared_ms != _NOT_COMPARED:
                    self.note_proven(node, boot)
                if compared_ms > 0:
                    self.journals.note_legacy_comparison(node, boot, compared_ms)
