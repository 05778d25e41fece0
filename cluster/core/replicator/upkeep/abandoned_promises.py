"""Clears abandoned promises: those for which no record was ever accepted.

A proposer may fail after its prepare and before any accept. The open promise would keep blocking
ordinary writes, which then take more rounds, and would keep the replica from voting. So when an
owner has received no record for longer than any message is valid, it proposes the newest record
again, unchanged. All owners of the key accept it, which ends their promises.

All owners notice at about the same time, so each one waits `TURN_MS` for every reachable owner with
a lower id. A failed attempt renews the promise. The owner tries again when the renewed promise is
as old.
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
"""Age of an abandoned promise: longer than any message between nodes is valid, 60 s at most."""

TURN_MS: Final = 5_000

LOOK_S: Final = 5.0
"""Pause between two checks of the open promises."""

AT_ONCE: Final = 32
PAUSE_S: Final = 0.1
"""Promises that are cleared at a time, and the pause before the next ones."""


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
            promises.recover(key, promises.open[key])  # moves it to the end, behind the others
        self.look_at = self._time.now + (PAUSE_S if len(abandoned) > AT_ONCE else LOOK_S)

    def _has_its_turn(self, key: bytes) -> bool:
        """Whether the owners with lower ids have had their time to clear a promise."""
        promised_ms = hlc_of(self._replicas.promises.open[key]) >> COUNTER_BITS
        abandoned_for_ms = self._time.wall_ms - MESSAGE_LIFETIME_MS - promised_ms
        route = self._routes.of_key(key)
        before = [node for node in route.others if node < self._routes.node_id]
        return route.votes and abandoned_for_ms >= len(before) * TURN_MS
