"""Recognises a node that has loaded an old journal, by what other nodes remember of it.

A node must not load a journal if it has run without it since: values could come back that were
deleted meanwhile. It cannot detect that by itself. But other nodes can, by what its `Hello` reports
of the journal:

* **Boots**: other nodes have met the boots in which the node ran. The journal lists the boots in
  which it was used. If a later one is missing there, the node has run without this journal. Several
  boots are kept of each node: the newest one may have been met before its `Hello` came. A boot
  counts once the node is known to have begun it without a journal, or to have saved anything in it:
  a journal lacks the boots in which its disk was full, and is the current one all the same.
* **Comparisons**: an old copy of the journal may list the same boots. Owners purge a delete only
  after two comparisons with the node, at least 65 s apart, each of which found that its journal was
  at most 30 s behind (`ledger.BEHIND_S`). So a journal that ends more than `LAG_MS` before the last
  comparison is an old one, and every other journal has all that was purged. Both times are readings
  of that node's clock, so that a wrong clock of another node does no harm. Each boot has its own
  end, since an old copy is written again as soon as a node starts with it. An end never goes back,
  so it moves only once a replica is complete in that boot. Until then no comparison counts, and the
  clock may be far ahead, which would make all later copies look current.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Final, TypeAlias

from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.values import JOURNAL_BOOTS_MAX, BootId, NodeId, is_fence

BootRows: TypeAlias = tuple[tuple[Any, ...], ...]

BOOTS_KEPT: Final = 8
"""Boots that are kept of each node."""

LAG_MS: Final = 33_000
"""How long before a comparison the journal of a node may end: these 30 s, and 3 s in which nothing
has changed. With 35 s or more it could lack something that was purged."""

_UNPROVEN: Final = -1
"""Stands in place of the last comparison for a boot that a current journal may lack."""


class KnownBoots:
    """The boots that a node knows of others, and when it compared copies with them.

    Attributes:
        changes: how often anything was learned of boots.
        fences: the highest fence of each node that has one; see `core.values.fence_above`.
    """

    def __init__(self) -> None:
        self._boots: Final[dict[NodeId, dict[BootId, int]]] = {}
        """By node and boot, ascending: when the last comparison ended that counts for purging; 0:
        there was none."""
        self.changes = 0
        self.fences: Final[dict[NodeId, BootId]] = {}
        self._rows: BootRows | None = None

    def note(self, node: NodeId, boot: BootId) -> None:
        """Note a boot of a node, or a fence. The nodes that were noted last are kept."""
        boots = self._boots.pop(node, {})
        if is_fence(boot):
            self.fences[node] = max(boot, self.fences.get(node, 0))
        else:
            boots.setdefault(boot, _UNPROVEN)
        self._boots[node] = dict(sorted(boots.items())[-BOOTS_KEPT:])
        if len(self._boots) > MEMBERS_MAX:
            gone = next(iter(self._boots))
            del self._boots[gone]
            self.fences.pop(gone, None)
        self.changes, self._rows = self.changes + 1, None

    def note_proven(self, node: NodeId, boot: BootId) -> None:
        """Note a boot that the current journal of a node has, unless that journal began later."""
        if self._boots.get(node, {}).get(boot, _UNPROVEN) == _UNPROVEN:
            self.note(node, boot)
            self.note_comparison(node, boot, at_ms=0)  # proven, but never compared

    def latest(self, node: NodeId) -> BootId:
        """Return the latest boot in which a node is known to have run; 0: none."""
        return max(self._boots.get(node, ()), default=0)

    def note_comparison(self, node: NodeId, boot: BootId, at_ms: int) -> None:
        """Note a comparison that counts for purging, with its time by the other owner's clock."""
        boots = self._boots.get(node, {})
        if boot in boots:
            boots[boot], self._rows = max(boots[boot], at_ms), None

    def without_journal(self, node: NodeId, boot: BootId, ends_ms: Mapping[BootId, int]) -> BootId:
        """Return the latest known boot of a node of which its journal lacks a part; 0: none.

        Args:
            node: the node.
            boot: its boot now.
            ends_ms: for each boot in which its journal was used, until when it was written, by the
                clock of the node. The first boot began with an empty journal. Empty: it has loaded
                none.
        """
        if not ends_ms:
            return 0
        used = sorted(ends_ms)
        # A full list has left out the boots between its first two. Those ended before the second.
        named_from = used[1] if len(used) >= JOURNAL_BOOTS_MAX else used[0]
        for known, compared_ms in reversed(self._boots.get(node, {}).items()):
            if compared_ms == _UNPROVEN or not used[0] <= known < boot:
                continue
            ran_without_it = known >= named_from and known not in ends_ms
            end_ms = ends_ms.get(known, ends_ms[named_from])
            if ran_without_it or compared_ms - end_ms > LAG_MS:
                return known
        return 0

    def as_rows(self) -> BootRows:
        """Return each node with its boots and their times; the same object until any changes."""
        if self._rows is None:
            self._rows = (
                *((node, *chain(*boots.items())) for node, boots in self._boots.items()),
                *((node, fence, _UNPROVEN) for node, fence in self.fences.items()),
            )
        return self._rows

    def restore(self, rows: Iterable[Sequence[Any]]) -> None:
        """Add the rows of `as_rows`: a node, followed by pairs of boot and time of comparison."""
        for node, *numbers in rows:
            for boot, compared_ms in zip(numbers[::2], numbers[1::2], strict=True):
                self.note(node, boot)
                self.note_comparison(node, boot, compared_ms)
