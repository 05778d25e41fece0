"""Sends invalidations to clients with a near cache; see `core.storage.changes`.

A part of the replicator's shell. Changes are collected for a while, so that one message covers
many. Clients are served a few at a time, with pauses: the more clients follow partitions, the
longer changes are collected, so that invalidations take a bounded share of the time. While no
client follows a partition, there is no timer, and no change is recorded.

A slow client does not delay the others: once its session refuses a message, it gets one last
message (`OVER`) and no more invalidations. When its connection ends, all its state is dropped.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

import attrs

from actors import Context, Ref
from cluster.core.messages.following import Changed
from cluster.core.storage.changes import KeyChanges
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Registry
from cluster.services.messages.front_door import OVER, SendInvalidations
from cluster.services.messages.replicator import Followed
from cluster.services.timer import Timer

AT_ONCE: Final = 20
"""Clients that are sent invalidations in one turn: about 3 ms of work while much is written."""

PAUSE_S: Final = 0.01
"""How long changes are collected, at least."""
PAUSE_FOR_EACH_S: Final = 0.001
"""How long to pause for each client that was sent an invalidation. Sending one takes a seventh of
that at most, even under very many writes."""
IDLE_PAUSE_S: Final = 0.05
"""How often to look for changes while there are none."""


@attrs.frozen
class _Tell:
    """The next invalidations are due."""


@attrs.frozen
class _Gone:
    """A session has ended."""

    session: "Ref[SendInvalidations]"


class Followers:
    """The clients with a near cache, and their invalidations; see the module."""

    def __init__(self, table: RecordTable, registry: Registry) -> None:
        """Start without clients.

        Args:
            table: the replicator's records.
            registry: the node's metrics.
        """
        self._table: Final = table
        self._timer: Final = Timer(_Tell())
        self._watched: Final[set[Ref[SendInvalidations]]] = set()
        """Sessions that have ever followed partitions, until they end."""
        self._unsent: Iterator[tuple[Ref[SendInvalidations], int, bytes]] = iter(())
        """Invalidations that are collected and not sent yet."""
        registry.gauge(
            "hypercache_dist_followers", "Clients with a near cache that receive invalidations."
        ).follow(lambda: 0 if table.changes is None else len(table.changes))
        self._sent: Final = registry.counter(
            "hypercache_dist_invalidations_sent_total",
            "Invalidation messages sent to clients with a near cache.",
        ).labels()
        self._dropped: Final = registry.counter(
            "hypercache_dist_followers_dropped_total",
            "Clients unsubscribed from invalidations for reading too slowly.",
        ).labels()

    def follow(self, ctx: Context[_Tell | _Gone], message: Followed) -> None:
        """Begin to send a client the changes of some partitions."""
        session = message.session
        changes = self._table.changes
        if changes is None:  # the first follower: the table begins to record its changes
            changes = KeyChanges[Ref[SendInvalidations]](self._table.partitions)
            self._table.report_changes_to(changes)
            self._timer.restart(ctx, PAUSE_S)
        changes.follow(session, message.partitions)
        if session not in self._watched:
            self._watched.add(session)
            ctx.watch(session, _Gone(session))

    def on_gone(self, message: _Gone) -> None:
        """Forget a client whose session has ended."""
        self._watched.discard(message.session)
        if self._table.changes is not None:
            self._table.changes.leave(message.session)

    def send_next(self, ctx: Context[_Tell | _Gone]) -> None:
        """Send some clients their invalidations, and plan the next turn."""
        changes = self._table.changes
        assert changes is not None, "the timer runs only while changes are recorded"
        follower_count = len(changes)
        if not follower_count:
            # Stop recording changes, and let the timer end.
            self._table.report_changes_to(None)
            self._unsent = iter(())
            return
        turn = list(islice(self._unsent, AT_ONCE))
        if not turn:  # all clients were served: go on with the changes collected meanwhile
            self._unsent = changes.take()
            turn = list(islice(self._unsent, AT_ONCE))
        for session, number, changed_keys in turn:
            if session.tell(SendInvalidations(Changed(number, changed_keys))):
                self._sent.value += 1
            else:  # its mailbox is full: the client is too slow
                changes.leave(session)
                session.tell_control(OVER)
                self._dropped.value += 1
        pause_s = max(PAUSE_S, PAUSE_FOR_EACH_S * len(turn)) if turn else IDLE_PAUSE_S
        self._timer.restart(ctx, pause_s)
