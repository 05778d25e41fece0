"""The slowest requests that a node has coordinated in the last ten minutes.

The slowest few are kept for each minute. This needs no configuration, and one bad minute does not
hide later slow requests. A request that is too fast to be kept costs only two comparisons, which
the caller makes inline.
"""

from collections import deque
from collections.abc import Sequence
from heapq import heappush, heapreplace, nlargest
from typing import Final, NamedTuple, Protocol

import attrs

from cluster.core.telemetry.calls import WAITING_CALLS

KEPT_MAX: Final = 20
"""Number of ordinary requests kept per minute."""
WAITING_MAX: Final = 3
"""Maximum number of requests of each `WAITING_CALLS` type, per minute and in the final list."""
_ORDINARY: Final = ""
"""The group for requests that are not in `WAITING_CALLS`."""
MINUTES: Final = 10
MINUTE_MS: Final = 60_000
KEPT_KEYS_MAX: Final = 3
"""Number of keys kept per request."""


@attrs.frozen(kw_only=True)
class SlowRequest:
    """One client request.

    Attributes:
        took_s: the time from reading the request to answering it, excluding any time for which a
            blocking Redis command waited for an element.
        at_ms: the wall-clock time of the answer.
        op: the operation, such as `get`, `set` or `incr`.
        level: the name of its consistency level; empty for a Redis command, or if unknown.
        outcome: `ok`, or its first failure.
        chain: its trace ID.
        keys: its first keys.
        key_count: its total number of keys.
        database: the Redis database, or None for other requests.
        client: the client's address, if known. For Redis, a space and the client name follow.
        reason: why it failed; see `Call`.
        coordinator: None for the node that lists it. A client may report its call to any node, so
            this is then the node that it asked last, or empty if no node coordinated the call.
    """

    took_s: float
    at_ms: int
    op: str
    level: str
    outcome: str
    chain: int
    keys: Sequence[bytes]
    key_count: int
    database: int | None = None
    client: str = ""
    reason: str = ""
    coordinator: str | None = None

    def is_within(self, prefixes: tuple[bytes, ...]) -> bool:
        """Whether an identity restricted to these key prefixes may see the request.

        An identity without prefixes sees everything. A keyless request is checked as the empty key.
        """
        return all(key.startswith(prefixes or b"") for key in self.keys or [b""])


class TraceKeeper(Protocol):
    """Keeps the trace records of the requests that are listed."""

    def pin(self, chain: int) -> None:
        """Keep the records of a request."""

    def unpin(self, chain: int) -> None:
        """Undo one `pin`."""


class _HeapEntry(NamedTuple):
    """An entry in one minute's min-heap, ordered by duration."""

    took_s: float
    number: int
    request: SlowRequest


class SlowRequests:
    """The slowest requests of one node.

    Attributes:
        floor_s: in the current minute, only requests slower than this need to be added.
        until_ms: the wall-clock end of that minute. Any later request must be added.
    """

    __slots__ = ("_keeper", "_minutes", "_number", "floor_s", "until_ms")

    def __init__(self, keeper: TraceKeeper | None = None) -> None:
        self._keeper: Final = keeper
        self._minutes: Final[deque[dict[str, list[_HeapEntry]]]] = deque()
        self._number = 0
        self.floor_s = 0.0
        self.until_ms = 0

    def add(self, request: SlowRequest) -> None:
        """Keep a request if it is one of the slowest of its minute."""
        dropped = []
        if request.at_ms >= self.until_ms:
            if len(self._minutes) == MINUTES:
                dropped = [each for heap in self._minutes.popleft().values() for each in heap]
            self._minutes.append({})
            self.until_ms = request.at_ms + MINUTE_MS
            self.floor_s = 0.0
        group = request.op if request.op in WAITING_CALLS else _ORDINARY
        heap = self._minutes[-1].setdefault(group, [])
        self._number += 1  # a tie-breaker, so that requests themselves are never compared
        entry = _HeapEntry(request.took_s, self._number, request)
        if len(heap) < (KEPT_MAX if group == _ORDINARY else WAITING_MAX):
            heappush(heap, entry)
        elif request.took_s > heap[0].took_s:
            dropped = [heapreplace(heap, entry)]
        else:
            return
        if self._keeper is not None:
            self._keeper.pin(request.chain)
            for each in dropped:
                self._keeper.unpin(each.request.chain)
        if group == _ORDINARY and len(heap) == KEPT_MAX:
            self.floor_s = heap[0].took_s

    def slowest(self, now_ms: int) -> list[SlowRequest]:
        """Return the retained requests from the last ten minutes, slowest first."""
        since_ms = now_ms - MINUTES * MINUTE_MS
        entries = []
        for group in (_ORDINARY, *WAITING_CALLS):
            kept = (each for minute in self._minutes for each in minute.get(group, ()))
            recent = [each for each in kept if each.request.at_ms > since_ms]
            entries += recent if group == _ORDINARY else nlargest(WAITING_MAX, recent)
        entries.sort(key=lambda each: (-each.took_s, each.number))
        return [each.request for each in entries]
