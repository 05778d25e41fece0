"""The state that the leaders of all databases at one node share. It outlasts their terms."""

from collections.abc import Iterable
from math import inf
from typing import Final

from cluster.redis.core.ordered.budget import LeaderBudget
from cluster.redis.core.ordered.runtime.flows import Flow
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.runtime.tracing import CommitTracer


class SharedLeaderState:
    """The memory of the leaders, and what they know of the store.

    Attributes:
        budget: the memory for pages and large work.
        tracer: links the requests of their commits to batches.
        hand_over_at: by database, when this node may ask another to lead again.
        failed_at: when a request to the store has last lacked a majority.
    """

    def __init__(self, scheduler: FlowScheduler, host: OrderedHost, tracer: CommitTracer) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self.budget: Final = LeaderBudget(host.budget)
        self.tracer: Final = tracer
        self.hand_over_at: Final[dict[int, float]] = {}
        self.failed_at = -inf

    def before_copy(self, texts: Iterable[bytes]) -> Flow[None]:
        """Pause if these are large. After several copies in a row, others would take over."""
        if sum(map(len, texts)) >= self._host.limits.copy_bytes:
            yield from self._scheduler.pause()

    def wait_for_memory(self, database: int, size_bytes: int) -> Flow[None]:
        """Wait until a database may do large work; `LoadedTree.trim` ends that."""
        if not self.budget.begin_large(database, size_bytes):
            self._host.counts.memory_waits += 1
            while not self.budget.begin_large(database, size_bytes):
                yield inf
            self._scheduler.nudge_all()  # the next in the line may fit, too
