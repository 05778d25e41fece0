"""The demand that healthy nodes fail no call, whatever calls meet on a key."""

from typing import Final

from chaos._selftest.explore.calls import ASK_AGAIN, KEYS
from chaos._selftest.explore.history import Broken, KeyOperation
from chaos._selftest.explore.schedule import Step
from chaos._selftest.explore.world import CALLS, World, WorldPart

HARMLESS_STEPS: Final = CALLS | {
    "connect", "gather", "wait", "heal", "compare", "purge", "ttl", "sweep",
    "transact", "compact", "sync",
    "hold", "free", "park", "overtake", "repeat", "unpark",
}  # fmt: skip
"""Steps that leave nodes healthy. Frames may come in any order, but none is lost.

`repair` is not among them: it stands for a write that an owner has missed for a second or more.
"""

SLOW_SHARE: Final = 0.25
"""The share of a call's timeout for which steps may keep frames waiting, in sum."""

SLOW_MAX_MS: Final = 500
"""The same in milliseconds, however long the timeout is."""


class Health(WorldPart):
    """Demands that each call succeeds, up to the first trouble of a schedule."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._has_had_trouble = False
        self._slow_ms = 0
        """The time that has passed while a link was held or frames were parked."""

    @property
    def is_healthy(self) -> bool:
        """Whether there was no trouble, frames were quick, and nodes accept each other's clocks."""
        world = self.world
        slow_max_ms = min(SLOW_MAX_MS, SLOW_SHARE * world.setup.timeout_ms)
        if self._has_had_trouble or self._slow_ms > slow_max_ms:
            return False
        skews = [node.skew_ms for node in world.nodes.values()]
        return max(skews) - min(skews) < world.nodes["n1"].coordinator.clock.offset_max_ms

    def stepping(self, step: Step) -> None:
        """Note a trouble, or the time for which frames may have to wait."""
        network = self.world.network
        if step[0] not in HARMLESS_STEPS:
            self._has_had_trouble = True
        elif step[0] == "wait" and (network.held or network.parked):
            self._slow_ms += int(step[1])

    def ended(self, operation: KeyOperation) -> None:
        """Check that an operation has succeeded."""
        if operation.outcome != "ok" and operation.error != ASK_AGAIN and self.is_healthy:
            raise Broken("healthy nodes fail a call", operation)

    def healed(self) -> None:
        """Check that no call still waits, because a later write could hide that it is stuck."""
        waiting = [e for e in self.world.history if e.outcome == "open" and e.key in KEYS]
        if waiting and self.is_healthy:
            raise Broken("healthy nodes leave a call waiting", waiting[0])
