"""Tracks the TTLs that clients set, so that faults can outlast them.

Outlasting a TTL of hours also expires sessions and counters that a test reasonably relies on. So by
default, a long TTL is a target only if its key is a lock: one from `cache.lock` or redis-py, or a
key that another worker keeps trying to `add`. `SET NX` counts as an `add`. Any other TTL up to
`max_ttl` is a target for each client that uses its key, whoever has set it.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from chaos.simulated.workers.descriptions import key_text
from chaos.simulated.workers.points import Point

SHORT_S_MAX: Final = 60.0
"""Outlasting a longer TTL needs a fast-forward, which stalls the other workers too."""


class Ttls:
    """The expiring keys that each client has written or used.

    Args:
        stored_s: yields the servers' keys with the time that they have left. No call shows the
            TTLs that a fixture has set, or a script on any but its first key.

    Attributes:
        max_s: the scenario's `max_ttl`.
        longest_s: the longest TTL so far.
    """

    def __init__(self, stored_s: Callable[[], Iterable[tuple[bytes, float]]]) -> None:
        self.max_s: float | None = None
        self.longest_s = 0.0
        self._stored_s: Final = stored_s
        self._latest_s: Final = dict[str, float]()
        """The last TTL that any client has set, by the key's text."""
        self._used: Final = defaultdict[str, set[str]](set)
        self._ttls_s: Final = defaultdict[str, dict[bytes, float]](dict)
        self._added: Final = set[bytes]()
        """The keys that were created by `add`, and so may turn out to be locks."""
        self._locks: Final = set[bytes]()
        self._refused: Final = defaultdict[str, deque[bytes]](partial(deque, maxlen=2))
        """For each client's last two requests: the key if it was an unsuccessful `add`."""

    def note(self, client: str, point: Point) -> None:
        """Learn from a visit of a fault point."""
        self._used[client].update(point.subjects)
        if point.result:
            is_refused = point.request == "add" and point.ttl_s is None
            self._refused[client].append(point.key if is_refused else b"")
        if point.ttl_s is not None:
            self.longest_s = max(self.longest_s, point.ttl_s)
            self._latest_s[key_text(point.key)] = point.ttl_s
            self._ttls_s[client].pop(point.key, None)
            if point.ttl_s > 0 and (self.max_s is None or point.ttl_s <= self.max_s):
                self._ttls_s[client][point.key] = point.ttl_s
                if point.request == "add":
                    self._added.add(point.key)
                if point.is_about_lock:
                    self._locks.add(point.key)

    def forget(self, client: str) -> None:
        """Forget the keys of a client that was killed."""
        self._ttls_s[client].clear()
        self._used[client].clear()

    def may_hold(self, client: str) -> bool:
        """Whether a client has a key that is a target, or may become one during a pause."""
        return any(
            ttl_s <= SHORT_S_MAX or self.max_s is not None or key in self._added
            for key, ttl_s in self._ttls_s[client].items()
        )

    def short_s(self, client: str) -> list[float]:
        """Return the short TTLs of a client's keys."""
        return [ttl_s for ttl_s in self._targets_s(client).values() if ttl_s <= SHORT_S_MAX]

    def long_s(self, client: str, living: Iterable[str]) -> list[tuple[str, float]]:
        """Return a client's long TTLs that are targets now, each with the text of its key."""
        if self.max_s is not None:
            return [pair for pair in self._targets_s(client).items() if pair[1] > SHORT_S_MAX]
        retries = [[*self._refused[name]] for name in living if name != client]
        return [
            (key_text(key), ttl_s)
            for key, ttl_s in self._ttls_s[client].items()
            if ttl_s > SHORT_S_MAX and (key in self._locks or [key, key] in retries)
        ]

    def _targets_s(self, client: str) -> dict[str, float]:
        """Return the TTLs up to `max_s` of the keys that a client has used or is about to use."""
        left_s = {key_text(key): ttl_s for key, ttl_s in self._stored_s()}
        ttls_s = {
            key: self._latest_s.get(key) or left_s.get(key, 0.0)
            for key in sorted(self._used[client])
        }
        max_s = SHORT_S_MAX if self.max_s is None else self.max_s
        return {key: ttl_s for key, ttl_s in ttls_s.items() if 0 < ttl_s <= max_s}
