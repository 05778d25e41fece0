"""Lets low-priority clients wait while others are served.

`core.requests.fair_scheduling` decides which clients have low priority. A waiting client continues
when the node is about to be idle: when no task can run, and no connection has received anything. So
everything that the node does for other clients comes first.
"""

import sys
from typing import Final

import attrs
import trio

from cluster.core.requests.fair_scheduling import (
    PATIENCE,
    ClientLoad,
    FairAccount,
    FairQueue,
    FairScheduler,
)
from cluster.core.telemetry.metrics import Registry
from cluster.services.node_clock import NodeClock

# `trio.testing` loads pytest if it can, which would add 0.2 s to the start of a node.
sys.modules.setdefault("pytest", None)  # type: ignore[arg-type]  # None makes an import fail
try:
    from trio.testing import wait_all_tasks_blocked
finally:
    if sys.modules.get("pytest") is None:
        del sys.modules["pytest"]

CLIENTS_FULL: Final = (
    "hypercache_dist_clients_full_total",
    "How often a client had to wait because its identity had reached its limit in flight.",
)


@attrs.define(eq=False)
class _Waiting:
    """A client in the queue; `has_left` tells that it no longer waits."""

    turn: trio.Event = attrs.field(factory=trio.Event)
    has_left: bool = False


class LowPriorityQueue:
    """The waiting low-priority clients of one node, which continue one at a time."""

    def __init__(self, environment: NodeClock, registry: Registry) -> None:
        self._environment: Final = environment
        self.worked: Final = FairScheduler().worked
        self._queue: Final[FairQueue[_Waiting]] = FairQueue()
        self._is_taken = False
        """Whether a client already waits for the node to be idle, so that others have to queue."""
        self._paused_s: Final = registry.counter(
            "hypercache_dist_client_pauses_seconds_total",
            "Time for which clients that flood this node were held back in favour of others.",
        ).labels()

        self.full: Final = registry.counter(*CLIENTS_FULL).labels()

    async def wait(self, share: ClientLoad, owner: FairAccount) -> None:
        """Wait until it is this client's turn and the node is idle.

        A client waits for idleness no longer than `PATIENCE` times the time of its last turn.
        """
        began = self._environment.now()
        if self._is_taken:
            await self._wait_in_line(share, owner)
        self._is_taken = True
        try:
            with trio.move_on_after(PATIENCE * share.last_s):
                await wait_all_tasks_blocked()
        finally:
            self._call_next()
        self._paused_s.value += self._environment.now() - began

    async def _wait_in_line(self, share: ClientLoad, owner: FairAccount) -> None:
        waiting = _Waiting()
        self._queue.enter(owner, share, waiting)
        try:
            await waiting.turn.wait()
        except BaseException:
            waiting.has_left = True
            if waiting.turn.is_set():
                self._call_next()
            raise

    def _call_next(self) -> None:
        """Wake the next client in the queue.

        It then waits until the node is idle, so that the previous client is served first.
        """
        while self._queue:
            waiting = self._queue.next()
            if not waiting.has_left:
                waiting.turn.set()
                return
        self._is_taken = False
