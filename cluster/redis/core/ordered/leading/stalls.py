"""Finds the queues whose backlog has grown while nobody takes from them.

Invariant: a queue is reported only if it is longer than its last pop left it, and has been so at
`STALLED_REVIEWS` reviews in a row. A leader that cannot serve makes no reviews, so an outage is not
blamed on workers.

Example: a worker pops the last task of `mail` and freezes. Producers push 40 more. The leader finds
40 where the pop left 0, and reports that half a minute later. Another node then takes over. No pop
would tell it that `mail` is a queue, so it reads that from `QUEUES_ROW`.

That row is a msgpack array with the key and the group of each queue. While a backlog grows, the
time of the last pop and the length that it left follow. So steady traffic never changes the row.
"""

from math import inf
from typing import Any, Final

import msgpack

from cluster.core.log.scheduler import FlowScheduler
from cluster.core.reserved_keys import database_label
from cluster.core.telemetry.incidents import Incident, IncidentKind
from cluster.redis.core.ordered.commands.backlogs import backlog_of, follow
from cluster.redis.core.ordered.consumer_activity import Consumption
from cluster.redis.core.ordered.rows import Rows
from cluster.redis.core.ordered.runtime.host import OrderedHost

QUEUES_ROW: Final = b"\0Q"
_NO_QUEUES: Final = msgpack.packb([])
REVIEW_S: Final = 5.0
STALLED_REVIEWS: Final = 7
REPORTED_MAX: Final = 5
"""Only so many stalled queues of a database are reported, the longest ones."""


class StallWatch:
    """Reviews the queues of a database during one term.

    Attributes:
        due_at: when the next review is needed, even if nothing changes.
    """

    def __init__(
        self, scheduler: FlowScheduler, host: OrderedHost, database: int, rows: Rows
    ) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._label: Final = database_label(database)
        self._rows: Final = rows
        self._began_ms: Final = scheduler.wall_ms
        self._reviewed_at = -inf
        self.due_at = inf
        for key, group, *growth in msgpack.unpackb(rows.get(QUEUES_ROW) or _NO_QUEUES):
            found = follow(rows, key, group)
            found.is_queue = True
            if growth:
                found.taken_ms, found.left, *_ = growth
                found.row_left = None

    def review(self) -> bytes | None:
        """Report the stalled queues. Returns the value of `QUEUES_ROW` if that has to change."""
        rows, now = self._rows, self._scheduler.now
        if now < self._reviewed_at + REVIEW_S:
            self.due_at = self._reviewed_at + REVIEW_S if rows.consumed else inf
            return None
        self._reviewed_at, self.due_at = now, inf
        saved, stalled = list[tuple[Any, ...]](), list[tuple[int, bytes, bytes]]()
        for (key, group), each in sorted(x for x in rows.consumed.items() if x[1].is_queue):
            backlog = backlog_of(rows, rows.get(each.row_key), group)
            if each.row_left is not None:
                each.left, each.reviews = backlog_of(rows, each.row_left, group), 0
            each.row_left, each.left = None, min(each.left, backlog)
            each.reviews = each.reviews + 1 if backlog > each.left else 0
            if each.reviews:
                self.due_at = now + REVIEW_S
            if each.reviews >= STALLED_REVIEWS:
                stalled.append((backlog, key, group))
            saved.append((key, group, each.taken_ms, each.left)[: 4 if each.reviews > 1 else 2])
        for backlog, key, group in sorted(stalled)[-REPORTED_MAX:]:
            self._report(key, group, backlog, rows.consumed[key, group])
        row: bytes = msgpack.packb(saved)
        return None if row == (rows.get(QUEUES_ROW) or _NO_QUEUES) else row

    def _report(self, key: bytes, group: bytes, backlog: int, queue: Consumption) -> None:
        name, what = repr(key)[1:], "a queue"
        if group:
            name, what = f"group {repr(group)[1:]} of {name}", "the lag of a consumer group"
        since_s = (self._scheduler.wall_ms - (queue.taken_ms or self._began_ms)) / 1000
        last = (
            "its last pop was" if queue.taken_ms else "it has had no pop since this leader began,"
        )
        text = (
            f"{what} in database {self._label} has grown from {queue.left:,} to {backlog:,}; "
            f"{last} {since_s:,.0f} s ago"
        )
        lasted_s = (queue.reviews - 1) * REVIEW_S
        kind = IncidentKind.STALLED_QUEUE
        self._host.record_incident(Incident(kind, text, name, "", lasted_s, database=self._label))
