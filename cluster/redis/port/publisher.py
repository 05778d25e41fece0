"""Sends published messages to the other nodes, and checks that this node has missed none.

The rules are those of `redis.channels`, which receives the messages.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import accumulate, islice, takewhile
from math import inf
from operator import add
from typing import Any, Final, TypeAlias

import attrs
import trio

from actors import Ref
from cluster.core.messages.channels import Published
from cluster.core.progress import STALL_S, ResendTimer
from cluster.core.values import quorum
from cluster.errors import ClusterError, Timeout, Unavailable
from cluster.redis.channels import (
    PUBLISH_S,
    Channels,
    Subscriptions,
    from_base64,
    to_base64,
)
from cluster.redis.keyspace_events import KeyspaceEvents
from cluster.redis.port.cluster_queries import ClusterQueries
from cluster.redis.port.command_log import add_steps
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import (
    ChannelsHeard,
    MembersChanged,
    PeerProgress,
    PeerUp,
    RepublishMembers,
)
from cluster.services.node_context import NodeContext
from cluster.wire.client_messages import FrameHeader

CHECK_S: Final = 1.0
"""How often a node with listeners asks others which messages there were."""
LATE_S: Final = 2.0
"""How long it then waits for those that it lacks, or for a majority."""
TRANSFER_MAX_S: Final = 30.0
"""Longest wait for a message while the link that it needs makes progress."""
TICK_S: Final = 0.05
RESEND_S: Final = 0.2
"""How often deadlines are looked at, and after how long a batch without a reply is sent again."""
BATCH_BYTES: Final = 40 * 1024
"""Most bytes of a batch, unless a single message has more: it fits any frame limit."""
MESSAGE_BYTES: Final = 256
"""Each message counts as so many more, which limits their number."""
SLOW_LINK_FACTOR: Final = 10
"""A batch may take this many times longer than on the slowest supported link before it is resent.
A needless copy would delay later messages, and could disconnect their subscribers."""

NOT_BEGUN: Final = "a message needs a majority of the nodes: nothing was done"
NO_MAJORITY: Final = "this node reaches too few others to get all channel messages"

Pairs: TypeAlias = Sequence[Sequence[bytes]]
"""Messages, as the full name of the channel and the content."""


@attrs.define(eq=False)
class _Publishing:
    """The messages of one caller, which fit a batch.

    Attributes:
        owners: the members of the ring at that time.
        missing: how many more of these have to confirm them.
        waiting: the nodes that have not answered; in the end, the last ones.
        rows: see `Published.rows`.
        heard: how many times each message was heard, as far as that is known.
    """

    began_at: float
    owners: set[str]
    missing: int
    waiting: set[str]
    rows: list[tuple[int, int, bytes, bytes]]
    size_bytes: int
    heard: list[int]
    done: trio.Event = attrs.field(factory=trio.Event)


@attrs.define(eq=False)
class _Peer:
    """The publications that wait for another node, and those of the batch that is on its way."""

    queued: dict[_Publishing, None] = attrs.field(factory=dict)
    sent: list[_Publishing] = attrs.field(factory=list)
    timer: ResendTimer = attrs.field(factory=ResendTimer)


def _fitting(sizes: Iterable[int]) -> int:
    """How many of the first items with these sizes fit a batch; one at least."""
    return len([*takewhile(lambda total: total <= BATCH_BYTES, accumulate(sizes))]) or 1


def _size_of(pair: Sequence[bytes]) -> int:
    return MESSAGE_BYTES + sum(map(len, pair))


class Publisher:
    """Passes messages on to the clients of all nodes.

    Args:
        node: this node.
        channels: the subscriptions of its clients.
        store: asks the other nodes.

    Attributes:
        events: passes keyspace events on to the same clients.
    """

    def __init__(self, node: NodeContext, channels: Channels, store: ClusterQueries) -> None:
        self._node: Final = node
        self.channels: Final = channels
        self.events: Final = KeyspaceEvents(node, channels)
        self._store: Final = store
        self._origin: Final = f"{node.node_id}/{node.boot}"
        self._under_way: Final[dict[_Publishing, None]] = {}
        self._subscribing: Final[dict[trio.Event, None]] = {}
        """An event for each subscription that is being prepared."""
        self._has_work = trio.Event()
        self._peers: Final = defaultdict[str, _Peer](_Peer)
        self._up: dict[str, PeerUp] = {}
        self._progress_at: dict[str, float] = {}
        self._owners = set[str]()
        self._resent: Final = node.registry.counter(
            "hypercache_dist_resp_resent_batches_total",
            "Pub/sub batches that a peer did not acknowledge in time.",
        ).labels()
        self._checked_at = -inf
        """When this node last had all messages that a majority knew of."""
        self._unchecked_from = -inf
        """Its listeners may lack messages from this time on, and no earlier ones."""

    async def run(self, port: Ref[MembersChanged]) -> None:
        """Watch deadlines and listeners until cancelled; `port` passes its mail on to `take`."""
        async with trio.open_nursery() as nursery:
            self._node.member_changes.add(port)
            self._node.refs.peers.tell_control(RepublishMembers(port))
            nursery.start_soon(self._watch)
            nursery.start_soon(self.events.run)
            while True:
                await self._has_work.wait()
                await trio.sleep(TICK_S)
                self._tick(trio.current_time())
                if not self._under_way:
                    self._peers.clear()
                    self._has_work = trio.Event()

    def take(self, mail: ChannelsHeard | MembersChanged | PeerProgress) -> None:
        """Handle a batch, reply or progress of a peer, or a change of the members."""
        if isinstance(mail, MembersChanged):
            self._up = {each.node_id: each for each in mail.up}
            self._owners = {each.id for each in mail.members if each.is_owner}
            self._progress_at = {x: at for x, at in self._progress_at.items() if x in self._up}
        elif isinstance(mail, PeerProgress):
            self._progress_at[mail.node_id] = now = trio.current_time()
            if (peer := self._peers.get(mail.node_id)) is not None:
                peer.timer.note_progress(now)
        elif isinstance(mail.message, Published):
            self.channels.take(mail)
        elif mail.message.boot == self._node.boot:
            self._on_answer(mail.sender, mail.message.first, mail.message.heard)

    async def publish(self, channel: bytes, message: bytes) -> int:
        """Publish a message; returns or raises its outcome."""
        return (await self._publish([(channel, message)]))[0]

    async def publish_all(self, pairs: Pairs) -> list[int | ClusterError]:
        """Publish messages in their order, up to the first batch that fails."""
        outcomes = list[int | ClusterError]()
        while some := pairs[len(outcomes) : len(outcomes) + BATCH_BYTES // MESSAGE_BYTES]:
            count = _fitting(map(_size_of, some))
            try:
                outcomes += await self._publish(some[:count])
            except ClusterError as error:
                outcomes += [error] * count
                outcomes += [Unavailable(NOT_BEGUN)] * (len(pairs) - len(outcomes))
        return outcomes

    async def _publish(self, pairs: Pairs) -> list[int]:
        """Publish messages that fit a batch; returns how many times each was heard.

        Raises:
            Unavailable: too few nodes can be reached; nothing was done.
            Timeout: too few nodes have answered.
        """
        await trio.lowlevel.checkpoint()  # a SUBSCRIBE that has arrived with them goes first
        for prepared in [*self._subscribing]:
            await prepared.wait()
        if len(self._up.keys() & self._owners) < self._needed:
            raise Unavailable(NOT_BEGUN)
        first = self.channels.number_of(self._origin) + 1
        at_ms = self._node.environment.wall_ms()
        rows = [(number, at_ms, name, data) for number, (name, data) in enumerate(pairs, first)]
        heard = [self.channels.deliver_in_order(self._origin, *row) for row in rows]
        if not self._up:
            return heard
        since = trio.current_time()
        size_bytes = sum(map(_size_of, pairs))
        publishing = _Publishing(
            since, self._owners, self._needed, {*self._up}, rows, size_bytes, heard
        )
        self._under_way[publishing] = None
        self._has_work.set()
        for node in self._up:
            self._peers[node].queued[publishing] = None
            self._send_next(node)
        await publishing.done.wait()
        now = trio.current_time()
        slowest = ", ".join(sorted(publishing.waiting))
        add_steps([(now, "wait", f"the answer of {slowest}", "", 0, now - since)])
        if publishing.missing > 0:
            raise Timeout(
                "too few nodes acknowledged the message: it may or may not have taken effect"
            )
        return publishing.heard

    def _send_next(self, node: str) -> None:
        peer = self._peers[node]
        if peer.queued and not peer.sent:
            peer.sent = [*islice(peer.queued, _fitting(own.size_bytes for own in peer.queued))]
            for own in peer.sent:
                del peer.queued[own]
            self._send(node, peer)

    def _send(self, node: str, peer: _Peer, *, is_resend: bool = False) -> None:
        """Send or resend the batch of a peer."""
        now, size_bytes = trio.current_time(), peer.sent[0].size_bytes
        is_large = size_bytes > BATCH_BYTES  # its first receipt may take a while
        peer.timer = ResendTimer(now + (STALL_S if is_large else RESEND_S))
        if is_large or is_resend:  # a small batch needs one resend within `PUBLISH_S`
            peer.timer.allow(now, SLOW_LINK_FACTOR * size_bytes)
        if (up := self._up.get(node)) is None:
            return
        rows = [row for own in peer.sent for row in own.rows]
        batch = Published(*map(list, zip(*rows, strict=True)))
        up.link.hand_over(Outgoing(FrameHeader(0, 0, 0), [batch]))

    def _on_answer(self, node: str, first: int, heard: Sequence[int]) -> None:
        """Handle a node's answer to the batch whose first message has the number `first`.

        `heard` counts the subscribers of each message.
        """
        peer = self._peers.get(node)
        if peer is None or not peer.sent:
            return
        awaited_number, *_ = peer.sent[0].rows[0]
        if first != awaited_number:
            return
        counts = iter(heard)
        sent, peer.sent = peer.sent, []
        self._send_next(node)
        for publishing in sent:
            more = [next(counts, 0) for _ in publishing.rows]
            if publishing in self._under_way:
                publishing.heard = [*map(add, publishing.heard, more)]
                if node in publishing.owners:
                    publishing.missing -= 1
                if len(publishing.waiting) == 1:
                    self._end(publishing)
                else:
                    publishing.waiting.remove(node)

    def _tick(self, now: float) -> None:
        """End the waits for slow nodes, and send batches again that may have been lost."""
        for publishing in [*self._under_way]:
            grace_s = self._store.timeout_s if publishing.missing > 0 else 0.0
            is_due = now >= publishing.began_at + PUBLISH_S + grace_s
            # Other traffic to a slow minority must not hold up small messages.
            is_patient = publishing.missing > 0 or publishing.size_bytes > BATCH_BYTES
            awaited = publishing.waiting if is_patient else ()
            if is_due and not self._is_in_transit(awaited, publishing.began_at):
                self._end(publishing)
        for node, peer in self._peers.items():
            if self._under_way.keys().isdisjoint(peer.sent):
                peer.sent = []
                self._send_next(node)
            elif peer.timer.due_at <= now:
                self._resent.add()
                self._send(node, peer, is_resend=True)

    def _is_in_transit(self, nodes: Iterable[str], since: float) -> bool:
        """Whether to continue a wait, because the link to one of these nodes makes progress."""
        progress_at = max((self._progress_at.get(node, -inf) for node in nodes), default=-inf)
        return trio.current_time() < min(progress_at + STALL_S, since + TRANSFER_MAX_S)

    def _end(self, own: _Publishing) -> None:
        del self._under_way[own]
        for node in own.waiting:
            self._peers[node].queued.pop(own, None)
        own.done.set()

    async def survey(
        self, pattern: bytes | None = None, names: Sequence[bytes] = ()
    ) -> Subscriptions:
        """Ask all nodes that a message would reach about their subscriptions.

        Args:
            pattern: count the listeners of all channels that match it.
            names: count those of these channels. Without either, collect the patterns.

        Raises:
            Unavailable: too few nodes answer.
        """
        found = self.channels.survey(pattern, names)
        words: dict[str, Any] = {"names": "".join(f",{to_base64(name)}" for name in names)}
        if pattern is not None:
            words["pattern_b64"] = to_base64(pattern)

        async def collect(node: str) -> None:
            answer = await self._store.ask("channels", node, **words)
            counts = answer["listeners"].items()
            found.listeners.update({from_base64(name): count for name, count in counts})
            found.patterns.update(map(from_base64, answer["patterns"]))

        if not await self._reaches_majority(collect, PUBLISH_S):
            raise Unavailable("too few nodes reported their subscriptions")
        return found

    # ------------------------------------------------------------------ missed messages

    @contextmanager
    def subscribing(self) -> Iterator[None]:
        """Hold back this node's new messages, since many clients publish before a confirmation."""
        prepared = trio.Event()
        self._subscribing[prepared] = None
        try:
            yield
        finally:
            del self._subscribing[prepared]
            prepared.set()

    async def prepare_to_listen(self) -> None:
        """Learn which messages are past, so that the first listener is not cut off for them."""
        if not self.channels.has_listeners and trio.current_time() > self._checked_at + CHECK_S:
            numbers = await self._numbers(inf)
            if numbers is not None and not self.channels.has_listeners:
                self.channels.skip_to(numbers)
                self._checked_at = trio.current_time()
        if not self.channels.has_listeners:
            self._unchecked_from = trio.current_time()

    async def _watch(self) -> None:
        """Cut off the listeners of this node whenever it may have missed a message."""
        while True:
            await trio.sleep(CHECK_S)
            if self.channels.has_listeners:
                await self._check()

    async def _check(self) -> None:
        """Ask a majority for their message numbers, to find messages that this node has missed."""
        asked_at = trio.current_time()
        numbers = await self._numbers(self._unchecked_from)
        if numbers is None:
            await trio.sleep(LATE_S)
            asked_at = trio.current_time()
            numbers = await self._numbers(self._unchecked_from)
        if numbers is None:
            self.channels.cut_off(NO_MAJORITY)
        elif self.channels.lacks(numbers):
            await trio.sleep(LATE_S)
            while self._is_in_transit(self._senders_of_missing(numbers), asked_at):  # noqa: ASYNC110 - no event marks a stall
                await trio.sleep(TICK_S)
            self.channels.skip_to(numbers)
        else:
            self._checked_at = trio.current_time()
        self._unchecked_from = max(self._unchecked_from, asked_at)

    def _senders_of_missing(self, numbers: dict[str, int]) -> list[str]:
        missing = (each for each in numbers if numbers[each] > self.channels.number_of(each))
        return [origin.rpartition("/")[0] for origin in missing]

    async def _numbers(self, since: float) -> dict[str, int] | None:
        """The highest numbers known to a majority that has run since this time; None: none did."""
        numbers: dict[str, int] = {}

        async def ask_for_numbers(node: str) -> None:
            answer = await self._store.ask("channels", node)
            for origin, number in answer["numbers"].items():
                numbers[origin] = max(number, numbers.get(origin, 0))
            if trio.current_time() - answer["age_s"] > since:
                raise Unavailable(f"{node} has restarted")

        return numbers if await self._reaches_majority(ask_for_numbers, 0.0) else None

    # ------------------------------------------------------------------ majorities

    @property
    def _needed(self) -> int:
        """How many other members of the ring make a majority with this node."""
        majority = quorum(len(self._owners) or 1)
        return majority - 1 if self._node.node_id in self._owners else majority

    async def _reaches_majority(
        self, call: Callable[[str], Awaitable[None]], patience_s: float
    ) -> bool:
        """Call a function for each other node; returns whether it succeeded for a majority.

        Calls beyond that majority are cancelled after `patience_s`, and the others one timeout
        later.
        """
        owners = self._owners
        missing = self._needed
        until = trio.current_time() + patience_s

        async def call_for(node: str) -> None:
            nonlocal missing
            with suppress(ClusterError):  # it does not count
                await call(node)
                if node in owners:
                    missing -= 1
            if missing <= 0:
                nursery.cancel_scope.deadline = until

        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = until + (self._store.timeout_s if missing > 0 else 0.0)
            for each in self._up:
                nursery.start_soon(call_for, each)
        return missing <= 0
