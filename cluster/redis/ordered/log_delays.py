"""Measures how long this node's logs have waited for their disk, and for their leaders.

It looks at their positions on a timer, so commits cost nothing, and a disk that hangs is noticed.
"""

from math import inf
from typing import Final

from cluster.core.log.entries import Position
from cluster.core.log.flows import Flow
from cluster.core.log.follower import HEARTBEAT_S
from cluster.core.log.reports import LogState
from cluster.core.types import NodeId
from cluster.redis.core.ordered.databases import OrderedDatabases
from cluster.services.messages.journal import LogsUnsaved
from cluster.services.node_context import NodeContext

LOOK_S: Final = HEARTBEAT_S


class LogDelays:
    """See the module."""

    def __init__(self, node: NodeContext) -> None:
        self._node: Final = node
        self._awaited: Final[dict[int, tuple[Position, float]]] = {}
        """By database: a position that was not saved yet, and when that was first seen."""
        self._current_at: Final[dict[int, float]] = {}
        """By database: when this node last led it, did not own it, or had all its commits."""

    def lag_s(self, state: LogState, node: NodeId) -> float:
        """Return the lag of the slowest owner if this node leads, and otherwise its own."""
        if state.leader == node:
            return max((lag.seconds for lag in state.lags), default=0.0)
        own_s = self._node.environment.now() - self._current_at.get(state.database, inf)
        return own_s if own_s > 2 * (HEARTBEAT_S + LOOK_S) else 0.0

    def watch(self, core: OrderedDatabases) -> Flow[None]:
        """Look at all logs regularly, and tell the journal when the oldest delay changes."""
        told, journal = None, self._node.refs.journal
        while True:
            now = core.scheduler.now
            since = min((self._look(core, each, now) for each in core.replicas), default=inf)
            if journal is not None and since != told:
                journal.tell_control(LogsUnsaved(told := since))
            yield from core.common.sleep(LOOK_S)

    def _look(self, core: OrderedDatabases, database: int, now: float) -> float:
        """Return since when a log has been unsaved; `inf` if it has kept up since the last look."""
        replica, state, node = core.replicas[database], core.state_of(database), self._node.node_id
        follows = state is not None and state.leader != node and node in state.owners
        known_at = self._current_at.get(database, now)
        self._current_at[database] = max(known_at, replica.up_to_date_at) if follows else now
        position, since = self._awaited.pop(database, (replica.log.last, now))
        if state is None or state.is_halted:
            return inf
        if not replica.disk_failure and replica.saved >= min(position, replica.log.last):
            position, since = replica.log.last, now
        if replica.disk_failure or replica.saved < position:
            self._awaited[database] = position, since
        return since if since < now else inf
