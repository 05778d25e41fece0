"""Decides on the next ring: the part of the ring keeper that talks to other nodes about it.

A shell around `core.ring_keeper.ring_consensus`, `change_driver` and `ring_propagation`. It asks
for votes, votes itself, drives a ring change that is under way, and makes sure that every node
learns the current ring. Its messages go directly to the links, before other actors of this node
learn of a new ring. So a peer gets a ring that was decided here ahead of the first message that is
routed by it.

The members decide on each next ring by Paxos; `register` has this node's side of that. A *question*
is a prepare or an accept. A restarted node first *reads* the votes of other members, to restore the
vote that it has forgotten. It is *confirmed* once it knows that no earlier boot used a later ring.
The *change driver* is the one node that proposes to finish or cancel a ring change.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final, TypeAlias

import attrs

from actors import Context, Reply
from cluster.core.backoff import RetryDelays
from cluster.core.journal.flushes import ChangesSaved
from cluster.core.ring.decisions import begin, cancel, reinstate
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
    ReturnToRing,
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
PREEMPTED_MAX_S: Final = 1.0
"""Longest pauses before a new ballot, while another node has a higher one."""


_Wish: TypeAlias = ChangeRing | CancelChange | ReturnToRing


@attrs.frozen
class AskAgain:
    """Time to resend unanswered messages, and to check whether the ring change can end."""


@attrs.frozen
class _PendingChange:
    """A requested decision whose requester waits for the answer."""

    reply: Reply[ChangeAnswer]
    wanted: RingSpec
    until: float


def _was_decided(ring: RingSpec) -> bool:
    """Whether a ring comes from a decision; a bootstrapped one need not be spread."""
    return bool(ring.founded)


class RingAgreement:
    """The decisions of one node; see the module."""

    def __init__(
        self,
        node: NodeContext,
        register: RingConsensus,
        peers: FollowedPeers,
        adopt: Callable[[Context[Any], RingSpec], None],
    ) -> None:
        """Start without a ring.

        Args:
            node: the node that decides.
            register: its votes. They outlive the actor, so that no promise is forgotten.
            peers: the reachable peers; the ring keeper keeps them up to date.
            adopt: called with a ring that was decided; has to call `enter`.
        """
        self._disk_failure = ""
        """Why the journal could not save, by its last report; empty: it could."""
        self._unanswered: dict[NodeId, VoteHeard] = {}
        """By node: its last question, while the answer waits for the disk."""
        self._vote_cast: Any = None
        """The last `VoteCast`."""
        self._node: Final = node
        self.register: Final = register
        self._adopt: Final = adopt
        self.change_driver: Final = ChangeDriver(node.node_id, node.boot)
        self._propagation: Final = RingPropagation(node.node_id)
        self._peers: Final = peers
        self._links: Final = peers.up
        self._asked: Any = None
        """The last question that was sent to voters."""
        self._pending_change: _PendingChange | None = None
        self._end_waiters: Final[list[Reply[None]]] = []
        self._pauses: RetryDelays | None = None
        self._preempted_ballot: Ballot = b""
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
        if _was_decided(ring) and state is not None:
            self._send(ring, self._links, state)
        self.register.enter(ring, founded=founded)
        if self._pauses is not None:
            self._pauses.reset()
        self._answer_if_decided(ring)
        self._go_on(ctx)

    def heard(self, node: NodeId, epoch: int) -> None:
        """Note the epoch of the ring that a peer has."""
        self._propagation.note_epoch(node, epoch)
        self._answer_if_may_end()

    def wait_end(self, reply: Reply[None]) -> None:
        """Answer once the current ring cannot be lost with this node."""
        self._end_waiters.append(reply)
        self._answer_if_may_end()

    def _answer_if_may_end(self) -> None:
        if self._end_waiters and self._propagation.may_end:
            for reply in self._end_waiters:
                reply.send(None)
            self._end_waiters.clear()

    # ------------------------------------------------------------------ peers

    def on_peer_up(self, ctx: Context[AskAgain], message: PeerUp, state: RingState | None) -> None:
        """Send the ring and open votes to a peer that has become reachable."""
        node = message.node_id
        self.change_driver.up(node, message.boot)
        self.register.note_boot(node, message.boot)
        ring = self.register.ring
        if ring is not None and _was_decided(ring) and state is not None:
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
                self._peers.send(node, Outgoing(header, [message], urgent=True))

    # ------------------------------------------------------------------ votes

    def on_vote(self, ctx: Context[AskAgain], message: VoteHeard) -> None:
        """Vote, or count a vote.

        Raises:
            CoreError: the message makes no sense.
        """
        register = self.register
        said = message.message
        if isinstance(said, (RingPrepare, RingAccept)):
            answer = register.answer(message.sender, message.boot, said)
            if answer is not None and register.ring is not None:
                self._send(register.ring, [message.sender], answer)
            if register.is_saving:
                self._unanswered[message.sender] = message  # `on_saved` answers it again
        else:
            register.on_answer(message.sender, said)
        self._go_on(ctx)

    def save_vote(self) -> None:
        """Have the vote of this node saved, if it has changed."""
        if self._node.refs.journal is None:
            return
        row = self.register.vote_row()
        if row != self._vote_cast:
            self._vote_cast = row
            self._node.refs.replicator.tell_control(VoteCast(row))

    def on_saved(self, ctx: Context[AskAgain], saved: ChangesSaved) -> None:
        """Answer the questions whose answers have waited for the disk."""
        self._disk_failure = saved.failure
        self.register.note_saved(saved.state.vote)
        waiting = self._unanswered
        self._unanswered = {}
        for message in waiting.values():
            self.on_vote(ctx, message)
        self._go_on(ctx)

    def on_startup_wait_over(self, ctx: Context[AskAgain]) -> None:
        """Note that other nodes have had time to send a later ring."""
        self.register.end_startup_wait()
        self._go_on(ctx)

    def _go_on(self, ctx: Context[AskAgain]) -> None:
        """Adopt the next ring if it is decided; else send the next question, if there is one."""
        register = self.register
        self._count_old_releases()
        self.save_vote()
        decided = register.decided
        if decided is not None and self._may_adopt_decided(ctx):
            self._adopt(ctx, decided)
            return
        if register.question != self._asked:
            self._asked = register.question
            self._ask()
        self._set_timer(ctx)

    def _count_old_releases(self) -> None:
        """While this node reads votes, count an empty one for each peer that cannot be asked.

        Such a peer runs a release in which rings do not change, so it has accepted no other ring.
        """
        for peer in self._links.values():
            if not peer.changes_ring and not self.register.has_read:
                self.register.note_old_release(peer.node_id, peer.boot)

    def _may_adopt_decided(self, ctx: Context[AskAgain]) -> bool:
        """Whether every reachable member has accepted the ring, or was waited for long enough.

        The first call for a ring begins that wait. A member that accepts the ring can work by it
        immediately. While only some owners do, requests wait.
        """
        if self._decided_at is None:
            self._decided_at = ctx.now()
        unanswered = {node for node, _ in self.register.questions()}
        return unanswered.isdisjoint(self._links) or ctx.now() >= self._decided_at + READY_S

    def _ask(self, only: NodeId = "") -> None:
        """Send the open question to all nodes that have not answered it, or to `only` of them.

        An accept also goes to joining nodes. They have no vote, but learn the proposed ring early.
        """
        ring = self.register.ring
        if ring is None:
            return
        proposal = self.register.proposal
        questions = self.register.questions()
        if proposal is not None and proposal.ring is not None and questions:
            _, accept = questions[0]  # all members get the same question
            voters = {each.id for each in ring.members}
            joining = [each.id for each in proposal.ring.everyone() if each.id not in voters]
            questions += [(node, accept) for node in joining]
        for node, question in questions:
            if not only or node == only:
                self._send(ring, [node], question)

    def _set_timer(self, ctx: Context[AskAgain]) -> None:
        """Plan `on_ask_again` while the node waits for anything; messages do not postpone it.

        After each preempted ballot the pause is random, so that two proposers get out of step.
        """
        proposal = self.register.proposal
        is_preempted = self.register.is_preempted
        if proposal is not None and is_preempted and proposal.ballot != self._preempted_ballot:
            if self._pauses is None:
                self._pauses = RetryDelays(PREEMPTED_FIRST_S, PREEMPTED_MAX_S, ctx.rng)
            self._preempted_ballot = proposal.ballot
            self._timer.set(ctx, ctx.now() + self._pauses.next_delay())
        elif self._timer.due is None and self._is_waiting():
            self._timer.set_after(ctx, ASK_AGAIN_S)

    def _is_waiting(self) -> bool:
        """Whether a question is open, the ring is changing, or a peer has not reported the ring."""
        ring = self.register.ring
        return (
            self.register.question is not None
            or (ring is not None and ring.is_changing)
            or bool(self._propagation.lacking(self._links))
        )

    def on_ask_again(self, ctx: Context[AskAgain]) -> None:
        """Resend unanswered messages, and end the ring change if it is time."""
        self._timer.fired()
        register = self.register
        if self._pending_change is not None and ctx.now() >= self._pending_change.until:
            self._give_up_change()
        if register.is_preempted and register.decided is None:
            register.retry()
        if register.question == self._asked:  # a new question is sent by `_go_on`, below
            self._ask()
        if register.ring is not None:
            # Peers that have not reported the current ring are asked which one they have.
            self._send(register.ring, self._propagation.lacking(self._links), RingRequest())
        self._drive(ctx)

    def _give_up_change(self) -> None:
        """Stop proposing the requested ring, and tell its requester that the time is over."""
        unsaved = ", ".join(self.register.unsaved_members())
        self.register.abandon()
        why = f"fewer than a majority of the members have answered within {DECIDE_S:g} s"
        if unsaved:
            why += f", as {unsaved} could not save a vote: {DISK_ADVICE}"
        self._answer_change(refused=f"{why}; it may still be decided")

    def _drive(self, ctx: Context[AskAgain]) -> None:
        """Finish or cancel the ring change, if this node is its change driver and it is time."""
        register = self.register
        if register.confirmed and register.proposal is None:
            following = self.change_driver.next_ring(ctx.now())
            if following is not None:
                register.propose(following)
        self._go_on(ctx)

    # ------------------------------------------------------------------ requested changes

    def on_progress(self, ctx: Context[AskAgain], message: TargetProgress) -> None:
        """Note how many partitions a target member still lacks."""
        self.change_driver.progress(message.epoch, message.node_id, message.boot, message.unsynced)
        self.change_driver.note_saving(message.node_id, ctx.now(), is_saving=message.waits_for_disk)
        if not message.unsynced:
            self._drive(ctx)

    def on_change_request(self, ctx: Context[AskAgain], message: _Wish) -> None:
        """Propose the requested ring, or answer why not."""
        ring = self.register.ring
        try:
            refused = self._refusal(ring, message)
            if refused or ring is None:
                wanted = None
            elif isinstance(message, CancelChange):
                wanted = cancel(ring)
            elif isinstance(message, ReturnToRing):
                wanted = reinstate(ring, self._node.node_id, self._node.environment.wall_ms())
            else:
                wanted = begin(ring, message.target, removed=message.removed, loss=message.loss)
        except CoreError as error:
            wanted = None
            refused = str(error)
        if wanted is None:
            ctx.answer(message, ChangeAnswer(refused, 0 if ring is None else ring.epoch))
            return
        self._pending_change = _PendingChange(
            ctx.answer_later(message), wanted, ctx.now() + DECIDE_S
        )
        self.register.propose(wanted)
        self._go_on(ctx)

    def _refusal(self, ring: RingSpec | None, message: _Wish) -> str:
        """Return why this node cannot propose the requested ring now; empty if it can."""
        if ring is None:
            return "there is no ring yet"
        if not self.register.confirmed:
            return "this node has just been started and does not know the latest ring yet"
        if self._pending_change is not None:
            return "another change is being decided here"
        # A cancel with epoch 0 is for whichever change is under way.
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
        members = [member.id for member in ring.members]
        reached = [node for node in members if node in self._links or node == self._node.node_id]
        if len(reached) < quorum(len(members)):
            return f"{len(reached)} of {len(members)} members can be reached, which is no majority"
        return ""

    def _too_old(self, ring: RingSpec, change: ChangeRing) -> str:
        """Name the reachable nodes whose release cannot follow a change; empty if all can."""
        nodes = sorted({each.id for each in (*ring.members, *change.target)})
        peers = [self._links[node] for node in nodes if node in self._links]
        if earlier := [each.node_id for each in peers if not each.changes_ring]:
            return f"{', '.join(earlier)}: of a release in which rings do not change"
        # A void member has been away for so long that the others go on without its copies.
        earlier = [each.node_id for each in peers if not each.knows_void]
        if earlier and any(each.is_void for each in change.target):
            return f"{', '.join(earlier)}: of a release that waits for every owner; upgrade it"
        return ""

    def _answer_if_decided(self, ring: RingSpec) -> None:
        """Tell the requester of a change the outcome, once a ring of its epoch is decided."""
        change = self._pending_change
        if change is None or ring.epoch < change.wanted.epoch:
            return
        if ring.digest == change.wanted.digest:
            self._answer_change(refused="")
        else:
            self._answer_change(refused="another change was decided first: plan again")

    def _answer_change(self, *, refused: str) -> None:
        """Answer the requester of the pending change; an empty `refused` means success."""
        change = self._pending_change
        self._pending_change = None
        if change is not None:
            ring = self.register.ring
            change.reply.send(ChangeAnswer(refused, 0 if ring is None else ring.epoch))
