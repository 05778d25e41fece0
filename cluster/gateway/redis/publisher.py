"""Sends published messages to the other nodes, and checks that this node has missed none.

The rules are those of `control.channels`, which receives the messages.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Any, Final

import attrs
import trio

from cluster.core.messages.operations import FailureDetail
from cluster.core.values import quorum
from cluster.errors import ClusterError, Effect, InvalidValue, Timeout, Unavailable
from cluster.gateway.control.channels import (
    PUBLISH_S,
    Channels,
    Subscriptions,
    from_base64,
    to_base64,
)
from cluster.gateway.redis.records.store import RecordStore
from cluster.services.asking import ask
from cluster.services.messages.peers import STATE_ALIVE, GetMembers, Members, MemberStatus
from cluster.services.node_context import NodeContext

CHECK_S: Final = 1.0
"""How often a node with listeners asks others which messages there were."""
LATE_S: Final = 2.0
"""How long it then waits for those that it lacks, or for a majority."""
SENT_AT_ONCE_BYTES: Final = 48 * 1024
"""Most bytes of messages in one request, unless a single one has more: it fits any frame limit."""

NO_MAJORITY: Final = "this node reaches too few others to get all messages of channels"


@attrs.define(eq=False)
class _Message:
    """A message while its publisher waits; channel and content are in base64."""

    number: int
    at_ms: int
    channel: str
    content: str
    heard: int
    reached: set[str] = attrs.field(factory=set)

    @property
    def text(self) -> str:
        """As it is sent."""
        return f"{self.number},{self.at_ms},{self.channel},{self.content}"


@attrs.define(eq=False)
class _Peer:
    """Another node: the turn to send to it, and its boot if that knows no numbers."""

    turn: trio.Lock = attrs.field(factory=trio.Lock)
    old_boot: int | None = None


class Publisher:
    """Passes messages on to the clients of all nodes.

    Args:
        node: this node.
        channels: the subscriptions of its clients.
        store: sends the messages to the other nodes.
    """

    def __init__(self, node: NodeContext, channels: Channels, store: RecordStore) -> None:
        self._node: Final = node
        self.channels: Final = channels
        self._store: Final = store
        self._origin: Final = f"{node.node_id}/{node.boot}"
        self._under_way: Final[dict[int, _Message]] = {}
        self._peers: dict[str, _Peer] = {}
        self._checked_at = -inf
        """When this node last had all messages that a majority knew of."""
        self._unchecked_from = -inf
        """Its listeners may lack messages from this time on, and no earlier ones."""

    async def publish(self, channel: bytes, message: bytes) -> int:
        """Publish a message; returns how many times it was heard, as far as that is known.

        Raises:
            Unavailable: too few nodes can be reached; nothing was done.
            Timeout: too few nodes have answered.
        """
        try:
            members = await ask(self._node, "peers", GetMembers(), PUBLISH_S)
        except Timeout as error:
            raise Unavailable(f"{error}: nothing was done") from error
        if sum(each.is_owner for each in self._others(members)) < self._needed(members):
            raise Unavailable("a message needs a majority of the nodes: nothing was done")
        self._peers = {each.id: self._peers.get(each.id) or _Peer() for each in members}
        peers, number = self._peers, self.channels.number_of(self._origin) + 1
        at_ms = self._node.environment.wall_ms()
        heard = self.channels.deliver_in_order(self._origin, number, at_ms, channel, message)
        own = self._under_way[number] = _Message(
            number, at_ms, to_base64(channel), to_base64(message), heard
        )
        try:
            is_known = await self._reaches_majority(
                members, lambda member: self._send(own, member, peers[member.id]), PUBLISH_S
            )
        finally:
            del self._under_way[number]
        if not is_known:
            raise Timeout("too few nodes took the message: it may or may not have taken effect")
        return own.heard

    async def _send(self, own: _Message, member: MemberStatus, peer: _Peer) -> None:
        """Send a message to a node, together with all others that the node lacks."""
        async with peer.turn:
            while member.id not in own.reached and peer.old_boot != member.boot:
                try:
                    await self._send_some(member.id)
                except InvalidValue as error:
                    if error.detail == FailureDetail.UNKNOWN_TOPIC:  # its release has no listeners
                        return
                    if error.detail != FailureDetail.UNKNOWN_ARGUMENT:
                        raise
                    peer.old_boot = member.boot
        if member.id not in own.reached:
            words: dict[str, Any] = {"channel": own.channel, "message": own.content}
            answer = await self._store.ask("publish", member.id, **words)
            own.heard += answer["heard"]

    async def _send_some(self, node: str) -> None:
        some, size_bytes = list[_Message](), 0
        for each in self._under_way.values():
            if node not in each.reached:
                size_bytes += len(each.text)
                if some and size_bytes > SENT_AT_ONCE_BYTES:
                    break
                some.append(each)
        text = ";".join(each.text for each in some)
        answer = await self._store.ask("publish", node, origin=self._origin, messages=text)
        for each, heard in zip(some, answer["heard"], strict=True):
            each.heard += heard
            each.reached.add(node)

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

        async def add(member: MemberStatus) -> None:
            with suppress(InvalidValue):  # a node of release 0.1.0 does not tell
                answer = await self._store.ask("channels", member.id, **words)
                counts = answer["listeners"].items()
                found.listeners.update({from_base64(name): count for name, count in counts})
                found.patterns.update(map(from_base64, answer["patterns"]))

        members = await ask(self._node, "peers", GetMembers(), PUBLISH_S)
        if not await self._reaches_majority(members, add, PUBLISH_S):
            raise Unavailable("too few nodes tell their subscriptions")
        return found

    # ------------------------------------------------------------------ missed messages

    async def prepare_to_listen(self) -> None:
        """Learn which messages are past, so that the first listener is not cut off for them."""
        if not self.channels.has_listeners and trio.current_time() > self._checked_at + CHECK_S:
            numbers = await self._numbers(inf)
            if numbers is not None and not self.channels.has_listeners:
                self.channels.skip_to(numbers)
                self._checked_at = trio.current_time()
        if not self.channels.has_listeners:
            self._unchecked_from = trio.current_time()

    async def watch(self) -> None:
        """Cut off the listeners of this node whenever it may have missed a message."""
        while True:
            await trio.sleep(CHECK_S)
            if self.channels.has_listeners:
                await self._check()

    async def _check(self) -> None:
        asked_at, numbers = trio.current_time(), await self._numbers(self._unchecked_from)
        if numbers is None:
            await trio.sleep(LATE_S)
            asked_at, numbers = trio.current_time(), await self._numbers(self._unchecked_from)
        if numbers is None:
            self.channels.cut_off(NO_MAJORITY)
        elif self.channels.lacks(numbers):
            await trio.sleep(LATE_S)
            self.channels.skip_to(numbers)
        else:
            self._checked_at = trio.current_time()
        self._unchecked_from = max(self._unchecked_from, asked_at)

    async def _numbers(self, since: float) -> dict[str, int] | None:
        """The highest numbers known to a majority that has run since this time; None: none did."""
        numbers: dict[str, int] = {}

        async def ask_for_numbers(member: MemberStatus) -> None:
            with suppress(InvalidValue):  # a node of release 0.1.0 has none
                answer = await self._store.ask("channels", member.id)
                for origin, number in answer["numbers"].items():
                    numbers[origin] = max(number, numbers.get(origin, 0))
                if trio.current_time() - answer["age_s"] > since:
                    raise Unavailable(f"{member.id} has restarted")

        try:
            members = await ask(self._node, "peers", GetMembers(), PUBLISH_S)
        except ClusterError:
            return None
        return numbers if await self._reaches_majority(members, ask_for_numbers, 0.0) else None

    # ------------------------------------------------------------------ majorities

    def _others(self, members: Members) -> Sequence[MemberStatus]:
        own = self._node.node_id
        return [each for each in members if each.state == STATE_ALIVE and each.id != own]

    def _needed(self, members: Members) -> int:
        """How many other members of the ring make a majority with this node."""
        owners = [each.id for each in members if each.is_owner]
        return quorum(len(owners)) - (self._node.node_id in owners) if owners else 0

    async def _reaches_majority(
        self, members: Members, call: Callable[[MemberStatus], Awaitable[None]], patience_s: float
    ) -> bool:
        """Call a function for each other node; returns whether it succeeded for a majority.

        Calls beyond that majority are cancelled after `patience_s`, and the others one timeout
        later, although they may have waited for their turn until then.
        """
        missing, until = self._needed(members), trio.current_time() + patience_s

        async def call_for(member: MemberStatus) -> None:
            nonlocal missing
            try:
                await call(member)
                missing -= member.is_owner
            except ClusterError as error:  # that node finds out itself what it has missed
                if error.effect is not Effect.NONE:  # the request may still be on its way
                    await trio.sleep_until(until)
            if missing <= 0:
                nursery.cancel_scope.deadline = until

        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = until + (self._store.timeout_s if missing > 0 else 0.0)
            for each in self._others(members):
                nursery.start_soon(call_for, each)
        return missing <= 0
