"""The databases of an in-memory Redis: the nodes' command engine, over rows without a cluster.

This takes the place of the actor `ordered`. A transaction runs at once, and then serves the clients
that are blocked on its keys, as Redis does. An idle database has one timer, for its next expiry.
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

import attrs
import trio

from actors.testing import VirtualClock
from chaos.simulated.cluster import WALL_START_MS
from chaos.world.redis import LOSS_S_MAX
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import MS_PER_S
from cluster.redis.core.commands.answers import decoded
from cluster.redis.core.ordered.events.log import KeyEventLog
from cluster.redis.core.ordered.leading.execution import Executor
from cluster.redis.core.ordered.rows import Rows
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.transactions import (
    Ending,
    KeyEvent,
    Transaction,
    TransactionKind,
    TransactionOutcome,
)
from cluster.redis.port.ordered import OrderedCall


@attrs.frozen
class RecentWrite:
    """Changed rows that the replica may not have yet.

    Attributes:
        is_flush: whether all rows were deleted first.
        keys: the keys that the rows belong to.
    """

    at_s: float
    is_flush: bool
    rows: Mapping[bytes, bytes | None]
    keys: list[bytes] = attrs.field(factory=list)


@attrs.define
class _BlockedPop:
    call: OrderedCall
    outcome: TransactionOutcome
    has_ended: trio.Event = attrs.field(factory=trio.Event)


class MemoryDatabase:
    """One database, and a replica that lags as far as a failover asks for.

    The executor also uses it as its scheduler, for `now`, `wall_ms` and `busy_s`.

    Attributes:
        events: the log of keyspace events, which `announce` delivers.
        blocked: the pops that wait, by ticket.
        unreplicated: the writes that a failover can lose, oldest first.
        expiry_s: when a key may next expire.
    """

    busy_s: Final = 0.0

    def __init__(
        self,
        number: int,
        host: OrderedHost,
        clock: VirtualClock,
        announce: Callable[[int, Sequence[KeyEvent] | None], None],
    ) -> None:
        self.events: Final = KeyEventLog()
        self.blocked: Final = dict[int, _BlockedPop]()
        self.unreplicated: Final = deque[RecentWrite]()
        self.expiry_s = math.inf
        self._number: Final = number
        self._host: Final = attrs.evolve(host, record_changes=self._note_keys)
        self._clock: Final = clock
        self._announce: Final = announce
        self._replica: Final = Rows()
        self._use(Rows())

    def _use(self, rows: Rows) -> None:
        self.rows, self._clears = rows, rows.clears
        rows.on_keep.append(self._note_rows)
        scheduler: Any = self
        self._executor = Executor(
            scheduler, self._host, self._number, rows, bytes(STAMP_BYTES), self.events
        )

    @property
    def now(self) -> float:
        """The virtual time."""
        return self._clock.current_time()

    @property
    def wall_ms(self) -> int:
        """The wall clock."""
        return WALL_START_MS + int(self.now * MS_PER_S)

    # ------------------------------------------------------------------ commands

    def execute(self, transaction: Transaction) -> TransactionOutcome:
        """Execute a transaction without waiting."""
        if self.blocked and transaction.kind is TransactionKind.PIPELINE:
            # Blocked clients are served after each command. The port sends the others again.
            transaction = attrs.evolve(transaction, commands=transaction.commands[:1])
        outcome = self._executor.run(self._host.node, transaction)
        self._settle()
        return outcome

    async def run(self, call: OrderedCall) -> TransactionOutcome:
        """Execute a client's transaction. A pop ends as `BLOCKED` only if its client has left."""
        transaction = call.request.transaction
        outcome = self.execute(transaction)
        if outcome.ending is not Ending.BLOCKED:
            return outcome
        pop = self.blocked[transaction.ticket] = _BlockedPop(call, outcome)
        self.drop_absent()
        with trio.move_on_after(call.request.blocks_s):
            await pop.has_ended.wait()
        self._retry(transaction.ticket, TransactionKind.POP_LAST)
        self._settle()
        return pop.outcome

    def drop_absent(self) -> None:
        """End the pops of clients that have left."""
        for ticket, pop in [*self.blocked.items()]:
            if not pop.call.is_connected():
                self._executor.waiters.remove((self._host.node, ticket))
                self.blocked.pop(ticket).has_ended.set()

    def _retry(self, ticket: int, kind: TransactionKind) -> None:
        if (pop := self.blocked.get(ticket)) is not None:
            transaction = attrs.evolve(pop.call.request.transaction, kind=kind)
            pop.outcome = self._executor.run(self._host.node, transaction)
            if pop.outcome.ending is not Ending.BLOCKED:
                self.blocked.pop(ticket).has_ended.set()

    def _settle(self) -> None:
        """Serve the blocked clients, and deliver the keyspace events."""
        node = self._host.node
        while self.blocked:
            for ticket in self.blocked:  # or the executor would take their clients for gone
                self._executor.waiters.renew((node, ticket), self.now)
            if not (tickets := self._executor.wake().get(node)):
                break
            for ticket in tickets:
                self._retry(ticket, TransactionKind.POP_AGAIN)
        if self.events.size_bytes:
            self._announce(self._number, self.events.take())

    def _answer(self, *words: bytes) -> Any:
        outcome = self._executor.run(self._host.node, Transaction([words]))
        return decoded(outcome.answers[0])

    # ------------------------------------------------------------------ expiry and eviction

    def ttls_ms(self, pattern: bytes = b"*") -> dict[bytes, int]:
        """Return the matching keys with their TTLs, which are -1 for keys that never expire."""
        ttls_ms = {key: self._answer(b"pttl", key) for key in self._answer(b"keys", pattern)}
        self._settle()
        return ttls_ms

    def evict(self, key: bytes) -> None:
        """Delete a key, with the keyspace event `evicted` instead of `del`."""
        self._answer(b"del", key)
        self.events.take()
        self.events.add("e", "evicted", key)
        self._settle()

    def _expire_at(self, wall_ms: int | None) -> None:
        # Aim at the middle of the millisecond, so that rounding cannot wake the timer too early.
        at_s = (wall_ms - WALL_START_MS + 0.5) / MS_PER_S if wall_ms else math.inf
        if at_s < self.expiry_s:
            self.expiry_s = at_s
            self._clock.call_at(at_s, self._expire)

    def _expire(self) -> None:
        if self.now >= self.expiry_s:  # otherwise an earlier timer has replaced this one
            self.expiry_s = math.inf
            self._expire_at(self._executor.upkeep())
            self._settle()

    # ------------------------------------------------------------------ the replica

    def _note_rows(self, rows: Mapping[bytes, bytes | None]) -> None:
        self.replicate(self.now - LOSS_S_MAX)
        self.unreplicated.append(RecentWrite(self.now, self.rows.clears != self._clears, rows))
        self._clears = self.rows.clears

    def _note_keys(self, _: int, expiries_ms: Mapping[bytes, int | None], wall_ms: int) -> None:
        if self.unreplicated:
            self.unreplicated[-1].keys.extend(expiries_ms)
        due_ms = (each for each in expiries_ms.values() if each and each > wall_ms)
        self._expire_at(min(due_ms, default=None))

    def replicate(self, until_s: float) -> None:
        """Let the replica have the writes up to a time."""
        while self.unreplicated and self.unreplicated[0].at_s <= until_s:
            write = self.unreplicated.popleft()
            if write.is_flush:
                self._replica.clear()
            for key, value in write.rows.items():
                if value is None:
                    self._replica.delete(key)
                else:
                    self._replica.put(key, value)
            self._replica.keep()

    def promote_replica(self) -> Iterator[bytes]:
        """Lose the unreplicated writes, and return their keys. No client may be connected."""
        lost = [*self.unreplicated]
        if lost:
            self.unreplicated.clear()
            self._use(Rows(self._replica.table.copy()))
            self._expire_at(self.wall_ms)
        return (key for write in lost for key in (write.keys or [b"*"] * write.is_flush))
