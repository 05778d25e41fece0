"""Plays a load for some seconds: as fast as it goes, or at a given rate."""

import random
import time
from queue import SimpleQueue
from typing import NamedTuple

from cluster.bench.accounting import cpu_seconds
from tests.redis.applications.application import JOB_S

ROUNDS = 3


class Round(NamedTuple):
    rate: float
    """Complete calls a second, until the last one has ended."""
    median_ms: float
    p99_ms: float
    busiest_cpu_ms: float
    """CPU time of the busiest server for a call."""
    total_cpu_ms: float
    """CPU time of all servers for a call."""


class _Calls:
    """The calls of one round. One that fails or never ends fails the round."""

    def __init__(self, begin, pids):
        self._begin = begin
        self._cpu_before_s = {pid: cpu_seconds([pid]) for pid in pids}
        self._ended = SimpleQueue()
        self._latencies_ms = []
        self.open = 0
        self.began_at = time.monotonic()

    def begin(self, due_at):
        self.open += 1
        future = self._begin()
        future.add_done_callback(lambda _: self._ended.put((future, time.monotonic() - due_at)))

    def wait_for_one(self):
        future, latency_s = self._ended.get(timeout=JOB_S)
        future.result()
        self.open -= 1
        self._latencies_ms.append(1000 * latency_s)

    def finish(self):
        while self.open:
            self.wait_for_one()
        latencies_ms = sorted(self._latencies_ms)
        count = len(latencies_ms)
        cpu_s = [cpu_seconds([pid]) - before_s for pid, before_s in self._cpu_before_s.items()]
        return Round(
            rate=count / (time.monotonic() - self.began_at),
            median_ms=latencies_ms[count // 2],
            p99_ms=latencies_ms[count * 99 // 100],
            busiest_cpu_ms=1000 * max(cpu_s) / count,
            total_cpu_ms=1000 * sum(cpu_s) / count,
        )


def at_full_speed(begin, pids, open_calls, seconds):
    """Keep so many calls open."""
    calls = _Calls(begin, pids)
    while time.monotonic() < calls.began_at + seconds:
        calls.begin(time.monotonic())
        if calls.open == open_calls:
            calls.wait_for_one()
    return calls.finish()


def at_rate(begin, pids, rate, seconds):
    """Begin calls at random times, whether earlier ones have ended or not.

    A latency counts from the time at which its call was due, so a stall hides no slow calls.
    """
    count = max(1, round(rate * seconds))
    delays_s = sorted(random.uniform(0, seconds) for _ in range(count))
    calls = _Calls(begin, pids)
    for delay_s in delays_s:
        due_at = calls.began_at + delay_s
        time.sleep(max(0, due_at - time.monotonic()))
        calls.begin(due_at)
    return calls.finish()
