"""Notes in the trace when this process stalled or was busy, and when it was neither.

A request that lies in a socket leaves no record. So without these notes, a slow node could not be
told from a slow network. The detector runs only while there are requests: an idle node is not
woken. Simulated nodes have none, since their faults leave records themselves.
"""

import time
from collections.abc import Callable
from typing import Final

import trio

from actors import TraceLog
from cluster.process.cpu_time import core_wait_s
from cluster.services.loop_lag import STALL_S

BEAT_S: Final = 0.5
"""Waking a process costs up to a millisecond. Between beats, its records show that it runs."""
TRACED_BEAT_S: Final = 0.05
"""The beat while a trace file is written. It rules out stalls as the cause of waits over 0.1 s."""
UNSEEN_S: Final = (0.05, 0.25)
"""The longest time without a record is rounded up to one of these; else the beats limit it."""
REPORT_S: Final = 2.0
QUIET_REPORTS: Final = 3
"""The stall detector pauses after so many reports without a request."""
BUSY_SHARE: Final = 0.8
"""The event loop is busy if it works, or waits for a core, for this part of the time."""
WORK_SHARE: Final = 0.1
"""A busy event loop that works for less than this part of the time only lacks a core."""


def _loop_times() -> tuple[float, float]:
    return time.thread_time(), core_wait_s() or 0.0


class StallDetector:
    """The stall detector of one node.

    Args:
        trace: gets the notes.
        loop_times: returns the seconds that the event loop has worked, and waited for a core.
    """

    def __init__(
        self, trace: TraceLog, loop_times: Callable[[], tuple[float, float]] = _loop_times
    ) -> None:
        self._trace: Final = trace
        self._path: Final = f"/{trace.node}"
        self._loop_times: Final = loop_times
        self._beat_s = BEAT_S
        self._beat_at = 0.0
        self._times = (0.0, 0.0)
        self._busy_s = 0.0
        """The length of the busy beats in a row that are not noted yet."""
        self._worked_s = 0.0
        """The CPU time of these."""

    async def run(self) -> None:
        """Beat whenever there are requests, until cancelled."""
        while True:
            await self._next_request().wait()
            self._beat_at = trio.current_time()
            self._times = self._loop_times()
            quiet_reports = 0
            while quiet_reports < QUIET_REPORTS:
                requested = self._next_request()
                await self._watch()
                quiet_reports = 0 if requested.is_set() else quiet_reports + 1

    def _next_request(self) -> trio.Event:
        """Return an event that is set by the next request."""
        requested = trio.Event()
        self._trace.kept.wake_at_next_call(requested.set)
        return requested

    async def _watch(self) -> None:
        """Beat until a report is due, and make it."""
        began = self._beat_at
        self._beat_s = TRACED_BEAT_S if self._trace.has_sink else BEAT_S
        while self._beat_at < began + REPORT_S:
            await trio.sleep_until(self._beat_at + self._beat_s)
            self._beat()
        self._note_busy()
        delays = self._trace.kept.take_delays()
        took_s = trio.current_time() - began
        silence_s = self._trace.kept.take_silence_s(trio.current_time())
        unseen_ms = round(1000 * min([self._beat_s, *(x for x in UNSEEN_S if x >= silence_s)]))
        self._trace.add("note", self._path, "Watched", took=took_s, outcome=delays, bytes=unseen_ms)

    def _beat(self) -> None:
        """Note whether the event loop was busy or stalled since the last beat."""
        worked_before_s, waited_before_s = self._times
        worked_total_s, waited_total_s = self._loop_times()
        now = trio.current_time()
        took_s = now - self._beat_at
        worked_s = worked_total_s - worked_before_s
        # A total of 0 means that the system did not tell the wait.
        waited_s = waited_total_s - waited_before_s if waited_before_s else 0.0
        runnable_s = worked_s + waited_s
        late_s = took_s - self._beat_s
        if runnable_s >= BUSY_SHARE * took_s:
            self._busy_s += took_s
            self._worked_s += worked_s
        else:
            self._note_busy()
            if (
                late_s >= self._beat_s / 2 and runnable_s >= BUSY_SHARE * late_s
            ):  # it was idle at first
                self._busy_s = late_s
                self._worked_s = late_s * worked_s / runnable_s
        if late_s >= STALL_S:
            self._trace.add("note", self._path, "Stall", took=late_s)
        self._beat_at = now
        self._times = (worked_total_s, waited_total_s)

    def _note_busy(self) -> None:
        """Note the busy time that has ended with the last beat."""
        if self._busy_s:
            cause = "working" if self._worked_s >= WORK_SHARE * self._busy_s else "no core"
            ago_s = trio.current_time() - self._beat_at
            self._trace.add("note", self._path, "Busy", took=self._busy_s, ago=ago_s, outcome=cause)
        self._busy_s = 0.0
        self._worked_s = 0.0
