"""The time of a world, and the links between its hosts: queues of frames that steps can hold."""

import enum
import functools
import itertools
import zlib
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, Final, Protocol, TypeAlias

import attrs

from chaos._selftest.explore.history import Broken
from cluster.wire.client_messages import FrameHeader

START_S: Final = 100.0
HOP_S: Final = 0.0001
"""The time that each delivery takes."""

DELIVERIES_MAX: Final = 600
"""Most deliveries that one step or timer may cause; this bounds the rounds of operations."""

Link: TypeAlias = tuple[str, str]
"""The names of sender and receiver."""


class Signal(enum.Enum):
    """An event of a connection. It keeps its place among the frames, and is never lost."""

    OPENED = enum.auto()
    CLOSED = enum.auto()


class Host(Protocol):
    """A node or a client, in one boot."""

    name: str
    wake_at: float

    def take(self, frame: "QueuedFrame") -> None:
        """Handle a frame."""

    def tick(self) -> None:
        """Do what is due."""

    def settle(self) -> None:
        """Send all output, and set `wake_at`."""


@attrs.define
class QueuedFrame:
    """Messages on their way."""

    sender: Host
    receiver: Host
    header: FrameHeader
    messages: Sequence[Any]
    sent_at: float


class Network:
    """Moves frames and time. `order` and `batches` are those of `Setup`."""

    def __init__(self, order: int, *, batches: bool) -> None:
        self.now = START_S
        self.rewound_ms = 0
        self.new_id: Final = itertools.count(1).__next__
        self.hosts: Final[dict[str, Host]] = {}
        self.queues: Final[dict[Link, list[QueuedFrame]]] = {}
        self.held: Final[dict[Link, int]] = {}
        """How many more frames may pass each held link."""
        self.parked: Final[dict[Link, list[QueuedFrame]]] = {}
        self.paused: Final[set[str]] = set()
        self.deliveries = 0
        self.on_post: Final[list[Callable[[QueuedFrame], None]]] = []
        self.on_delivery: Final[list[Callable[[QueuedFrame], None]]] = []
        self._rank: Final = functools.partial(_rank, order) if order else None
        self._batches: Final = batches

    def post(
        self, sender: Host, receiver: Host, header: FrameHeader, messages: Sequence[Any]
    ) -> None:
        """Put a frame on its link."""
        frame = QueuedFrame(sender, receiver, header, messages, self.now)
        self.queues.setdefault((sender.name, receiver.name), []).append(frame)
        for watch in self.on_post:
            watch(frame)

    def drain(self) -> None:
        """Deliver frames until only held links and paused hosts have any."""
        queues, held, paused = self.queues, self.held, self.paused
        waiting = sum(map(len, queues.values()))  # a long hold leaves many, and each has a reply
        for _ in range(DELIVERIES_MAX + 2 * waiting):
            free = [link for link in queues if held.get(link, 1) and link[1] not in paused]
            if not free:
                return
            link = free[0] if self._rank is None else min(free, key=self._rank)
            frames = queues.pop(link)
            if self._batches and link not in held:
                for other in free:
                    if other[1] == link[1] and other not in held:
                        frames += queues.pop(other, ())
            elif len(frames) > 1:
                frames, queues[link] = frames[:1], frames[1:]
            if link in held:
                held[link] -= 1
            self._deliver(link[1], frames)
        raise Broken("rounds without end", f"{DELIVERIES_MAX} deliveries in one step")

    def _deliver(self, name: str, frames: Sequence[QueuedFrame]) -> None:
        self.now += HOP_S
        self.deliveries += 1
        if receiver := self.hosts.get(name):
            for frame in frames:
                if frame.receiver is receiver:
                    for watch in self.on_delivery:
                        watch(frame)
                    receiver.take(frame)
            receiver.settle()

    def do_hold(self, sender: str, receiver: str, after: str = "0") -> None:
        """Let so many more frames pass a link; later ones wait, in order."""
        self.held[sender, receiver] = int(after)

    def do_free(self, sender: str, receiver: str) -> None:
        """Let all frames pass a link."""
        self.held.pop((sender, receiver), None)

    def do_lose(self, sender: str, receiver: str) -> list[QueuedFrame]:
        """Free a link. Between nodes, the frames that wait there are lost."""
        self.do_free(sender, receiver)
        frames = self.queues.get((sender, receiver), [])
        if sender[0] != receiver[0] or any(type(each.messages[0]) is Signal for each in frames):
            return []
        return self.queues.pop((sender, receiver), [])

    def do_park(self, sender: str, receiver: str) -> None:
        """Free a link. Between nodes, the frames that wait there stay behind until `unpark`."""
        if frames := self.do_lose(sender, receiver):
            self.parked.setdefault((sender, receiver), []).extend(frames)

    def do_overtake(self, spared: str = "") -> None:
        """Park the frames of all held links between nodes, except for the links of one node."""
        for link in list(self.held):
            if spared not in link and link[0][0] == link[1][0]:
                self.do_park(*link)

    def do_repeat(self, sender: str, receiver: str) -> None:
        """Free a link. Between nodes, copies of the frames that wait there are parked."""
        if frames := self.do_lose(sender, receiver):
            self.queues[sender, receiver] = frames
            self.parked.setdefault((sender, receiver), []).extend(map(attrs.evolve, frames))

    def do_unpark(self, sender: str, receiver: str) -> None:
        """Deliver the parked frames of a link."""
        if receiver in self.paused:
            return
        for frame in self.parked.pop((sender, receiver), ()):
            self._deliver(receiver, [frame])

    def do_pause(self, name: str) -> None:
        """Keep frames, timers and calls from a host."""
        self.paused.add(name)

    def do_resume(self, name: str) -> None:
        """End a pause."""
        self.paused.discard(name)

    def do_rewind(self, ms: str) -> None:
        """Set all wall clocks back."""
        self.rewound_ms += int(ms)

    def do_wait(self, ms: str) -> None:
        """Let time pass, and timers fire."""
        until = self.now + int(ms) / 1000
        for _ in range(DELIVERIES_MAX + int(ms)):
            awake = [host for name, host in self.hosts.items() if name not in self.paused]
            first = min(awake, key=attrgetter("wake_at"), default=None)
            if first is None or first.wake_at > until:
                self.now = max(self.now, until)
                return
            self.now = max(self.now, first.wake_at) + HOP_S
            first.tick()
            first.settle()
            self.drain()
        raise Broken("timers without end", f"more than one a millisecond for {ms} ms")


@functools.cache
def _rank(order: int, link: Link) -> int:
    return zlib.crc32(repr(link).encode()) * order % 1009
