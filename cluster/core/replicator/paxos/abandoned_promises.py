"""Clears abandoned promises: those for which no record was ever accepted.

A proposer may fail after its prepare and before any accept. The open promise would keep blocking
ordinary writes, which then take more rounds, and would keep the copy from voting. So when an owner
has received no record for longer than any message is valid, it proposes the newest record again,
unchanged. All owners of the key accept it, which ends their promises.

All owners notice at about the same time, so each one waits `TURN_MS` for every reachable owner with
a lower id. A failed attempt renews the promise. The owner tries again when the renewed promise is
as old.
"""

from itertools import islice
from typing import Final

from cluster.core.replicator.replication.context import CoordinatorContext
from cluster.core.storage.clock import ballot, hlc_of
from cluster.core.values import COUNTER_BITS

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

    def __init__(self, context: CoordinatorContext) -> None:
        self._context: Final = context
        self.look_at = LOOK_S
        """When to check the open promises next."""

    def tick(self) -> None:
        """Clear abandoned promises, a limited number at a time."""
        context = self._context
        if context.now < self.look_at:
            return
        promises = context.promises
        latest = ballot(max(0, context.wall_ms - MESSAGE_LIFETIME_MS) << COUNTER_BITS, 0)
        found = (key for key, promised in promises.open.items() if promised < latest)
        old = list(islice(found, AT_ONCE + 1))
        promises.drop_overtaken(old[:AT_ONCE])
        for key in old[:AT_ONCE]:
            if key not in promises.open:
                continue
            if self._has_its_turn(key):
                context.counters.register_promises_settled += context.registers.clear_promise(key)
            promises.recover(key, promises.open[key])  # moves it to the end, behind the others
        self.look_at = context.now + (PAUSE_S if len(old) > AT_ONCE else LOOK_S)

    def _has_its_turn(self, key: bytes) -> bool:
        context = self._context
        since_ms = (
            context.wall_ms
            - MESSAGE_LIFETIME_MS
            - (hlc_of(context.promises.open[key]) >> COUNTER_BITS)
        )
        route = context.routes.of_key(key)
        before = sum(node < context.settings.node_id for node in route.others)
        return route.votes and since_ms >= before * TURN_MS
