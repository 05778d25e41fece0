"""What a port needs from its cluster to serve ordered databases, pub/sub and reports.

`RecordStore` provides this in a node. The simulator's in-memory Redis provides only this.
"""

from collections.abc import Sequence
from typing import Any, Protocol

from cluster.client import Consistency


class ClusterQueries(Protocol):
    """Asks the nodes, without changing anything."""

    @property
    def timeout_s(self) -> float:
        """The timeout of each request."""

    @property
    def write_level(self) -> Consistency:
        """The consistency of writes to databases 0 to 15."""

    async def ask(
        self, topic: str, node: str | None = None, *, timeout_s: float | None = None, **words: Any
    ) -> Any:
        """Query a control topic at a node, or at any node. Raises `ClusterError`."""

    async def read(self, keys: Sequence[bytes]) -> Sequence[Any]:
        """Return the record of each key, None or a `ClusterError`."""
