"""The replicator: owns the record table, coordinates client operations, serves replica operations.

A shell: it passes mail to `core.replicator.requests.coordinator` and `core.replicator.dispatch`,
and sends their output. All output of one drained batch of mail leaves together, as one `Outgoing`
per peer and one `Replies` per client session (`settled`).

All guarantees depend on the state of this actor, so if it crashes, the node exits: it is supervised
without restarts.
"""

from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Any, Final

from actors import Behaviour, Context, Reply
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.services.messages.front_door import BootProven
from cluster.services.messages.replicator import (
    BootsKnown,
    ClientBatch,
    PeerBatch,
    WaitIdle,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext
from cluster.services.replicator.copy_recovery import CopyRecovery
from cluster.services.replicator.digest_answers import DigestAnswers
from cluster.services.replicator.memory_watch import MemoryWatch
from cluster.services.replicator.messaging.client_frames import ClientFrames
from cluster.services.replicator.messaging.journal_exchange import JournalExchange
from cluster.services.replicator.messaging.outbox import ReplicatorOutbox
from cluster.services.replicator.messaging.timers import ReplicatorTimers


class _Phase(Enum):
    """How far a batch of mail has come. It moves down this list, and `settled` resets it."""

    IDLE = auto()
    """No message has come yet, so the cores still have the time of the batch before."""
    READING = auto()
    """The batch has served only direct reads, which leave nothing to do but to reply."""
    CHANGING = auto()
    """The batch may have changed something, so rounds, timers and reports may be due."""


def weigh(message: Any) -> int:
    """Return how many bytes a message holds while it waits for the replicator."""
    return message.size_bytes if isinstance(message, (ClientBatch, PeerBatch)) else 0


class Replicator(Behaviour[Any]):
    """Runs each batch of mail through the parts that `building` has made; see the module."""

    never_waits = True

    def __init__(
        self,
        node: NodeContext,
        coordinator: Coordinator,
        *,
        clients: ClientFrames,
        outbox: ReplicatorOutbox,
        timers: ReplicatorTimers,
        memory_watch: MemoryWatch,
        recovering: CopyRecovery,
        digests: DigestAnswers,
        journal: JournalExchange | None,
        handlers: Mapping[type, Callable[[Context[Any], Any], None]],
    ) -> None:
        """Take the parts that act in each batch, and the `handlers` of all parts by message."""
        self._node: Final = node
        self._coordinator: Final = coordinator
        self._context: Final = coordinator.context
        self._table: Final = coordinator.context.table
        self._clients: Final = clients
        self._outbox: Final = outbox
        self._timers: Final = timers
        self._memory_watch: Final = memory_watch
        self._recovering: Final = recovering
        self._digests: Final = digests
        self._journal: Final = journal
        self._handlers: Final[Mapping[type, Callable[[Context[Any], Any], None]]] = {
            **handlers,
            WaitIdle: self._on_wait_idle,
            BootProven: self._on_boot_proven,
        }
        self._phase = _Phase.IDLE
        self._boots_told = self._context.routes.known_boots.as_rows()
        """The boots of peers that the front door knows of."""
        self._idle_waiters: list[Reply[None]] = []
        """The callers that wait until every request is answered, for a clean shutdown."""

    async def started(self, ctx: Context[Any]) -> None:
        """Restore the state that the disk has, if there is one, and ask for the ring."""
        if self._journal is not None:
            self._restore(ctx, self._journal)
        self._node.actor("ring_keeper").tell_control(Republish(ctx.ref))

    def _restore(self, ctx: Context[Any], journal: JournalExchange) -> None:
        """Begin with the ring that this node used last.

        By comparing that with the ring that it gets, it finds out which of its copies belong there.
        """
        view = journal.last_ring()
        if view is not None:
            self.receive(ctx, RingChanged(view, (), confirmed=False))
            self._recovering.recovery.restored(is_whole=journal.was_found_whole)
            self.settled(ctx)
        journal.allow_turns()

    def receive(self, ctx: Context[Any], message: Any) -> None:
        """Pass a message to the part that handles it; the output leaves in `settled`."""
        if self._phase is _Phase.IDLE:
            # The clocks are read once for the whole batch.
            self._phase = _Phase.READING
            now = ctx.now()
            self._context.now = now
            self._context.wall_ms = self._node.environment.wall_ms(now)
        if type(message) is ClientBatch:
            self._clients.serve(ctx, message, self._before_change)
        else:
            self._before_change()
            self._handlers[type(message)](ctx, message)

    def _before_change(self) -> None:
        """Enter the phase CHANGING, with a memory limit that is up to date."""
        if self._phase is _Phase.CHANGING:
            return
        self._phase = _Phase.CHANGING
        if self._context.now >= self._memory_watch.look_at:
            self._memory_watch.look()

    def settled(self, ctx: Context[Any]) -> None:
        """Send all output of the last batch of mail, one item per receiver."""
        self._context.now = ctx.now()  # includes the time that the mail took
        reached = self._phase
        self._phase = _Phase.IDLE
        if reached is not _Phase.CHANGING:
            self._outbox.flush(ctx)
            return
        while self._coordinator.flush():
            self._outbox.flush(ctx)  # other nodes work on it while this one continues
        if self._idle_waiters:
            self._coordinator.send_background_work()
        self._outbox.flush(ctx)
        self._follow_changes(ctx)

    def _follow_changes(self, ctx: Context[Any]) -> None:
        """Tell other actors what a batch has changed, and plan the work that follows from it."""
        if self._recovering.recovery.announcer.has_news:
            self._recovering.settled(ctx)
        if self._journal is not None:
            self._journal.answer_question()
        # The rows stay the same object until a boot changes.
        if self._context.routes.known_boots.as_rows() is not self._boots_told:
            self._tell_new_boots()
        self._timers.arm(ctx)
        if not self._digests.watches and self._table.digests.has_news:
            self._digests.watch(ctx)
        if self._idle_waiters:
            self._reply_if_idle()

    def _on_boot_proven(self, _ctx: Context[Any], message: BootProven) -> None:
        """Note the boot of a peer that a handshake has proven."""
        self._context.routes.known_boots.note_proven(message.node_id, message.boot)

    def _tell_new_boots(self) -> None:
        """Send the front door the boots of peers that it has not been told of."""
        told = set(self._boots_told)
        rows = self._context.routes.known_boots.as_rows()
        news = tuple(row for row in rows if row not in told)
        self._boots_told = rows
        self._node.actor("front_door").tell_control(BootsKnown(news))

    def _on_wait_idle(self, ctx: Context[Any], _: WaitIdle) -> None:
        """Keep the caller waiting until a batch of mail leaves no request unanswered."""
        self._idle_waiters.append(ctx.take_reply())

    def _reply_if_idle(self) -> None:
        """Answer `WaitIdle` if no request is under way and no reply waits for the disk."""
        if self._coordinator.pending or self._outbox.waits_for_disk:
            return
        waiters = self._idle_waiters
        self._idle_waiters = []
        for waiter in waiters:
            waiter.send(None)
