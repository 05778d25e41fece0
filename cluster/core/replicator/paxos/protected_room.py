"""Limits the memory of counters and locks, which are never evicted (`storage.protection`).

Invariant: no kind of protected value can use up the memory of a more urgent kind. Each kind is
refused once all protected values together reach its `Share` of the smallest owner's limit.

Example: hashes with view counts fill 75 % of the memory, and further ones are refused. Permanent
counters are still created up to 80 %, and a login's rate limit and lock up to 88 %.
"""

import enum
from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.protection import adds_data, is_protected, is_short, must_keep
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import PERMILLE, Stamp

SHORT_LIVED_MS: Final = 3_600_000


class Share(enum.IntEnum):
    """The permille of the memory limit up to which a kind of protected value is accepted."""

    LONG = 750
    """A new or growing long value, such as a hash that holds a counter beside cached data."""
    LASTING = 800
    PRESET = 840
    """The first increment of a number that is already stored."""
    SHORT_LIVED = 880
    """A short value that expires within `SHORT_LIVED_MS`."""
    RESTORED = 900
    """An imported value. The share is the highest, so that a backup fits."""


def share_for(key: bytes, held: bytes | None, after: bytes, wall_ms: int) -> Share | None:
    """Return the share that limits a write, if any. `held` is the key's unexpired value, or None.

    The Python client's leases are not limited, so that its locks and loads always work.
    """
    if not rec.has_value(after) or not must_keep(key, after) or rec.is_client_lease(key, after):
        return None
    if held is not None and is_protected(held) and (is_short(after) or not adds_data(held, after)):
        return None
    if is_short(after) and 0 < rec.expiry_of(after) <= wall_ms + SHORT_LIVED_MS:
        return Share.SHORT_LIVED
    if not adds_data(held, after):
        return Share.PRESET
    return Share.LASTING if is_short(after) else Share.LONG


class _Grant(NamedTuple):
    """Memory for a record that is being proposed."""

    stamp: Stamp
    size_bytes: int
    is_open: Callable[[], bool]


class ProtectedRoom:
    """Admits the protected writes of one coordinator. Its replicas stand in for the owners'.

    Attributes:
        peer_bytes_max: the size of the local replicas at which the smallest evicting peer is full,
            or 0 if no peer evicts.
    """

    def __init__(self, time: BatchTime, replicas: OwnReplicas) -> None:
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

    def take(
        self,
        share: Share,
        key: bytes,
        held: bytes | None,
        after: bytes,
        is_open: Callable[[], bool],
    ) -> bool:
        """Reserve memory for a step's record while it is open. Return False if there is none."""
        if (earlier := self._grants.pop(key, None)) is not None:  # a proposal can be repeated
            self._granted_bytes -= earlier.size_bytes
        size_bytes = RECORD_OVERHEAD_BYTES + len(key) + STAMP_BYTES + len(after)
        if held is not None and is_protected(held):
            size_bytes = STAMP_BYTES + len(after) - len(held)
        room = self.bytes_max * share // PERMILLE - self._replicas.table.protected_bytes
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

    def refuse(self) -> str:
        """Count the refusal of a counter or lock, and return the message for it."""
        if (limit := self._replicas.memory_limit) is not None:
            limit.refusals.value += 1
        return (
            "no memory for another counter or lock (incr, add, SET NX): they are never evicted, "
            f"and take {self._replicas.table.protected_bytes:,} of {self.bytes_max:,} bytes; "
            "delete some, give them TTLs of up to an hour, store cached values with set, or raise "
            "--memory-max on all nodes"
        )
