"""Sends invalidations to *followers*: clients with a near cache. See `core.storage.changes`.

Changes are batched, so that one message covers many. Followers are served a few at a time with
pauses in between. With more followers, changes accumulate for longer, which bounds the share of
time spent on invalidations. Without followers, no timer runs and no changes are recorded.

A slow follower does not delay the others. Once its session's mailbox is full, it gets a final
`OVER` message and is unsubscribed. A follower is forgotten when its connection closes.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from actors import Context, Ref
from cluster.core.messages.invalidations import Changed
from cluster.core.storage.changes import KeyChanges
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Registry
from cluster.services.messages.front_door import OVER, SendInvalidations
from cluster.services.messages.replicator import Followed
from cluster.services.replicator.internal_messages import FollowerGone, InvalidationsDue
from cluster.services.timer import Timer

FOLLOWERS_PER_SLICE: Final = 20
"""Followers served per slice. A slice takes about 3 ms under a heavy write load."""

PAUSE_S: Final = 0.01
"""Minimum pause between slices."""
PAUSE_PER_FOLLOWER_S: Final = 0.001
"""Pause for each invalidation sent in a slice. This is about seven times as long as it takes to
send an invalidation under a heavy write load."""
IDLE_PAUSE_S: Final = 0.05
"""Polling interval while there are no changes."""


class Followers:
    """Tracks followers, and sends them invalidations."""

    def __init__(self, table: RecordTable, registry: Registry) -> None:
        """Register the metrics. `table` records no changes until the first follower arrives."""
        self._table: Final = table
        self._timer: Final = Timer(InvalidationsDue())
        self._watched: Final[set[Ref[SendInvalidations]]] = set()
        """Open sessions that have followed partitions at some point."""
        self._unsent: Iterator[tuple[Ref[SendInvalidations], int, bytes]] = iter(())
        """Invalidations that have been collected but not yet sent."""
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

    def follow(self, ctx: Context[InvalidationsDue | FollowerGone], message: Followed) -> None:
        """Subscribe a client to the changes in the given partitions."""
        session = message.session
        changes = self._table.changes
        if changes is None:  # the first follower: start recording changes
            changes = KeyChanges[Ref[SendInvalidations]](self._table.partitions)
            self._table.report_changes_to(changes)
            self._timer.restart(ctx, PAUSE_S)
        changes.follow(session, message.partitions)
        if session not in self._watched:
            self._watched.add(session)
            ctx.watch(session, FollowerGone(session))

    def on_gone(self, message: FollowerGone) -> None:
        """Forget a client whose session has ended."""
        self._watched.discard(message.session)
        if self._table.changes is not None:
            self._table.changes.leave(message.session)

    def send_next(self, ctx: Context[InvalidationsDue | FollowerGone]) -> None:
        """Send one slice of invalidations, and schedule the next."""
        changes = self._table.changes
        assert changes is not None, "the timer runs only while changes are recorded"
        follower_count = len(changes)
        if not follower_count:
            # Stop recording changes, and do not restart the timer.
            self._table.report_changes_to(None)
            self._unsent = iter(())
            return
        turn = list(islice(self._unsent, FOLLOWERS_PER_SLICE))
        if not turn:
            # All collected invalidations have been sent, so collect the newer changes.
            self._unsent = changes.take()
            turn = list(islice(self._unsent, FOLLOWERS_PER_SLICE))
        for session, number, changed_keys in turn:
            if session.tell(SendInvalidations(Changed(number, changed_keys))):
                self._sent.value += 1
            else:  # the session's mailbox is full because the client reads too slowly
                changes.leave(session)
                session.tell_control(OVER)
                self._dropped.value += 1
        pause_s = max(PAUSE_S, PAUSE_PER_FOLLOWER_S * len(turn)) if turn else IDLE_PAUSE_S
        self._timer.restart(ctx, pause_s)
