"""The client as a pure state machine: it takes events and returns actions.

`ClientCore` has no sockets and no clock. A driver passes events in and performs the `actions`,
which list connections to close, addresses to dial, connections to flush and completed operations.
The driver fetches outgoing messages with `flush`, which marks them as sent, and calls `tick` at
`actions.wake_at`.

This module dispatches each event to the others. `connector` decides which connections to keep,
`probing` detects late nodes, and `routing` chooses the node to ask. `in_flight` tracks requests to
coordinators, `direct` tracks those on the direct path, and `seen_stamps` remembers the session's
stamps. `_reroute` updates the routes whenever the ring, the connections or a node's health change.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from math import inf
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

from cluster.client.machine.call_log import CallLog
from cluster.client.machine.connector import Connector
from cluster.client.machine.health import HealthState, ResponseTimes, rank_nodes
from cluster.client.machine.in_flight.answers import REPLY_TYPES, Answers
from cluster.client.machine.in_flight.bundles import BYTES_MAX, FRAME_SHARE
from cluster.client.machine.in_flight.operations import IN_FLIGHT_MAX, OperationsInFlight
from cluster.client.machine.in_flight.refusals import RefusedKey
from cluster.client.machine.kept_leases import tell_keepers
from cluster.client.machine.links import ClientLink, Links, LinkState, NotAccepted
from cluster.client.machine.node_time import NodeTime
from cluster.client.machine.operation import BatchOperation, KeepOperation, PollOperation
from cluster.client.machine.output import AT_ONCE, Actions, Flush
from cluster.client.machine.probing import SilenceJudge
from cluster.client.machine.routing import Router
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.client.machine.statistics import Statistics, of_link
from cluster.core.membership.home import Home
from cluster.core.messages.invalidations import Changed
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import InquiryReply, Refused, Settled
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import HASH_BITS, MS_PER_S
from cluster.errors import InvalidValue
from cluster.wire.client_messages import FrameHeader, ProtocolFailure, RingRequest, RingState
from cluster.wire.handshake import Welcome

if TYPE_CHECKING:
    from cluster.client.machine.direct.path import DirectQuorums
    from cluster.client.machine.direct.polls import Polls
    from cluster.client.machine.near_feed import Feed
    from cluster.core.ring.ring import RingView

KEYS_BEFORE_DIRECT: Final = 32
"""Number of keys that a client requests through coordinators before it opens the direct path."""


REPORTS_HELD_S: Final = 30.0
"""Maximum time for which a call report is held back because nodes are busy."""

TRACED_BITS: Final = 0xFFFFFFFF
"""The part of a session id that names the client in traces; see `chain_of`."""

SETTLED_EVERY: Final = 256
"""After this many requests, the client tells a node which outcomes to drop from its reply cache."""

REROUTE_SHARE: Final = 0.25
REROUTE_DELAY_S: Final = 0.01
"""New connections and shorter distances take effect once they affect this share of the connected
nodes, or after this delay. Rerouting visits every node, so doing it per change is quadratic.
"""


class ClientCore:
    """One session with one cluster.

    Args:
        seeds: addresses that are dialled first, and again whenever no node is connected.
        rng: the source of jitter for dialling and retries.
        now: seconds on the client's clock.
        in_flight_max: maximum number of operations in flight; further ones fail with `Overloaded`.
        bundle: whether small requests to the same node are combined.
        prefer_owners: whether single-key requests go to the key's owners rather than to any node.
        direct: whether to use the direct path, on which the client contacts a key's replicas
            itself. With None, it is used only where it is faster.
        session_id: 64 random bits that identify this client to nodes.
        members: node addresses by id from an earlier session, dialled in addition to the seeds.
        home: the cluster of that earlier session.
        on_new_home: called with the seed address when the client switches to a new cluster.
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
        self._links: Final = Links(seeds, rng, members, home)
        self.time: Final = NodeTime(self._links)
        self.session: Final = SeenStamps(reached_ms=self.time.reached_ms)
        self.actions: Final = Actions()
        self.calls: Final = CallLog(session_id)
        self.feed: Feed | None = None
        """Receives invalidations. None until a near cache or a watch needs them."""
        self.value_bytes_max = inf
        """The lowest value limit among the connected nodes; infinite until one has connected."""
        self.limiting_node = ""
        """The node that has this limit."""

        # These components track which nodes are usable.
        self._connector: Final = Connector(self._links, self.actions, on_new_home)
        self._router: Final = Router(
            prefer_owners=prefer_owners,
            order=rng.getrandbits(HASH_BITS),
            has_near_cache=lambda: self.feed is not None,
        )
        self._times: Final = ResponseTimes()
        self._silence: Final = SilenceJudge(
            self._links, self._times, self.actions, rng, self._connector.close
        )
        self._routes_until = inf
        """When to recompute the routes, e.g. because a node is no longer avoided or expected."""
        self._deferred_changes = 0
        """Number of new connections and distances that the routes do not reflect yet."""

        # These components send requests to coordinators and handle the answers.
        self._operations = OperationsInFlight(
            self.session,
            self._router, self._links, self._times, rng, now, self.actions, in_flight_max,
            session_id,
        )  # fmt: skip
        self._requests: Final = self._operations.requests
        self._inquiries: Final = self._operations.inquiries
        self._answers: Final = Answers(
            self.session,
            self._operations,
            on_close=self._connector.close,
            on_refused=self._handle_refusals,
            on_goodbye=self._handle_goodbye,
            on_contended=self._handle_contention,
        )
        self._may_bundle: Final = bundle
        self._header = FrameHeader(clock=0, epoch=0, digest=0)
        """The header for outgoing frames, reused until the clock or the ring changes."""

        self._leases: Final = set[KeepLease]()
        self._polls: Polls | None = None
        """None until a shared near cache polls."""
        self._direct: DirectQuorums | None = None
        """The direct path, or None while it is not in use."""
        self._keys_before_direct = KEYS_BEFORE_DIRECT
        """Number of keys that still go to coordinators before the direct path opens."""
        self._may_go_direct: Final = direct is not False
        if direct:
            self._open_direct_path(always=True)
        self._connector.dial(now)

    # ---------------------------------------------------------------- the session

    @property
    def view(self) -> "RingView | None":
        """The current ring with its owners, or None if no ring is known."""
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

    @property
    def awaited_probe_at(self) -> float:
        """When the latest unanswered probe was sent, or -inf. Safe to read from any thread."""
        return self._silence.awaited_probe_at

    def renew_session(self, session_id: int) -> None:
        """Switch to a new session id, unless a pending request needs the current one."""
        assert not self._links.up, "all nodes know a client by the same id"
        if self._operations.needs_session:
            return
        if self._requests.last_id or self.calls.pending:  # its calls may still be reported
            session_id = (session_id & ~TRACED_BITS) | (self.session_id & TRACED_BITS)
        self._requests.session_id = session_id
        self.calls.session_id = session_id
        if self._direct is not None:
            self._direct.renew_session(session_id)

    def end_session(self, reason: str) -> None:
        """Fail all writes and end all connections, so that the session id can be renewed."""
        self._connector.close_all(reason)
        self._operations.give_up_writes(reason)

    @property
    def all_away(self) -> bool:
        """Whether no node is connected, and connecting has failed at every address."""
        return self._links.all_away

    def explain_wait(self, address: str, reason: str) -> None:
        """Record what the first connection attempt to an address is waiting for; see `failures`."""
        self._links.explain_wait(address, reason)

    def failures(self) -> str:
        """Describe why each unconnected address has failed; empty if all are connected."""
        return self._links.failures()

    def statistics(self) -> Statistics:
        """Return the current counters and connection states."""
        ring = self._router.ring
        operations = self._operations
        direct = self._direct
        return Statistics(
            in_flight=operations.active,
            completed=operations.budget.successes,
            late_replies=self._answers.late,
            moved_keys=operations.moved,
            retried_keys=operations.put_off,
            retries_refused=operations.budget.refused,
            resent_writes=operations.resent,
            inquiries=self._inquiries.budget.taken,
            lost_requests=self._inquiries.lost,
            overload_pauses=operations.pause.count,
            ring_epoch=ring.epoch if ring is not None else 0,
            ring_conflicts=self._connector.ring_conflicts,
            clock=self.session.clock,
            session_keys=len(self.session),
            links=tuple(map(of_link, self._links.by_address.values())),
            direct=0 if direct is None else direct.begun,
            unreported_calls=self.calls.unreported,
            handed_over=0 if direct is None else direct.handed_over,
        )

    # ---------------------------------------------------------------- operations

    def submit(self, operation: BatchOperation) -> None:
        """Start an operation, which appears in `Actions.completed` when it ends.

        If enabled, the direct path takes it, usually only after `KEYS_BEFORE_DIRECT` earlier keys.
        """
        if type(operation) is PollOperation:
            self._poll(operation)
            return
        if type(operation) is KeepOperation:
            self._keep(operation)
            return
        if self._direct is not None:
            self._direct.submit(operation)
            return
        if self._may_go_direct:
            self._count_towards_direct_path(operation)
        self._operations.submit(operation)

    def _poll(self, operation: PollOperation) -> None:
        if self._polls is None:
            from cluster.client.machine.direct.polls import Polls  # noqa: PLC0415 - rarely needed

            self._polls = Polls(self._links, self._operations)
        self._polls.submit(operation)

    def _keep(self, operation: KeepOperation) -> None:
        (self._leases.add if operation.is_wanted else self._leases.discard)(operation.lease)
        if operation.is_wanted:
            for link in self._links.up.values():  # repeat it, or the keepers may forget it
                link.leases -= {operation.lease}
        self._tell_keepers()
        if self._operations.open.admit(operation):
            self._operations.open.complete_if_ready(operation)

    def _tell_keepers(self) -> None:
        tell_keepers(self._leases, self._links.up.values(), self._requests.send_now)

    def forget(self, operation: BatchOperation) -> None:
        """Drop an operation whose caller has stopped waiting, without reporting its completion."""
        self._operations.forget(operation)

    def close(self, reason: str) -> None:
        """Fail all operations with the given reason."""
        self._operations.close(reason)

    def _count_towards_direct_path(self, operation: BatchOperation) -> None:
        """Open the direct path after enough keys, so that short programs need not import it."""
        if self._keys_before_direct > 0:
            self._keys_before_direct -= len(operation.keys)
            return
        self.calls.note_setup(operation)
        self._open_direct_path(always=False)
        self._routes_until = AT_ONCE  # the next tick gives the direct path its links
        self.actions.wake_by(self._routes_until)

    def _open_direct_path(self, *, always: bool) -> None:
        """Start using the direct path. With `always`, use it even where it is slower."""
        from cluster.client.machine.direct.path import DirectQuorums  # noqa: PLC0415 - see above

        assert self._direct is None, "a second direct path would lose the rounds of the first"
        self._direct = DirectQuorums(
            self.session_id,
            self.session,
            self._router,
            self._operations,
            self._times,
            self._handle_refusals,
            always=always,
        )

    # ---------------------------------------------------------------- connections

    def connected(self, address: str, welcome: Welcome, now: float) -> None:
        """Handle a completed handshake with the node at an address."""
        was_connected = bool(self._links.up)
        self._admit(self._links.by_address[address], welcome, now)
        if not was_connected:  # offers are pending only while no node is connected
            self._decide_offers(now)

    def disconnected(self, address: str, reason: str, now: float) -> None:
        """Handle the end of a connection, or a failed attempt to connect."""
        link = self._links.by_address[address]
        had_node = link.is_up or link.state is LinkState.CLOSING
        self._links.lost(link, reason, now)
        self._update_value_limit()
        if self.feed is not None:
            self.feed.lost(link)
        if link.leases:
            self._tell_keepers()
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
        self._connector.dial(now)

    def seeks(self, node_id: str) -> bool:
        """Whether the client tries to stay connected to this node."""
        return node_id in self._links.members or node_id in self._links.outsiders

    def seek(self, node_id: str, address: str, now: float) -> None:
        """Keep a connection to a node outside the ring, for control requests."""
        self._links.outsiders[node_id] = address
        self._connector.dial(now)

    def follow(self, absent: frozenset[str], boots: Mapping[str, int], now: float) -> None:
        """Pass a node's membership view to its internal client, which learns nothing while idle.

        Args:
            absent: the members that the node cannot reach. They get no new requests, but stay
                connected, since they may still answer earlier ones.
            boots: boot ids of the other members. A connection to an earlier boot is replaced.
            now: seconds on the client's clock.
        """
        self._operations.absent = absent
        self._operations.pause.is_allowed = False
        for link in list(self._links.up.values()):
            if link.boot < boots.get(link.node_id, link.boot):
                self._connector.close(link, f"node {link.node_id} has restarted")
        self._reroute(now)
        self._hedge([link for link in self._links.up.values() if link.node_id in absent], now)
        self._operations.place_waiting()

    def _admit(self, link: ClientLink, welcome: Welcome, now: float) -> None:
        """Adopt a node's limits and ring and start using it, if the connector admits it."""
        is_additional = bool(self._links.up) and welcome.node_id not in self._links.up
        node = self._connector.admit(link, welcome)
        if node is None:
            return
        link.heard_at = now
        self._links.note_health_flags(link, welcome.health_flags, now)
        self._silence.connected(link, now)
        self.calls.connected(link, now)
        self.time.welcomed(welcome.wall_ms, now)
        link.wall_offset_ms = welcome.wall_ms - now * MS_PER_S if welcome.wall_ms else None
        self._adopt_limits(link, welcome)
        # Trust the only connected node's ring even if it seems older: a cluster that was lost
        # completely may have been bootstrapped again from epoch 1.
        known = None if node.is_first else self._router.ring
        has_news = True
        if node.ring is not None and self._connector.check_ring(link, node.ring, known):
            has_news = self._adopt_ring(link, welcome.roots, node.ring, now)
        if has_news or not is_additional or self._links.is_complete:
            self._connector.dial(now)
            self._reroute(now)
        else:
            self._reroute_soon(now)
        if link.is_up:  # the steps above may have closed the connection
            if self._direct is not None:
                self._direct.learn_boot(link.node_id, link.boot)
            self._operations.connected(link, now)
            if self._leases:
                self._tell_keepers()

    def _adopt_limits(self, link: ClientLink, welcome: Welcome) -> None:
        """Keep values, requests and bundles within the sizes that a node accepts."""
        self._update_value_limit()
        self._operations.request_bytes_max = welcome.frame_max // 2
        if self._may_bundle:
            link.bundle_bytes_max = min(BYTES_MAX, welcome.frame_max // FRAME_SHARE)

    def _update_value_limit(self) -> None:
        """Follow the connected nodes. While there are none, keep the last limit."""
        if limits := [(link.value_bytes_max, node) for node, link in self._links.up.items()]:
            self.value_bytes_max, self.limiting_node = min(limits)

    def _decide_offers(self, now: float) -> None:
        """Refuse a new cluster if the original one has answered, or switch if that one is gone."""
        for link in self._connector.release_offers(now):
            assert link.offer is not None, "each offer is decided once"
            self._admit(link, link.offer, now)

    # ---------------------------------------------------------------- frames to nodes

    def flush(self, address: str, now: float) -> Flush | None:
        """Return the messages to send now, or None if there are none.

        Call it again while `Flush.has_more` is true. After that, the address reappears in
        `Actions.flushes` when there are new messages.
        """
        link = self._links.by_address[address]
        link.gathering = False
        link.writing = False
        is_quiet = link.heard_at + self._times.quiet_after_s <= now
        is_held = is_quiet and link.is_up and self._check_quiet(link, now)
        if link.state is not LinkState.UP:
            return None
        if link.is_to_tell or link.to_inquire:
            return self._flush_question(link, now)
        messages: list[Any] = []
        if link.outbox and not is_held:
            messages = self._requests.fetch(link, now)
            link.writing = bool(link.outbox)
            if self._inquiries.at == inf:
                self.actions.wake_by(self._inquiries.begin(now))
        if link.direct and self._direct is not None:
            messages += self._direct.fetch(link, now)
        if self._polls is not None:
            messages += self._polls.fetch(link, now)
        if link.notes:
            messages[:0], link.notes = link.notes, []
        if not messages:
            return None
        self._silence.sent(link)
        if link.unsettled >= SETTLED_EVERY or self.feed is not None:
            self._add_notes(link, messages)
        header = self._header
        if header.clock != self.session.clock:
            header = FrameHeader(self.session.clock, header.epoch, header.digest)
            self._header = header
        return Flush(header, messages, link.writing)

    def _add_notes(self, link: ClientLink, messages: list[Any]) -> None:
        """Tell a node which outcomes it can drop, and for which keys to send invalidations."""
        if link.unsettled >= SETTLED_EVERY:
            link.unsettled = 0
            messages.append(Settled(self._requests.settled_below()))
        if self.feed is not None:  # subscribe to a key's changes before reading it
            messages[:0] = self.feed.asks(link, messages, self._router.ring)

    def _check_quiet(self, link: ClientLink, now: float) -> bool:
        """Return whether to hold back a quiet node's outbox. Close a link that idled too long."""
        # After a process pause, a request may arrive before the tick that checks idle links.
        if self._silence.close_if_forgotten(link, now):
            return True
        return self._requests.has_unsent_write(link) and self._silence.hold_writes(link, now)

    def _flush_question(self, link: ClientLink, now: float) -> Flush:
        """Return a frame with a probe or an inquiry; waiting requests follow in the next one."""
        link.writing = True
        if not link.is_to_tell:
            inquiry = self._inquiries.message(link, now)
            return Flush(self._header, [inquiry], has_more=True)
        self._silence.probe_sent(link, now)
        link.told_unreached = self._links.unreached()
        request = RingRequest(link.told_unreached)
        without_ring = FrameHeader(self.session.clock, epoch=0, digest=0)
        return Flush(without_ring, [request], has_more=True)

    def send_now(self, address: str) -> None:
        """Send the requests that were waiting for an answer from this node."""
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

    def reports(self, now: float, *, is_last: bool) -> tuple[str, Flush] | None:
        """Take the pending call reports, addressed to the node that sent the latest frame.

        Reports are never resent, and the outage that failed a call could lose its report, too. So a
        report waits until a node has sent a frame since the call began, and `tick` probes a node if
        necessary. Reports also wait while nodes are busy.

        Args:
            now: seconds on the client's clock.
            is_last: whether the client is closing, so that reports cannot wait.

        Returns:
            The address and the frame, or None if there is nothing to send now.
        """
        connected = self._links.up.values()
        held_until = min(self._links.busy_until, self.calls.pending_since + REPORTS_HELD_S)
        if not connected or (now < held_until and not is_last):
            self.calls.put_off_reports(now)
            return None
        link = max(connected, key=lambda each: each.heard_at)
        messages = self.calls.take_reports(now, started_before=inf if is_last else link.heard_at)
        if not messages:
            return None
        return link.address, Flush(self._header, messages, has_more=False)

    # ---------------------------------------------------------------- frames from nodes

    def received(
        self,
        address: str,
        header: FrameHeader,
        messages: Sequence[Any],
        now: float,
        health_flags: int = 0,
    ) -> bool:
        """Handle an incoming frame and the health flags that it carries.

        Returns:
            Whether requests were waiting for this frame. The next `send_now` sends them. Until
            then, callers that were just answered may add further requests.
        """
        link = self._links.by_address[address]
        reading = header.clock
        if reading != link.reading:
            link.reading, link.read_at = reading, now
        self.time.last_heard = link
        self.session.observe(reading)
        direct = self._direct
        if direct is not None:
            direct.clock.hear(reading, now)
        link.heard_at = now
        link.heard_count += len(messages)
        if health_flags or link.flags:
            self._handle_health_flags(link, health_flags, now)
        for message in messages:
            if direct is not None and direct.take(link, message, now):
                continue
            if self._polls is not None and self._polls.take(link, message):
                continue
            if type(message) in REPLY_TYPES:
                self._answers.take(link, message, header.epoch, now)
            else:
                self._handle_notice(link, message, now)
        if self._silence.heard(link, now):
            # The node has recovered, so it can take over requests from nodes that are still late.
            self._reroute(now)
            self._hedge(self._silence.awaited(), now)
        if self._router.is_behind:
            self._router.catch_up(now)
        if not link.outbox:
            return False
        return not link.gathering and not link.writing

    def progressed(self, address: str, now: float) -> None:
        """Note that a large frame to or from a node has made progress."""
        self._links.by_address[address].progress_at = now

    def _handle_health_flags(self, link: ClientLink, health_flags: int, now: float) -> None:
        """Reroute on new health flags, and move unsent requests off a node that is not steady."""
        if self._links.note_health_flags(link, health_flags, now):
            self._reroute(now)
            if not self._router.coordinators.is_steady(link):
                self._operations.move_unsent(link)

    def _handle_notice(self, link: ClientLink, message: Any, now: float) -> None:
        """Handle a message that belongs to no operation, such as a ring or an invalidation."""
        if type(message) is RingState:
            self._handle_ring(link, message, now)
        elif type(message) is Changed:
            if self.feed is not None:
                self.feed.heard(link, message)
        elif type(message) is InquiryReply:
            self._inquiries.answered(link, message, now)
        elif type(message) is ProtocolFailure:
            self._connector.close(link, f"node {link.node_id} says: {message.reason}")
        else:
            self._connector.close(link, f"a client does not accept {type(message).__name__}")

    def _handle_ring(self, link: ClientLink, message: RingState, now: float) -> None:
        """Adopt the ring that a node has sent, unless it is outdated or from another cluster."""
        distance_before_s = link.distance_s
        self._silence.probe_answered(link, now)
        ring = self._connector.read_ring(link, message)
        if ring is None or not self._connector.check_ring(link, ring, self._router.ring):
            return
        is_settled = self._links.up.keys() == self._links.members.keys() and not link.told_unreached
        has_news = self._adopt_ring(link, message.roots, ring, now)
        if has_news or link.distance_s > distance_before_s or self._operations.fail_fast.has_late:
            self._connector.dial(now)
            self._reroute(now)
        elif not is_settled or link.distance_s < distance_before_s:
            self._reroute_soon(now)

    def _handle_goodbye(self, link: ClientLink, goodbye: Refused, now: float) -> None:
        """Disconnect from a node that is shutting down cleanly, and move its unanswered requests.

        The node has not read them, unless its answers were lost. In that case writes cannot move.
        """
        self._connector.close(link, goodbye.message)
        self._reroute(now)
        if not link.has_missed_messages(goodbye.message_count):
            self._operations.left_unread(link, goodbye.message)

    def _handle_refusals(self, link: ClientLink, refusals: list[RefusedKey], now: float) -> None:
        """Avoid a node for a while if its refusals show that it cannot serve requests."""
        before = link.refusing_until, link.shedding_until
        for refusal in refusals:
            if not (refusal.left_out or refusal.was_late):
                link.note_refusal(refusal.code, refusal.retry_after_s, now)
        if (link.refusing_until, link.shedding_until) != before:
            self._reroute(now)

    def _handle_contention(self, keys: Sequence[bytes], now: float) -> None:
        """Record contended registers, so that all clients send them to the same coordinator."""
        if self._router.coordinators.contended(keys, now):
            self._reroute(now)

    # ---------------------------------------------------------------- time

    def tick(self, now: float) -> None:
        """Do everything that is due by now, and set the time of the next tick in the actions."""
        planned_at = self.actions.wake_at
        self.actions.wake_at = inf
        self.calls.ticked(planned_at, now)
        if now >= self.calls.due_at and self.calls.pending:
            self._silence.probe_unless_heard_after(self.calls.pending[-1].started, now)
        self._act_on_silence(now, planned_at)
        if now >= self._routes_until:
            self._reroute(now)
        self._silence.check_idle(now)
        if self._direct is not None:
            if late := self._direct.tick(now):
                self._avoid_late_owners(late, now)
            self.actions.wake_by(self._direct.wake_at)
        if self._polls is not None:
            self._polls.settle(now)
        operations_at = self._operations.tick(now)
        if self._operations.fail_fast.awaits_signs:
            self._operations.fail_fast.awaits_signs = False
            self._silence.ask_for_signs(now)
        if now >= self._links.dial_at:
            self._connector.dial(now)
        self.actions.wake_by(
            min(self._silence.due_at, self._routes_until, self._links.dial_at, operations_at)
        )

    def _act_on_silence(self, now: float, planned_at: float) -> None:
        """Detect late nodes and route around them. `planned_at` is when this tick was due."""
        troubled = self._silence.judge(now, planned_at)
        if troubled:
            self._reroute(now)
        for link, before in troubled.items():
            if link.health is HealthState.TRANSFERRING:
                self._operations.bypass(link, now)
            elif (
                link.health is HealthState.STALLED and before is HealthState.LATE
            ):  # already hedged
                self._operations.move_unsent(link)
            elif link.is_up:
                self._operations.hedge(link, now)
                self._silence.probe_others(now)

    def _avoid_late_owners(self, late: Sequence[ClientLink], now: float) -> None:
        """Route around owners that a direct round has waited for too long."""
        self._silence.mark_late(late, now)
        self._reroute(now)
        self._hedge(late, now)

    def _hedge(self, late: Sequence[ClientLink], now: float) -> None:
        """Hedge the reads of these nodes, and move their unsent requests."""
        for link in late:
            self._operations.hedge(link, now)

    # ---------------------------------------------------------------- routes

    def _adopt_ring(
        self, link: ClientLink, cluster_ids: Sequence[int], ring: RingSpec, now: float
    ) -> bool:
        """Adopt a node's ring, and return whether owners or addresses may have changed."""
        known = self._router.ring
        if known is None or ring.digest != known.digest:
            self._change_owners(ring, now)
        has_news = not self._links.is_known(link, ring)
        self._links.note_home(link.cluster, cluster_ids, ring)
        if has_news:
            self._links.adopt(ring.everyone())
        return has_news

    def _change_owners(self, ring: RingSpec, now: float) -> None:
        """Pass a new ring to the router, the near cache and the direct path."""
        # Only current owners send invalidations, so a near cache needs the new ring at once.
        self._router.set_ring(ring, now if self.feed is None else None)
        self._header = FrameHeader(clock=0, epoch=ring.epoch, digest=ring.digest)
        if self.feed is not None:
            self.feed.moved(ring)
        if self._direct is not None:
            if unheard := self._direct.unheard(now):  # keep the rounds from moving to these nodes
                self._links.adopt(ring.everyone())
                self._avoid_late_owners(unheard, now)
            self._direct.restart()

    def _reroute_soon(self, now: float) -> None:
        """Defer a reroute that is not urgent, unless many changes are pending or a node is late."""
        is_batch_full = self._deferred_changes + 1 >= REROUTE_SHARE * len(self._links.up)
        if is_batch_full or self._operations.fail_fast.has_late:
            self._reroute(now)
            return
        self._deferred_changes += 1
        self._routes_until = min(self._routes_until, now + REROUTE_DELAY_S)
        self.actions.wake_by(self._routes_until)

    def _reroute(self, now: float) -> None:
        """Update the routes after a change of the ring, the connected nodes or their health."""
        members = self._connector.close_strays()
        self._operations.fail_fast.silent_since = self._links.note_silence()
        self._operations.fail_fast.has_late = bool(self._silence.awaited())
        absent = self._operations.absent
        expected, expected_until = self._links.expected(now)
        expected -= absent
        usable = [link for link in members if link.node_id not in absent]
        self._times.follow_majority(usable, now)
        ranks_until = rank_nodes(usable, len(self._links.members), self._links.busy_until, now)
        self._silence.probe_before_fallback(usable)
        has_good_node = self._links.members and any(x.is_fit for x in usable)
        if expected and not has_good_node:
            usable = []  # Requests wait a moment for a better node.
        self._route_to(usable, now)

        coordinators = self._router.coordinators
        was_expecting = bool(coordinators.expected or self._deferred_changes)
        self._deferred_changes = 0
        coordinators.expected = expected

        self._routes_until = min(expected_until, ranks_until)
        if coordinators.together_until > now:
            self._routes_until = min(self._routes_until, coordinators.together_until)
        self.actions.wake_by(self._routes_until)
        self._silence.plan_heartbeat(now)
        self._silence.tell_unreached(now)
        if was_expecting:  # requests may have waited for their coordinator to connect
            self._operations.place_waiting()

    def _route_to(self, links: Sequence[ClientLink], now: float) -> None:
        """Tell the router, the direct path and the near cache which nodes can be asked."""
        self._router.set_links(links, now)
        if self._direct is not None:
            self._direct.set_links(links)
        if self._polls is not None:
            self._polls.settle()
        if self.feed is not None and self.feed.is_followed and self.view is not None:
            self.feed.met({link.node_id for link in links if link.is_healthy}, self.view)
