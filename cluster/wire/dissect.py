"""Splits a frame into its encoded messages, and assembles new frames from subsets of them.

This is for code that observes frames in transit and must not alter them. Only the structure is
decoded, so budgets, clocks and all other content are preserved byte for byte (in JSON, value for
value). Nothing is validated, and data that is not a frame is simply not split. A compressed frame
is decompressed first. Frames assembled from it stay uncompressed, since readers accept both.
"""

import json
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs
import msgpack

from cluster.errors import ProtocolError
from cluster.wire.codec import Codec, codec_of
from cluster.wire.formats.frame_compression import decompressed
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.messages import MESSAGE_TYPES

_HEADER_FIELDS: Final = 4
_FIELDS: Final = _HEADER_FIELDS + 1
_FIELDS_WITH_TRAILER: Final = _FIELDS + 1
_MSGPACK_FIRST: Final = frozenset((*range(0x90, 0xA0), 0xDC, 0xDD))
_JSON_FIRST: Final = b"["
_LIMITS: Final = FrameLimits(frame_bytes_max=256 << 20)
_CODECS: Final = {"msgpack": Codec("msgpack", _LIMITS), "json": Codec("json", _LIMITS)}


@attrs.frozen
class Dissection:
    """The messages of one frame.

    Attributes:
        names: the type name of each message, or `#<tag>` if the type is unknown.
        parts: the encoded messages.
    """

    names: tuple[str, ...]
    parts: tuple[bytes, ...]
    _assemble: Callable[[Sequence[bytes]], bytes]

    def frame_of(self, numbers: Sequence[int]) -> bytes:
        """Assemble a frame with the same header and trailer, and the messages at these indices."""
        return self._assemble([self.parts[number] for number in numbers])


def messages_in(frame: bytes) -> list[Any]:
    """Decode a frame for an observer; empty if it is damaged, or of another protocol."""
    try:
        frame = decompressed(frame)
        return _CODECS[codec_of(frame)].decode(frame, 0.0).messages  # any time will do
    except ProtocolError:
        return []


def message_names(frame: bytes) -> tuple[str, ...]:
    """Return the type names of a frame's messages, or () if the data is not a frame."""
    found = dissect(frame)
    return () if found is None else found.names


def dissect(frame: bytes) -> Dissection | None:
    """Split a frame into its messages. Return None if the data is not a frame."""
    frame = decompressed(frame)
    if not frame:
        return None
    try:
        if frame[0] in _MSGPACK_FIRST:
            return _dissect_msgpack(frame)
        return _dissect_json(frame) if frame[:1] == _JSON_FIRST else None
    except ValueError, RecursionError, msgpack.UnpackException:
        return None


def _dissect_msgpack(frame: bytes) -> Dissection | None:
    reader = msgpack.Unpacker(max_buffer_size=len(frame))
    reader.feed(frame)
    count = reader.read_array_header()
    if count not in (_FIELDS, _FIELDS_WITH_TRAILER):
        return None
    for _ in range(_HEADER_FIELDS):
        reader.skip()
    head = frame[: reader.tell()]
    found, parts = [], []
    for _ in range(reader.read_array_header()):
        start = reader.tell()
        fields = reader.read_array_header()
        found.append(_name(reader.unpack()))
        for _ in range(fields - 1):
            reader.skip()
        parts.append(frame[start : reader.tell()])
    trailer = frame[reader.tell() :]
    if count == _FIELDS_WITH_TRAILER:
        reader.skip()
    if reader.tell() != len(frame):
        return None

    def assemble(chosen: Sequence[bytes]) -> bytes:
        return b"".join((head, msgpack.Packer().pack_array_header(len(chosen)), *chosen, trailer))

    return Dissection(tuple(found), tuple(parts), assemble)


def _dissect_json(frame: bytes) -> Dissection | None:
    content = json.loads(frame)
    if len(content) not in (_FIELDS, _FIELDS_WITH_TRAILER):
        return None
    rows = content[_HEADER_FIELDS]
    if type(rows) is not list or not all(type(row) is list and row for row in rows):
        return None
    head = _json(content[:_HEADER_FIELDS])[:-1]
    trailer = b"".join(b"," + _json(each) for each in content[_FIELDS:])

    def assemble(chosen: Sequence[bytes]) -> bytes:
        return head + b",[" + b",".join(chosen) + b"]" + trailer + b"]"

    found = tuple(_name(row[0]) for row in rows)
    return Dissection(found, tuple(map(_json, rows)), assemble)


def _json(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


def _name(tag: Any) -> str:
    kind = MESSAGE_TYPES.get(tag) if type(tag) is int else None
    return f"#{tag!r:.20}" if kind is None else kind.__name__
