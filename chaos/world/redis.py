"""The faults of the in-memory Redis servers that a test with `redis` has instead of nodes."""

from typing import Any, Final

from chaos.errors import NotPossible, ScenarioError, UnknownName
from chaos.world.faults import FaultHandle, Faults

FIRST_SERVER: Final = "redis1"
LOSS_S_MAX: Final = 60.0
"""How far a replica can lag, in seconds."""
KEYS_SHOWN: Final = 3
NEEDS_SERVER: Final = (
    "failovers, evictions and OOM need an in-memory Redis: write `chaos.test(redis=True)` without "
    "`nodes` and `options`"
)


class RedisFaults(Faults):
    """Makes Redis fail as it does in production."""

    def fail_over(
        self, server: str = FIRST_SERVER, *, error: str = "READONLY", lose_s: float = 0.0
    ) -> FaultHandle:
        """Reset a Redis server's connections, empty its script cache, and refuse commands.

        Args:
            server: its name.
            error: the reply until the fault ends. `READONLY` refuses writes, and `LOADING` refuses
                every command that needs the data.
            lose_s: lose the writes of the last so many seconds (at most 60), except those that
                `WAIT` has confirmed.
        """
        if error not in ("READONLY", "LOADING"):
            raise ScenarioError(f"fail_over: error must be READONLY or LOADING, not {error!r:.80}")
        if not (type(lose_s) in (int, float) and 0 <= lose_s <= LOSS_S_MAX):
            raise ScenarioError(
                f"fail_over: lose_s must be 0 to {LOSS_S_MAX:g}, not {lose_s!r:.80}"
            )
        redis = self._redis(server)
        lost = redis.fail_over(lose_s)
        loss = f", lost writes to {_listed(lost)}" if lost else ""
        text = f"fail over {server} ({error}{loss})"
        return self._handle(text, redis.refuse(error), server)

    def fill_memory(self, server: str = FIRST_SERVER) -> FaultHandle:
        """Make a Redis server answer `OOM` to commands that need memory, as with `noeviction`."""
        return self._handle(f"fill {server} (OOM)", self._redis(server).refuse("OOM"), server)

    def evict(
        self, pattern: str | bytes = "*", *, volatile: bool = False, server: str = FIRST_SERVER
    ) -> list[bytes]:
        """Evict the keys that match a `KEYS` pattern from all databases, and return them.

        With `volatile`, evict only keys with a TTL, as Redis' `volatile-lru` policy does.
        """
        if not isinstance(pattern, str | bytes):
            raise ScenarioError(f"evict: expected a pattern such as 'cart:*', not {pattern!r:.80}")
        encoded = pattern.encode() if isinstance(pattern, str) else pattern
        keys: list[bytes] = self._redis(server).evict(encoded, volatile=volatile)
        if keys:
            self.event("fault", f"evict {_listed(keys)} from {server}", server)
        return keys

    def _redis(self, name: str) -> Any:
        """Return a `MemoryServer` that is up."""
        if not self.redis_servers:
            raise NotPossible(NEEDS_SERVER)
        if str(name) not in self.redis_servers:
            known = ", ".join(self.redis_servers)
            raise UnknownName(f"unknown Redis server {name!r:.80}; choose from {known}")
        server = self.redis_servers[name]
        if not server.is_up:
            raise NotPossible(f"{name} has crashed: restart it first")
        return server


def _listed(keys: list[bytes]) -> str:
    shown = ", ".join(f"{key.decode(errors='backslashreplace'):.60}" for key in keys[:KEYS_SHOWN])
    return shown + (f" and {len(keys) - KEYS_SHOWN:,} more" if len(keys) > KEYS_SHOWN else "")
