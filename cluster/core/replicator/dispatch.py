"""The dispatcher, which connects a node's core components and routes peer frames to them.

The replicator and the explorer both use it, so the explorer tests the same checks, in the same
order, as a real node makes. The caller passes a frame's header to `hear`, and then each message to
`serve`, `serve_recovery` or `Coordinator.on_reply`.
"""

from typing import Final

from cluster.core.journal.ledger import JournalLedger
from cluster.core.messages.operations import ReplicaRead, ReplicaWrite
from cluster.core.messages.transfer import (
    RelayedRead,
    RelayedReply,
    TransferRead,
    TransferReply,
    WarmBits,
    WarmBitsHeard,
)
from cluster.core.owners.peer_journals import JournalClaim, JournalVerdict
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.common.output import NodeReply, NodeRequest
from cluster.core.replicator.recovery.recovery import Recovery
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.replicator.requests.direct import DirectOwner
from cluster.core.replicator.requests.paxos_replica import PaxosReplica
from cluster.core.replicator.requests.replica import TOMBSTONE_TTL_MS_DEFAULT, Replica
from cluster.core.types import BootId, NodeId

OTHER_RING_AGAIN_S: Final = 0.1
"""Minimum interval between reports of the same ring mismatch with a peer."""


class Dispatcher:
    """Holds the components that serve a node's peers and direct clients."""

    def __init__(
        self,
        coordinator: Coordinator,
        journal: JournalLedger | None = None,
        *,
        tombstone_ttl_ms: int = TOMBSTONE_TTL_MS_DEFAULT,
    ) -> None:
        settings = coordinator.settings
        time = coordinator.time
        clock = coordinator.clock
        routes = coordinator.routes
        replicas = coordinator.replicas
        counters = coordinator.counters
        self._time: Final = time
        self._clock: Final = clock
        self._routes: Final = routes
        self.coordinator: Final = coordinator
        self.voting: Final = VotingReplicas(settings.node_id, replicas.table.partitions)
        self.recovery: Final = Recovery(self.voting, coordinator, journal)
        self._announcer: Final = self.recovery.announcer
        self.replica: Final = Replica(
            settings,
            time,
            clock,
            routes,
            replicas,
            self.voting,
            tombstone_ttl_ms=tombstone_ttl_ms,
        )
        self.direct: Final = DirectOwner(
            settings, time, clock, routes, replicas, coordinator.output, counters, self.replica
        )
        self._registers: Final = PaxosReplica(
            settings, time, replicas, counters, coordinator.acceptor, self.replica
        )
        self._other_rings: Final[dict[NodeId, tuple[tuple[int, int], float]]] = {}
        """For each peer with a different ring, the (peer, local) ring digests that were last
        reported, and the earliest time to report them again.
        """

    def hear(self, sender: NodeId, boot: BootId, reading: int, same_ring: bool) -> bool:
        """Process the boot, clock reading and ring in a peer's frame header.

        Returns:
            Whether to handle the frame's messages. Those from a fenced node are ignored, because it
            may have writes that the other owners lost when they continued without it.
        """
        refused = self._clock.observe(reading, self._time.wall_ms)
        if refused is not None or self._clock.ahead:
            self._weigh_clock(sender, reading, is_refused=refused is not None)
        self.coordinator.learn_boot(sender, boot)
        if same_ring and sender in self._other_rings:
            del self._other_rings[sender]
            self.coordinator.ring_matches(sender)  # the peer will now accept refused messages
        return sender not in self._routes.fences

    def hear_relayed_read(self, read: RelayedRead, *, same_ring: bool) -> bool:
        """Check a page request that another node relayed. Return whether to handle it."""
        if not self._accept_journal(read.puller, read.boot, read):
            return False
        return self.hear(read.puller, read.boot, reading=0, same_ring=same_ring)

    def hear_relayed_reply(self, page: RelayedReply) -> bool:
        """Check a page that another node relayed. Return whether to handle it."""
        return self._accept_journal(page.source, page.reply.boot, page)

    def _accept_journal(
        self, origin: NodeId, boot: BootId, told: RelayedRead | RelayedReply
    ) -> bool:
        """Check a node's journal as a handshake would. A stale one could revive purged keys."""
        claim = JournalClaim.from_wire(dict(told.journal_ends), told.journal_position)
        known = self._routes.known_boots
        verdict = known.journals.judge(origin, boot, claim)
        is_current = verdict is JournalVerdict.CURRENT and boot >= known.latest(origin)
        if not is_current:
            self.recovery.counters.transfer_refused += 1
        return is_current

    def note_other_ring(self, sender: NodeId, digest: int, own_digest: int) -> bool:
        """Record that a peer has a different ring, and return whether to report it now.

        Reports are rate-limited, because each one causes a whole ring to be sent.
        """
        seen = (digest, own_digest)
        now = self._time.now
        if sender in self._other_rings:
            reported, again_at = self._other_rings[sender]
            if seen == reported and now < again_at:
                return False
        self._other_rings[sender] = seen, now + OTHER_RING_AGAIN_S
        return True

    def _weigh_clock(self, sender: NodeId, reading: int, *, is_refused: bool) -> None:
        """Record whether a peer's clock reading was refused. Non-members are ignored."""
        view = self.coordinator.view
        if view is not None and view.member(sender) is not None:
            # A node that is recovering replicas has no vote on clocks, so it is not counted.
            members = len(view.members) - bool(self.voting.recovering_bits)
            self._clock.note_refusal(sender, reading, members, is_refused=is_refused)

    def hear_client(self, reading: int) -> bool:
        """Observe a client's clock reading. Return False if the local clock may be wrong."""
        if not self.coordinator.is_clock_sure:
            return False
        self._clock.observe_client(reading, self._time.wall_ms)
        return True

    def serve(self, sender: NodeId, message: NodeRequest, *, same_ring: bool) -> NodeReply | None:
        """Answer a coordinator's request, or return None; see `Replica` and `PaxosReplica`."""
        self._time.asked_at = self._time.now
        answer: NodeReply | None
        if isinstance(message, ReplicaWrite):
            answer = self.replica.write(message, same_ring=same_ring, sender=sender)
        elif isinstance(message, ReplicaRead):
            answer = self.replica.read(message, same_ring=same_ring)
        else:
            answer = self._registers.serve(message, same_ring=same_ring)
        if answer is not None and sender not in self._announcer.informed:
            answer.boots = self._announcer.unheard_boots(sender)
        return answer

    def serve_recovery(
        self,
        sender: NodeId,
        boot: BootId,
        message: TransferRead | WarmBits | WarmBitsHeard,
        *,
        same_ring: bool,
    ) -> list[TransferReply | WarmBitsHeard]:
        """Handle a peer's recovery message, and return the replies."""
        recovery = self.recovery
        if isinstance(message, TransferRead):
            if recovery.giver.is_in_transit(message):
                return []
            return [recovery.giver.answer(message, same_ring=same_ring)]
        if isinstance(message, WarmBitsHeard):
            self._announcer.on_heard(sender, boot, message)
            return []
        if same_ring:
            recovery.accept_writes(sender)
        return [*recovery.on_bits(sender, boot, message)]

    def merge_page(self, sender: NodeId, page: TransferReply, epoch: int) -> str:
        """Merge a page pulled at `epoch`. Return why it was rejected, or an empty string."""
        if self.recovery.has_trimmed_replicas:  # their watermarks would evict pulled records
            return (
                "the journal of this node does not fit into its --memory-max, and it has yet to "
                "hear how much memory the other owners have"
            )
        reason = self.recovery.receiver.merge(sender, page, epoch)
        if not reason:
            self.recovery.accept_writes(sender)
        return reason

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Record that a peer is reachable with the given boot."""
        self.coordinator.peer_up(node, boot)
        self._announcer.peer_up(node, boot)
        self.recovery.compare_sizes()

    def peer_down(self, node: NodeId) -> None:
        """Record that a peer has become unreachable."""
        self._other_rings.pop(node, None)
        self._announcer.peer_down(node)
        self.coordinator.peer_down(node)
        self.recovery.compare_sizes()
