"""The head of a database: the value of its register, which each commit replaces.

    leader (64 bytes, padded with zeros) | format (1) | packed list

The list has the root, two numbers (`keep_until_ms`, `forgotten`), the packed ids of nodes, their
numbers, and the tail. A node takes over by overwriting only the first 64 bytes. A register that has
nothing else is an empty database.

Seven bytes about keyspace events follow the two numbers: their setting (2) and mark (5). Heads
written by releases up to 0.4.0 lack them.
"""

from typing import Final

import attrs

from cluster.core.types import NODE_ID_CHARS_MAX, NodeId
from cluster.redis.core.event_setting import EventSetting, bits_of, setting_in
from cluster.redis.core.ordered.packing import (
    UnpackError,
    packed,
    packed_numbers,
    unpacked,
    unpacked_numbers,
)
from cluster.redis.core.ordered.tree import EMPTY, PageId

NODES_MAX: Final = 256
"""Most nodes whose last batch is remembered."""
NODE_BYTES: Final = 12
"""What each of them takes beside its id."""
VALUE_BYTES_MIN: Final = 1024
"""The least `--value-max`, which has to hold a head."""
MARK_BYTES: Final = 5
FIRST_MARK: Final = 0
"""The mark of a database that has had no keyspace events."""

_FORMAT: Final = b"\1"
_NUMBERS_BYTES: Final = 16
_SETTING_BYTES: Final = 2


@attrs.frozen
class HeadEvents:
    """What a head says about keyspace events.

    Attributes:
        setting: a copy of the stored one; None: there is none, so the leader's option counts.
        mark: of the last commit that had events; see `events.chains`.
        written: both as bytes.
    """

    setting: EventSetting | None
    mark: int
    written: bytes = attrs.field(init=False)

    @written.default
    def _written(self) -> bytes:
        return bits_of(self.setting).to_bytes(_SETTING_BYTES) + self.mark.to_bytes(MARK_BYTES)


@attrs.define
class Head:
    """One commit of a database.

    Attributes:
        leader: the node that has taken over last; empty: none has.
        root: of the tree.
        tail: the changes that the tree lacks; see `rows`.
        keep_until_ms: until this time of the wall clock, a backup may need earlier pages.
        numbers: of the last batch of each node, the least recent first.
        forgotten: the highest number that was dropped from these.
        events: None if there was no commit, or a release up to 0.4.0 has made this one.
    """

    leader: NodeId = ""
    root: PageId = EMPTY
    tail: bytes = b""
    keep_until_ms: int = 0
    numbers: dict[NodeId, int] = attrs.field(factory=dict)
    forgotten: int = 0
    events: HeadEvents | None = None

    def last_of(self, node: NodeId) -> int:
        """A batch of a node is new if its number is higher than this."""
        return self.numbers.get(node, self.forgotten)

    def note(self, node: NodeId, number: int, bytes_max: int) -> list[NodeId]:
        """Note the last batch of a node; returns the nodes that are forgotten to make room.

        All nodes and their numbers may take `bytes_max`.
        """
        numbers = self.numbers
        gone = list[NodeId]()
        is_new = numbers.pop(node, None) is None
        numbers[node] = number
        while is_new and (
            len(numbers) > NODES_MAX or sum(len(each) + NODE_BYTES for each in numbers) > bytes_max
        ):
            oldest = next(iter(numbers))
            gone.append(oldest)
            self.forgotten = max(self.forgotten, numbers.pop(oldest))
        return gone

    def written(self) -> bytes:
        """The value of the register."""
        events = b"" if self.events is None else self.events.written
        items = (
            self.root,
            packed_numbers((self.keep_until_ms, self.forgotten)) + events,
            packed([node.encode() for node in self.numbers]),
            packed_numbers(self.numbers.values()),
            self.tail,
        )
        return leader_field(self.leader) + _FORMAT + packed(items)


def leader_field(node: NodeId) -> bytes:
    """The first bytes of the head while a node leads."""
    return node.encode().ljust(NODE_ID_CHARS_MAX, b"\0")


def head_of(value: bytes) -> Head:
    """Read the value of a register; empty bytes stand for none.

    Raises:
        UnpackError: it is no head that this release knows.
    """
    leader = value[:NODE_ID_CHARS_MAX].rstrip(b"\0").decode("latin-1")
    if len(value) <= NODE_ID_CHARS_MAX:
        return Head(leader)
    if not value.startswith(_FORMAT, NODE_ID_CHARS_MAX):
        raise UnpackError("a later release has written this database")
    root, fixed, nodes, numbers, tail = unpacked(value, NODE_ID_CHARS_MAX + len(_FORMAT))
    keep_until_ms, forgotten = unpacked_numbers(fixed)
    last = dict(zip(map(bytes.decode, unpacked(nodes)), unpacked_numbers(numbers), strict=True))
    return Head(leader, root, tail, keep_until_ms, last, forgotten, _events_in(fixed))


def _events_in(fixed: bytes) -> HeadEvents | None:
    written = fixed[_NUMBERS_BYTES:]
    if not written:
        return None
    bits, mark = int.from_bytes(written[:_SETTING_BYTES]), int.from_bytes(written[_SETTING_BYTES:])
    return HeadEvents(setting_in(bits), mark)
