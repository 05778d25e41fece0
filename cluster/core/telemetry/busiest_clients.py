"""Finds the clients that send the most requests to a node, in bounded memory.

Requests are counted in periods of `PERIOD_S`. A rate is the average over the previous and the
current period, so a client that stops is forgotten after two periods.

Up to `CLIENTS_MAX` clients per period are counted exactly. Beyond that, the median is subtracted
from every count, and clients that reach zero are dropped (a Misra-Gries summary). A count is then
too low by at most 2 / `CLIENTS_MAX` of all requests, so a busy client is found among any number of
others.
"""

import heapq
from collections import Counter
from statistics import median_low
from typing import Final

import attrs

PERIOD_S: Final = 10.0
CLIENTS_MAX: Final = 1_024
"""Maximum number of clients tracked per period."""


@attrs.frozen
class BusyClient:
    """A client and its recent request rate at one node."""

    client: str
    requests_per_s: float


class BusiestClients:
    """Recent request counts per client, for one node."""

    __slots__ = ("_counts", "_counts_before", "_period")

    def __init__(self) -> None:
        self._period = 0.0
        """Index of the current period."""
        self._counts: dict[str, int] = {}
        self._counts_before: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._counts) + len(self._counts_before)

    def add(self, client: str, requests: int, now: float) -> None:
        """Count a client's requests.

        Args:
            client: its identity name, or otherwise its address without the port.
            requests: the number of requests since the previous call.
            now: monotonic time in seconds.
        """
        self._advance(now)
        counts = self._counts
        counts[client] = counts.get(client, 0) + requests
        if len(counts) > CLIENTS_MAX:
            median = median_low(counts.values())
            self._counts = {
                name: count - median for name, count in counts.items() if count > median
            }

    def top(self, now: float, limit: int) -> list[BusyClient]:
        """Return the clients with the most requests, the busiest first."""
        self._advance(now)
        counts = Counter(self._counts_before) + Counter(self._counts)
        seconds = PERIOD_S + now % PERIOD_S
        busiest = heapq.nsmallest(limit, counts, key=lambda name: (-counts[name], name))
        return [BusyClient(name, counts[name] / seconds) for name in busiest]

    def _advance(self, now: float) -> None:
        """Start a new period if the current one has ended."""
        period = now // PERIOD_S
        if period != self._period:
            self._counts_before = self._counts if period == self._period + 1 else {}
            self._counts = {}
            self._period = period
