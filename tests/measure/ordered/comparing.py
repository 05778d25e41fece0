"""Runs loads in alternating slices, so that a busy machine slows them alike.

A load is an async function. It gets the seconds of a slice, and returns how many calls it has made.
"""

import statistics
import sys
import time
from collections import Counter
from typing import NamedTuple

import trio

from cluster.bench.accounting import cpu_seconds

REST_S = 1.2
"""Longer than a node waits before it syncs its journal."""
RESTS_MAX = 25
IDLE_SHARE = 0.1
"""Of a core, for all servers that are compared."""


class Cost(NamedTuple):
    """The mean for one call of a load, of all its servers together."""

    cpu_us: float
    wall_us: float
    rounds: float
    peer_bytes: float
    journal_bytes: float


class Callers:
    """A load of callers, each of which waits for an answer before it sends its next command.

    Args:
        callers: for each, an endless iterator over pairs of a connection and a command.
    """

    def __init__(self, *callers):
        self._callers = callers
        self._latencies_s = []

    async def __call__(self, seconds):
        earlier = len(self._latencies_s)
        async with trio.open_nursery() as nursery:
            for calls in self._callers:
                nursery.start_soon(self._call, calls, time.perf_counter() + seconds)
        return len(self._latencies_s) - earlier

    async def _call(self, calls, until_s):
        while time.perf_counter() < until_s:
            client, command = next(calls)
            began_s = time.perf_counter()
            (answer,) = await client.ask({0: [command]})
            self._latencies_s.append(time.perf_counter() - began_s)
            assert answer, f"{command[0]} found nothing"

    def median_ms(self):
        return 1000 * statistics.median(self._latencies_s)


def add_slice_options(parser):
    parser.add_argument("--slices", type=int, default=10, help="of each load, after one to warm up")
    parser.add_argument("--seconds", type=float, default=0.3, help="of a slice")


def alternating(names, slices):
    """Yield each name so many times. Every other pass is reversed, which cancels a steady drift."""
    for number in range(slices):
        yield from reversed(names) if number % 2 else names


async def rest(all_servers):
    """Wait until the servers have done the work that they had put off."""
    pids = [pid for servers in all_servers for pid in servers.pids]
    for _ in range(RESTS_MAX):
        before_s = cpu_seconds(pids)
        await trio.sleep(REST_S)
        if cpu_seconds(pids) - before_s < IDLE_SHARE * REST_S:
            return
    warn("the servers have not become idle, so the next figures include other work")


async def compare(loads, slices, seconds):
    """Return the `Cost` of each load, given the loads by their servers.

    All that the servers do from the first slice until they rest counts, between their slices too.
    """
    for load in loads.values():
        await load(seconds)
    await rest(loads)
    counters_before = {servers: await servers.counters() for servers in loads}
    cpu_before_s = {servers: cpu_seconds(servers.pids) for servers in loads}

    calls, wall_s = Counter(), Counter()
    for servers in alternating(loads, slices):
        began_s = time.perf_counter()
        calls[servers] += await loads[servers](seconds)
        wall_s[servers] += time.perf_counter() - began_s
    await rest(loads)

    cpu_s = {servers: cpu_seconds(servers.pids) - cpu_before_s[servers] for servers in loads}
    costs = []
    for servers in loads:
        grown = await servers.counters() - counters_before[servers]
        if grown["takeovers"]:
            warn("another node has taken over, which distorts the next figures: measure them again")
        times_us = 1e6 * cpu_s[servers], 1e6 * wall_s[servers]
        totals = *times_us, grown["rounds"], grown["peer_bytes"], grown["journal_bytes"]
        costs.append(Cost(*(total / calls[servers] for total in totals)))
    return costs


def say(line):
    print(line, flush=True)  # noqa: T201 - its output


def warn(line):
    print(line, file=sys.stderr, flush=True)  # noqa: T201 - its output
