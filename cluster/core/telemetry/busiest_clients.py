"""Finds the clients that send the most requests to a node, in bounded memory.

Requests are counted in periods of `PERIOD_S`. A rate is the average over the last complete period
and the present one, so a client that stops is forgotten after two periods.

Up to `CLIENTS_MAX` clients of a period are counted exactly. With more, the median count is taken
from all, and the clients that have nothing left are dropped (the summary of Misra and Gries). A
count is then too low by at most two in `CLIENTS_MAX` of all requests, so a busy client is found
among any number of others.
"""

import heapq
from collections import Counter
from statistics import median_low
from typing import Final

import attrs

PERIOD_S: Final = 10.0
CLIENTS_MAX: Final = 1_024
"""Most clients that are counted in one period."""


@attrs.frozen
class BusyClient:
    """A client, and how many requests it has recently sent to one node."""

    client: str
    requests_per_s: float


class BusiestClients:
    """The recent requests of the clients of one node; see the module."""

    __slots__ = ("_counts", "_counts_before", "_period")

    def __init__(self) -> None:
        self._period = 0.0
        """The number of the present period."""
        self._counts: dict[str, int] = {}
        self._counts_before: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._counts) + len(self._counts_before)

    def add(self, client: str, requests: int, now: float) -> None:
        """Count requests of a client.

        Args:
            client: the name of its identity, or else its address without the port.
            requests: how many it has sent since they were last counted.
            now: a monotonic clock, in seconds.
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
        """Begin a new period if the present one is over."""
        period = now // PERIOD_S
        if period != self._period:
            self._counts_before = self._counts if period == self._period + 1 else {}
            self._counts = {}
            self._period = period
