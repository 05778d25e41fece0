"""One boot of a node: the real cores, in a shell that stands for replicator and rebalancer."""

from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final

import attrs

from chaos._selftest.explore.calls import EPOCH_MS, KEYS, PlayedCall
from chaos._selftest.explore.network import Host, Network, QueuedFrame, Signal
from chaos._selftest.explore.schedule import Setup
from cluster.core.membership.agreed_time import AgreedTime
from cluster.core.messages import operations as messages
from cluster.core.messages.operations import FailureCode
from cluster.core.messages.transfer import (
    PAGE_BYTES_MAX,
    TransferRead,
    TransferReply,
    WarmBits,
    WarmBitsHeard,
)
from cluster.core.rebalancer.pace import MovePace
from cluster.core.rebalancer.pulls import Pulls
from cluster.core.rebalancer.wanted import Pulled
from cluster.core.replicator.common.output import Effects, NodeReply, NodeRequest
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.dispatch import Dispatcher
from cluster.core.replicator.recovery.clock_trust import ClockTrust
from cluster.core.replicator.replication.admission import RETRY_AFTER_MS
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.replicator.requests.replica import TOMBSTONE_TTL_MS_DEFAULT
from cluster.core.ring.ring import RingView
from cluster.core.ring_keeper.ring_tracker import follows
from cluster.core.storage.clock import OFFSET_MAX_MS_DEFAULT, HybridClock
from cluster.core.storage.memory.limit import make_memory_limit, make_table
from cluster.redis.core.register_steps import KEY_COMMANDS
from cluster.wire.client_messages import FrameHeader, RingRequest, RingState

OWN_SESSION: Final = 0
"""The session of calls at the node itself, as its Redis port makes them."""

_LATE_S: Final = 0.5
_PULL_PAUSE_S: Final = 10.0
"""Longer than any pause of `Pulls`. It has a clock of its own, so that steps decide when to ask."""

_SETTINGS: Final = attrs.fields_dict(Settings)


class Extension:
    """Further cores of a node, which a part adds to `NodeHost.extensions`."""

    wake_at = inf
    """When `tick` is needed next."""

    def adopted(self) -> None:
        """Handle a new `NodeHost.view`."""

    def peer_changed(self, name: str) -> None:
        """Handle a peer that has entered or left `NodeHost.links`."""

    def tick(self) -> None:
        """Do what is due."""

    def settled(self, effects: Effects | None) -> bool:  # noqa: ARG002 - for subclasses
        """Handle the end of a batch of mail. Returns whether the node has more to send now."""
        return False


class NodeHost:
    """One boot of a node. Call `timed` before using its cores, and `settle` afterwards."""

    def __init__(
        self, network: Network, setup: Setup, name: str, boot: int, skew_ms: int, view: RingView
    ) -> None:
        self.network, self.name, self.boot, self.skew_ms = network, name, boot, skew_ms
        self.view, self.wake_at, self._options = view, inf, setup.options
        told: dict[str, Any] = {k: value for k, value in setup.options.items() if k in _SETTINGS}
        self.clock_error_ms = 0
        """How far the clock of its machine is wrong. Unlike `skew_ms`, that must have no effect."""
        offset_max_ms = setup.options.get("offset_max_ms", OFFSET_MAX_MS_DEFAULT)
        self.agreed_time = AgreedTime(name, offset_max_ms, lambda: network.now, self.machine_ms)
        """It follows other clocks only once a part has told it the members."""
        settings = Settings(
            name,
            boot,
            clock_doubt=self.agreed_time.why_unsure,
            is_clock_learned=self.agreed_time.is_learned,
            commands=KEY_COMMANDS,
            **told,
        )
        self.table = make_table(view.virtual_nodes, settings.memory_max, evicts=settings.evicts)
        limit = make_memory_limit(self.table, settings.memory_max, evicts=settings.evicts)
        clock = HybridClock(offset_max_ms)
        self.coordinator = Coordinator(settings, clock, self.table, network.new_id, limit)
        ttl_ms = setup.options.get("tombstone_ttl_ms", TOMBSTONE_TTL_MS_DEFAULT)
        self.dispatcher = Dispatcher(self.coordinator, tombstone_ttl_ms=ttl_ms)
        self.voting, self.recovery = self.dispatcher.voting, self.dispatcher.recovery
        has_disk = bool(setup.options.get("disks"))
        self.clock_trust = ClockTrust(self.voting, self.coordinator, has_disk=has_disk)
        self.links: dict[str, NodeHost] = {}
        """The peers that this node takes for reachable."""
        self.refusal: FailureCode | None = None
        self.calls: dict[int, PlayedCall] = {}
        self.extensions: list[Extension] = []
        self.handlers: dict[type, Callable[[QueuedFrame, Any], None]] = {}
        """Handlers for further kinds of messages of peers."""
        self.sessions: dict[int, Callable[[list[Any]], None]] = {OWN_SESSION: self._take_replies}
        """The receiver of each session's replies."""
        self._answers: dict[str, list[Any]] = {}
        self._told_epochs: dict[str, int] = {}
        self._pulls: Pulls | None = None
        self._pull_clock = 0.0

    @property
    def wall_ms(self) -> int:
        """What the wall clock of this node shows now."""
        return self.agreed_time.wall_ms()

    def machine_ms(self) -> int:
        """Return the clock of its machine, right or wrong."""
        true_ms = EPOCH_MS + int(self.network.now * 1000) - self.network.rewound_ms
        return true_ms + self.skew_ms + self.clock_error_ms

    def timed(self) -> "NodeHost":
        """Give the cores the current time."""
        self.coordinator.time.now = self.network.now
        self.coordinator.time.wall_ms = self.wall_ms
        return self

    def record(self, key: str) -> bytes:
        """Return the local record of a key; empty if there is none."""
        return self.table.get(KEYS[key]) or b""

    @property
    def is_lacking(self) -> bool:
        """Whether it has to confirm the ring, or to pull replicas."""
        return bool(self.voting.recovering_bits | self.voting.unsynced) or not self.voting.confirmed

    def adopt(self, view: RingView, *, confirmed: bool) -> None:
        """Work by this ring."""
        self.view, self._pulls = view, None
        self.coordinator.set_view(view)
        self.recovery.enter_ring(view, {}, confirmed=confirmed)
        for each in self.extensions:
            each.adopted()

    def peer_up(self, peer: "NodeHost") -> None:
        """Take a peer for reachable."""
        if self._options.get("disks"):  # as the handshake does
            self.agreed_time.on_reading(peer.name, peer.machine_ms(), self.network.now)
            self.timed()
        self.peer_down(peer.name)
        self.links[peer.name] = peer
        self.dispatcher.peer_up(peer.name, peer.boot)
        for each in self.extensions:
            each.peer_changed(peer.name)

    def peer_down(self, name: str) -> None:
        """Take a peer for unreachable."""
        if self.links.pop(name, None):
            self.dispatcher.peer_down(name)
            for each in self.extensions:
                each.peer_changed(name)

    # ------------------------------------------------------------------ input

    def submit(self, call: PlayedCall) -> None:
        """Coordinate a call of the own session."""
        request: Any = call.batch.request(call.operations[0].began, None)
        self.calls[request.request_id] = call
        self.timed().coordinator.submit(OWN_SESSION, [request], wants_early=True)

    def _take_replies(self, replies: list[Any]) -> None:
        for reply in replies:
            self.calls[reply.request_id].take_reply(reply)

    def take(self, frame: QueuedFrame) -> None:
        """Handle a frame."""
        sender, first = frame.sender, frame.messages[0]
        if (late_s := self.timed().coordinator.time.now - frame.sent_at) > _LATE_S:
            frame.messages = [_delayed(each, late_s) for each in frame.messages]
        if not isinstance(sender, NodeHost):
            self._take_client(frame)
        elif type(first) is RingView:
            if follows(first, self.view):
                self.adopt(first, confirmed=self.voting.confirmed)
            elif follows(self.view, first):
                self.send(sender, [self.view])
        elif type(first) is not Signal:
            self._take_peer(sender, frame)
        elif self.links.get(sender.name) is sender:
            if first is Signal.CLOSED:
                self.peer_down(sender.name)
        elif self.network.hosts.get(sender.name) is sender:
            self.peer_up(sender)

    def _take_peer(self, sender: "NodeHost", frame: QueuedFrame) -> None:
        dispatcher, name, header = self.dispatcher, sender.name, frame.header
        same = header.digest == self.view.digest
        counts = dispatcher.hear(name, sender.boot, header.clock, same)
        if not same and dispatcher.note_other_ring(name, header.digest, self.view.digest):
            self.send(sender, [self.view])
        if not counts:
            return
        for message in frame.messages:
            if isinstance(message, NodeReply):
                self.coordinator.on_reply(name, message)
            elif isinstance(message, NodeRequest):
                self.tell(name, dispatcher.serve(name, message, same_ring=same))
            elif isinstance(message, (WarmBits, WarmBitsHeard, TransferRead)):
                for each in dispatcher.serve_recovery(name, sender.boot, message, same_ring=same):
                    self.tell(name, each)
            elif isinstance(message, TransferReply):
                self._merge(name, message)
            else:
                self.handlers[type(message)](frame, message)

    def _take_client(self, frame: QueuedFrame) -> None:
        client, header, view = frame.sender, frame.header, self.view
        session = int(client.name[1:])
        self.sessions[session] = lambda replies: self.send(client, replies)
        same = self.dispatcher.hear_client(header.clock) and header.digest == view.digest
        asks_for_ring = type(frame.messages[0]) is RingRequest
        if asks_for_ring or not (same or self._told_epochs.get(client.name) == view.epoch):
            self._told_epochs[client.name] = view.epoch
            self.send(client, [RingState(list(view.as_wire()))])
        if asks_for_ring:
            return
        for message in frame.messages:
            if self.refusal is FailureCode.OVERLOADED and hasattr(message, "request_id"):
                refused = messages.Refused(message.request_id, self.refusal, "", RETRY_AFTER_MS)
                self.coordinator.output.answer(session, refused)
            elif not isinstance(message, messages.DirectRequest):
                self.coordinator.submit(session, [message])
            elif isinstance(message, messages.DirectMissed):
                self.dispatcher.direct.report_missed(message, same_ring=same)
            elif isinstance(message, messages.Poll):
                reply = self.dispatcher.direct.poll(message, same_ring=same)
                self.coordinator.output.answer(session, reply)
            elif answer := self.dispatcher.direct.serve(session, message, same_ring=same):
                self.coordinator.output.answer(session, answer)

    def tick(self) -> None:
        """Do what is due."""
        self.timed().coordinator.tick()
        for each in self.extensions:
            each.tick()

    # ------------------------------------------------------------------ pulls

    def pull(self, partitions: Sequence[int], sources: Sequence[str]) -> None:
        """Pull those of these partitions that it lacks from those of these peers that own them."""
        pulls = self._pulls = self._pulls or Pulls(
            self.name,
            self.network.new_id,
            page_bytes=self._options.get("page_bytes", PAGE_BYTES_MAX),
            pace=MovePace(0, yields=False),
        )
        lacking, moves, _ = (
            [p for p in each if p in partitions] for each in self.recovery.wanted()
        )
        returns = bool(self.voting.returning)
        self._complete(pulls, pulls.set_wanted(self.view, lacking, moves, is_returning=returns))
        pulls.learn_roots(self.recovery.receiver.roots([*lacking, *moves]))
        for name, peer in self.links.items():
            if name in sources:
                pulls.peer_up(name, peer.boot, self._pull_clock)
            else:
                pulls.peer_down(name)
        self._pull_clock += _PULL_PAUSE_S
        self._ask_for_pages(pulls)

    def _ask_for_pages(self, pulls: Pulls) -> None:
        for name, request in pulls.requests(self._pull_clock):
            self.tell(name, request)

    def _merge(self, name: str, page: TransferReply) -> None:
        if (pulls := self._pulls) and pulls.on_reply(name, page, self._pull_clock):
            reason = self.dispatcher.merge_page(name, page, self.view.epoch)
            self._complete(pulls, pulls.merged(name, self._pull_clock, ok=not reason))
            if pulls.unpulled_count:
                self._ask_for_pages(pulls)

    def _complete(self, pulls: Pulls, pulled: Sequence[Pulled]) -> None:
        if pulled:
            verdict = self.recovery.try_complete([(each.partition, each.heard) for each in pulled])
            pulls.stop_pulling(verdict.whole)
            for name, boot in verdict.boots:
                pulls.learn_boot(name, boot)

    # ------------------------------------------------------------------ output

    def tell(self, peer: str, message: object) -> None:
        """Queue a message, unless it is None. It leaves in `settle` if the peer is reachable."""
        if message is not None:
            self._answers.setdefault(peer, []).append(message)

    def header(self) -> FrameHeader:
        """Return the header for a frame that leaves now."""
        reading = self.coordinator.clock.read(self.coordinator.time.wall_ms)
        return FrameHeader(reading, self.view.epoch, self.view.digest)

    def send(self, receiver: Host, some: Sequence[Any]) -> None:
        """Send a frame now."""
        self.network.post(self, receiver, self.header(), some)

    def settle(self) -> None:
        """Send all output, and set `wake_at`."""
        has_more, recovery = True, self.recovery
        while has_more:
            has_more = self.coordinator.flush()
            effects = self._let_out()
            for each in self.extensions:
                has_more |= each.settled(effects)
        self.coordinator.check_invariants()
        self.wake_at = self.coordinator.wake_at or inf
        for each in self.extensions:
            self.wake_at = min(self.wake_at, each.wake_at)
        if recovery.announcer.has_news:
            recovery.announcer.refresh()
            for name, news in recovery.announcer.due():
                self.send(self.links[name], [news])
            self.wake_at = min(self.wake_at, recovery.announcer.wake_at or inf)

    def _let_out(self) -> Effects | None:
        """Send the queued messages to peers and sessions; return the effects of the core."""
        output = self.coordinator.output
        out, self._answers = self._answers, {}
        if effects := output.take_effects():
            for name, requests in effects.sends.items():
                out.setdefault(name, []).extend(requests)
        for name, some in out.items():
            if name in self.links:
                self.send(self.links[name], some)
        if output.replies:
            replies, output.replies = output.replies, {}
            for session, some in replies.items():
                self.sessions[session](some)
        return effects


def _delayed(message: Any, late_s: float) -> Any:
    """Move a deadline as the codec does: it sends the time that is left when a frame leaves."""
    deadline = getattr(message, "deadline", None)
    return message if deadline is None else attrs.evolve(message, deadline=deadline + late_s)
