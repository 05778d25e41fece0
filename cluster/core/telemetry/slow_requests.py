"""The slowest requests that a node has coordinated in the last ten minutes.

For each minute, the slowest few are kept. Nothing has to be configured, and a minute of trouble
does not hide what is slow afterwards. A request that is faster than all kept ones of its minute
costs two comparisons, which the caller makes itself.
"""

from collections import deque
from collections.abc import Sequence
from heapq import heappush, heapreplace, nlargest
from typing import Final, NamedTuple, Protocol

import attrs

from cluster.core.telemetry.calls import WAITING_CALLS

KEPT_MAX: Final = 20
"""Requests kept of each minute."""
WAITING_MAX: Final = 3
"""How many of each of the `WAITING_CALLS` are kept per minute, and listed in total."""
_ORDINARY: Final = ""
"""The group of all other requests."""
MINUTES: Final = 10
MINUTE_MS: Final = 60_000
KEPT_KEYS_MAX: Final = 3
"""Keys kept of each request."""


@attrs.frozen(kw_only=True)
class SlowRequest:
    """One request of a client.

    Attributes:
        took_s: from reading the request to answering it.
        at_ms: wall clock when it was answered.
        op: `get`, `set`, `incr` ...
        level: name of its consistency level.
        outcome: `ok`, or its first failure.
        chain: its id in the traces.
        keys: its first keys.
        key_count: how many keys it has.
        database: of a Redis command; None for other requests.
        client: the address of the client, if known; that of Redis has its name after a blank.
        reason: why it has failed; see `Call`.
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

    def is_within(self, prefixes: tuple[bytes, ...]) -> bool:
        """Whether an identity with these prefixes of keys may see it.

        An identity without prefixes sees all. A request without keys counts as of the empty key.
        """
        return all(key.startswith(prefixes or b"") for key in self.keys or [b""])


class TraceKeeper(Protocol):
    """Keeps the trace records of the requests that are listed."""

    def pin(self, chain: int) -> None:
        """Keep the records of a request."""

    def unpin(self, chain: int) -> None:
        """Undo one `pin`."""


class _HeapEntry(NamedTuple):
    """A request in the heap of its minute, which has the fastest one first."""

    took_s: float
    number: int
    request: SlowRequest


class SlowRequests:
    """The slowest requests of one node; see the module.

    Attributes:
        floor_s: a request of this minute is kept if it took longer.
        until_ms: wall clock at which the next minute begins: then every request is to be added.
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
        self._number += 1  # requests that took equally long are not compared further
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
        """The kept requests of the last ten minutes, slowest first."""
        since_ms = now_ms - MINUTES * MINUTE_MS
        entries = []
        for group in (_ORDINARY, *WAITING_CALLS):
            kept = (each for minute in self._minutes for each in minute.get(group, ()))
            recent = [each for each in kept if each.request.at_ms > since_ms]
            entries += recent if group == _ORDINARY else nlargest(WAITING_MAX, recent)
        entries.sort(key=lambda each: (-each.took_s, each.number))
        return [each.request for each in entries]
