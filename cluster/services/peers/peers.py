"""The peers: which nodes are known, one link actor for each, and which of them are reachable.

A shell around `core.membership.peer_directory`, the list of known nodes. It starts and stops
links, tells other actors what the core reports (`PeerUp`, `PeerDown`, `MemberMet`), and tells
peers which members it knows.
"""

from collections.abc import Callable, Sequence
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, ChildSpec, Context, MailboxSpec, Overflow, Ref
from cluster.core.backoff import ExponentialBackoff
from cluster.core.membership.peer_directory import MemberEntry, MembershipOutput, PeerDirectory
from cluster.core.ring.cluster_ids import ClusterIds, Introduction, merged
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS
from cluster.core.types import NO_BOOT
from cluster.services.decisions import record_decision
from cluster.services.inboxes import ToFailureDetector, ToPeers
from cluster.services.messages.failure_detector import ForgetMember, LinkTo, MemberVerdict
from cluster.services.messages.front_door import Bound, PeerConnection, RootsChanged
from cluster.services.messages.link import (
    CheckConnection,
    DialNow,
    GetIntroduction,
    LinkDown,
    LinkFails,
    LinkIsSelf,
    LinkUp,
    NodeIdTaken,
    Outgoing,
    PartWriter,
    ToLink,
)
from cluster.services.messages.peers import (
    GetMembers,
    GetUnreachable,
    MembersChanged,
    MembersHeard,
    MemberStatus,
    PeerDown,
    PeersReset,
    PeerUp,
    ReplyOverdue,
    RepublishMembers,
    SeedsFound,
    SeedStandsFor,
    UnreachableAddress,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import MemberMet, RingChanged
from cluster.services.node_context import NodeContext
from cluster.services.peers.dial_failures import DialFailures
from cluster.services.peers.link import Link, LinkOptions, weigh
from cluster.services.subscriptions import FollowedRing
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision
from cluster.wire.messages import MembersUpdate

OUTBOX_MESSAGES: Final = 4096
OUTBOX_BYTES: Final = 64 << 20
"""How much may wait for one peer; further messages are refused and counted."""

INTRODUCE_INTERVAL_S: Final = 1.0
"""How often a node without a ring introduces itself again: earlier introductions may be lost, or
forgotten by a ring keeper that crashed."""

SEEK_AGAIN: Final = ExponentialBackoff(1.0, 15.0)
"""Pauses after which a node that has moved dials its seeds again, until it finds all members."""

MINUTE_S: Final = 60.0
"""How often to forget gone members, dial misleading addresses, and log counts of repeated lines."""

NO_SENDER: Final = ""
"""Stands for the peer that has introduced members, if they are known only from the ring."""


@attrs.frozen
class _IntroduceAgain:
    """Time to introduce this node again, if it still has no ring."""


@attrs.frozen
class _SeekAgain:
    """Time to dial the seeds again."""


@attrs.frozen
class _Minute:
    """Time for what is done every `MINUTE_S`."""


PeersMessage: TypeAlias = ToPeers | _IntroduceAgain | _SeekAgain | _Minute
_Context: TypeAlias = Context[PeersMessage]


class Peers(Behaviour[PeersMessage]):
    """The actor that knows the peers, and keeps a link to each; see the module."""

    def __init__(
        self,
        node: NodeContext,
        own: Callable[[str], MemberEntry],
        seeds: Sequence[str],
        link_options: Callable[[str], LinkOptions],
        *,
        clock_offset_max_ms: int,
        log_held: Callable[[], None] = lambda: None,
        cluster_ids: ClusterIds = (),
    ) -> None:
        """Start without peers.

        Args:
            node: the node whose peers these are.
            own: makes this node's member entry from the address at which others dial it.
            seeds: addresses at which to look for the cluster.
            link_options: makes the options of all links from that address.
            clock_offset_max_ms: how far clocks of other nodes may be ahead.
            log_held: called every minute, to log lines that were held back.
            cluster_ids: those from the node's disk.
        """
        self._node: Final = node
        self._make_own: Final = own
        self._seeds: Final = seeds
        self._make_options: Final = link_options
        self._clock_offset_max_ms: Final = clock_offset_max_ms
        self._log_held: Final = log_held
        self._cluster_ids = merged(cluster_ids, (node.boot,))
        registry = node.registry
        self._transitions: Final = registry.counter(
            "hypercache_dist_member_transitions_total",
            "Peers that became alive or unreachable; unless membership is static, also suspect,"
            " dead or left.",
            ("state",),
        )
        registry.counter(
            "hypercache_dist_introductions_refused_total",
            "Member announcements rejected as malformed, future-dated or too numerous.",
        ).follow(lambda: 0 if self._members is None else self._members.refused)
        self._members: PeerDirectory | None = None
        self._options: LinkOptions | None = None
        self._ring: Final = FollowedRing()
        self._links: dict[str, Ref[ToLink]] = {}
        self._connected: dict[str, PartWriter | None] = {}
        self._up: dict[str, PeerUp] = {}
        self._introduce_timer: Final = Timer(_IntroduceAgain())
        self._minute_timer: Final = Timer(_Minute())
        self._seek_timer: Final = Timer(_SeekAgain())
        self._seeks = 0
        """How often the seeds were dialled again since the last ring came."""
        self._links_made = 0
        self._addresses_by_seed: dict[str, Sequence[str]] = {}
        """The addresses behind the names of seeds; they may be known before this node listens."""
        self._dial_failures: Final = DialFailures(node.log)
        self._linked: dict[str, tuple[LinkTo, Ref[ToLink] | None]] = {}

    async def started(self, ctx: _Context) -> None:
        """Publish that no peer is reachable yet, and ask for the current ring and connections."""
        self._node.peer_changes.publish(PeersReset())
        self._ring.subscribe(ctx, self._node)
        self._node.refs.front_door.tell_control(Republish(ctx.ref))
        self._tell_detector(PeersReset())
        self._introduce_timer.restart(ctx, INTRODUCE_INTERVAL_S)

    async def receive(self, ctx: _Context, message: PeersMessage) -> None:
        """Pass a message to the core, and carry out its output."""
        members = self._members
        match message:
            case Bound() | SeedStandsFor():
                await self._locate(ctx, message)
            case RingChanged():
                self._ring.use(message.view)
                await self._meet_ring(ctx)
            case Republish():
                self._republish(message.to)
            case RepublishMembers():
                message.to.tell_control(self._member_list())
            case GetIntroduction():
                ctx.answer(message, self._introduction(message.address))
            case GetMembers():
                ctx.answer(message, self._statuses())
            case GetUnreachable():
                ctx.answer(message, self._unreachable_addresses())
            case _IntroduceAgain():
                self._introduce_again(ctx)
            case _ if members is None:
                pass  # This node has no address yet. Connections, seeds and verdicts come again.
            case SeedsFound():
                await self._do(ctx, members.set_found_seeds(message.addresses))
            case LinkUp() | LinkDown() | LinkIsSelf() | LinkFails():
                await self._on_link(ctx, members, message)
            case PeerConnection():
                await self._on_session(ctx, members, message)
            case MembersHeard():
                self._introduce(members, message)
                await self._hear(ctx, members, message.sender, message.members)
            case MemberVerdict():
                verdict = message.node_id, message.boot, message.state, message.counter
                await self._do(ctx, members.set_verdict(*verdict))
            case ReplyOverdue():
                _, link = self._linked.get(message.node_id, (None, None))
                if link is not None:
                    link.hand_over(CheckConnection())
            case RootsChanged():
                self._merge_cluster_ids(message.cluster_ids)
            case NodeIdTaken():
                self._on_id_taken(message)
            case _SeekAgain():
                await self._seek_again(ctx, members)
            case _Minute():
                self._log_held()
                await self._forget_gone(ctx, members)
                await self._do(ctx, members.dial_misleading())
            case _:
                assert_never(message)

    def _republish(self, to: Ref[PeerUp]) -> None:
        for up in self._up.values():
            to.tell_control(up)
        if to == self._node.refs.front_door:
            self._tell_cluster_ids()

    def _introduction(self, address: str) -> Introduction:
        if self._members is None:
            return Introduction(self._cluster_ids)
        return self._members.introduction(address, self._cluster_ids)

    def _merge_cluster_ids(self, others: ClusterIds) -> None:
        cluster_ids = merged(self._cluster_ids, others)
        if cluster_ids != self._cluster_ids:
            self._cluster_ids = cluster_ids
            self._tell_cluster_ids()

    def _tell_cluster_ids(self) -> None:
        """Send the ids to the front door for handshakes, and to the replicator for its disk."""
        if self._members is not None:
            changed = RootsChanged(self._members.address, self._cluster_ids)
            self._node.refs.front_door.tell_control(changed)
            self._node.refs.replicator.tell_control(changed)

    async def _locate(self, ctx: _Context, message: Bound | SeedStandsFor) -> None:
        """Learn the address of this node, or those of seeds."""
        if isinstance(message, SeedStandsFor):
            self._addresses_by_seed[message.seed] = message.addresses
            resolves_to_itself = list(message.addresses) == [message.seed]
            if self._members is not None and not (
                resolves_to_itself and self._ring.view is not None
            ):
                await self._do(ctx, self._members.resolve_seed(message.seed, message.addresses))
        elif self._members is None:
            await self._begin(ctx, message.address)

    async def _begin(self, ctx: _Context, address: str) -> None:
        """Create the directory of peers and begin to dial, now that this node has its `address`."""
        self._options = self._make_options(address)
        own = self._make_own(address)
        self._members = PeerDirectory(own, self._seeds, self._clock_offset_max_ms)
        self._tell_cluster_ids()
        for seed, addresses in self._addresses_by_seed.items():
            await self._do(ctx, self._members.resolve_seed(seed, addresses))
        await self._do(ctx, self._members.start())
        self._minute_timer.restart(ctx, MINUTE_S)
        await self._meet_ring(ctx)
        self._tell_detector(Republish(ctx.ref))  # earlier verdicts could not be kept

    async def _on_session(
        self, ctx: _Context, members: PeerDirectory, message: PeerConnection
    ) -> None:
        """Note that a peer's connection began or ended. If it began, retry a failing link now."""
        if not message.up:
            await self._do(ctx, members.session_ended(message.node_id, message.boot))
            return
        output = members.accepted(
            message.node_id, message.boot, message.address, runs_detector=message.runs_detector
        )
        await self._do(ctx, output)
        if message.address in self._dial_failures and message.address in self._links:
            self._links[message.address].tell_control(DialNow())

    async def _on_link(
        self,
        ctx: _Context,
        members: PeerDirectory,
        message: LinkUp | LinkDown | LinkIsSelf | LinkFails,
    ) -> None:
        address = message.address
        if isinstance(message, LinkUp):
            await self._on_link_up(ctx, members, message)
        elif isinstance(message, LinkDown):
            self._connected.pop(address, None)
            self._node.log("info", f"link to {address} is down: {message.reason}", peer=address)
            await self._do(ctx, members.unlinked(address))
        elif isinstance(message, LinkIsSelf):
            self._dial_failures.leads_to_self(address, members.members_at(address))
            await self._do(ctx, members.note_own_address(address))
        elif address in self._links:
            self._dial_failures.fails(address, message.reason, message.cause)

    async def _on_link_up(self, ctx: _Context, members: PeerDirectory, message: LinkUp) -> None:
        if self._links.get(message.address) != message.link:
            return
        self._connected[message.address] = message.write_part
        self._merge_cluster_ids((*message.cluster_ids, message.boot))
        self._dial_failures.succeeded(message.address)
        self._node.log(
            "info", f"link to {message.node_id} at {message.address} is up", peer=message.node_id
        )
        output = members.linked(
            message.address, message.node_id, message.boot, runs_detector=message.runs_detector
        )
        await self._do(ctx, output)
        self._send(message.link, members.entries())

    async def _forget_gone(self, ctx: _Context, members: PeerDirectory) -> None:
        self._minute_timer.restart(ctx, MINUTE_S)
        if self._ring.view is None:
            return
        owners = frozenset(each.id for each in self._ring.view.everyone())
        gone, output = members.forget_gone(owners, ctx.now())
        for node in gone:
            self._linked.pop(node, None)
            text = (
                f"{node} was unreachable for a long time and owned nothing, so it was removed "
                "from the members"
            )
            self._node.log("info", text, peer=node)
            self._tell_detector(ForgetMember(node))
        await self._do(ctx, output)

    def _on_id_taken(self, message: NodeIdTaken) -> None:
        """Exit if this node has no ring or is outdated; else log that another node has its id."""
        assert self._options is not None, "a link told it"
        if self._ring.view is None or message.is_outdated:
            self._options.on_outdated(NO_BOOT, message.reason)
        else:
            text = f"another node uses the id of this one: {message.reason}"
            self._node.log("error", text)

    async def _hear(
        self,
        ctx: _Context,
        members: PeerDirectory,
        sender: str,
        entries: Sequence[MemberEntry],
    ) -> None:
        await self._do(ctx, members.introduced(sender, entries, self._node.environment.wall_ms()))

    def _introduce(self, members: PeerDirectory, message: MembersHeard) -> None:
        """Tell the ring keeper about the sender, its ring, and the nodes that each side knows."""
        for entry in message.members:
            if entry.id == message.sender:
                there = frozenset(each.id for each in message.members)
                here = there.union(each.id for each in members.entries())
                epoch, digest = message.header.epoch, message.header.digest
                met = MemberMet(entry, epoch, digest, there, here)
                self._node.refs.ring_keeper.tell(met)

    def _introduce_again(self, ctx: _Context) -> None:
        """Send the known members to all peers at intervals, until the cluster has a ring."""
        if self._ring.view is not None:
            return
        if self._members is not None:
            entries = self._members.entries()
            for address in self._connected:
                self._send(self._links[address], entries)
            self._dial_failures.check(self._members, ctx.now())
        self._introduce_timer.restart(ctx, INTRODUCE_INTERVAL_S)

    async def _meet_ring(self, ctx: _Context) -> None:
        """Add every node that the ring names, even if none has introduced it."""
        if self._ring.view is not None and self._members is not None:
            named = [
                MemberEntry(each.id, each.address, NO_BOOT, each.zone, each.weight)
                for each in self._ring.view.everyone()
            ]
            await self._hear(ctx, self._members, NO_SENDER, named)
            self._tell_members()
            if self._members.members_at(UNKNOWN_ADDRESS):
                self._seeks = 0
                self._seek_timer.restart(ctx, SEEK_AGAIN.pause_s(self._seeks))

    async def _seek_again(self, ctx: _Context, members: PeerDirectory) -> None:
        if members.members_at(UNKNOWN_ADDRESS):
            self._seeks += 1
            self._seek_timer.restart(ctx, SEEK_AGAIN.pause_s(self._seeks))
            await self._do(ctx, members.dial_seeds_again())

    async def _do(self, ctx: _Context, output: MembershipOutput) -> None:
        """Stop and start links, report changes of reachability, and send peers the news."""
        for address in output.hang_up:
            self._connected.pop(address, None)
            self._dial_failures.succeeded(address)
            link = self._links.pop(address)
            await ctx.stop_child(link)
        for address in output.dial:
            self._links[address] = self._start_link(ctx, address)
        for node, boot in output.down:
            del self._up[node]
            self._node.log("warning", f"{node} cannot be reached", peer=node)
            has_left = any(each.id == node and each.state == "left" for each in self._statuses())
            is_shutdown = has_left or self._node.is_stopping()  # of either end
            # Without a ring, the node's return would not be recorded.
            if self._ring.view is not None and not is_shutdown:
                record_decision(self._node.trace, ctx, Decision.CANNOT_REACH, [node])
            self._transitions.labels("unreachable").value += 1
            why = "its link is down, or it does not answer"
            self._node.peer_changes.publish(PeerDown(node, boot, why, has_left))
        for node, boot, address in output.up:
            self._up[node] = PeerUp(node, boot, self._links[address], self._connected.get(address))
            self._node.log("info", f"{node} can be reached", peer=node)
            if self._ring.view is not None:  # else this node starts, and meets all others
                record_decision(self._node.trace, ctx, Decision.REACHES, [node])
            self._transitions.labels("alive").value += 1
            self._node.peer_changes.publish(self._up[node])
        if output.up or output.down or self._ring.view is None:
            self._tell_members()
        if output.news and self._members is not None:
            entries = self._members.take_news(has_ring=self._ring.view is not None)
            for link in self._links.values():
                self._send(link, entries)
        if self._members is not None:
            self._tell_links(self._members)

    def _tell_members(self) -> None:
        self._node.member_changes.publish(self._member_list())

    def _member_list(self) -> MembersChanged:
        return MembersChanged(self._statuses(), tuple(self._up.values()))

    def _tell_links(self, members: PeerDirectory) -> None:
        """Send changes of members and links to the failure detector."""
        for node, (entry, way) in members.links().items():
            link, link_boot = (None, NO_BOOT) if way is None else (self._links[way[0]], way[1])
            news = LinkTo(node, entry.boot, link, link_boot, entry.runs_detector)
            if self._linked.get(node) != (news, link):
                self._linked[node] = news, link
                self._tell_detector(news)

    def _tell_detector(self, message: ToFailureDetector) -> None:
        detector = self._node.refs.failure_detector
        if detector is not None:
            detector.tell_control(message)

    def _start_link(self, ctx: _Context, address: str) -> Ref[ToLink]:
        assert self._options is not None, "nobody is dialled before the node listens"
        options = self._options
        self._links_made += 1
        return ctx.start_child(
            ChildSpec(
                f"link-{self._links_made}",
                lambda: Link(address, ctx.ref, options),
                mailbox=MailboxSpec(
                    capacity=OUTBOX_MESSAGES,
                    overflow=Overflow.REJECT,
                    weigh=weigh,
                    weight_max=OUTBOX_BYTES,
                ),
            )
        )

    def _send(self, link: Ref[Outgoing], entries: list[MemberEntry]) -> None:
        update = MembersUpdate(entries)
        link.hand_over(Outgoing(self._ring.header, [update], urgent=True))

    def _unreachable_addresses(self) -> tuple[UnreachableAddress, ...]:
        if self._members is None:
            return ()
        return self._dial_failures.rows(self._members, has_ring=self._ring.view is not None)

    def _statuses(self) -> tuple[MemberStatus, ...]:
        if self._members is None:
            return ()
        return tuple(
            MemberStatus(
                id=status.entry.id,
                address=status.entry.address,
                state=status.state,
                boot=status.entry.boot,
                zone=status.entry.zone,
                weight=status.entry.weight,
                recovering=0,
                counter=status.counter,
                is_owner=self._ring.view is None
                or self._ring.view.member(status.entry.id) is not None,
            )
            for status in self._members.statuses()
        )
