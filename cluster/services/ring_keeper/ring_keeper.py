"""The ring keeper: owns the ring state and publishes immutable views of it.

A shell around `core.ring_keeper.ring_tracker`. It learns from members that introduce themselves,
from frames that name another ring, and from rings that peers send. It publishes each new view to
all actors that route by it. The module `ring_agreement` agrees with other nodes on the next ring.

The first ring of a cluster is *bootstrapped* by its *founders*; all later ones are decided. To
*place* a ring is to compute the owners of its partitions. A node is *confirmed* once it knows that
no earlier boot of it used a later ring. The copies of a *void* member no longer count, since
purging has waited for it. The *driver* of a ring change is the node that ends it: at first its
proposer.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Ref
from cluster.core.journal.flushes import ChangesSaved
from cluster.core.ring.messages import RingAccept
from cluster.core.ring.plan import change_text
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.ring.waiting import void_text
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.ring_keeper.ring_tracker import RingOutput, RingTracker
from cluster.core.values import CoreError
from cluster.services.background_work import run_in_slices
from cluster.services.decisions import Decision
from cluster.services.following import FollowedPeers, header_of
from cluster.services.inboxes import ToRingKeeper
from cluster.services.messages.front_door import Bound
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import (
    CancelChange,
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
    VoteHeard,
    WaitRingHeard,
)
from cluster.services.node_context import NodeContext
from cluster.services.ring_keeper.idle_warning import IdleWarning
from cluster.services.ring_keeper.metrics import RingKeeperMetrics
from cluster.services.ring_keeper.ring_agreement import AskAgain, RingAgreement
from cluster.services.timer import Timer
from cluster.wire.client_messages import RingRequest, RingState

WAITING_S: Final = 10.0
"""How often to check whether there is a ring."""


AT_ONCE_MAX: Final = 2_000
"""Members times partitions of a ring whose owners are computed in one go, in a few milliseconds."""

PLACED_MAX: Final = 8
"""Larger rings that are remembered to have been placed; `placement` keeps more tables than that."""


STARTUP_WAIT_S: Final = 3.0
"""How long other nodes have to send the latest ring to a starting node, if it knows no node to ask,
or if those that it asks do not know it. It is two seconds more than their longest pause before they
dial it again."""


FIRST_STARTUP_WAIT_S: Final = 1.5
"""How long other nodes have to send the latest ring to the first node of a cluster. Its clients
wait for the ring meanwhile, and most give up after 2 s."""


STARTUP_WAIT: Final = (
    f"this node has no --seed, and waits {FIRST_STARTUP_WAIT_S:g} s for others that know it from "
    "before; --bootstrap-expect 1 does without"
)


@attrs.frozen
class _StartupWaitOver:
    """Other nodes have had their time to send their ring."""


@attrs.frozen
class _Learned:
    """A ring that another node has sent, or that was decided here."""

    sender: str
    ring: RingSpec
    founding: list[tuple[str, int]]
    """The boots of the founders at the bootstrap; empty if unknown."""
    driver: str
    skipped_epoch: int = 0
    """The first ring that the sender has skipped as a founder; 0: none."""


@attrs.frozen
class _Placed:
    """The owners in the ring with this digest are computed."""

    digest: int


@attrs.frozen
class _StillWaiting:
    """Time to log which nodes this node still waits for, if any."""


RingKeeperMessage: TypeAlias = ToRingKeeper | AskAgain | _Placed | _StartupWaitOver | _StillWaiting
_Context: TypeAlias = Context[RingKeeperMessage]


class RingKeeper(Behaviour[RingKeeperMessage]):
    """The actor that owns the ring, and publishes views of it; see the module."""

    def __init__(
        self,
        node: NodeContext,
        make_state: Callable[[str], RingTracker],
        register: RingConsensus,
        idle_warning: IdleWarning,
        *,
        expected: int,
        founds_alone: bool = False,
        saved: RingSpec | None = None,
        saved_founding: Sequence[tuple[str, int]] = (),
    ) -> None:
        """Start without a ring.

        Args:
            node: the node whose ring it is.
            make_state: makes the core's state from the address at which others dial this node.
            register: this node's votes on the next ring; they survive a crash of this actor.
            idle_warning: is told each ring.
            expected: members to wait for before bootstrap; 0: never bootstrap.
            founds_alone: whether to bootstrap a cluster of one if no node that has a ring dials
                this one in time: other nodes may know a first node without seeds from an earlier
                boot.
            saved: the ring that this node used in its last boot, from its disk; None: unknown.
            saved_founding: the boots of the founders of that ring; empty: unknown.
        """
        self._saved: Final = saved
        self._saved_founding: Final = saved_founding
        self._node: Final = node
        self._make_state: Final = make_state
        self._idle_warning: Final = idle_warning
        self._expected: Final = expected
        self._founds_alone: Final = founds_alone
        self._metrics: Final = RingKeeperMetrics(
            node.registry,
            epoch=lambda: 0 if self._state is None else self._state.epoch,
            member_count=self._member_count,
            is_confirmed=lambda: register.confirmed,
            void_count=lambda: len(self._void),
        )
        self._state: RingTracker | None = None
        self._address = ""
        """Where others dial this node; empty until its port is bound."""
        self._peers: Final = FollowedPeers(node.trace)
        self._agreement: Final = RingAgreement(node, register, self._peers, self._adopt)
        self._waiting_timer: Final = Timer(_StillWaiting())
        self._startup_timer: Final = Timer(_StartupWaitOver())
        self._last_read: tuple[Any, RingSpec] | None = None
        """The last ring that was heard, as sent and as read: each peer that connects sends it."""
        self._placing: Final[dict[int, dict[tuple[type, str], VoteHeard | _Learned]]] = {}
        """By digest of a large ring whose owners are being computed: the messages that wait for
        that, the last one of each type and sender."""
        self._placed: Final[dict[int, None]] = {}
        """Digests of large rings whose owners are computed."""
        self._void = frozenset[str]()
        """The void members in the ring that was published last."""
        self._confirmed = False
        """The value of `confirmed` that was published last."""
        self._has_waited = False
        """Whether other nodes have had time to send their ring, or a first node to bootstrap
        one."""
        self._conflicts: dict[str, str] = {}
        """By peer: how its ring contradicts this node's."""

    async def started(self, ctx: _Context) -> None:
        """Ask for the address, the ring and the peers that were published before."""
        self._ask_sources(ctx)

    def receive(self, ctx: _Context, message: RingKeeperMessage) -> None:  # noqa: C901, PLR0912 - one case for each message
        """Pass a message to the core, and publish its output."""
        state = self._state
        agreement = self._agreement
        match message:
            case Bound():
                self._on_bound(ctx, message.address)
            case PeerUp():
                self._peers.add(message)
                agreement.on_peer_up(ctx, message, self._ring_for_peers())
            case PeerDown() | PeersReset():
                for node in self._peers.remove(message):
                    self._on_lost(ctx, node)
            case Republish():
                self._republish(message.to)
            case GetRing():
                ctx.answer(message, self._status(ctx))
            case ChangeRing() | CancelChange() | ReturnToRing():
                agreement.on_change_request(ctx, message)
            case WaitRingHeard():
                agreement.wait_end(ctx.answer_later(message))
            case _ if state is None:
                pass  # This node has no address yet. `_on_bound` asks for all news again.
            case MemberMet():
                self._on_met(ctx, state, message)
            case FrameObserved():
                self._on_frame(ctx, state, message)
            case RingHeard():
                self._on_ring(ctx, state, message)
            case RingAsked():
                self._exchange_rings(RingOutput(tell=True), message.sender)
            case VoteHeard():
                self._on_vote(ctx, state, message)
            case TargetProgress():
                agreement.on_progress(ctx, message)
            case ChangesSaved():
                agreement.on_saved(ctx, message)
            case AskAgain():
                agreement.on_ask_again(ctx)
            case _Placed():
                self._on_placed(ctx, state, message.digest)
            case _StartupWaitOver():
                self._on_startup_wait_over(ctx, state)
            case _StillWaiting():
                self._log_waiting(ctx, state)
            case _:
                assert_never(message)

    def settled(self, ctx: _Context) -> None:  # noqa: ARG002 - the signature of `Behaviour`
        """Publish the ring again if the last batch of mail has confirmed it."""
        if self._state is not None and self._agreement.register.confirmed != self._confirmed:
            self._tell_ring(self._state)

    # ------------------------------------------------------------------ the start

    def _ask_sources(self, ctx: _Context) -> None:
        """Ask for the address, the ring in use, the peers, and what the disk has saved."""
        refs = self._node.refs
        refs.front_door.tell_control(Republish(ctx.ref))
        refs.replicator.tell_control(Republish(ctx.ref))
        self._peers.catch_up(ctx, refs)
        if refs.journal is not None:
            refs.journal.tell_control(Republish(ctx.ref))

    def _on_bound(self, ctx: _Context, address: str) -> None:
        """Start the core, the first time that the address of this node is told."""
        if self._state is not None:
            return
        state = self._make_state(address)
        self._state = state
        self._address = address
        if self._saved is not None:
            # The ring from the disk comes before any other, so it does not wait to be placed.
            # Mostly the replicator has computed its owners already.
            learned = state.learn(self._node.node_id, self._saved, self._saved_founding)
            self._carry_out(ctx, learned)
        self._carry_out(ctx, state.start())
        self._waiting_timer.restart(ctx, WAITING_S)
        listen_s = FIRST_STARTUP_WAIT_S if self._founds_alone else STARTUP_WAIT_S
        self._startup_timer.restart(ctx, listen_s)
        # Without the core, `receive` has dropped all news of rings and members: ask again.
        self._ask_sources(ctx)

    def _on_startup_wait_over(self, ctx: _Context, state: RingTracker) -> None:
        self._has_waited = True
        if self._founds_alone:
            self._carry_out(ctx, state.bootstrap_alone())
        self._agreement.on_startup_wait_over(ctx)

    def _log_waiting(self, ctx: _Context, state: RingTracker) -> None:
        """Log why there is no ring or no confirmation yet.

        The missing founders have no addresses that could be named, so the log names the known ones.
        """
        register = self._agreement.register
        if register.confirmed:
            return
        if state.view is not None:
            silent = ", ".join(node for node, _ in register.questions())
            text = (
                f"the ring of epoch {state.epoch} may not be the latest: this node recovers "
                f"its copies once it reaches {silent}"
            )
            self._node.log("warning", text)
        elif self._expected:
            known = ", ".join(state.known)
            text = (
                f"no ring yet: of {self._expected} founders (--bootstrap-expect) it knows {known}"
            )
            self._node.log("warning", text)
        if state.obstacle:
            self._node.log("warning", state.obstacle)
        self._waiting_timer.restart(ctx, WAITING_S)

    # ------------------------------------------------------------------ questions

    def _republish(self, to: Ref[RingChanged]) -> None:
        state = self._state
        if state is not None and state.view is not None:
            to.tell_control(self._ring_changed(state, state.view))

    def _status(self, ctx: _Context) -> RingStatus:
        state = self._state
        conflict = next(iter(self._conflicts.values()), "")
        if state is None:
            return RingStatus(
                view=None, expected=self._expected, known=1, conflict=conflict, confirmed=False
            )
        change_driver = self._agreement.change_driver
        return RingStatus(
            view=state.view,
            expected=self._expected,
            known=state.met,
            conflict=conflict,
            yields=state.yields,
            confirmed=self._agreement.register.confirmed,
            unsynced=change_driver.unsynced(),
            driver=change_driver.driver(ctx.now()),
            waits_for=change_driver.waits_for(),
            obstacle=self._why_no_ring(state),
            waits_for_disks=change_driver.waits_for_disks(ctx.now()),
        )

    def _why_no_ring(self, state: RingTracker) -> str:
        """Return why there will be no ring, as far as known; empty if there is one."""
        if self._has_waited:
            return state.obstacle
        return STARTUP_WAIT if self._founds_alone and state.view is None else ""

    # ------------------------------------------------------------------ what peers say

    def _on_lost(self, ctx: _Context, node: str) -> None:
        """Forget what was known about a peer that is no longer reachable."""
        self._agreement.on_peer_down(ctx, node)
        self._conflicts.pop(node, None)
        if self._state is not None:
            self._state.peer_down(node)

    def _on_frame(self, ctx: _Context, state: RingTracker, frame: FrameObserved) -> None:
        """Compare the ring that a peer's frame has named with that of this node."""
        compared = state.compare_ring(frame.sender, frame.epoch, frame.digest)
        self._carry_out(ctx, compared, frame.sender)
        self._agreement.heard(frame.sender, frame.epoch)

    def _on_ring(self, ctx: _Context, state: RingTracker, message: RingHeard) -> None:
        """Learn from a ring that a peer has sent, or the local replicator after a crash here."""
        try:
            ring = self._read_ring(message.view)
        except CoreError as error:
            self._refuse(f"{message.sender} sent an invalid ring: {error}")
            return
        told = _Learned(
            message.sender, ring, message.founding, message.driver, message.skipped_epoch
        )
        self._learn(ctx, state, told)
        if message.sender != self._node.node_id:
            self._agreement.heard(message.sender, ring.epoch)

    def _read_ring(self, wire: list[Any]) -> RingSpec:
        """Parse a ring, unless it is the same as the last one.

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

    def _defer_until_placed(
        self, ctx: _Context, ring: RingSpec, message: VoteHeard | _Learned
    ) -> bool:
        """Keep a message about a large ring until a task has computed the owners in that ring.

        Returns:
            Whether the message was kept; `_on_placed` then processes it.
        """
        is_small = len(ring.everyone()) * ring.virtual_nodes <= AT_ONCE_MAX
        if is_small or ring.digest in self._placed:
            return False
        if ring.digest not in self._placing:
            self._placing[ring.digest] = {}
            ctx.start_task(self._place, ctx, ring)
        self._placing[ring.digest][type(message), message.sender] = message
        return True

    async def _place(self, ctx: _Context, ring: RingSpec) -> None:
        """Compute the owners in a ring, in slices; `placement` caches the result."""
        await run_in_slices(RingView.making(ring))
        ctx.ref.tell_control(_Placed(ring.digest))

    def _on_placed(self, ctx: _Context, state: RingTracker, digest: int) -> None:
        """Remember that a ring is placed, and process the messages that waited for that."""
        self._placed[digest] = None
        if len(self._placed) > PLACED_MAX:
            oldest = next(iter(self._placed))
            del self._placed[oldest]
        for message in self._placing.pop(digest, {}).values():
            if isinstance(message, VoteHeard):
                self._on_vote(ctx, state, message)
            else:
                self._learn(ctx, state, message)

    def _on_vote(self, ctx: _Context, state: RingTracker, message: VoteHeard) -> None:
        """Vote, or count a vote; compare the sender's ring with this node's first.

        If they differ, the sender is sent this node's ring, or is asked for its own. A node accepts
        a ring only when it could work by it immediately: while only some owners do, no request
        reaches its quorum.
        """
        said = message.message
        compared = state.compare_ring(message.sender, said.epoch, said.digest)
        self._carry_out(ctx, compared, message.sender)
        try:
            if isinstance(said, RingAccept) and self._agreement.register.is_about(said):
                ring = RingSpec.from_wire(said.ring)
                if self._defer_until_placed(ctx, ring, message):
                    return
            self._agreement.on_vote(ctx, message)
        except CoreError as error:
            self._refuse(f"{message.sender} sent an invalid vote on a ring: {error}")

    def _refuse(self, text: str) -> None:
        self._metrics.refused.value += 1
        self._node.log("warning", text)

    def _adopt(self, ctx: _Context, ring: RingSpec) -> None:
        """Use a ring that was decided here. This node drives the change that it begins, if any."""
        if self._state is not None:
            own = self._node.node_id
            decided = _Learned(own, ring, founding=[], driver=own)
            self._learn(ctx, self._state, decided)

    def _learn(self, ctx: _Context, state: RingTracker, told: "_Learned") -> None:
        """Use a ring if this node has none or an earlier one."""
        ring = told.ring
        if state.would_adopt(told.sender, ring) and self._defer_until_placed(ctx, ring, told):
            return
        learned = state.learn(told.sender, ring, told.founding, told.skipped_epoch)
        self._carry_out(ctx, learned, told.sender, told.driver)
        if learned.doubt:
            self._tell_other_founders(state)
        if learned.proven and learned.changed is None:
            assert state.view is not None, "the proof is about a ring that was adopted"
            changed = self._ring_changed(state, state.view)
            self._node.refs.replicator.tell_control(changed)

    def _tell_other_founders(self, state: RingTracker) -> None:
        """Send the doubtful ring to the members of the one before it, as evidence for them."""
        assert state.earlier_cluster is not None, "a doubt begins the proof"
        for member in state.earlier_cluster.members:
            if member != self._node.node_id:
                self._exchange_rings(RingOutput(tell=True), member)

    def _on_met(self, ctx: _Context, state: RingTracker, message: MemberMet) -> None:
        """Pass a member's description of itself to the core, which may bootstrap the ring."""
        entry = message.entry
        try:
            member = RingMember(entry.id, entry.address, entry.weight, entry.zone)
        except CoreError as error:
            self._refuse(f"a member sent an invalid description of itself: {error}")
            return
        met = state.introduced(
            member,
            epoch=message.epoch,
            digest=message.digest,
            boot=entry.boot,
            known_there=message.known_there,
            known_here=message.known_here,
        )
        self._carry_out(ctx, met, entry.id)

    # ------------------------------------------------------------------ what the core says

    def _carry_out(
        self, ctx: _Context, output: RingOutput, other: str = "", driver: str = ""
    ) -> None:
        """Carry out the output of the core.

        Args:
            ctx: context of this actor.
            output: what the core has returned.
            other: the node whose message has led to the output; empty: none.
            driver: the node that drives the change that a new ring begins; empty: unknown.
        """
        if output.doubt:
            # If the cluster is older than this boot, an earlier boot may have voted in it.
            self._agreement.register.mark_restarted()
            self._agreement.save_vote()
        if output.changed is not None:
            is_own = other in ("", self._node.node_id)
            self._enter_ring(ctx, output.changed, driver, is_own=is_own)
        if output.conflict is None:
            self._conflicts.pop(other, None)
        else:
            self._note_conflict(ctx, other, output.conflict)
        self._exchange_rings(output, other)

    def _note_conflict(self, ctx: _Context, peer: str, conflict: str) -> None:
        """Count a ring that contradicts that of this node; report it unless it is a repeat."""
        self._metrics.conflicts.value += 1
        if conflict != self._conflicts.get(peer):
            self._conflicts[peer] = conflict
            decision = Decision("refuses the conflicting ring of", [peer])
            self._node.announce(ctx, "error", conflict, decision, kind="ring", peer=peer)

    def _exchange_rings(self, output: RingOutput, other: str) -> None:
        """Ask a peer for its ring, or send it that of this node, as the output says."""
        if output.ask:
            self._send(other, RingRequest())
        if output.tell and (told := self._ring_for_peers()) is not None:
            self._send(other, told)

    def _send(self, node: str, message: RingRequest | RingState) -> None:
        view = None if self._state is None else self._state.view
        self._peers.send(node, Outgoing(header_of(view), [message], urgent=True))

    def _member_count(self) -> int:
        view = None if self._state is None else self._state.view
        return 0 if view is None else len(view.members)

    def _ring_for_peers(self) -> RingState | None:
        """Return the current ring as a message to peers; None if there is none."""
        state = self._state
        if state is None or state.view is None:
            return None
        view = state.view
        driver = self._agreement.change_driver.proposer if view.is_changing else ""
        founding = list(state.founding.items())
        return RingState(list(view.as_wire()), founding, driver, skipped_epoch=state.skipped_epoch)

    def _enter_ring(self, ctx: _Context, view: RingView, driver: str, *, is_own: bool) -> None:
        """Report a new ring, and pass it to the agreement and then to the other actors.

        `is_own` says that no peer has sent the ring, so that this node has to spread it.
        """
        state = self._state
        assert state is not None, "the new ring comes from the core"
        text = self._describe(state, view)
        self._node.announce(ctx, "info", text, *_decisions_of(view), kind="ring", subject="")
        self._report_void(ctx, view)
        if state.is_founder:  # a node that comes later may expect the size that it grows to
            self._warn_of_other_size(view)
        self._agreement.change_driver.enter(view, driver, ctx.now())
        to_spread = self._ring_for_peers() if is_own else None
        self._agreement.enter(ctx, view.spec, to_spread, founded=state.is_founder)
        self._tell_ring(state)

    def _describe(self, state: RingTracker, view: RingView) -> str:
        """Return the line of the log for a new ring."""
        members = ", ".join(member.id for member in view.members)
        text = f"ring of epoch {view.epoch}, digest {view.digest:016x}: {members}"
        if view.is_changing:
            text += f"; changing to {', '.join(member.id for member in view.target)}"
        if view.is_changing and view.placeholders:
            text += f" ({change_text(view)})"
        if view.void:
            text += f"; void: {', '.join(sorted(view.void))}"
        if not state.owns:
            text += "; this node coordinates and owns nothing"
        return text

    def _warn_of_other_size(self, view: RingView) -> None:
        """Warn if a bootstrapped ring has another number of members than this node expects."""
        is_bootstrapped = not view.founded  # only a decided ring names the ring that it came from
        if is_bootstrapped and self._expected not in (0, len(view.members)):
            self._node.log(
                "warning",
                f"--bootstrap-expect is {self._expected} here, and the ring has "
                f"{len(view.members)} members: start all founders with the same number",
            )

    def _report_void(self, ctx: _Context, view: RingView) -> None:
        """Count, log and trace each member that has become void, or has returned."""
        for member in sorted(view.void - self._void):
            self._metrics.voided.value += 1
            text = void_text(member)
            decision = Decision("no longer counts on the memory or disk of", [member])
            self._node.announce(ctx, "warning", text, decision, kind="ring", peer=member)
        for member in sorted(filter(view.member, self._void - view.void)):
            text = f"{member} is no longer void, and recovers its copies"
            decision = Decision("counts again on", [member])
            self._node.announce(ctx, "info", text, decision, kind="ring", peer=member)
        self._void = view.void

    def _tell_ring(self, state: RingTracker) -> None:
        """Publish the current ring in this node, and whether the node is confirmed."""
        if state.view is None:
            return
        changed = self._ring_changed(state, state.view)
        self._confirmed = changed.confirmed
        self._idle_warning.follow(state.view, self._address, is_confirmed=changed.confirmed)
        refs = self._node.refs
        subscribers: tuple[Ref[RingChanged] | None, ...] = (
            refs.replicator,
            refs.front_door,
            refs.failure_detector,  # before `peers`, so that its frames never name an older ring
            refs.peers,
            refs.hint_queue,
            refs.anti_entropy,
            refs.ordered,
        )
        for subscriber in subscribers:
            if subscriber is not None:
                subscriber.tell_control(changed)

    def _ring_changed(self, state: RingTracker, view: RingView) -> RingChanged:
        founding = tuple(state.founding.items())
        confirmed = self._agreement.register.confirmed
        return RingChanged(view, founding, confirmed, state.has_bootstrapped_again)


def _decisions_of(view: RingView) -> list[Decision]:
    """Return the story's lines for a new ring; of a change, they name the members that differ."""
    adopts = f"adopts ring {view.epoch}"
    members = [each.id for each in view.members]
    if not view.is_changing:
        return [Decision(f"{adopts} of", members)]
    target = [each.id for each in view.target]
    void_after = {each.id for each in view.target if each.is_void}
    differences = {
        "adds": [each for each in target if each not in members],
        "removes": [each for each in members if each not in target],
        "voids the copies of": sorted(void_after - view.void),
        "gives copies back to": sorted(view.void.intersection(target) - void_after),
    }
    found = [
        Decision(f"{adopts}, a change that {verb}", nodes)
        for verb, nodes in differences.items()
        if nodes
    ]
    return found or [Decision(f"{adopts}, a change that moves copies among", members)]
