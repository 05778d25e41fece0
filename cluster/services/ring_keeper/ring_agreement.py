"""Decides on the next ring: the part of the ring keeper that talks to other nodes about it.

A shell around `core.ring_keeper.ring_consensus`, `change_driver` and `ring_propagation`. It asks
for votes, votes itself, drives a ring change that is under way, and makes sure that every node
learns the current ring. Its messages go directly to the links, before other actors of this node
learn of a new ring. So a peer gets a ring that was decided here ahead of the first message that is
routed by it.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

import attrs

from actors import Context, Reply
from cluster.core.backoff import RetryDelays
from cluster.core.journal.turns import ChangesSaved
from cluster.core.ring.decisions import begin, cancel
from cluster.core.ring.messages import RingAccept, RingPrepare
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.ring.waiting import DISK_ADVICE
from cluster.core.ring_keeper.change_driver import ChangeDriver
from cluster.core.ring_keeper.ring_consensus import Ballot, RingConsensus
from cluster.core.ring_keeper.ring_propagation import RingPropagation
from cluster.core.values import CoreError, NodeId, quorum
from cluster.services.following import FollowedPeers
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerUp
from cluster.services.messages.ring_keeper import (
    CancelChange,
    ChangeAnswer,
    ChangeRing,
    TargetProgress,
    VoteCast,
    VoteHeard,
)
from cluster.services.node_context import NodeContext
from cluster.services.timer import Timer
from cluster.wire.client_messages import FrameHeader, RingRequest, RingState

DECIDE_S: Final = 10.0
"""How long to try to get a decision."""

ASK_AGAIN_S: Final = 0.5
"""Pause before resending to nodes that have not answered."""

READY_S: Final = 2.0
"""How long a ring that a majority has accepted waits for the other reachable members."""

PREEMPTED_FIRST_S: Final = 0.05
OUTDONE_MAX_S: Final = 1.0
"""Longest pauses before a new ballot, while another node has a higher one."""


@attrs.frozen
class AskAgain:
    """Time to resend unanswered messages, and to check whether the ring change can end."""


@attrs.frozen
class _PendingChange:
    """A requested decision whose requester waits for the answer."""

    reply: Reply[ChangeAnswer]
    wanted: RingSpec
    until: float


class RingAgreement:
    """The decisions of one node; see the module."""

    def __init__(
        self,
        node: NodeContext,
        register: RingConsensus,
        peers: FollowedPeers,
        adopt: Callable[[Context[Any], RingSpec, NodeId], None],
    ) -> None:
        """Start without a ring.

        Args:
            node: the node that decides.
            register: its votes. They outlive the actor, so that no promise is forgotten.
            peers: the reachable peers; the ring keeper keeps them up to date.
            adopt: called with a ring that was decided; has to call `enter`. The last argument is
                the id of this node if the ring begins a change that this node was asked for, or
                else empty.
        """
        self._disk_failure = ""
        self._unanswered: dict[NodeId, VoteHeard] = {}
        """By node: its last question, while the answer waits for the disk."""
        self._vote_cast: Any = None
        """The last `VoteCast`."""
        self._node: Final = node
        self.register: Final = register
        self._adopt: Final = adopt
        self.change_driver: Final = ChangeDriver(node.node_id, node.boot)
        self._propagation: Final = RingPropagation(node.node_id)
        self._links: Final = peers.up
        self._asked: Any = None
        """The last question that was sent to voters."""
        self._pending_change: _PendingChange | None = None
        self._wait_end: Final[list[Reply[None]]] = []
        self._pauses: RetryDelays | None = None
        self._pauses_for: Ballot = b""
        """The last ballot of this node that a higher one has preempted."""
        self._timer: Final = Timer(AskAgain())
        self._decided_at: float | None = None
        """When a majority had accepted the next ring; None: it has not yet."""

    # ------------------------------------------------------------------ the ring in force

    def enter(
        self, ctx: Context[AskAgain], ring: RingSpec, state: RingState | None, *, founded: bool
    ) -> None:
        """Work by this ring from now on.

        Args:
            ctx: context of the ring keeper.
            ring: the ring.
            state: the same ring as a message to all peers; None if another node has sent it.
            founded: whether this node took part in its bootstrap in this boot.
        """
        self._propagation.enter(ring)
        self._decided_at = None
        if ring.founded and state is not None:
            self._send(ring, self._links, state)
        self.register.enter(ring, founded=founded)
        if self._pauses is not None:
            self._pauses.reset()
        self._accept_change(ring)
        self._go_on(ctx)

    def heard(self, node: NodeId, epoch: int) -> None:
        """Note the epoch of the ring that a peer has."""
        self._propagation.note_epoch(node, epoch)
        self._let_end()

    def wait_end(self, reply: Reply[None]) -> None:
        """Answer once the current ring cannot be lost with this node."""
        self._wait_end.append(reply)
        self._let_end()

    def _let_end(self) -> None:
        if self._wait_end and self._propagation.may_end:
            for reply in self._wait_end:
                reply.send(None)
            self._wait_end.clear()

    # ------------------------------------------------------------------ peers

    def on_peer_up(self, ctx: Context[AskAgain], message: PeerUp, state: RingState | None) -> None:
        """Send the ring and open votes to a peer that has become reachable."""
        node = message.node_id
        self.change_driver.up(node, message.boot)
        self.register.note_boot(node, message.boot)
        ring = self.register.ring
        if ring is not None and ring.founded and state is not None:
            self._send(ring, [node], state)
        self._ask(only=node)
        self._go_on(ctx)

    def on_peer_down(self, ctx: Context[AskAgain], node: NodeId) -> None:
        """Stop waiting for a peer that is no longer reachable."""
        self._propagation.down(node)
        self.change_driver.down(node, ctx.now())

    def _send(self, ring: RingSpec, nodes: Iterable[NodeId], message: Any) -> None:
        """Send to those of these nodes that are reachable and support such messages."""
        header = FrameHeader(0, ring.epoch, ring.digest)
        for node in nodes:
            up = self._links.get(node)
            if up is not None and up.changes_ring:
                up.link.tell_control(Outgoing(header, [message], urgent=True))

    # ------------------------------------------------------------------ votes

    def on_vote(self, ctx: Context[AskAgain], message: VoteHeard) -> None:
        """Vote, or count a vote.

        Raises:
            CoreError: the message makes no sense.
        """
        register, said = self.register, message.message
        if isinstance(said, (RingPrepare, RingAccept)):
            answer = register.answer(message.sender, message.boot, said)
            if answer is not None and register.ring is not None:
                self._send(register.ring, [message.sender], answer)
            if register.is_saving:
                self._unanswered[message.sender] = message
        else:
            register.on_answer(message.sender, said)
        self._go_on(ctx)

    def save_vote(self, ctx: Context[AskAgain]) -> None:
        """Have the vote of this node saved, if it has changed."""
        if self._node.refs.journal is None:
            return
        row = self.register.vote_row()
        if row != self._vote_cast:
            self._vote_cast = row
            self._node.refs.replicator.tell_control(VoteCast(row), cause=ctx.message_id)

    def on_saved(self, ctx: Context[AskAgain], saved: ChangesSaved) -> None:
        """Answer the questions whose answers have waited for the disk."""
        self._disk_failure = saved.failure
        self.register.note_saved(saved.state.vote)
        waiting, self._unanswered = self._unanswered, {}
        for message in waiting.values():
            self.on_vote(ctx, message)
        self._go_on(ctx)

    def on_startup_wait_over(self, ctx: Context[AskAgain]) -> None:
        """Note that other nodes have had time to send a later ring."""
        self.register.end_startup_wait()
        self._go_on(ctx)

    def _go_on(self, ctx: Context[AskAgain]) -> None:
        """Continue the decision and the ring change as far as the known answers allow."""
        register = self.register
        for up in self._links.values():
            if not up.changes_ring and not register.has_read:
                register.note_old_release(up.node_id, up.boot)
        self.save_vote(ctx)
        decided = register.decided
        if decided is not None and self._are_ready(ctx):
            wish = self._pending_change
            is_own = wish is not None and wish.wanted.digest == decided.digest
            self._adopt(ctx, decided, self._node.node_id if is_own else "")
            return
        if register.question != self._asked:
            self._asked = register.question
            self._ask()
        self._look_again(ctx)

    def _are_ready(self, ctx: Context[AskAgain]) -> bool:
        """Whether every reachable member has accepted the ring, or was waited for long enough.

        A member that accepts it can work by it immediately. While only some owners do, requests
        wait.
        """
        if self._decided_at is None:
            self._decided_at = ctx.now()
        asked = {node for node, _ in self.register.questions()}
        return asked.isdisjoint(self._links) or ctx.now() >= self._decided_at + READY_S

    def _ask(self, only: NodeId = "") -> None:
        """Ask for votes. Joining nodes have no vote, but learn early which ring is proposed."""
        ring, proposal = self.register.ring, self.register.proposal
        if ring is None:
            return
        questions = self.register.questions()
        if proposal is not None and proposal.ring is not None and questions:
            voters = {each.id for each in ring.members}
            joining = [each.id for each in proposal.ring.everyone() if each.id not in voters]
            questions += [(node, questions[0][1]) for node in joining]
        for node, question in questions:
            if only in ("", node):
                self._send(ring, [node], question)

    def _look_again(self, ctx: Context[AskAgain]) -> None:
        """Set the timer while the node waits for anything; messages do not postpone it."""
        register = self.register
        ring, proposal = register.ring, register.proposal
        if proposal is not None and register.is_preempted and proposal.ballot != self._pauses_for:
            if self._pauses is None:
                self._pauses = RetryDelays(PREEMPTED_FIRST_S, OUTDONE_MAX_S, ctx.rng)
            self._pauses_for = proposal.ballot
            self._timer.set(ctx, ctx.now() + self._pauses.next_delay())
        elif self._timer.due is None and (
            register.question is not None
            or (ring is not None and ring.is_changing)
            or self._propagation.lacking(self._links)
        ):
            self._timer.set_after(ctx, ASK_AGAIN_S)

    def on_ask_again(self, ctx: Context[AskAgain]) -> None:
        """Resend unanswered messages, and end the ring change if it is time."""
        self._timer.fired()
        register = self.register
        if self._pending_change is not None and ctx.now() >= self._pending_change.until:
            unsaved = ", ".join(register.unsaved_members())
            register.abandon()
            why = f"fewer than a majority of the members have answered within {DECIDE_S:g} s"
            if unsaved:
                why += f", as {unsaved} could not save a vote: {DISK_ADVICE}"
            self._answer_change(f"{why}; it may still be decided")
        if register.is_preempted and register.decided is None:
            register.retry()
        if register.question == self._asked:
            self._ask()
        if register.ring is not None:
            self._send(register.ring, self._propagation.lacking(self._links), RingRequest())
        self._drive(ctx)

    def _drive(self, ctx: Context[AskAgain]) -> None:
        """Finish or cancel the ring change, if this node is its change driver and it is time."""
        register = self.register
        if register.confirmed and register.proposal is None:
            following = self.change_driver.next_ring(ctx.now())
            if following is not None:
                register.propose(following)
        self._go_on(ctx)

    # ------------------------------------------------------------------ wishes

    def on_progress(self, ctx: Context[AskAgain], message: TargetProgress) -> None:
        """Note how many partitions a target member still lacks."""
        self.change_driver.progress(message.epoch, message.node_id, message.boot, message.unsynced)
        self.change_driver.note_saving(message.node_id, ctx.now(), is_saving=message.waits_for_disk)
        if not message.unsynced:
            self._drive(ctx)

    def on_change_request(self, ctx: Context[AskAgain], message: ChangeRing | CancelChange) -> None:
        """Propose the requested ring, or answer why not."""
        ring = self.register.ring
        try:
            refused = self._refusal(ring, message)
            if refused or ring is None:
                wanted = None
            elif isinstance(message, CancelChange):
                wanted = cancel(ring)
            else:
                wanted = begin(ring, message.target, removed=message.removed, loss=message.loss)
        except CoreError as error:
            wanted, refused = None, str(error)
        if wanted is None:
            ctx.reply(ChangeAnswer(refused, 0 if ring is None else ring.epoch))
            return
        self._pending_change = _PendingChange(ctx.take_reply(), wanted, ctx.now() + DECIDE_S)
        self.register.propose(wanted)
        self._go_on(ctx)

    def _refusal(self, ring: RingSpec | None, message: ChangeRing | CancelChange) -> str:
        if ring is None:
            return "there is no ring yet"
        if not self.register.confirmed:
            return "this node has just been started and does not know the latest ring yet"
        if self._pending_change is not None:
            return "another change is being decided here"
        members = [member.id for member in ring.members]
        if isinstance(message, CancelChange) and message.epoch not in (0, ring.epoch):
            return f"the change of epoch {message.epoch} has ended"
        if isinstance(message, ChangeRing):
            if message.epoch != ring.epoch:
                return (
                    f"the plan is for epoch {message.epoch}, but the ring has epoch {ring.epoch}: "
                    "plan again"
                )
            if self._disk_failure:
                return (
                    f"the disk of {self._node.node_id} cannot take the change "
                    f"({self._disk_failure}): {DISK_ADVICE}, or ask another node"
                )
            if too_old := self._too_old(ring, message):
                return too_old
        there = [node for node in members if node in self._links or node == self._node.node_id]
        if len(there) < quorum(len(members)):
            return f"{len(there)} of {len(members)} members can be reached, which is no majority"
        return ""

    def _too_old(self, ring: RingSpec, change: ChangeRing) -> str:
        """Name the reachable nodes whose release cannot follow a change; empty if all can."""
        nodes = sorted({each.id for each in (*ring.members, *change.target)})
        peers = [self._links[node] for node in nodes if node in self._links]
        if earlier := [each.node_id for each in peers if not each.changes_ring]:
            return f"{', '.join(earlier)}: of a release in which rings do not change"
        earlier = [each.node_id for each in peers if not each.knows_void]
        if earlier and any(each.is_void for each in change.target):
            return f"{', '.join(earlier)}: of a release that waits for every owner; upgrade it"
        return ""

    def _accept_change(self, ring: RingSpec) -> None:
        wish = self._pending_change
        if wish is not None and ring.epoch >= wish.wanted.epoch:
            is_done = ring.digest == wish.wanted.digest
            self._answer_change("" if is_done else "another change was decided first: plan again")

    def _answer_change(self, refused: str) -> None:
        wish, self._pending_change = self._pending_change, None
        if wish is not None:
            ring = self.register.ring
            wish.reply.send(ChangeAnswer(refused, 0 if ring is None else ring.epoch))
