"""Finds the largest records of this node.

A search reads every record once: that takes half a second for a million of them, in slices of a few
milliseconds. If a request has less time, the next one continues where it stopped, unless that was
long ago.
"""

import math
from typing import Final

import trio

from cluster.errors import Timeout
from cluster.gateway.control.forwarding import ROWS_MAX
from cluster.services.asking import ask
from cluster.services.messages.replicator import FindLargeKeys, LargeKeys
from cluster.services.node_context import NodeContext

AGE_S: Final = 60.0
"""How long after the beginning of a search its results are used."""


class LargestKeys:
    """The latest search of one node.

    Args:
        node: this node.
        partitions: number of partitions of the ring.
    """

    def __init__(self, node: NodeContext, partitions: int) -> None:
        self._node: Final = node
        self._partitions: Final = partitions
        self._done: list[tuple[int, bytes]] | None = None
        """The result, once the search is complete."""
        self._began = -math.inf
        self._found: list[tuple[int, bytes]] = []
        self._partition = 0
        """Where the search continues that has found these."""
        self._searching: Final = trio.Lock()

    async def find(self, timeout_s: float) -> list[tuple[int, bytes]]:
        """Return the largest records as (bytes of key and record, key), largest first.

        Raises:
            Timeout: the search is not complete yet.
        """
        now = self._node.environment.now
        until = now() + timeout_s / 2
        async with self._searching:
            if now() > self._began + AGE_S:
                self._began, self._done, self._found, self._partition = now(), None, [], 0
            if self._done is not None:
                return self._done
            partition: int | None = self._partition
            while partition is not None:
                if now() >= until:
                    done = 100 * partition // self._partitions
                    raise Timeout(f"large_keys: {done} % of the keys are searched: ask again")
                over = self._found[-1][0] if len(self._found) == ROWS_MAX else 0
                request = FindLargeKeys(partition, ROWS_MAX, over)
                page: LargeKeys = await ask(self._node, "replicator", request, timeout_s)
                self._found = sorted([*self._found, *page.keys], reverse=True)[:ROWS_MAX]
                partition = page.partition
                self._partition = partition or 0
            self._done = self._found
            return self._done
