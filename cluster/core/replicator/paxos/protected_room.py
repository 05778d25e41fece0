"""Limits the memory of state, which is never evicted (`storage.protection`).

Invariant: state leaves room for the cache. A write that adds state is refused once all state
together reaches a `Share` of the smallest owner's limit.

Example: deduplication keys fill 80 % of the memory, and further ones are refused. Existing counters
are still incremented, the Python client still takes locks, and the rest of the memory is cache.
"""

import enum
from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple

from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.memory.state_census import StateGroup, largest_group
from cluster.core.storage.protection import adds_data
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import PERMILLE, NodeId, Stamp

CENSUS_S: Final = 1.0
"""The minimum time between two searches for the keys that hold most of the state."""

_TOO_LARGE: Final = "allowed: write less at once, or raise --memory-max"


class Share(enum.IntEnum):
    """The permille of the memory limit that state may take."""

    WRITES = 800
    IMPORTS = 900
    """This is higher, so that the backup of a full node fits."""


class _Grant(NamedTuple):
    """Memory for a record that is being proposed."""

    stamp: Stamp
    size_bytes: int
    is_open: Callable[[], bool]


class ProtectedRoom:
    """Admits one coordinator's writes of state. Its replicas stand in for the owners'.

    Attributes:
        peer_bytes_max: the size of the local replicas at which the smallest evicting peer is full,
            or 0 if no peer evicts.
    """

    def __init__(
        self,
        node: NodeId,
        time: BatchTime,
        replicas: OwnReplicas,
        may_name_keys: Callable[[], bool],
    ) -> None:
        self._node: Final = node
        self._may_name_keys: Final = may_name_keys
        self._largest: StateGroup | None = None
        self._census_at = -inf
        self._time: Final = time
        self._replicas: Final = replicas
        self.peer_bytes_max = 0
        self._grants: dict[bytes, _Grant] = {}
        self._granted_bytes = self._grants_max = 0
        self._checked: tuple[float, int] | None = None

    @property
    def bytes_max(self) -> int:
        """The lowest memory limit among the nodes that evict, or 0 if none does."""
        limit = self._replicas.memory_limit
        if limit is None or not limit.evicts:
            return self.peer_bytes_max
        return min(limit.bytes_max - limit.wasted, self.peer_bytes_max or limit.bytes_max)

    @property
    def state_bytes_max(self) -> int:
        """The size of the local state above which clients cannot add more, or 0 for no limit."""
        return self.bytes_max * Share.WRITES // PERMILLE

    def take(
        self,
        share: Share,
        key: bytes,
        held: bytes | None,
        after: bytes,
        is_open: Callable[[], bool],
    ) -> bool:
        """Reserve memory for a step's record while it is open. Return False if there is none.

        `held` is the key's unexpired value, or None. The Python client's leases are not limited, so
        that its locks and loads always work.
        """
        table = self._replicas.table
        if not table.must_keep(key, after) or rec.is_client_lease(key, after):
            return True
        size_bytes = RECORD_OVERHEAD_BYTES + len(key) + STAMP_BYTES + len(after)
        if held is not None and table.must_keep(key, held):
            if not adds_data(held, after):
                return True
            size_bytes = STAMP_BYTES + len(after) - len(held)
        if (earlier := self._grants.pop(key, None)) is not None:  # a proposal can be repeated
            self._granted_bytes -= earlier.size_bytes
        room = self.bytes_max * share // PERMILLE - table.protected_bytes
        if self._granted_bytes + size_bytes > room or len(self._grants) > self._grants_max:
            self._end_grants()
        if self._granted_bytes + size_bytes > room:
            return False
        self._grants[key] = _Grant(rec.stamp_of(after), size_bytes, is_open)
        self._granted_bytes += size_bytes
        return True

    def _end_grants(self) -> None:
        """Drop the grants whose steps have ended, or whose records the table already counts."""
        table = self._replicas.table
        state = self._time.now, table.protected_bytes
        if state == self._checked:  # otherwise each refused key of a batch would check them all
            return
        self._checked = state
        self._grants = {
            key: grant
            for key, grant in self._grants.items()
            if grant.is_open() and (table.get(key) or b"") < grant.stamp
        }
        self._granted_bytes = sum(grant.size_bytes for grant in self._grants.values())
        self._grants_max = 2 * len(self._grants)

    def largest_group(self, key: bytes = b"") -> StateGroup | None:
        """Return the keys that hold most of the state, as far as the writer of `key` may know."""
        if self._time.now >= self._census_at + CENSUS_S:
            self._census_at = self._time.now
            self._largest = largest_group(self._replicas.table)
        group = self._largest
        return group if group is None or self._may_name_keys() else group.as_known_from(key)

    def refuse(self, key: bytes) -> str:
        """Count the refusal of a write that adds state, and return the message for it."""
        if (limit := self._replicas.memory_limit) is not None:
            limit.refusals.value += 1
            if limit.disk_shortage:
                return f"nothing was done, because node {self._node} {limit.disk_shortage}"
        return f"no memory for more state, so nothing was done. {self.explain(key)}"

    def explain(self, key: bytes) -> str:
        """Tell the writer of a key how much memory state takes, where, and what to change."""
        group = self.largest_group(key)
        return (
            "Keys from conditional or modifying calls are state, which is never evicted. They take "
            f"{self._replicas.table.protected_bytes:,} of the {self.state_bytes_max:,} bytes "
            + (f"allowed, mostly in {group.name}: {group.advice}" if group else _TOO_LARGE)
        )
