"""Keeps restored keys ordinary when a restore directly follows a `clear`.

A fill turns a recently deleted key into a register (see `fills`), and a cache that is full of
registers evicts too slowly. So an import first sends a sample of its keys. If most of them become
registers, it waits once, until the deletes are old enough.
"""

from collections.abc import Callable
from typing import Final

import trio

from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS

SAMPLE_KEYS: Final = 1000
WAIT_S: Final = MESSAGE_LIFETIME_MS / 1000 + 1
"""The extra second covers differences between the nodes' clocks."""


class RecentDeletes:
    """Counts how many of the first keys of an import became registers."""

    def __init__(self, remark: Callable[[str], None]) -> None:
        self._remark: Final = remark
        self.sample_left = SAMPLE_KEYS
        self._registers = 0

    def count(self, *, became_register: bool) -> None:
        """Count a key that the nodes have answered for."""
        if self.sample_left:
            self.sample_left -= 1
            self._registers += became_register

    async def wait_if_common(self) -> None:
        """Wait if the sample is complete and most of it became registers."""
        if not self.sample_left and self._registers > SAMPLE_KEYS // 2:
            self._registers = 0
            self._remark(
                f"most keys seem to have just been deleted: waiting {WAIT_S:g} s, "
                "so that the remaining keys do not become LINEARIZABLE"
            )
            await trio.sleep(WAIT_S)
