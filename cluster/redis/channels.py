"""Channels of PUBLISH and SUBSCRIBE: messages to all clients that listen now, at whatever node.

A listener gets every message in order, or loses its connection. Messages are kept nowhere: a client
that is not connected misses them, as with Redis.

* Each boot of a node numbers its messages, and sends them to every node that it can reach, one
  batch at a time. PUBLISH succeeds once a majority of the ring has the message.
* A node that sees a gap in these numbers cuts off its listeners.
* The last message leaves no gap. So a node with listeners asks a majority for the highest numbers
  that they have seen. It cuts off its listeners if it stays behind, or if no majority answers.
  Nodes that have restarted since it last asked have forgotten their numbers, and do not count.
* PUBLISH waits only `PUBLISH_S` for a slow node, where a later message of another node may then
  overtake its own. That node sees this by the times of both, and cuts off its listeners.
* These waits continue while a large message makes progress on the link; see `core.progress`.

Channels have their full names here (`core.channel_names`), so shard channels follow the same rules.
"""

import base64
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

import attrs
import trio

from cluster.core.messages.channels import Published, PublishedReply
from cluster.errors import InvalidValue
from cluster.gateway.arguments import Arguments
from cluster.gateway.scheduling.buffer_limit import REMEDY, Held, KeptBytes, SharedBytes
from cluster.redis.core.channel_names import client_name, is_shard
from cluster.redis.core.commands.answers import Push, encoded
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.patterns import EVENT_CHANNELS, glob
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import ChannelsHeard
from cluster.wire.client_messages import FrameHeader

TAKEN_BYTES_MAX: Final = 32 * 1024
"""Most bytes of messages that are copied to be sent together."""
WAITING_BYTES_MAX: Final = 256 << 20
"""Most bytes of messages that wait for one client, however much room the node has."""
PUBLISH_S: Final = 1.0
"""How long a publisher waits for more nodes than a majority."""
ORIGINS_MAX: Final = 1_024
"""Most boots whose numbers a node remembers; those that have published last stay. It reports half
as many, so that it reports none that others have forgotten."""

TOO_SLOW: Final = (
    "it read its channel messages too slowly and too many were queued: make it read faster; if "
    f"client memory is exhausted, {REMEDY}"
)
MISSED: Final = "this node has missed channel messages"
OVERTAKEN: Final = "a channel message reached this node out of order"


class ChannelListener:
    """The channels that one client listens to, and the messages that wait for it.

    Args:
        protocol: returns the version of the protocol that it speaks.
        kept: counts the messages that wait; it cuts the client off if others need their room.
        tenant: returns the identity or address that they count for.
        may_hear: returns whether it may hear of a key, or a channel that begins as those of events.

    Attributes:
        channels: their full names.
        shard_count: how many of them are shard channels.
        patterns: of names.
        why_cut_off: why it cannot get every message; empty while it can.
        told: how many messages there were for it.
        taken: how many of them were taken to be sent.
        room: cancelled if it is cut off for lack of room, so that no send has to end first.
    """

    def __init__(
        self,
        protocol: Callable[[], int],
        kept: KeptBytes,
        tenant: Callable[[], str],
        may_hear: Callable[[bytes], bool] = lambda _: True,
    ) -> None:
        self.may_hear: Final = may_hear
        self._protocol: Final = protocol
        self.channels: Final[dict[bytes, None]] = {}
        self.shard_count = 0
        self.patterns: Final[dict[bytes, Callable[[bytes], bool]]] = {}
        self.why_cut_off = ""
        self.told = 0
        self.taken = 0
        self.room: Final = trio.CancelScope()
        self._kept: Final = kept
        self._reservation: Final = kept.reservation(Held.MESSAGES, tenant, self.lose_room)
        self._waiting: Final = deque[SharedBytes]()
        self._heard = trio.Event()

    def __len__(self) -> int:
        return len(self.channels) + len(self.patterns)

    def tell(
        self, *parts: bytes | int | None, written: dict[int, SharedBytes] | None = None
    ) -> None:
        """Queue a message for the client, or cut it off if there is no room for that.

        Listeners share its encodings in `written`, by version of the protocol.
        """
        self.told += 1
        if self.why_cut_off:
            return
        protocol, written = self._protocol(), {} if written is None else written
        message = written.get(protocol)
        if message is None:
            message = written[protocol] = SharedBytes(encoded(Push(parts), protocol))
        if self._reservation.size_bytes > WAITING_BYTES_MAX:
            self._kept.losses[Held.MESSAGES] += 1
            self.lose_room()
            return
        self._waiting.append(message)
        self._reservation.share(message)
        # Listeners share the bytes, so only the first one makes room for them.
        if message.holders == 1 and not self._kept.make_room(self._reservation):
            self.lose_room()
        self._heard.set()

    def lose_room(self, why: str = TOO_SLOW) -> None:
        """Cut the client off at once, since others need the room that it holds."""
        self.cut_off(why)
        self.room.cancel()

    def cut_off(self, why: str) -> None:
        """Pass on no further message."""
        self.why_cut_off = self.why_cut_off or why
        self._waiting.clear()
        self._reservation.clear()
        self._heard.set()

    @property
    def has_waiting(self) -> bool:
        """Whether messages wait to be taken."""
        return bool(self._waiting)

    async def wait(self) -> bool:
        """Wait for messages; returns False if the client is cut off."""
        if self._waiting:
            await trio.lowlevel.checkpoint()
        while not (self._waiting or self.why_cut_off):
            self._heard = trio.Event()
            await self._heard.wait()
        return not self.why_cut_off

    @contextmanager
    def sending(self) -> Iterator[bytes]:
        """Take the first messages that wait. They count until the block ends."""
        waiting, size_bytes = self._waiting, 0
        messages = list[SharedBytes]()
        while waiting and (not messages or size_bytes + len(waiting[0].data) <= TAKEN_BYTES_MAX):
            messages.append(waiting.popleft())
            size_bytes += len(messages[-1].data)
        self.taken += len(messages)
        try:
            yield b"".join([each.data for each in messages])
        finally:
            self._reservation.unshare(messages)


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
        self._shard_count = 0
        """How many of these are shard channels."""
        self._with_patterns: Final[dict[ChannelListener, None]] = {}
        self._numbers: Final[dict[str, int]] = {}
        """By node and boot: the highest number of a message that was passed on or missed."""
        self._replies: Final[dict[str, PublishedReply]] = {}
        """The last reply to each of these boots, for a batch that is sent again."""

    @property
    def has_listeners(self) -> bool:
        """Whether any client listens."""
        return bool(self._by_name or self._with_patterns)

    def listen(self, listener: ChannelListener, name: bytes, *, is_pattern: bool) -> None:
        """Subscribe a client to a channel, or to all whose names match a pattern."""
        if is_pattern:
            listener.patterns[name] = glob(name)
            self._with_patterns[listener] = None
        elif name not in listener.channels:
            listener.channels[name] = None
            if is_shard(name):
                listener.shard_count += 1
                if name not in self._by_name:
                    self._shard_count += 1
            self._by_name.setdefault(name, {})[listener] = None

    def leave(self, listener: ChannelListener, name: bytes, *, is_pattern: bool) -> None:
        """End such a subscription."""
        if is_pattern:
            listener.patterns.pop(name, None)
            if not listener.patterns:
                self._with_patterns.pop(listener, None)
            return
        if name not in listener.channels:
            return
        del listener.channels[name]
        listener.shard_count -= is_shard(name)
        del self._by_name[name][listener]
        if not self._by_name[name]:
            del self._by_name[name]
            self._shard_count -= is_shard(name)

    def forget(self, listener: ChannelListener) -> None:
        """End all subscriptions of a client that has left."""
        for name in list(listener.channels):
            self.leave(listener, name, is_pattern=False)
        for name in list(listener.patterns):
            self.leave(listener, name, is_pattern=True)

    def deliver(self, channel: bytes, message: bytes) -> int:
        """Pass a message on to the clients of this node; returns how many times it is heard."""
        name = client_name(channel)
        if name.startswith(EVENT_CHANNELS):
            return self.deliver_to(lambda listener: listener.may_hear(name), channel, message)
        return self.deliver_to(None, channel, message)

    def deliver_to(
        self, is_for: Callable[[ChannelListener], bool] | None, channel: bytes, message: bytes
    ) -> int:
        """Like `deliver`, but only to the listeners that `is_for` accepts; None accepts all."""
        count, written = 0, dict[int, SharedBytes]()
        is_sharded = is_shard(channel)
        head = (b"smessage", client_name(channel)) if is_sharded else (b"message", channel)
        for listener in _among(self._by_name.get(channel, ()), is_for):
            listener.tell(*head, message, written=written)
            count += 1
        if is_sharded:
            return count
        by_pattern: dict[bytes, dict[int, SharedBytes]] = {}
        for listener in _among(self._with_patterns, is_for):
            for pattern, matches in listener.patterns.items():
                if matches(channel):
                    written = by_pattern.setdefault(pattern, {})
                    listener.tell(b"pmessage", pattern, channel, message, written=written)
                    count += 1
        return count

    def count_receivers(self, channel: bytes) -> int:
        """Return how many times a message would be heard, without delivering one."""
        listeners = () if is_shard(channel) else self._with_patterns
        patterns = (matches for each in listeners for matches in each.patterns.values())
        return len(self._by_name.get(channel, ())) + sum(bool(each(channel)) for each in patterns)

    def number_of(self, origin: str) -> int:
        """The highest known number of the messages of a boot; 0 if there was none."""
        return self._numbers.get(origin, 0)

    def deliver_in_order(
        self, origin: str, number: int, at_ms: int, channel: bytes, message: bytes
    ) -> int:
        """Pass on a numbered message, unless it comes again or too late; see `deliver`.

        If it is much older than the newest message, which came from another origin, it was
        overtaken: the listeners are cut off. From the same origin, only the clock was set back.
        """
        if number <= self.number_of(origin):
            return 0
        self.skip_to({origin: number - 1})
        self._note_number(origin, number)
        newest_ms, newest_origin = self._newest
        is_much_older = at_ms <= newest_ms - self._overtaken_ms
        if is_much_older and origin != newest_origin:
            self.cut_off(OVERTAKEN)
        if is_much_older or at_ms > newest_ms:  # clocks may have been set back
            self._newest = at_ms, origin
        return self.deliver(channel, message)

    def take(self, heard: ChannelsHeard) -> None:
        """Pass on the batch of a peer, and confirm it."""
        batch, origin = heard.message, f"{heard.sender}/{heard.boot}"
        if not (isinstance(batch, Published) and batch.numbers):  # a reply to an earlier boot
            return
        reply = self._replies.get(origin)
        if reply is None or reply.first < batch.numbers[0]:
            counts = [self.deliver_in_order(origin, *row) for row in batch.rows()]
            reply = self._replies[origin] = PublishedReply(heard.boot, batch.numbers[0], counts)
        if heard.link is not None:
            heard.link.hand_over(Outgoing(FrameHeader(0, 0, 0), [reply]))

    def lacks(self, numbers: Mapping[str, int]) -> bool:
        """Whether messages up to these numbers have yet to come."""
        return any(number > self.number_of(origin) for origin, number in numbers.items())

    def skip_to(self, numbers: Mapping[str, int]) -> None:
        """Give up the messages up to these numbers; if some are missing, cut off all listeners."""
        if self.lacks(numbers):
            self.cut_off(MISSED)
        for origin, number in numbers.items():
            if number > self.number_of(origin):
                self._note_number(origin, number)

    def cut_off(self, why: str) -> None:
        """Cut off all listeners."""
        for listeners in (*self._by_name.values(), self._with_patterns):
            for listener in listeners:
                listener.cut_off(why)

    def _note_number(self, origin: str, number: int) -> None:
        """Remember the highest number of a boot; the least recent boot makes room for it."""
        self._numbers.pop(origin, None)
        self._numbers[origin] = number
        if len(self._numbers) > ORIGINS_MAX:
            del self._numbers[oldest := next(iter(self._numbers))]
            self._replies.pop(oldest, None)

    @property
    def count(self) -> int:
        """How many ordinary channels have listeners at this node."""
        return len(self._by_name) - self._shard_count

    def survey(self, pattern: bytes | None, names: Sequence[bytes]) -> "Subscriptions":
        """Return some subscriptions at this node.

        These are the listeners of the channels that match `pattern`, or else of `names`. Without
        either, they are the patterns that clients listen to.
        """
        if pattern is not None:
            matching = filter(glob(pattern), self._by_name)
            names = [name for name in matching if is_shard(name) == is_shard(pattern)]
        found = {name: len(self._by_name[name]) for name in names if name in self._by_name}
        if pattern is not None or names:
            return Subscriptions(Counter(found), set())
        return Subscriptions(
            Counter(), {text for each in self._with_patterns for text in each.patterns}
        )

    def answer(self, given: Arguments) -> Any:
        """Answer the topic `channels` with the highest message numbers, or `survey` for `names`."""
        if not given.has("names"):
            numbers = dict([*self._numbers.items()][-ORIGINS_MAX // 2 :])
            return {"numbers": numbers, "age_s": self._now() - self._began_at}
        try:
            # Each name follows a comma, so the first item is none.
            names = [from_base64(each) for each in str(given.given["names"]).split(",")[1:]]
            found = self.survey(given.raw("pattern") if given.has("pattern_b64") else None, names)
        except ValueError, CommandError:
            raise InvalidValue(
                "channels: needs a pattern, or names after commas, in base64"
            ) from None
        return {
            "listeners": {to_base64(name): count for name, count in found.listeners.items()},
            "patterns": [*map(to_base64, sorted(found.patterns))],
        }


def _among(
    listeners: Iterable[ChannelListener], is_for: Callable[[ChannelListener], bool] | None
) -> Iterable[ChannelListener]:
    return listeners if is_for is None else filter(is_for, listeners)


@attrs.frozen
class Subscriptions:
    """How many clients listen to some channels by name, and patterns that clients listen to."""

    listeners: Counter[bytes]
    patterns: set[bytes]


def to_base64(data: bytes) -> str:
    """Encode a channel or message for a control topic."""
    return base64.b64encode(data).decode()


def from_base64(text: str) -> bytes:
    """Decode what `to_base64` returns."""
    return base64.b64decode(text, validate=True)
