"""A node's local replicas: their records, promises, memory limit and votes."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol, TypeAlias

from cluster.core.messages.operations import FULL_VOTE, NonVoting, Origin
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.counters import Counters
from cluster.core.storage.clock import hlc_of, is_ballot
from cluster.core.storage.memory.container import ContainerLimit, is_near
from cluster.core.storage.memory.limit import DiskLimit, MemoryLimit
from cluster.core.storage.memory.sizing import Spare
from cluster.core.storage.promises import Promises
from cluster.core.storage.record import is_lease, value_stamp_of
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Counter
from cluster.core.types import Stamp

KeepReplaced: TypeAlias = Callable[[bytes, bytes, bytes], None]
"""Called with a key, its ordinary record, and the register record that will replace it."""

_PLENTY: Final = Spare("its memory", UNLIMITED_BYTES, UNLIMITED_BYTES, 0)


class AwaitedDisk(Protocol):
    """Delays the local answers that must not count before their keys are saved."""

    def is_unsaved(self, keys: Sequence[bytes]) -> bool:
        """Return whether an answer about these keys would have to wait."""

    def hold_own(self, round_id: int, keys: Sequence[bytes]) -> bool:
        """Return whether an answer must wait. If so, `Coordinator.own_saved` is called later."""

    def trouble(self, since: float | None = None) -> str:
        """Return why the disk holds up answers, or "" if it works; see `HeldReplies.trouble`."""


class OwnReplicas:
    """Applies writes to one node's local replicas, and decides whether they vote."""

    def __init__(
        self,
        table: RecordTable,
        memory_limit: MemoryLimit | None,
        routes: Routes,
        counters: Counters,
        keep_replaced: KeepReplaced,
    ) -> None:
        self.table: Final = table
        self.promises: Final = Promises(table)
        self.memory_limit = memory_limit
        """A node without a configured limit gets one when its container or its disk runs low."""
        self.ceiling: int | None = None
        """The ceiling saved on disk: a clock reading that lock tokens must not exceed. None if
        there is no disk, or no ceiling is needed.
        """
        self.disk: AwaitedDisk | None = None
        """None if the node has no disk."""
        self._routes: Final = routes
        self._counters: Final = counters
        self._keep_replaced: Final = keep_replaced

    def limit_by_spare(self, spare: Spare, refusals: Counter) -> None:
        """Update the container limit. It slows writes, so create it only once memory is low."""
        if isinstance(self.memory_limit, ContainerLimit):
            self.memory_limit.follow(spare)
        elif is_near(spare):
            self.memory_limit = ContainerLimit(self.table, spare, refusals)

    def limit_by_disk(self, disk: DiskLimit | None, refusals: Counter) -> None:
        """Apply the limit of the disk, or remove it."""
        if self.memory_limit is None and disk is not None:
            self.memory_limit = ContainerLimit(self.table, _PLENTY, refusals)
        if self.memory_limit is not None:
            self.memory_limit.follow_disk(disk)

    @property
    def evicts(self) -> bool:
        """Whether this node makes room by evicting records."""
        return self.memory_limit is not None and self.memory_limit.evicts

    def write(
        self, keys: Sequence[bytes], records: Sequence[bytes], origin: int, *, is_recount: bool
    ) -> list[tuple[int, Stamp]]:
        """Merge a write's records into the table. Every ordinary set and delete ends here.

        Args:
            keys: the keys to write.
            records: one record per key.
            origin: the reason for the write, as an `Origin`.
            is_recount: see `WriteKind.RECOUNT`.

        Returns:
            The index of each rejected record, with the stamp or promised ballot that blocked it.
        """
        if origin != Origin.CLIENT:  # the records may include a register that replaces a write
            self.check_replaced(keys, records)
        if is_recount:
            return self.promises.recount(keys, records)
        if self.promises.open or self.table.retired_registers.count:  # ballots may block keys
            return self.promises.apply(keys, records, origin)
        return self.table.apply_many(keys, records)

    def votes_on(self, key: bytes) -> bool:
        """Return whether the local replica of a key votes, assuming that this node owns it."""
        return self._routes.of_key(key).votes

    def non_voting_in(self, keys: Sequence[bytes]) -> int:
        """Return the `NonVoting` flags of the quorums in which a local answer would not count."""
        routes = self._routes
        own = routes.node_id
        if routes.confirmed and not routes.recovering_of(own):
            return FULL_VOTE
        if not all(map(self.votes_on, keys)):
            return NonVoting.CURRENT | NonVoting.TARGET
        is_recovering = any(own in routes.of_key(key).recovering for key in keys)
        return NonVoting.CURRENT if is_recovering else FULL_VOTE

    def is_above_ceiling(self, records: Iterable[bytes]) -> bool:
        """Return whether any record is a lock whose token a power failure could lose."""
        ceiling = self.ceiling
        if ceiling is None:
            return False
        for record in records:
            if is_lease(record) and hlc_of(value_stamp_of(record)) > ceiling:
                self._counters.locks_above_ceiling += 1
                return True
        return False

    def check_replaced(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Report the local ordinary records that registers in `records` are about to replace."""
        if not records or not is_ballot(max(records)):
            return
        replicas = self.table.peek_many(keys)
        for key, record, held in zip(keys, records, replicas, strict=True):
            if held is not None and is_ballot(record) and not is_ballot(held):
                self._keep_replaced(key, held, record)
