"""The ring keeper: owns the ring state and publishes immutable views of it.

This actor wraps `core.ring_keeper.ring_machine`, which contains the logic and defines the terms.
The actor passes in member introductions, frame headers that identify a different ring, and the
rings and votes of peers. It logs each new ring and publishes it to its subscribers.
"""

from typing import Any, Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Ref, Reply
from cluster.core.evidence import Evidence, Reason
from cluster.core.journal.flushes import ChangesSaved
from cluster.core.ring.plan import change_text
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.ring.waiting import void_text
from cluster.core.ring_keeper.effects import (
    AnswerChange,
    PlaceRing,
    PublishRing,
    ReleaseStrayWrites,
    ReportConflict,
    ReportInvalid,
    ReportRing,
    RingEffect,
    RingNews,
    RingQuery,
    SaveVote,
    SendToPeer,
)
from cluster.core.ring_keeper.founding import NO_FOUNDERS
from cluster.core.ring_keeper.ring_agreement import PeerVote
from cluster.core.ring_keeper.ring_machine import RingMachine
from cluster.core.types import CoreError
from cluster.services.background_work import run_in_slices
from cluster.services.decisions import StoryEntry
from cluster.services.inboxes import ToRingKeeper
from cluster.services.messages.describe import Describe
from cluster.services.messages.front_door import Bound
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import (
    CancelChange,
    ChangeAnswer,
    ChangeRing,
    FrameObserved,
    GetRing,
    MemberMet,
    ReturnToRing,
    RingAsked,
    RingChanged,
    RingHeard,
    RingStatus,
    TargetProgress,
    VoteCast,
    VoteHeard,
    WaitRingHeard,
)
from cluster.services.node_context import NodeContext
from cluster.services.ring_keeper.idle_warning import IdleWarning
from cluster.services.ring_keeper.metrics import RingKeeperMetrics
from cluster.services.subscriptions import FollowedPeers, header_of
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision
from cluster.wire.client_messages import RingRequest, RingState

WAITING_S: Final = 10.0
"""Interval between warnings while the node has no ring or is not confirmed."""


@attrs.frozen
class _StartupWaitOver:
    """Other nodes have had time to send their ring."""


@attrs.frozen
class AskAgain:
    """Time to resend unanswered messages, and to check whether the ring change can end."""


@attrs.frozen
class _Placed:
    """The owners of the ring with this digest have been computed."""

    digest: int


@attrs.frozen
class _StillWaiting:
    """Time to log which nodes this node still waits for, if any."""


RingKeeperMessage: TypeAlias = ToRingKeeper | AskAgain | _Placed | _StartupWaitOver | _StillWaiting
_Context: TypeAlias = Context[RingKeeperMessage]


class RingKeeper(Behaviour[RingKeeperMessage]):
    """The actor that owns the ring and publishes views of it."""

    def __init__(self, node: NodeContext, core: RingMachine, idle_warning: IdleWarning) -> None:
        self._node: Final = node
        self._core: Final = core
        self._tracker: Final = core.tracker
        self._agreement: Final = core.agreement
        self._expected: Final = core.plan.founders
        self._idle_warning: Final = idle_warning
        self._metrics: Final = RingKeeperMetrics(
            node.registry,
            epoch=lambda: core.tracker.epoch,
            member_count=self._member_count,
            is_confirmed=lambda: core.consensus.confirmed,
            void_count=lambda: len(self._void),
        )
        self._address = ""
        """The address at which peers reach this node; empty until its port is bound."""
        self._peers: Final = FollowedPeers(node.trace)
        self._waiting_timer: Final = Timer(_StillWaiting())
        self._startup_timer: Final = Timer(_StartupWaitOver())
        self._timer: Final = Timer(AskAgain())
        self._last_read: tuple[Any, RingSpec] | None = None
        """The last ring received, in wire and parsed form. It is cached because connecting peers
        usually send the same ring."""
        self._void = frozenset[str]()
        """The void members of the last ring that was logged."""
        self._confirmed = False
        """The last published value of `confirmed`."""
        self._change_reply: Reply[ChangeAnswer] | None = None
        self._exit_waiters: Final[list[Reply[None]]] = []

    async def started(self, ctx: _Context) -> None:
        """Ask other actors to republish the node's address, ring, peers and saved state."""
        self._request_state(ctx)

    def receive(self, ctx: _Context, message: RingKeeperMessage) -> None:
        """Pass a message to the core, and perform the actions that the core requests."""
        core = self._core
        match message:
            case Bound():
                self._on_bound(ctx, message.address)
            case PeerUp():
                self._on_peer_up(message)
            case PeerDown() | PeersReset():
                for node in self._peers.remove(message):
                    core.on_peer_down(node)
            case Republish():
                self._republish(message.to)
            case GetRing():
                ctx.answer(message, self._status(ctx))
            case ChangeRing() | CancelChange() | ReturnToRing():
                self._on_request(ctx, message)
            case Describe():
                ctx.answer(message, core.describe())
            case WaitRingHeard():
                self._exit_waiters.append(ctx.answer_later(message))
            case AskAgain():
                self._timer.fired()
                self._agreement.tick()
            case _ if not core.is_started:
                # The address is not known yet, so drop this. `_on_bound` requests the state again.
                pass
            case MemberMet():
                self._on_met(message)
            case FrameObserved():
                core.on_frame(message.sender, message.epoch, message.digest)
            case RingHeard():
                self._on_ring(message)
            case RingAsked():
                core.tell_ring(message.sender)
            case VoteHeard():
                core.on_vote(PeerVote(message.sender, message.boot, message.message))
            case TargetProgress():
                self._on_progress(message)
            case ChangesSaved():
                self._agreement.on_saved(message.state.vote, message.failure)
            case _Placed():
                core.on_placed(message.digest)
            case _StartupWaitOver():
                core.end_startup_wait()
            case _StillWaiting():
                self._log_waiting(ctx)
            case _:
                assert_never(message)
        self._carry_out_effects(ctx)

    def settled(self, ctx: _Context) -> None:  # noqa: ARG002 - the signature of `Behaviour`
        """Republish the ring if `confirmed` has changed, and answer `WaitRingHeard`."""
        if self._tracker.view is not None and self._core.consensus.confirmed != self._confirmed:
            self._publish(self._core.publication())
        while self._exit_waiters and self._agreement.propagation.may_end:
            self._exit_waiters.pop().send(None)

    # ------------------------------------------------------------------ startup

    def _request_state(self, ctx: _Context) -> None:
        refs = self._node.refs
        refs.front_door.tell_control(Republish(ctx.ref))
        refs.replicator.tell_control(Republish(ctx.ref))
        self._peers.subscribe(ctx, self._node)
        if refs.journal is not None:
            refs.journal.tell_control(Republish(ctx.ref))

    def _on_bound(self, ctx: _Context, address: str) -> None:
        """Start the core when the node's address first becomes known."""
        if self._core.is_started:
            return
        self._address = address
        self._core.start(address)
        self._carry_out_effects(ctx)
        self._waiting_timer.restart(ctx, WAITING_S)
        self._startup_timer.restart(ctx, self._core.plan.wait_s)
        # `receive` has dropped all messages about rings and members so far, so ask again.
        self._request_state(ctx)

    def _log_waiting(self, ctx: _Context) -> None:
        """Log why the node still has no ring or is not confirmed.

        Without a ring, the warning lists the nodes met so far, as the missing founders are unknown.
        """
        consensus, tracker = self._core.consensus, self._tracker
        if consensus.confirmed:
            return
        if tracker.view is not None:
            silent = ", ".join(node for node, _ in consensus.questions())
            text = (
                f"the ring of epoch {tracker.epoch} may not be the latest: this node recovers "
                f"its replicas once it reaches {silent}"
            )
            self._node.log("warning", text)
        elif self._expected:
            known = ", ".join(tracker.known)
            text = (
                f"no ring yet: of {self._expected} bootstrap nodes (--bootstrap-expect) it knows "
                f"{known}"
            )
            self._node.log("warning", text)
        if tracker.obstacle:
            self._node.log("warning", tracker.obstacle)
        self._waiting_timer.restart(ctx, WAITING_S)

    # ------------------------------------------------------------------ requests

    def _republish(self, to: Ref[RingChanged]) -> None:
        if self._tracker.view is not None:
            to.tell_control(_ring_changed(self._core.publication()))

    def _status(self, ctx: _Context) -> RingStatus:
        conflict = next(iter(self._core.conflicts.values()), "")
        change_driver = self._agreement.change_driver
        return RingStatus(
            view=self._tracker.view,
            expected=self._expected,
            known=self._tracker.met,
            conflict=conflict,
            yields=self._tracker.yields,
            confirmed=self._core.is_started and self._core.consensus.confirmed,
            unsynced=change_driver.unsynced(),
            driver=change_driver.driver(ctx.now()),
            waits_for=change_driver.waits_for(),
            obstacle=self._core.why_no_ring(),
            waits_for_disks=change_driver.waits_for_disks(ctx.now()),
            stalled_s=change_driver.stalled_s(ctx.now()),
            waits_for_rows=change_driver.waits_for_rows(),
            ended=change_driver.ended,
        )

    def _on_request(self, ctx: _Context, request: ChangeRing | CancelChange | ReturnToRing) -> None:
        """Propose the requested change, or reply with the reason for refusing it."""
        agreement = self._agreement
        try:
            match request:
                case ChangeRing():
                    agreement.request_change(
                        request.epoch, request.target, removed=request.removed, loss=request.loss
                    )
                case CancelChange():
                    agreement.request_cancel(request.epoch, request.reason)
                case ReturnToRing():
                    agreement.request_return(self._node.environment.wall_ms())
                case _:
                    assert_never(request)
        except CoreError as refusal:
            ctx.answer(request, ChangeAnswer(str(refusal), agreement.epoch))
        else:
            self._change_reply = ctx.answer_later(request)

    # ------------------------------------------------------------------ peer messages

    def _on_peer_up(self, up: PeerUp) -> None:
        self._peers.add(up)
        self._core.on_peer_up(up.node_id, up.boot)

    def _on_progress(self, said: TargetProgress) -> None:
        self._agreement.on_progress(
            said.epoch,
            said.node_id,
            said.boot,
            said.unsynced,
            waits_for_disk=said.waits_for_disk,
            recovering=said.recovering,
            awaits_rows=said.awaits_rows,
        )

    def _on_ring(self, message: RingHeard) -> None:
        """Handle a ring from a peer, or from the local replicator after this actor has crashed."""
        try:
            ring = self._read_ring(message.view)
        except CoreError as error:
            self._refuse(f"{message.sender} sent an invalid ring: {error}")
            return
        news = RingNews(ring, message.founding, message.driver, message.skipped_epoch)
        self._core.on_news(message.sender, news)

    def _read_ring(self, wire: list[Any]) -> RingSpec:
        """Parse a ring, reusing the last result if the input is the same.

        Raises:
            CoreError: the ring is invalid.
        """
        if self._last_read is not None:
            last_wire, last_ring = self._last_read
            if last_wire == wire:
                return last_ring
        ring = RingSpec.from_wire(wire)
        self._last_read = wire, ring
        return ring

    def _refuse(self, text: str) -> None:
        self._metrics.refused.value += 1
        self._node.log("warning", text)

    def _on_met(self, message: MemberMet) -> None:
        """Validate a member's introduction and pass it to the core, which may bootstrap a ring."""
        entry = message.entry
        try:
            member = RingMember(entry.id, entry.address, entry.weight, entry.zone)
        except CoreError as error:
            self._refuse(f"a member sent an invalid description of itself: {error}")
            return
        self._core.on_met(
            member,
            entry.boot,
            epoch=message.epoch,
            digest=message.digest,
            known_there=message.known_there,
            known_here=message.known_here,
        )

    # ------------------------------------------------------------------ effects

    def _carry_out_effects(self, ctx: _Context) -> None:
        for effect in self._core.take_effects():
            self._carry_out(ctx, effect)
        self._timer.set(ctx, self._agreement.wake_at)

    def _carry_out(self, ctx: _Context, effect: RingEffect) -> None:
        refs = self._node.refs
        match effect:
            case SendToPeer():
                self._send(effect)
            case SaveVote():
                refs.replicator.tell_control(VoteCast(effect.row))
            case PlaceRing():
                ctx.start_task(self._place, ctx, effect.ring)
            case PublishRing():
                self._publish(effect)
            case ReleaseStrayWrites():
                refs.replicator.tell_control(_ring_changed(effect.ring))
            case AnswerChange():
                assert self._change_reply is not None, "the core has taken a request"
                self._change_reply.send(ChangeAnswer(effect.refused, effect.epoch))
            case ReportRing():
                self._report_ring(ctx, effect.view, effect.why)
            case ReportConflict():
                self._report_conflict(ctx, effect)
            case ReportInvalid():
                self._refuse(effect.text)
            case _:
                assert_never(effect)

    def _send(self, send: SendToPeer) -> None:
        said = send.message
        message = _for_wire(said) if isinstance(said, RingNews | RingQuery) else said
        self._peers.send(send.node, Outgoing(header_of(send.ring), [message], urgent=True))

    async def _place(self, ctx: _Context, ring: RingSpec) -> None:
        """Compute a ring's owners in slices, so that they are cached when the ring is adopted."""
        await run_in_slices(RingView.making(ring))
        ctx.ref.tell_control(_Placed(ring.digest))

    def _publish(self, ring: PublishRing) -> None:
        changed = _ring_changed(ring)
        self._confirmed = changed.confirmed
        self._idle_warning.follow(ring.view, self._address, is_confirmed=changed.confirmed)
        self._node.ring_changes.publish(changed)

    # ------------------------------------------------------------------ logs and traces

    def _report_conflict(self, ctx: _Context, conflict: ReportConflict) -> None:
        self._metrics.conflicts.value += 1
        if conflict.is_new:
            peer = conflict.node
            why = Reason.FAILED.given(message=conflict.text)
            decision = StoryEntry(Decision.RING_CONFLICT, [peer], why=why)
            self._node.announce(ctx, "error", conflict.text, decision, kind="ring", peer=peer)

    def _member_count(self) -> int:
        view = self._tracker.view
        return 0 if view is None else len(view.members)

    def _report_ring(self, ctx: _Context, view: RingView, why: Evidence) -> None:
        text = self._describe(view)
        decisions = (attrs.evolve(each, why=why) for each in _decisions_of(view))
        self._node.announce(ctx, "info", text, *decisions, kind="ring", subject="")
        self._report_void(ctx, view)
        # Only founders warn, because a node that joins later may expect a larger cluster.
        if self._tracker.is_founder:
            self._warn_of_size_mismatch(view)

    def _describe(self, view: RingView) -> str:
        members = ", ".join(member.id for member in view.members)
        text = f"ring of epoch {view.epoch}, digest {view.digest:016x}: {members}"
        if view.is_changing:
            text += f"; changing to {', '.join(member.id for member in view.target)}"
        if view.is_changing and view.placeholders:
            text += f" ({change_text(view)})"
        if view.void:
            text += f"; void: {', '.join(sorted(view.void))}"
        if view.member(self._node.node_id) is None:
            text += "; this node coordinates and owns nothing"
        return text

    def _warn_of_size_mismatch(self, view: RingView) -> None:
        """Warn if the size of a bootstrapped ring differs from `--bootstrap-expect`."""
        is_bootstrapped = not view.founded  # `founded` is set only on rings after the first
        if is_bootstrapped and self._expected not in (NO_FOUNDERS, len(view.members)):
            self._node.log(
                "warning",
                f"--bootstrap-expect is {self._expected} here, and the ring has "
                f"{len(view.members)} members: start all bootstrap nodes with the same number",
            )

    def _report_void(self, ctx: _Context, view: RingView) -> None:
        for member in sorted(view.void - self._void):
            self._metrics.voided.value += 1
            text = void_text(member)
            why = Reason.VOIDED.given(epoch=view.epoch)
            decision = StoryEntry(Decision.MEMBER_VOID, [member], why=why)
            self._node.announce(ctx, "warning", text, decision, kind="ring", peer=member)
        for member in sorted(filter(view.member, self._void - view.void)):
            text = f"{member} is no longer void, and recovers its replicas"
            why = Reason.RETURNED.given(epoch=view.epoch)
            decision = StoryEntry(Decision.MEMBER_REINSTATED, [member], why=why)
            self._node.announce(ctx, "info", text, decision, kind="ring", peer=member)
        self._void = view.void


def _ring_changed(ring: PublishRing) -> RingChanged:
    return RingChanged(ring.view, ring.founding, ring.confirmed, ring.has_bootstrapped_again)


def _for_wire(message: RingNews | RingQuery) -> RingState | RingRequest:
    if isinstance(message, RingQuery):
        return RingRequest()
    ring = list(message.ring.as_wire())
    return RingState(
        ring, list(message.founding), message.driver, skipped_epoch=message.skipped_epoch
    )


def _decisions_of(view: RingView) -> list[StoryEntry]:
    """Return the `story` entries for a new ring. For a change, they list the affected members."""
    epoch = str(view.epoch)
    members = [each.id for each in view.members]
    if not view.is_changing:
        return [StoryEntry(Decision.RING_ADOPTED, members, subject=epoch)]
    target = [each.id for each in view.target]
    void_after = {each.id for each in view.target if each.is_void}
    differences = {
        Decision.RING_ADDS: [each for each in target if each not in members],
        Decision.RING_REMOVES: [each for each in members if each not in target],
        Decision.RING_VOIDS: sorted(void_after - view.void),
        Decision.RING_REINSTATES: sorted(view.void.intersection(target) - void_after),
    }
    found = [StoryEntry(what, nodes, subject=epoch) for what, nodes in differences.items() if nodes]
    return found or [StoryEntry(Decision.RING_REWEIGHS, members, subject=epoch)]
