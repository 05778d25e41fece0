"""The replicas that a node holds itself: their records, promises, room and votes."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.messages.operations import FULL_VOTE, NonVoting, Origin
from cluster.core.owners.routes import Route, Routes
from cluster.core.replicator.common.counters import Counters
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import hlc_of, is_ballot
from cluster.core.storage.memory.container import ContainerLimit, is_near
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.sizing import Spare
from cluster.core.storage.promises import Promises
from cluster.core.storage.record import is_lease, value_stamp_of
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Counter
from cluster.core.types import Stamp

KeepReplaced: TypeAlias = Callable[[bytes, bytes, bytes], None]
"""Takes a key, its ordinary record, and the record of a register that is about to replace that."""


class OwnReplicas:
    """The local replicas of one node."""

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
        """A node without a limit gets one when the memory of its container runs short."""
        self.ceiling: int | None = None
        """The ceiling on this node's disk: a clock reading that the tokens of locks must stay
        below. None if the disk needs none, or there is no disk."""
        self.is_disk_stuck = False
        """Whether the disk fails or hangs. Then no local replica of a reserved key votes in the
        rounds of this node, whose replies thus need not wait for that disk."""
        self._routes: Final = routes
        self._counters: Final = counters
        self._keep_replaced: Final = keep_replaced

    def limit_by_spare(self, spare: Spare, refusals: Counter) -> None:
        """Update the container's limit. It is made only once memory runs low: it slows writes."""
        if isinstance(self.memory_limit, ContainerLimit):
            self.memory_limit.follow(spare)
        elif is_near(spare):
            self.memory_limit = ContainerLimit(self.table, spare, refusals)

    def note_disk(self, *, is_stuck: bool) -> None:
        """Note the state of the disk, for the requests that begin from now on."""
        self.is_disk_stuck = is_stuck

    @property
    def evicts(self) -> bool:
        """Whether this node makes room by evicting records."""
        return self.memory_limit is not None and self.memory_limit.evicts

    def write(
        self, keys: Sequence[bytes], records: Sequence[bytes], origin: int, *, is_recount: bool
    ) -> list[tuple[int, Stamp]]:
        """Merge the records of a write into the table: every set and delete ends here.

        Args:
            keys: the keys that are written.
            records: one for each key.
            origin: why they are written, an `Origin`.
            is_recount: see `WriteKind.RECOUNT`.

        Returns:
            For each record that has lost, its index and the higher stamp or promised ballot.
        """
        if origin != Origin.CLIENT:  # a register among these may replace an ordinary write
            self.check_replaced(keys, records)
        if is_recount:
            return self.promises.recount(keys, records)
        if self.promises.open or self.table.retired_registers.count:  # Paxos may block a key
            return self.promises.apply(keys, records, origin)
        return self.table.apply_many(keys, records)

    def route_for(self, key: bytes, route: Route) -> Route:
        """The route of a key, without the vote of the local replica if that abstains."""
        if self.is_disk_stuck and key.startswith(PREFIX):
            return attrs.evolve(route, votes=False, is_stable=False)
        return route

    def votes_on(self, key: bytes) -> bool:
        """Whether the local replica of a key votes, if this node is an owner."""
        return self.route_for(key, self._routes.of_key(key)).votes

    def non_voting_in(self, keys: Sequence[bytes]) -> int:
        """Where an answer of the local replicas would not count now: a set of `NonVoting`."""
        routes = self._routes
        own = routes.node_id
        if routes.confirmed and not (routes.recovering_of(own) or self.is_disk_stuck):
            return FULL_VOTE
        if not all(map(self.votes_on, keys)):
            return NonVoting.CURRENT | NonVoting.TARGET
        is_recovering = any(own in routes.of_key(key).recovering for key in keys)
        return NonVoting.CURRENT if is_recovering else FULL_VOTE

    def is_above_ceiling(self, records: Iterable[bytes]) -> bool:
        """Whether one of these records is a lock whose token could be forgotten in a power cut."""
        ceiling = self.ceiling
        if ceiling is None:
            return False
        for record in records:
            if is_lease(record) and hlc_of(value_stamp_of(record)) > ceiling:
                self._counters.locks_above_ceiling += 1
                return True
        return False

    def check_replaced(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Report the ordinary records that registers among these are about to replace here."""
        if not records or not is_ballot(max(records)):
            return
        replicas = self.table.peek_many(keys)
        for key, record, held in zip(keys, records, replicas, strict=True):
            if held is not None and is_ballot(record) and not is_ballot(held):
                self._keep_replaced(key, held, record)
