"""Runs the flows of one node, and keeps their time."""

from collections.abc import Callable
from itertools import count
from math import inf
from typing import Any, Final

from cluster.core.messages.operations import FailureCode, Refused
from cluster.redis.core.ordered.runtime.flows import Flow, FlowRequest
from cluster.redis.core.ordered.runtime.tracing import CommitTracer

LATE_S: Final = 1.0
"""How long after its deadline a reply may still come."""
PAUSE_S: Final = 0.0005
PAUSE_SHARE: Final = 0.25
"""After a slice of long work, other work gets that time, and this share of the slice's."""


class FlowScheduler:
    """Resumes each flow when its reply or its time has come.

    Args:
        clock: returns the time for deadlines, which is later than `now` after a long command.
        timeout_s: for each request to the store.
        tracer: is told of all requests and replies.

    Attributes:
        now: the time of the last `set_time`.
        wall_ms: the wall clock at that time.
    """

    def __init__(self, clock: Callable[[], float], timeout_s: float, tracer: CommitTracer) -> None:
        self._clock: Final = clock
        self._timeout_s: Final = timeout_s
        self._tracer: Final = tracer
        self.now = 0.0
        self.wall_ms = 0
        self._requests: list[FlowRequest] = []
        self._ids: Final = count(1)
        self._asking: Final[dict[int, tuple[Flow[None], float]]] = {}
        """By the id of their request, with the time at which it counts as lost."""
        self._sleeping: Final[dict[Flow[None], float]] = {}
        self._has_news = False

    def set_time(self, now: float, wall_ms: int) -> None:
        """Set the time at which the next events happen."""
        self.now = now
        self.wall_ms = wall_ms

    def take_requests(self) -> list[FlowRequest]:
        """Remove and return the requests of the flows, for the store and the Redis port."""
        requests = self._requests
        self._requests = []
        return requests

    def new_request(self) -> tuple[int, float]:
        """An id and a deadline."""
        return next(self._ids), self._clock() + self._timeout_s

    @property
    def busy_s(self) -> float:
        """How long the flows have held up this node by now."""
        return self._clock() - self.now

    @property
    def first_open(self) -> int:
        """No request with a lower id waits for its reply."""
        return min(self._asking, default=0)

    def start(self, flow: Flow[None]) -> Flow[None]:
        """Add a flow; it begins at the next `run`."""
        self._sleeping[flow] = self.now
        self._has_news = True
        return flow

    def cancel(self, flow: Flow[None]) -> None:
        """End a flow where it waits, unless it has ended."""
        self._sleeping.pop(flow, None)
        for request_id in [key for key, (each, _) in self._asking.items() if each is flow]:
            del self._asking[request_id]
        flow.close()

    def close(self) -> None:
        """End all flows."""
        for flow in [*self._sleeping, *(each for each, _ in self._asking.values())]:
            self.cancel(flow)

    def nudge(self) -> None:
        """Note that something has happened for which a flow may wait."""
        self._has_news = True

    def on_reply(self, reply: Any) -> None:
        """Let the flow go on that waits for a reply."""
        if asking := self._asking.pop(reply.request_id, None):
            flow, _ = asking
            self._tracer.note_reply(flow, reply)
            self._resume(flow, reply)
            self._has_news = True

    def run(self) -> None:
        """Let all flows go on, until each waits for something that is still to happen."""
        for request_id, (_, lost_at) in [*self._asking.items()]:
            if lost_at <= self.now:
                why = "this node had no answer in time"
                self.on_reply(Refused(request_id, FailureCode.TIMEOUT, why))
        self._has_news = self._has_news or min(self._sleeping.values(), default=inf) <= self.now
        sleeping = self._sleeping
        while self._has_news:
            self._has_news = False
            for flow in [*sleeping]:
                if sleeping.pop(flow, None) is not None:
                    if type(wanted := next(flow, None)) is float:  # nearly all sleep on
                        sleeping[flow] = wanted
                    else:
                        self._let_wait(flow, wanted)

    def _resume(self, flow: Flow[None], reply: Any) -> None:
        try:
            wanted = flow.send(reply)
        except StopIteration:
            wanted = None
        self._let_wait(flow, wanted)

    def _let_wait(self, flow: Flow[None], wanted: FlowRequest | float | None) -> None:
        if wanted is None:  # it has ended
            self._has_news = True
        elif isinstance(wanted, float):
            self._sleeping[flow] = wanted
        else:
            self._asking[wanted.request_id] = flow, wanted.deadline + LATE_S
            self._requests.append(wanted)
            self._tracer.note_request(flow, wanted)

    @property
    def wake_at(self) -> float:
        """When `run` has something to do, if nothing happens."""
        lost_at = [lost_at for _, lost_at in self._asking.values()]
        return min([inf, *self._sleeping.values(), *lost_at])

    def pause(self) -> Flow[None]:
        """Let the node do other work."""
        return self.sleep(self.busy_s * (1 + PAUSE_SHARE) + PAUSE_S)

    def sleep(self, seconds: float) -> Flow[None]:
        """Wait, whatever happens."""
        return self.wait_for(lambda: False, seconds)

    def wait_for(self, is_done: Callable[[], object], seconds: float) -> Flow[None]:
        """Wait for a condition, at most so long."""
        until = self.now + seconds
        while not is_done() and self.now < until:
            yield until
