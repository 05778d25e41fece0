"""The client as a pure state machine: it takes events and returns actions.

`ClientCore` has no sockets and no clock. A driver passes events in, and carries out the `actions`:
connections to close, addresses to dial, connections with messages to send, and completed
operations. It fetches the messages with `flush`, which marks them as sent. It calls `tick` at the
time that the actions give.

`links` decides which addresses to dial, `heartbeat` which idle connections to check, `routing`
which node to ask, `in_flight.operations` what happens to a request, and `answers` what an answer
means. `seen_stamps` has the stamps that this session has seen. This module connects them, and
tracks the health of nodes: a node that drains, is overloaded, is cut off from other nodes or does
not answer is asked last.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from math import inf
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

from cluster.client.machine.call_log import REPORT_AFTER_S, CallLog
from cluster.client.machine.heartbeat import ASLEEP_S, Heartbeat, is_forgotten
from cluster.client.machine.in_flight.answers import REPLY_TYPES, Answers
from cluster.client.machine.in_flight.bundles import BYTES_MAX, FRAME_SHARE
from cluster.client.machine.in_flight.operations import IN_FLIGHT_MAX, OperationsInFlight
from cluster.client.machine.in_flight.refusals import RefusedKey
from cluster.client.machine.in_flight.slow_nodes import (
    CLOSE_AFTER_S,
    SlowNodes,
    WaitDecision,
    avoided_until,
)
from cluster.client.machine.links import ClientLink, Links, LinkState, NotAccepted
from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.output import Actions, Flush
from cluster.client.machine.routing import Router
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.client.machine.statistics import Statistics, of_link
from cluster.core.membership.home import Home
from cluster.core.messages.following import Changed
from cluster.core.messages.operations import CallReport, Settled
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.values import CoreError
from cluster.errors import InvalidValue
from cluster.wire.client_messages import FrameHeader, ProtocolFailure, RingRequest, RingState
from cluster.wire.handshake import Welcome

if TYPE_CHECKING:
    from cluster.client.machine.direct.path import DirectQuorums
    from cluster.client.machine.near_feed import Feed
    from cluster.core.ring.ring import RingView

FORGOTTEN: Final = f"nothing was said for {ASLEEP_S:.0f} s: this client stood still"

KEYS_BEFORE_DIRECT: Final = 32
"""Keys that a client requests through coordinators before it uses the direct path."""

REPORT_TAG: Final = 18
"""The tag of `CallReport`, which nodes up to release 0.2.0 do not know."""

TRACED_BITS: Final = 0xFFFFFFFF
"""The part of a session id that names the client in traces; see `chain_of`."""

SETTLED_EVERY: Final = 256
"""Requests to a node after which the client tells it which outcomes to drop from its reply
cache.
"""


class ClientCore:
    """One session with one cluster.

    Args:
        seeds: addresses that are dialled first, and again whenever no node is connected.
        rng: randomness for the jitter of dialling and of retries.
        now: seconds on the client's clock.
        in_flight_max: most operations in flight; further ones fail with `Overloaded`.
        bundle: whether small requests to the same node are sent as one.
        prefer_owners: whether requests for single keys go to their owners; if not, they go to any
            node.
        direct: whether the client uses the direct path: it sends to the owners of a key and counts
            their answers itself. None: where that is faster.
        session_id: 64 random bits that identify this client to nodes.
        members: addresses of the nodes by id, from an earlier session; they are dialled besides the
            seeds.
        home: the cluster of that session.
        on_new_home: called with the seed at which the client goes over to a new cluster.
    """

    def __init__(
        self,
        seeds: Sequence[str],
        rng: random.Random,
        now: float,
        *,
        in_flight_max: int = IN_FLIGHT_MAX,
        bundle: bool = True,
        prefer_owners: bool = True,
        direct: bool | None = False,
        session_id: int = 0,
        members: Mapping[str, tuple[str, ...]] = MappingProxyType({}),
        home: Home | None = None,
        on_new_home: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._on_new_home: Final = on_new_home
        self.session = session = SeenStamps()
        self.actions: Final = Actions()
        self.calls: Final = CallLog(session_id)
        self.feed: Feed | None = None
        """Receives invalidations for the near cache and watches; None: there were none."""
        self.value_bytes_max = inf
        """Largest value in bytes that the nodes store; infinite until a node has sent its limit."""
        self._links = Links(seeds, rng, members, home)
        self._router = Router(
            prefer_owners=prefer_owners,
            order=rng.getrandbits(64),
            has_near_cache=lambda: self.feed is not None,
        )
        self._slow_nodes = SlowNodes()
        self._heartbeat = Heartbeat(rng)
        self._bundle = bundle
        self._judge_at = inf
        """When to check next which nodes have not answered."""
        self._routes_until = inf
        """When routes change next, because a node is no longer avoided or expected to connect."""
        self._ring_conflicts = 0
        self._header = FrameHeader(0, 0, 0)
        """The header of the last frame; the next one has it, too, unless the clock has advanced."""
        self._operations = OperationsInFlight(
            self._router, self._links, self._slow_nodes, rng, now, self.actions, in_flight_max,
            session_id,
        )  # fmt: skip
        self._requests: Final = self._operations.requests
        self._answers = Answers(
            session,
            self._operations,
            on_close=self._close,
            on_refused=self._judge,
            on_goodbye=self._part_with,
            on_contended=self._share,
        )
        self._direct: DirectQuorums | None = None
        """The direct path; None: it is not used, or not yet."""
        self._keys_before_direct = KEYS_BEFORE_DIRECT
        """Keys that are still requested through coordinators before the direct path is used."""
        self.submit = self._operations.submit if direct is False else self._submit_first
        """Start an operation; it is returned in `Actions.completed`."""
        self.forget: Final = self._operations.forget
        """Drop an operation whose caller has left; it is not returned."""
        self.close: Final = self._operations.close
        """Complete every operation with an error that has the given reason."""
        if direct:
            self._ask_owners(always=True)
        self._dial(now)

    @property
    def view(self) -> "RingView | None":
        """The ring by which requests are routed."""
        return self._router.view

    @property
    def members(self) -> Mapping[str, tuple[str, ...]]:
        """Addresses of the ring members by id, for a later session."""
        return self._links.members

    @property
    def home(self) -> Home | None:
        """The cluster of this client; None until a node has sent a ring."""
        return self._links.home

    @property
    def session_id(self) -> int:
        """The 64 random bits that identify this client to nodes."""
        return self._requests.session_id

    def renew_session(self, session_id: int) -> None:
        """Take another session id, unless a write can be completed only with the present one."""
        assert not self._links.up, "all nodes know a client by the same id"
        if self._operations.needs_session:
            return
        if self._requests.last_id or self.calls.pending:  # its calls may still be reported
            session_id = (session_id & ~TRACED_BITS) | (self.session_id & TRACED_BITS)
        self._requests.session_id = self.calls.session_id = session_id
        if self._direct is not None:
            self._direct.renew_session(session_id)

    def end_session(self, reason: str) -> None:
        """Fail all writes and end all connections, so that the session id can be renewed."""
        for link in self._links.by_address.values():
            if link.state is LinkState.DIALLING:
                self._refuse(link, reason)
            self._close(link, reason)
        self._operations.give_up_writes(reason)

    @property
    def all_away(self) -> bool:
        """Whether no node is connected, and connecting has failed at every address."""
        return self._links.all_away

    def failures(self) -> str:
        """Return every address without a connection, with the reason; empty if all have one."""
        return self._links.failures()

    # ---------------------------------------------------------------- connections

    def connected(self, address: str, welcome: Welcome, now: float) -> None:
        """Handle a completed handshake with the node at an address."""
        self._admit(self._links.by_address[address], welcome, now)
        self._decide_offers(now)

    def _admit(self, link: ClientLink, welcome: Welcome, now: float) -> None:
        """Use a node, refuse it, or let it wait as the offer of a new cluster."""
        link.offer = None
        try:
            ring = None if welcome.ring is None else RingSpec.from_wire(welcome.ring)
        except CoreError as error:
            self._refuse(link, f"node {welcome.node_id} sent a bad ring: {error}")
            return
        objection = self._objection(welcome.cluster, welcome.roots, ring)
        reason = f"node {welcome.node_id} {objection}"
        if not objection:
            self._use(link, welcome, ring, now)
        elif ring is None:
            self._refuse(link, reason)
        elif self._links.may_lead_to_new_home(link.address, welcome.cluster):
            link.offer = welcome
            link.reason = f"{reason}; the client looks for its own one first"
        else:
            self._ring_conflicts += 1
            link.is_second_way = bool(self._links.up)
            self._refuse(link, f"{reason}; only a new client can use that one")

    def _decide_offers(self, now: float) -> None:
        """Refuse a new cluster once the client's own has answered; take it once that is gone."""
        offers = self._links.offers()
        if offers and not self._links.up:
            if untried := self._links.untried_since(offers[0].dialled_at):
                for link in untried:
                    link.dial_at = now
                self._dial(now)
                return
            self._links.leave_home()
            self._on_new_home(offers[0].address)
        for link in offers:
            assert link.offer is not None, "each offer is decided once"
            self._admit(link, link.offer, now)

    def _objection(self, name: str, roots: Sequence[int], ring: RingSpec | None) -> str:
        """Why a node is a stranger to this client; empty if it is none."""
        return "" if self.home is None else self.home.objection(name, roots, ring)

    def _refuse(self, link: ClientLink, reason: str) -> None:
        """End a connection before it is used, so that it counts as a failed attempt."""
        link.offer = None
        self.actions.closes.append((link.address, reason))
        self.actions.dirty = True

    def _use(self, link: ClientLink, welcome: Welcome, ring: RingSpec | None, now: float) -> None:
        """Send requests to a node from now on."""
        first = not self._links.up
        superfluous = self._links.welcomed(link, welcome)
        link.heard_at = now
        self.value_bytes_max = welcome.value_max
        self._operations.request_bytes_max = welcome.frame_max // 2
        if self._bundle:
            link.bundle_bytes_max = min(BYTES_MAX, welcome.frame_max // FRAME_SHARE)
        if superfluous is not None:
            self._close(superfluous, f"node {welcome.node_id} has another connection")
        if ring is not None:
            self._adopt(link, ring, welcome.roots, now, anew=first)
        self._dial(now)
        self._reroute(now)
        if link.is_up:
            if self._direct is not None:
                self._direct.learn_boot(link.node_id, link.boot)
            self._operations.connected(link, now)

    def disconnected(self, address: str, reason: str, now: float) -> None:
        """Handle the end of a connection, or a failed attempt to connect."""
        link = self._links.by_address[address]
        had_node = link.is_up or link.state is LinkState.CLOSING
        self._links.lost(link, reason, now)
        if self.feed is not None:
            self.feed.lost(link)
        self._reroute(now)
        if had_node:
            if self._direct is not None:
                self._direct.lost(link, now)
            self._operations.disconnected(link, now)
        self._decide_offers(now)
        if self._links.all_away:
            self._operations.place_waiting()
            if type(reason) is NotAccepted:
                self._operations.shut_out(address, reason)
        self._dial(now)

    def flush(self, address: str, now: float) -> Flush | None:
        """Return the messages to send now; None if there are none.

        Call it again if `Flush.has_more`. After that, `Actions.flushes` has the address again once
        there are messages.
        """
        link = self._links.by_address[address]
        link.gathering = link.writing = False
        if link.state is not LinkState.UP:
            return None
        if link.is_to_tell:
            return self._ask_for_ring(link, now)
        if not link.outbox and not link.direct:
            return None
        if link.heard_at + ASLEEP_S <= now and is_forgotten(link, now):
            self._forget_idle(now)
            return None
        messages: list[Any] = []
        if link.outbox:
            messages = self._requests.fetch(link, now)
            link.writing = bool(link.outbox)
        if link.direct and self._direct is not None:
            messages += self._direct.fetch(link, now)
        if not messages:
            return None
        self._judge_by(link.unanswered_since + self._slow_nodes.late_after_s)
        if link.unsettled >= SETTLED_EVERY or self.feed is not None:
            self._add_notes(link, messages)
        header = self._header
        if header.clock != self.session.clock:
            header = FrameHeader(self.session.clock, header.epoch, header.digest)
            self._header = header
        return Flush(header, messages, link.writing)

    def reports(self, now: float, *, is_last: bool) -> tuple[str, Flush] | None:
        """Take the calls to report, for the node that was heard last; None: no node takes them.

        A report is sent once. So until the client closes, it waits for a node that was heard since
        its call began: the silence that has failed the call would swallow the report, too.
        """
        calls, messages = self.calls, []
        links = [e for e in self._links.up.values() if e.request_tag_max >= REPORT_TAG]
        link = max(links, key=lambda each: each.heard_at, default=None)
        if link is None and self._links.up:  # all run an earlier release
            calls.pending.clear()
        calls.due_at = inf
        while link and calls.pending and (is_last or calls.pending[0].started < link.heard_at):
            call = calls.pending.popleft()
            steps = [(float(now - step[0]), *step[1:]) for step in call.kept_steps()]
            head = call.chain, call.name, call.key, call.key_count, call.level, call.outcome
            messages.append(CallReport(*head, call.took_s, now - call.ended, steps))
        if calls.pending:
            calls.due_at = now + REPORT_AFTER_S
        if link is None or not messages:
            return None
        return link.address, Flush(self._header, messages, has_more=False)

    def _add_notes(self, link: ClientLink, messages: list[Any]) -> None:
        """Add what the node should know besides the requests."""
        if link.unsettled >= SETTLED_EVERY:
            link.unsettled = 0
            messages.append(Settled(self._requests.settled_below()))
        if self.feed is not None:
            messages[:0] = self.feed.asks(link, messages, self._router.ring)

    def received(
        self, address: str, header: FrameHeader, messages: Sequence[Any], now: float
    ) -> bool:
        """Handle a frame that has arrived on a connection.

        Returns:
            Whether requests have waited for this frame. The next `let_leave` sends them. Until
            then, callers that were just answered may add further requests.
        """
        link = self._links.by_address[address]
        self.session.observe(header.clock)
        direct = self._direct
        if direct is not None:
            direct.clock.hear(header.clock, now)
        link.heard_at = now
        for message in messages:
            if direct is not None and direct.take(link, message, now):
                continue
            if type(message) in REPLY_TYPES:
                self._answers.take(link, message, header.epoch, now)
            else:
                self._hear(link, message, now)
        was_awaited = link.silent
        took_s = now - link.unanswered_since  # below 0: no request was pending
        if took_s > self._slow_nodes.quick_s or (link.times_late and took_s >= 0):
            was_awaited = link.is_awaited
            self._slow_nodes.answered(link, now)
        link.unanswered_since = now if link.outstanding else inf
        if was_awaited:
            link.silent = False
            self._reroute(now)
            for other in [each for each in self._links.up.values() if each.is_awaited]:
                self._hedge(other, now)  # while all were late, there was no other node to ask
        if self._router.is_behind:
            self._router.catch_up(now)
        return bool(link.outbox) and not link.gathering and not link.writing

    def _hear(self, link: ClientLink, message: Any, now: float) -> None:
        """Handle a message that answers no request."""
        if type(message) is RingState:
            self._hear_ring(link, message, now)
        elif type(message) is Changed:
            if self.feed is not None:
                self.feed.heard(link, message)
        elif type(message) is ProtocolFailure:
            self._close(link, f"node {link.node_id} says: {message.reason}")
        else:
            self._close(link, f"a client takes no {type(message).__name__}")

    def _hear_ring(self, link: ClientLink, message: RingState, now: float) -> None:
        """Handle the ring of a connected node. Its first ring shows which cluster it has found."""
        try:
            ring = RingSpec.from_wire(message.view)
        except CoreError as error:
            self._close(link, f"node {link.node_id} sent a bad ring: {error}")
        else:
            is_first = not link.tells_ring
            link.tells_ring = True
            if is_first and (objection := self._objection(link.cluster, message.roots, ring)):
                self._close(link, f"node {link.node_id} {objection}")
            elif self._adopt(link, ring, message.roots, now, anew=False):
                self._dial(now)
                self._reroute(now)

    def send_now(self, address: str) -> None:
        """Send the requests that have waited for an answer of this node."""
        link = self._links.by_address[address]
        if link.outbox:
            self._requests.send_now(link)

    def unsendable(self, request_id: int, reason: str) -> None:
        """Handle a message from `flush` that cannot be encoded; no part of it was sent."""
        if self._direct is not None and self._direct.unsendable(request_id):
            return
        bundle = self._requests.bundles.find(request_id)
        if bundle is not None:
            self._requests.take_apart(bundle.members)
            return
        for part in self._requests.waiting_for(request_id):
            self._operations.fail(part, InvalidValue(reason))

    def seeks(self, node_id: str) -> bool:
        """Whether the client keeps a connection to this node, or tries to."""
        return node_id in self._links.members or node_id in self._links.outsiders

    def seek(self, node_id: str, address: str, now: float) -> None:
        """Keep a connection to a node outside the ring, for control requests."""
        self._links.outsiders[node_id] = address
        self._dial(now)

    def follow(self, absent: frozenset[str], boots: Mapping[str, int], now: float) -> None:
        """Route by what the node that this client runs in knows; an idle client cannot see that.

        Args:
            absent: the members that the node cannot reach. They get no new requests, but stay
                connected, since they may still answer earlier ones.
            boots: those of the other members. A connection to an earlier boot is replaced.
            now: seconds on the client's clock.
        """
        self._operations.absent = absent
        for link in list(self._links.up.values()):
            if link.boot < boots.get(link.node_id, link.boot):
                self._close(link, f"node {link.node_id} has restarted")
        self._reroute(now)
        for link in [each for each in self._links.up.values() if each.node_id in absent]:
            self._hedge(link, now)
        self._operations.place_waiting()

    def tick(self, now: float) -> None:
        """Do everything that is due by now."""
        actions, links = self.actions, self._links
        self.calls.ticked(actions.wake_at, now)
        was_busy = now > actions.wake_at + self._slow_nodes.late_after_s
        actions.wake_at = inf
        if now >= self._judge_at:
            self._judge_silence(now, was_busy=was_busy)
        if now >= self._routes_until:
            self._reroute(now)
        if now >= self._heartbeat.at:
            self._keep_in_touch(now)
        if self._direct is not None:
            if late := self._direct.tick(now):
                self._avoid(late, now)
            actions.wake_by(self._direct.at)
        flights_at = self._operations.tick(now)
        if self._operations.awaits_signs:
            self._operations.awaits_signs = False
            self._ask_for_signs([link for link in links.up.values() if link.is_awaited])
        if now >= links.dial_at:
            self._dial(now)
        times = self._judge_at, self._routes_until, self._heartbeat.at, links.dial_at, flights_at
        actions.wake_by(min(times))

    # ---------------------------------------------------------------- figures

    def statistics(self) -> Statistics:
        """Return the current counters and connection states."""
        ring, operations, direct = self._router.ring, self._operations, self._direct
        return Statistics(
            in_flight=operations.active,
            completed=operations.budget.successes,
            late_replies=self._answers.late,
            moved_keys=operations.moved,
            retried_keys=operations.put_off,
            retries_refused=operations.budget.refused,
            resent_writes=operations.resent,
            ring_epoch=ring.epoch if ring is not None else 0,
            ring_conflicts=self._ring_conflicts,
            clock=self.session.clock,
            session_keys=len(self.session),
            links=tuple(map(of_link, self._links.by_address.values())),
            direct=0 if direct is None else direct.begun,
            unreported_calls=self.calls.unreported,
            handed_over=0 if direct is None else direct.handed_over,
        )

    # ---------------------------------------------------------------- inside

    def _submit_first(self, operation: BatchOperation) -> None:
        """Start one of the first operations: a short program does not load the direct path."""
        if self._keys_before_direct > 0:
            self._keys_before_direct -= len(operation.keys)
        elif self._direct is None:  # else an operation of the same batch has done it
            self._ask_owners(always=False)
            self._routes_until = 0.0  # it needs to know which nodes can be asked
            self.actions.wake_by(self._routes_until)
        self._operations.submit(operation)

    def _ask_owners(self, *, always: bool) -> None:
        """Use the direct path from now on."""
        from cluster.client.machine.direct.path import DirectQuorums  # noqa: PLC0415 - see above

        self._direct = direct = DirectQuorums(
            self.session_id,
            self.session,
            self._router,
            self._operations,
            self._slow_nodes,
            self._judge,
            always=always,
        )
        self.submit = direct.submit

    def _part_with(self, link: ClientLink, said: str, now: float) -> None:
        """Handle the last message of a node on its clean shutdown."""
        self._close(link, said)
        self._reroute(now)
        self._operations.left_unread(link, said)

    def _judge(self, link: ClientLink, refusals: list[RefusedKey], now: float) -> None:
        """Avoid a node for a while if its refusals show that it cannot serve requests."""
        until = avoided_until(link, refusals, now)
        if until != link.avoided_until:
            link.avoided_until = until
            self._reroute(now)

    def _share(self, keys: Sequence[bytes], now: float) -> None:
        """Note keys that other clients use, too."""
        if self._router.coordinators.contended(keys, now):
            self._reroute(now)

    def _adopt(
        self, link: ClientLink, ring: RingSpec, roots: Sequence[int], now: float, *, anew: bool
    ) -> bool:
        """Adopt a ring if it is newer than the known one, or in any case if `anew` is set.

        A cluster that was lost completely may have been bootstrapped again, from epoch 1.
        """
        known = self._router.ring
        if known is not None and not anew:
            is_apart = ring.epoch == known.epoch and ring.digest != known.digest
            if is_apart or ring.lineage != known.lineage:
                self._ring_conflicts += 1
                link.is_second_way = True
                self._close(link, f"node {link.node_id} is of another cluster: its ring differs")
                return False
            if ring.epoch < known.epoch:
                return False
        if known is None or ring.digest != known.digest:
            # Only current owners send invalidations, so a client with a near cache must ask
            # these at once.
            self._router.set_ring(ring, now if self.feed is None else None)
            self._header = FrameHeader(0, ring.epoch, ring.digest)
            if self.feed is not None:
                self.feed.moved(ring)
            if self._direct is not None:
                if unheard := self._direct.unheard(now):  # they must not take the rounds over
                    self._links.adopt(ring.everyone())
                    self._avoid(unheard, now)
                self._direct.restart()
        self._links.note_home(link.cluster, roots, ring)
        self._links.adopt(ring.everyone())
        return True

    def _reroute(self, now: float) -> None:
        """Update the routes after a change of the ring, the connected nodes or their health."""
        strays = self._links.outside_ring()
        for link in strays:
            if not (link.outstanding or link.outbox or link.node_id in self._links.outsiders):
                self._close(link, f"node {link.node_id} is not a member of the ring")
        up = self._links.up.values()
        self._operations.silent_since = self._links.note_silence()
        self._operations.has_late = any(link.is_awaited for link in up)
        absent = self._operations.absent
        links = [link for link in up if link not in strays and link.node_id not in absent]
        self._router.set_links(links, now)
        if self._direct is not None:
            self._direct.set_links(links, now)
        if self.feed is not None and self.feed.is_followed and self.view is not None:
            self.feed.met({link.node_id for link in links if link.is_healthy(now)}, self.view)
        registers = self._router.coordinators
        waited, (registers.expected, until) = registers.expected, self._links.expected(now)
        registers.expected -= absent
        together_until = registers.together_until if registers.together_until > now else inf
        self._routes_until = min(until, self._links.next_rested(now), together_until)
        self._heartbeat.seek(now, is_complete=not up or self._links.is_complete)
        self.actions.wake_by(min(self._routes_until, self._heartbeat.at))
        if waited:
            self._operations.place_waiting()

    def _avoid(self, late: Sequence[ClientLink], now: float) -> None:
        """Ask these nodes last for a while, and see whether they answer at all."""
        for link in late:
            self._slow_nodes.mark_late(link, now)
        self._ask_for_signs(late)
        self._reroute(now)
        for link in late:
            self._hedge(link, now)

    def _judge_silence(self, now: float, *, was_busy: bool) -> None:
        """Check which nodes have not answered for too long.

        With `was_busy` this client may not have read their answers yet.
        """
        self._judge_at = inf
        late = []
        must_reroute = False
        for link in [each for each in self._links.up.values() if each.unanswered_since < inf]:
            verdict, look_again_at = self._slow_nodes.judge(link, now, was_busy=was_busy)
            self._judge_at = min(self._judge_at, look_again_at)
            if verdict is WaitDecision.CLOSE:
                self._close(link, f"no answer for {CLOSE_AFTER_S:.0f} s")
            elif verdict is WaitDecision.HEDGE:
                late.append(link)
            must_reroute |= verdict is not WaitDecision.WAIT
        if must_reroute:
            self._reroute(now)
        for link in late:
            self._hedge(link, now)
        if late:  # check whether the other nodes answer
            self._ask_for_signs([each for each in self._links.up.values() if each.is_unheard(late)])

    def _hedge(self, link: ClientLink, now: float) -> None:
        """Ask other nodes for what a late node has not answered."""
        self._operations.hedge(link, now)
        if link.outbox:
            self._requests.send_now(link)

    def _keep_in_touch(self, now: float) -> None:
        """Check idle connections, and ask where ring members are that are not connected."""
        self._forget_idle(now)
        self._ask_for_signs(self._heartbeat.due(list(self._links.up.values()), now))

    def _ask_for_signs(self, links: Sequence[ClientLink]) -> None:
        """Ask nodes for their ring, to see whether they answer: they do so at once."""
        for link in links:
            link.is_to_tell = True
            if not link.gathering and not link.writing:
                link.gathering = self.actions.dirty = True
                self.actions.flushes.append(link.address)

    def _ask_for_ring(self, link: ClientLink, now: float) -> Flush:
        """Make a frame that asks a node for its ring."""
        link.is_to_tell, link.writing = False, True
        if link.tells_ring:
            link.unanswered_since = min(link.unanswered_since, now)
            self._judge_by(link.unanswered_since + self._slow_nodes.late_after_s)
        else:
            link.heard_at = now
        return Flush(FrameHeader(self.session.clock, 0, 0), [RingRequest()], has_more=True)

    def _dial(self, now: float) -> None:
        for link in self._links.due(now):
            self.actions.dials.append(link.address)
            self.actions.dirty = True
        self.actions.wake_by(self._links.dial_at)

    def _forget_idle(self, now: float) -> None:
        """Close and replace the connections that were idle for too long."""
        for link in [link for link in self._links.up.values() if is_forgotten(link, now)]:
            link.was_forgotten = True
            self._close(link, FORGOTTEN)

    def _close(self, link: ClientLink, reason: str) -> None:
        if link.is_up:
            link.state = LinkState.CLOSING
            link.reason = reason
            self._links.withdraw(link)
            self.actions.closes.append((link.address, reason))
            self.actions.dirty = True

    def _judge_by(self, when: float) -> None:
        """Check at this time, or earlier, which nodes have not answered."""
        if when < self._judge_at:
            self._judge_at = when
            self.actions.wake_by(when)
