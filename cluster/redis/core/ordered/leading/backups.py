"""The pages that a leader keeps for backups, although its tree has them no more.

A backup reads one commit. It needs no page that was unused when it began, and none that was written
after its root. So it keeps at most the size of the database once more.

The head only says until when any backup runs. So long, the next leader keeps all pages that it has
not written itself. Its sweep finds those that this one was keeping.
"""

from collections.abc import Callable, Iterable
from math import inf
from typing import Final

import attrs

from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.storing import PageNames
from cluster.redis.core.ordered.transactions import Transaction
from cluster.redis.core.ordered.tree import EMPTY, PageId

KEEP_MS_MAX: Final = 600_000
BACKUPS_MAX: Final = 256
"""Further ones keep all pages."""


@attrs.define
class _Backup:
    until_ms: int
    since: int = 0
    """The number of commits before it began. It needs no page that these have freed."""


class KeptPages:
    """See the module. `head` is the last commit, and `page_of` gives the page of a key."""

    def __init__(
        self,
        scheduler: FlowScheduler,
        head: Head,
        names: PageNames,
        page_of: Callable[[bytes], PageId],
    ) -> None:
        self._scheduler: Final = scheduler
        self._head: Final = head
        self._names: Final = names
        self._page_of: Final = page_of
        self._backups: dict[tuple[bytes, PageId | None], _Backup] = {}
        """By name and root: a first request that is repeated may get two roots."""
        if head.keep_until_ms > scheduler.wall_ms:
            # This one stands for the backups that began under earlier leaders.
            self._backups[b"", EMPTY] = _Backup(head.keep_until_ms)
        self._kept: dict[bytes, int] = {}
        """Keys, each with the number of the commit that has freed it."""
        self._commits = 0

    def keep(self, asked: Transaction) -> list[bytes]:
        """Begin, prolong or end a backup; see `TransactionKind.KEEP_PAGES`. Returns the answers."""
        name, root = next(iter(asked.watched.items()), (b"", None))
        begins, head = root == EMPTY, self._head
        key = name, head.root if begins else root
        if asked.keep_ms:
            is_listed = key in self._backups or len(self._backups) < BACKUPS_MAX
            new = _Backup(0, self._commits if begins and is_listed else 0)
            # Backups beyond the limit share one entry without a root, which keeps all pages.
            backup = self._backups.setdefault(key if is_listed else (b"", None), new)
            until_ms = self._scheduler.wall_ms + min(asked.keep_ms, KEEP_MS_MAX)
            backup.until_ms = max(backup.until_ms, until_ms)
        elif key in self._backups:
            self._backups[key].until_ms = 0
        return [head.written()] if begins else []

    @property
    def until_ms(self) -> int:
        """For the next head."""
        return max([0, *(each.until_ms for each in self._backups.values())])

    @property
    def due_at(self) -> float:
        """When a backup ends. A commit has to show then that no other leader has prolonged it."""
        until_ms = min([inf, *(each.until_ms for each in self._backups.values())])
        return self._scheduler.now + (until_ms - self._scheduler.wall_ms) / 1000

    def committed(self, unused: Iterable[bytes], began_ms: int) -> list[bytes]:
        """Take the keys that a commit has freed; returns all that can be removed now."""
        self._commits += 1
        freed = {key: self._commits for key in unused if key not in self._kept}
        running = {key: each for key, each in self._backups.items() if each.until_ms > began_ms}
        if len(running) < len(self._backups):
            # A backup has ended, so all kept keys are judged again.
            freed, self._kept, self._backups = self._kept | freed, {}, running
        for (_, root), backup in running.items():
            for key, commit in freed.items():
                is_old = root is None or not self._names.is_after(self._page_of(key), root)
                if is_old and commit > backup.since:
                    self._kept[key] = commit
        return [key for key in freed if key not in self._kept]
