"""The kernel's account of how long each process ran, and waited for a core.

A busy machine causes incidents of its own. With this account, a verdict can tell a tool that
rightly blames the CPU from one that guesses.
"""

import bisect
import os
import time
from contextlib import suppress
from pathlib import Path

import attrs
import trio

from tests.process.incidents.network import CLIENT

HOST = "host"
INTERVAL_S = 0.02
LATE_SAMPLES_MAX = 25
IS_SUPPORTED = Path("/proc/self/schedstat").exists()


def _nanoseconds_of(pid):
    ran, waited, _ = map(int, Path(f"/proc/{pid}/schedstat").read_text().split())
    return ran, waited


def _stolen_s():
    """Return how long a virtual machine's host has withheld its cores. No process is charged."""
    totals = Path("/proc/stat").read_text().partition("\n")[0].split()
    return int(totals[8]) / os.sysconf("SC_CLK_TCK")


@attrs.define
class CpuAccount:
    """Cumulative (wall clock, seconds running, seconds waiting) of main threads, by place.

    The place `CLIENT` is this process, which also runs the relays. The waiting time of `HOST` is
    the steal time of all cores.
    """

    samples: dict[str, list] = attrs.field(factory=dict)

    async def watch(self, nodes):
        previous, stolen_s = {}, _stolen_s()
        while True:
            stolen_before_s, stolen_s = stolen_s, _stolen_s()
            self._add(HOST, 0.0, stolen_s - stolen_before_s)
            for place, pid in (*((each.id, each.pid) for each in nodes), (CLIENT, os.getpid())):
                with suppress(OSError):  # the node is down
                    ran, waited = _nanoseconds_of(pid)
                    ran_before, waited_before = previous.get(pid, (ran, waited))
                    previous[pid] = ran, waited
                    self._add(place, (ran - ran_before) / 1e9, (waited - waited_before) / 1e9)
            await trio.sleep(INTERVAL_S)

    def _add(self, place, ran_s, waited_s):
        samples = self.samples.setdefault(place, [[0.0, 0.0, 0.0]])
        samples.append([time.time(), samples[-1][1] + ran_s, samples[-1][2] + waited_s])

    def between(self, place, since_s, until_s):
        """Return upper bounds of the seconds that a place ran, and waited, in a period."""
        samples = self.samples[place]
        first = max(bisect.bisect(samples, [since_s]) - 1, 0)
        # The kernel adds a wait only once it has ended, so one more sample is included, and any
        # later one whose wait is so long that it began in the period.
        last = min(bisect.bisect(samples, [until_s]) + 1, len(samples) - 1)
        for index in range(last + 1, min(last + LATE_SAMPLES_MAX, len(samples))):
            (before_s, _, waited_before_s), (_, _, waited_s) = samples[index - 1 : index + 1]
            if before_s - (waited_s - waited_before_s) < until_s:
                last = index
        return samples[last][1] - samples[first][1], samples[last][2] - samples[first][2]

    def longest_wait_s(self, place, since_s, until_s, window_s):
        """Return the most that a place waited for a core within any window of a period."""
        starts = (at_s for at_s, _, _ in self.samples[place] if since_s <= at_s <= until_s)
        return max((self.between(place, at_s, at_s + window_s)[1] for at_s in starts), default=0.0)
