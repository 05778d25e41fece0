"""The head of a database: the value of its register, which each commit replaces.

    leader (64 bytes, padded with zeros) | format (1) | packed list

The list has the root, two numbers (`keep_until_ms`, `forgotten`), the packed ids of nodes, their
numbers, and the tail. A node takes over by overwriting only the first 64 bytes. A register that has
nothing else is an empty database.
"""

from typing import Final

import attrs

from cluster.core.values import NODE_ID_CHARS_MAX, NodeId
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

_FORMAT: Final = b"\1"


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
    """

    leader: NodeId = ""
    root: PageId = EMPTY
    tail: bytes = b""
    keep_until_ms: int = 0
    numbers: dict[NodeId, int] = attrs.field(factory=dict)
    forgotten: int = 0

    def last_of(self, node: NodeId) -> int:
        """A batch of a node is new if its number is higher than this."""
        return self.numbers.get(node, self.forgotten)

    def note(self, node: NodeId, number: int, bytes_max: int) -> list[NodeId]:
        """Note the last batch of a node; returns the nodes that are forgotten to make room.

        All nodes and their numbers may take `bytes_max`.
        """
        numbers, gone = self.numbers, list[NodeId]()
        is_new = numbers.pop(node, None) is None
        numbers[node] = number
        while is_new and (
            len(numbers) > NODES_MAX or sum(len(each) + NODE_BYTES for each in numbers) > bytes_max
        ):
            gone.append(next(iter(numbers)))
            self.forgotten = max(self.forgotten, numbers.pop(gone[-1]))
        return gone

    def written(self) -> bytes:
        """The value of the register."""
        items = (
            self.root,
            packed_numbers((self.keep_until_ms, self.forgotten)),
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
    return Head(leader, root, tail, keep_until_ms, last, forgotten)
