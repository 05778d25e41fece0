"""Switches all components in a single step whenever the ring keeper sends a new ring."""

from typing import Final

from actors import Context
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged, RingHeard
from cluster.services.replicator.destinations import PeerLinks
from cluster.services.replicator.digest_answers import DigestAnswers
from cluster.services.replicator.messaging.journal_exchange import JournalExchange
from cluster.services.replicator.messaging.readiness import Readiness
from cluster.services.replicator.replica_recovery import RecoveryTimer, ReplicaRecovery


class RingFollower:
    """Passes each new ring to the components that depend on it."""

    def __init__(
        self,
        coordinator: Coordinator,
        links: PeerLinks,
        digests: DigestAnswers,
        recovering: ReplicaRecovery,
        readiness: Readiness,
        journal: JournalExchange | None,
    ) -> None:
        self._coordinator: Final = coordinator
        self._links: Final = links
        self._digests: Final = digests
        self._recovering: Final = recovering
        self._readiness: Final = readiness
        self._journal: Final = journal
        self._founding: tuple[tuple[str, int], ...] = ()

    def enter(self, ctx: Context[RecoveryTimer], message: RingChanged) -> None:
        """Apply a new ring to the journal, frame headers, routes, digests and local replicas."""
        if self._journal is not None:
            self._journal.note_ring(message)
        self._founding = message.founding
        self._links.ring.use(message.view)
        self._coordinator.set_view(message.view)
        self._digests.set_view(message.view)
        self._recovering.enter_ring(
            ctx, message.view, dict(message.founding), confirmed=message.confirmed
        )
        if message.has_bootstrapped_again:
            self._recovering.release_stray_writes(ctx)
        self._readiness.check()

    def republish(self, message: Republish[RingHeard]) -> None:
        """Send the current ring to the ring keeper, which loses its state when it restarts."""
        view = self._coordinator.view
        if view is not None:
            node_id = self._coordinator.settings.node_id
            heard = RingHeard(node_id, list(view.as_wire()), list(self._founding))
            message.to.tell_control(heard)
