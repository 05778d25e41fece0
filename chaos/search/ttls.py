"""Tracks the TTLs that clients set, so that faults can outlast them.

Outlasting a TTL of hours also expires sessions and counters that a test reasonably relies on. So by
default, a long TTL is a target only if its key is a lock: one from `cache.lock` or redis-py, or a
key that another worker keeps trying to `add`. `SET NX` counts as an `add`.
"""

from collections import defaultdict, deque
from collections.abc import Iterable
from functools import partial
from typing import Final

from chaos.simulated.workers.descriptions import is_empty, key_text
from chaos.simulated.workers.points import Point
from cluster.core.storage.record import LOCK_SUFFIX

SHORT_S_MAX: Final = 60.0
"""Outlasting a longer TTL needs a fast-forward, which stalls the other workers too."""


class Ttls:
    """The expiring keys that each client has written.

    Attributes:
        max_s: the scenario's `max_ttl`.
        longest_s: the longest TTL so far.
    """

    def __init__(self) -> None:
        self.max_s: float | None = None
        self.longest_s = 0.0
        self._ttls_s: Final = defaultdict[str, dict[bytes, float]](dict)
        self._added: Final = set[bytes]()
        """The keys that were created by `add`, and so may turn out to be locks."""
        self._locks: Final = set[bytes]()
        self._refused: Final = defaultdict[str, deque[bytes]](partial(deque, maxlen=2))
        """For each client's last two requests: the key if it was an unsuccessful `add`."""
        self._found: Final = dict[str, tuple[str, ...]]()
        """The subjects of each client's last request, if it has found something."""

    def note(self, client: str, point: Point) -> None:
        """Learn from a visit of a fault point."""
        if point.result:
            self._found[client] = () if is_empty(point.result) else point.subjects
            is_refused = point.request == "add" and point.ttl_s is None
            self._refused[client].append(point.key if is_refused else b"")
        if point.ttl_s is not None:
            self.longest_s = max(self.longest_s, point.ttl_s)
            self._ttls_s[client].pop(point.key, None)
            if point.ttl_s > 0 and (self.max_s is None or point.ttl_s <= self.max_s):
                self._ttls_s[client][point.key] = point.ttl_s
                if point.request == "add":
                    self._added.add(point.key)
                if point.is_lock or point.key.endswith(LOCK_SUFFIX):
                    self._locks.add(point.key)

    def forget(self, client: str) -> None:
        """Forget the keys of a client that was killed."""
        self._ttls_s[client].clear()

    def may_hold(self, client: str) -> bool:
        """Whether a client has a key that is a target, or may become one during a pause."""
        return any(
            ttl_s <= SHORT_S_MAX or self.max_s is not None or key in self._added
            for key, ttl_s in self._ttls_s[client].items()
        )

    def short_s(self, client: str) -> list[float]:
        """Return a client's short TTLs."""
        return [ttl_s for ttl_s in self._ttls_s[client].values() if ttl_s <= SHORT_S_MAX]

    def checked_s(self, client: str, point: Point) -> list[float]:
        """Return anyone's short TTLs of the keys that a client has just found, and now uses."""
        keys = {*self._found.get(client, ())}.intersection(() if point.result else point.subjects)
        pairs = (pair for ttls_s in self._ttls_s.values() for pair in ttls_s.items())
        return [ttl_s for key, ttl_s in pairs if ttl_s <= SHORT_S_MAX and key_text(key) in keys]

    def long_s(self, client: str, living: Iterable[str]) -> list[tuple[bytes, float]]:
        """Return a client's long TTLs that are targets now, each with its key."""
        retries = [[*self._refused[name]] for name in living if name != client]
        return [
            (key, ttl_s)
            for key, ttl_s in self._ttls_s[client].items()
            if ttl_s > SHORT_S_MAX
            and (self.max_s is not None or key in self._locks or [key, key] in retries)
        ]
