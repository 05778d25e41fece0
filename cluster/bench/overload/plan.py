"""The loads, the events and the settings of `--overload`. Pure."""

import enum
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import attrs

SLOWDOWN: Final = 10
CALL_TIMEOUT_S: Final = 2.0
"""The default of the Python client."""

ORDERED_DATABASE: Final = 16


class CallMix(enum.Enum):
    """The calls of a load."""

    CACHE = "cache"
    """`get` and `set` of the Python client, 7 to 3."""
    COUNTERS = "counters"
    """`incr` of the Python client."""
    LOCKS = "locks"
    """An empty block of `lock`, each with a name of its own."""
    REDIS = "redis"
    """`GET` and `SET` at the Redis port, 7 to 3."""
    QUEUE = "queue"
    """`LPUSH` and `RPOP` of one list in database 16."""

    @property
    def uses_redis(self) -> bool:
        """Whether the calls go to the Redis port."""
        return self in (CallMix.REDIS, CallMix.QUEUE)

    @property
    def database(self) -> int:
        """The Redis database of the calls."""
        return ORDERED_DATABASE if self is CallMix.QUEUE else 0


class Trouble(enum.Enum):
    """What happens while a load runs."""

    BURST = "burst"
    """Calls arrive at 2 and then at 5 times the capacity."""
    KILLED = "killed"
    """A node is killed."""
    RESTART = "restart"
    """A node that was killed starts again."""
    SLOW = "slow"
    """A node becomes four times slower."""
    FLOOD = "flood"
    """Other clients flood the port of the load."""
    STALLED = "stalled"
    """Other clients read no answers, or do not complete their handshake."""
    IDLE = "idle"
    """Many clients are connected, and send nothing."""


FOR_EACH_LOAD: Final = (Trouble.BURST, Trouble.KILLED, Trouble.RESTART, Trouble.SLOW, Trouble.FLOOD)
"""The default events. The others are measured once, whatever the loads are."""


@attrs.frozen(kw_only=True)
class OverloadPlan:
    """The settings of the measurement.

    Attributes:
        loads: the kinds of calls.
        troubles: the events.
        seconds: time for measuring the capacity; the other periods are multiples of it.
        slowdown: a slowed node gets one part in so many of a processor.
        value_bytes: size of each value.
        has_tls: whether all connections are encrypted.
        has_compression: whether the nodes compress frames.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    loads: Sequence[CallMix] = tuple(CallMix)
    troubles: Sequence[Trouble] = FOR_EACH_LOAD
    seconds: float = 4.0
    slowdown: int = SLOWDOWN
    value_bytes: int = 100
    has_tls: bool = False
    has_compression: bool = False
    log_dir: Path | None = None

    @property
    def parts(self) -> list[tuple[CallMix, Trouble]]:
        """The measurements in their order; each starts nodes of its own."""
        troubles = [each for each in FOR_EACH_LOAD if each in self.troubles]
        if Trouble.RESTART in troubles and Trouble.KILLED in troubles:
            troubles.remove(Trouble.KILLED)  # a restart measures it on its way
        once = [each for each in (Trouble.IDLE, Trouble.STALLED) if each in self.troubles]
        return [
            *((CallMix.CACHE, trouble) for trouble in once),
            *((load, trouble) for load in self.loads for trouble in troubles),
        ]

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return len(self.parts)
