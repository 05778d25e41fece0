"""Writes and reads the most frequent frame of ordered databases, at a third of the usual cost.

It is an ordinary msgpack frame with an empty header and one `OrderedPart`, so any `Codec` reads it.
"""

from typing import Final

import msgpack

from cluster.core.messages.ordered import OrderedPart
from cluster.wire.handshake import PROTOCOL_VERSION
from cluster.wire.node_family import NODE_FAMILY

_TAG: Final = NODE_FAMILY.tags[OrderedPart]
_write: Final = NODE_FAMILY.writer(OrderedPart)[-1]
_read: Final = NODE_FAMILY.reader(_TAG)[-1]
_pack: Final = msgpack.Packer().pack
_ROW: Final = _write(OrderedPart(0, 0, 0, 1, b""))
_ROW_FIELDS: Final = len(_ROW)
_HEAD: Final[bytes] = _pack((PROTOCOL_VERSION, 0, 0, 0, [None]))[:-1]
_HEAD_BYTES: Final = len(_HEAD)
_START: Final[bytes] = _HEAD + _pack(_ROW)[:2]
"""Ends with the length and the tag of the row."""


def frame_of(part: OrderedPart) -> bytes:
    """Return the frame of a part. The caller checks its size."""
    row: bytes = _pack(_write(part))
    return _HEAD + row


def part_in(frame: bytes) -> OrderedPart | None:
    """Return the part in such a frame. Any other frame, valid or not, is left to `Codec.decode`."""
    if not frame.startswith(_START):
        return None
    try:
        row = msgpack.unpackb(frame[_HEAD_BYTES:], max_array_len=_ROW_FIELDS, max_map_len=0)
        part: OrderedPart = _read(row)
    except ValueError, msgpack.UnpackException:
        return None
    return part
