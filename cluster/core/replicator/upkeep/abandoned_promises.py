"""Clears abandoned promises, for which no record was ever accepted.

A proposer may fail after its prepare and before any accept. The open promise would keep blocking
ordinary writes, which then need more rounds, and would keep the replica from voting. So once the
promise is older than any valid message, its owner proposes the newest record again, unchanged. All
owners of the key accept it, which clears their promises.

All owners notice at about the same time, so each waits `TURN_MS` per reachable owner with a lower
id. A failed attempt renews the promise, and the owner retries once the new promise is equally old.
"""

from itertools import islice
from typing import Final

from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.upkeep.registers import RegisterUpkeep
from cluster.core.storage.clock import ballot, hlc_of
from cluster.core.types import COUNTER_BITS, NO_BOOT

MESSAGE_LIFETIME_MS: Final = 65_000
"""The age at which a promise is abandoned. Messages between nodes are valid for at most 60 s."""

TURN_MS: Final = 5_000

LOOK_S: Final = 5.0
"""Interval between checks of the open promises."""

AT_ONCE: Final = 32
PAUSE_S: Final = 0.1
"""The number of promises cleared per batch, and the pause between batches."""


class PromiseCleaner:
    """Clears the abandoned promises of one owner. Times are seconds on the node's clock."""

    def __init__(
        self,
        time: BatchTime,
        routes: Routes,
        replicas: OwnReplicas,
        counters: Counters,
        upkeep: RegisterUpkeep,
    ) -> None:
        self._time: Final = time
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._counters: Final = counters
        self._upkeep: Final = upkeep
        self.look_at = LOOK_S
        """When to check the open promises next."""

    def tick(self) -> None:
        """Clear abandoned promises, a limited number at a time."""
        if self._time.now < self.look_at:
            return
        promises = self._replicas.promises
        abandoned_below = ballot(
            max(0, self._time.wall_ms - MESSAGE_LIFETIME_MS) << COUNTER_BITS, NO_BOOT
        )
        found = (key for key, promised in promises.open.items() if promised < abandoned_below)
        abandoned = list(islice(found, AT_ONCE + 1))
        promises.drop_overtaken(abandoned[:AT_ONCE])
        for key in abandoned[:AT_ONCE]:
            if key not in promises.open:
                continue
            if self._has_its_turn(key) and self._upkeep.clear_promise(key):
                self._counters.register_promises_settled += 1
            promises.recover(key, promises.open[key])  # move it to the back of the queue
        self.look_at = self._time.now + (PAUSE_S if len(abandoned) > AT_ONCE else LOOK_S)

    def _has_its_turn(self, key: bytes) -> bool:
        """Return whether this replica votes, and owners with lower ids have had their turn."""
        promised_ms = hlc_of(self._replicas.promises.open[key]) >> COUNTER_BITS
        abandoned_for_ms = self._time.wall_ms - MESSAGE_LIFETIME_MS - promised_ms
        route = self._routes.of_key(key)
        before = [node for node in route.others if node < self._routes.node_id]
        return route.votes and abandoned_for_ms >= len(before) * TURN_MS
