"""Channels of PUBLISH and SUBSCRIBE: messages to all clients that listen now, at whatever node.

A listener gets every message in order, or loses its connection. Messages are kept nowhere: a client
that is not connected misses them, as with Redis.

* Each boot of a node numbers its messages, and sends them to every node that it can reach, one
  request at a time. PUBLISH succeeds once a majority of the ring has the message.
* A node that sees a gap in these numbers cuts off its listeners.
* The last message leaves no gap. So a node with listeners asks a majority for the highest numbers
  that they have seen. It cuts off its listeners if it stays behind, or if no majority answers.
  Nodes that have restarted since it last asked have forgotten their numbers, and do not count.
* PUBLISH waits only `PUBLISH_S` for a slow node, where a later message of another node may then
  overtake its own. That node sees this by the times of both, and cuts off its listeners.

Nodes of release 0.1.0 send and take single messages without numbers; earlier ones have no channels.
"""

import base64
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import Any, Final

import attrs
import trio

from cluster.core.commands.answers import Push, encoded
from cluster.core.commands.cell import CommandError
from cluster.core.commands.patterns import glob
from cluster.core.values import quorum
from cluster.errors import ClusterError, InvalidValue, Timeout, Unavailable
from cluster.gateway.arguments import Arguments
from cluster.gateway.asking import ask
from cluster.gateway.bodies import STATE_ALIVE
from cluster.gateway.record_topics import Topic
from cluster.gateway.resp.store import RecordStore
from cluster.services.messages.peers import GetMembers, Members, MemberStatus
from cluster.services.node_context import NodeContext

WAITING_BYTES_MAX: Final = 32 << 20
"""Most bytes of messages that may wait for one client; one that reads too slowly is cut off."""
PUBLISH_S: Final = 1.0
"""How long a publisher waits for more nodes than a majority."""
CHECK_S: Final = 1.0
"""How often a node with listeners asks others which messages there were."""
LATE_S: Final = 2.0
"""How long it then waits for those that it lacks, or for a majority."""
SENT_AT_ONCE_BYTES: Final = 256 * 1024
"""Most bytes of messages in one request, unless a single one has more."""
ORIGINS_MAX: Final = 1_024
"""Most boots whose numbers a node remembers; those that have published last stay. It reports half
as many, so that it reports none that others have forgotten."""

TOO_SLOW: Final = "it read the messages of its channels too slowly"
MISSED: Final = "this node has missed messages of channels"
OVERTAKEN: Final = "a message of channels has reached this node after a later one"
NO_MAJORITY: Final = "this node reaches too few others to get all messages of channels"


class ChannelListener:
    """The channels that one client listens to, and the messages that wait for it.

    Args:
        protocol: returns the version of the protocol that it speaks.

    Attributes:
        channels: their names.
        patterns: of names.
        why_cut_off: why it cannot get every message; empty while it can.
    """

    def __init__(self, protocol: Callable[[], int]) -> None:
        self._protocol: Final = protocol
        self.channels: Final[dict[bytes, None]] = {}
        self.patterns: Final[dict[bytes, Callable[[bytes], bool]]] = {}
        self.why_cut_off = ""
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self._heard = trio.Event()

    def __len__(self) -> int:
        return len(self.channels) + len(self.patterns)

    def tell(self, *parts: bytes) -> None:
        """Queue a message for the client, or cut it off if too many bytes wait."""
        data = encoded(Push(parts), self._protocol())
        self._waiting_bytes += len(data)
        if self._waiting_bytes > WAITING_BYTES_MAX:
            self.cut_off(TOO_SLOW)
        if not self.why_cut_off:
            self._waiting.append(data)
        self._heard.set()

    def cut_off(self, why: str) -> None:
        """Pass on no further message."""
        self.why_cut_off = self.why_cut_off or why
        self._waiting.clear()
        self._heard.set()

    async def wait(self) -> bool:
        """Wait for messages; returns False if the client is cut off."""
        await self._heard.wait()
        self._heard = trio.Event()
        return not self.why_cut_off

    def take(self) -> bytes:
        """Remove the messages that wait, and return them."""
        data, self._waiting, self._waiting_bytes = b"".join(self._waiting), [], 0
        return data


class Channels:
    """The clients of one node that listen to channels.

    Args:
        now: the clock of the node.
        offset_max_ms: how much the wall clocks of nodes may differ.
    """

    def __init__(self, now: Callable[[], float], offset_max_ms: int) -> None:
        self._overtaken_ms: Final = max(offset_max_ms, PUBLISH_S * 1000 / 2)
        self._newest = 0, ""
        """Time and origin of the newest message that was passed on."""
        self._now: Final = now
        self._began_at: Final = now()
        self._by_name: Final[dict[bytes, dict[ChannelListener, None]]] = {}
        self._with_patterns: Final[dict[ChannelListener, None]] = {}
        self._numbers: Final[dict[str, int]] = {}
        """By node and boot: the highest number of a message that was passed on or missed."""
        self.topics: Final[Mapping[str, Topic]] = {
            "publish": (self._told, "channel", "message", "origin", "messages"),
            "channels": (self._asked, "pattern_b64", "names"),
        }

    @property
    def has_listeners(self) -> bool:
        """Whether any client listens."""
        return bool(self._by_name or self._with_patterns)

    def listen(self, listener: ChannelListener, name: bytes, *, is_pattern: bool) -> None:
        """Subscribe a client to a channel, or to all whose names match a pattern."""
        if is_pattern:
            listener.patterns[name] = glob(name)
            self._with_patterns[listener] = None
        else:
            listener.channels[name] = None
            self._by_name.setdefault(name, {})[listener] = None

    def leave(self, listener: ChannelListener, name: bytes, *, is_pattern: bool) -> None:
        """End such a subscription."""
        if is_pattern:
            listener.patterns.pop(name, None)
            if not listener.patterns:
                self._with_patterns.pop(listener, None)
            return
        listener.channels.pop(name, None)
        others = self._by_name.get(name, {})
        others.pop(listener, None)
        if not others:
            self._by_name.pop(name, None)

    def forget(self, listener: ChannelListener) -> None:
        """End all subscriptions of a client that has left."""
        for name in list(listener.channels):
            self.leave(listener, name, is_pattern=False)
        for name in list(listener.patterns):
            self.leave(listener, name, is_pattern=True)

    def deliver(self, channel: bytes, message: bytes) -> int:
        """Pass a message on to the clients of this node; returns how many times it is heard."""
        count = 0
        for listener in self._by_name.get(channel, ()):
            listener.tell(b"message", channel, message)
            count += 1
        for listener in self._with_patterns:
            for pattern, matches in listener.patterns.items():
                if matches(channel):
                    listener.tell(b"pmessage", pattern, channel, message)
                    count += 1
        return count

    def number_of(self, origin: str) -> int:
        """The highest known number of the messages of a boot; 0 if there was none."""
        return self._numbers.get(origin, 0)

    def deliver_in_order(
        self, origin: str, number: int, at_ms: int, channel: bytes, message: bytes
    ) -> int:
        """Pass on a numbered message, unless it comes again or too late; see `deliver`."""
        if number <= self.number_of(origin):
            return 0
        self.skip_to({origin: number - 1})
        self._note(origin, number)
        newest_ms, newest_origin = self._newest
        is_overtaken = at_ms <= newest_ms - self._overtaken_ms
        if is_overtaken and origin != newest_origin:
            self.cut_off(OVERTAKEN)
        if is_overtaken or at_ms > newest_ms:  # clocks may have been set back
            self._newest = at_ms, origin
        return self.deliver(channel, message)

    def lacks(self, numbers: Mapping[str, int]) -> bool:
        """Whether messages up to these numbers have yet to come."""
        return any(number > self.number_of(origin) for origin, number in numbers.items())

    def skip_to(self, numbers: Mapping[str, int]) -> None:
        """Give up the messages up to these numbers; if some are missing, cut off all listeners."""
        if self.lacks(numbers):
            self.cut_off(MISSED)
        for origin, number in numbers.items():
            if number > self.number_of(origin):
                self._note(origin, number)

    def cut_off(self, why: str) -> None:
        """Cut off all listeners."""
        for listeners in (*self._by_name.values(), self._with_patterns):
            for listener in listeners:
                listener.cut_off(why)

    def _note(self, origin: str, number: int) -> None:
        self._numbers.pop(origin, None)
        self._numbers[origin] = number
        if len(self._numbers) > ORIGINS_MAX:
            del self._numbers[next(iter(self._numbers))]

    def survey(self, pattern: bytes | None, names: Sequence[bytes]) -> "Subscriptions":
        """The subscriptions at this node; see `Publisher.survey`."""
        if pattern is not None:
            names = list(filter(glob(pattern), self._by_name))
        found = {name: len(self._by_name[name]) for name in names if name in self._by_name}
        if pattern is not None or names:
            return Subscriptions(Counter(found), set())
        return Subscriptions(
            Counter(), {text for each in self._with_patterns for text in each.patterns}
        )

    async def _told(self, given: Arguments, _: float) -> Any:
        """Pass on the messages of another node (`_Message.text`), or one without a number."""
        try:
            if not given.has("origin"):
                words = [given.given[name] for name in ("channel", "message")]
                return {"heard": self.deliver(*map(_decoded, words))}
            rows = [text.split(",") for text in str(given.given["messages"]).split(";")]
            messages = [
                (int(number), int(at_ms), _decoded(name), _decoded(data))
                for number, at_ms, name, data in rows
            ]
        except (KeyError, TypeError, ValueError):
            raise InvalidValue("publish: needs channel and message in base64") from None
        origin = given.text("origin")
        return {"heard": [self.deliver_in_order(origin, *each) for each in messages]}

    async def _asked(self, given: Arguments, _: float) -> Any:
        """The highest known numbers of messages; with `names`, what `survey` finds, in base64."""
        if not given.has("names"):
            numbers = dict([*self._numbers.items()][-ORIGINS_MAX // 2 :])
            return {"numbers": numbers, "age_s": self._now() - self._began_at}
        try:
            names = [_decoded(each) for each in str(given.given["names"]).split(",")[1:]]
            found = self.survey(given.raw("pattern") if given.has("pattern_b64") else None, names)
        except (ValueError, CommandError):
            raise InvalidValue(
                "channels: needs a pattern, or names after commas, in base64"
            ) from None
        return {
            "listeners": {_encoded(name): count for name, count in found.listeners.items()},
            "patterns": [*map(_encoded, found.patterns)],
        }


@attrs.frozen
class Subscriptions:
    """How many clients listen to some channels by name, and patterns that clients listen to."""

    listeners: Counter[bytes]
    patterns: set[bytes]


def _encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _decoded(text: str) -> bytes:
    return base64.b64decode(text, validate=True)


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
            number, at_ms, _encoded(channel), _encoded(message), heard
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
                    if "unknown topic" in str(error):  # its release has no listeners
                        return
                    if "unknown argument" not in str(error):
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
                size_bytes += len(each.channel) + len(each.content)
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
        words: dict[str, Any] = {"names": "".join(f",{_encoded(name)}" for name in names)}
        if pattern is not None:
            words["pattern_b64"] = _encoded(pattern)

        async def add(member: MemberStatus) -> None:
            with suppress(InvalidValue):  # a node of release 0.1.0 does not tell
                answer = await self._store.ask("channels", member.id, **words)
                counts = answer["listeners"].items()
                found.listeners.update({_decoded(name): count for name, count in counts})
                found.patterns.update(map(_decoded, answer["patterns"]))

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

        Calls beyond that majority are cancelled after `patience_s`.
        """
        missing, until = self._needed(members), trio.current_time() + patience_s

        async def call_for(member: MemberStatus) -> None:
            nonlocal missing
            try:
                await call(member)
                missing -= member.is_owner
            except ClusterError as error:  # that node finds out itself what it has missed
                if error.executed is not False:  # the request may still be on its way
                    await trio.sleep_until(until)
            if missing <= 0:
                nursery.cancel_scope.deadline = until

        async with trio.open_nursery() as nursery:
            if missing <= 0:
                nursery.cancel_scope.deadline = until
            for each in self._others(members):
                nursery.start_soon(call_for, each)
        return missing <= 0
