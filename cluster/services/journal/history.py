"""Keeps compacted segments for a while, for restoring ordered databases from disk snapshots.

**Invariant.** A snapshot of a data directory has every page and head that the node held on its disk
during the retention time before it. A commit and its pages are on a majority of their owners' disks
before it is acknowledged. So snapshots that are all taken within the retention time contain the
whole commit that was current at the first one.

Example: a row is in a page of n3, n4 and n5 while n1 and n2 are copied. The page is then replaced
by one of n1, n2 and n5, and that by one of n1, n2 and n3 before n5 is copied. No node holds the row
at the time of its snapshot, but the first page is still in old segments of n3, n4 and n5.

Nodes never read these files; `cli.backups.commits` does.
"""

from typing import Final

from cluster.services.journal.files import JournalFiles
from cluster.services.node_context import NodeContext

CHECK_S: Final = 1.0
REPORTED_S: Final = 86_400.0
"""How long an early deletion is reported: it may have affected the last nightly snapshot."""
SPACE_SHARE: Final = 0.25
"""Maximum share of the disk space that would be free without the history."""


class JournalHistory:
    """The retained segments of one journal. Methods raise `OSError` if the disk fails.

    Attributes:
        due_at: when to call `trim` next.
    """

    def __init__(self, node: NodeContext, files: JournalFiles, retention_s: float) -> None:
        self._files: Final = files
        self._retention_s: Final = retention_s
        self._sizes: dict[int, int] | None = None
        """Bytes by segment number; None until the directory has been listed."""
        self._expires_at: Final[dict[int, float]] = {}
        self._cut_to_s = self._reported_until = 0.0
        self.due_at = 0.0
        node.registry.gauge(
            "hypercache_dist_journal_history_bytes",
            "Size of the compacted segments that are kept for --journal-history.",
        ).follow(lambda: sum((self._sizes or {}).values()))
        self._dropped: Final = node.registry.counter(
            "hypercache_dist_journal_history_dropped_total",
            "Segments deleted before the end of --journal-history for lack of disk space.",
        ).labels()

    def cut_to_s(self, now: float) -> float | None:
        """Return how long the last segment was kept that was recently deleted early, if any."""
        return self._cut_to_s if now < self._reported_until else None

    async def _listed(self, now: float) -> dict[int, int]:
        if self._sizes is None:  # the retention time restarts, so no wall clock is needed
            self._sizes = dict(await self._files.history_sizes())
            self._expires_at.update(dict.fromkeys(self._sizes, now + self._retention_s))
        return self._sizes

    async def add(self, number: int, size_bytes: int, now: float) -> None:
        """Move a compacted segment out of the journal."""
        sizes = await self._listed(now)
        await self._files.move_to_history(number)
        sizes[number], self._expires_at[number] = size_bytes, now + self._retention_s

    async def trim(self, now: float, *, is_full: bool = False) -> None:
        """Delete the oldest segments as far as time and space require; all on a full disk."""
        sizes = await self._listed(now)
        total_bytes = sum(sizes.values())
        space_bytes = await self._files.free_bytes() + total_bytes if sizes and not is_full else 0
        for number in sorted(sizes, key=self._expires_at.__getitem__):
            fits = total_bytes <= SPACE_SHARE * space_bytes
            if fits and now < self._expires_at[number]:
                break
            await self._files.delete_history(number)
            total_bytes -= sizes.pop(number)
            if (early_s := self._expires_at.pop(number) - now) > 0:
                self._dropped.value += 1
                self._cut_to_s = max(0.0, self._retention_s - early_s)
                self._reported_until = now + REPORTED_S
            if fits:  # replies wait for the next flush, so further segments expire after it
                return
        self.due_at = now + CHECK_S
