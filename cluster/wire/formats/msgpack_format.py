"""Encodes plain values as msgpack, the default format.

msgpack allocates a list of the announced length before it has read the items, and a thousand lists
may be announced inside each other. So a frame of a few KB could request GBs. Therefore a frame is
first scanned without allocating anything, which proves that every announced item is there; then it
is decoded. Small frames, which are the majority, need no scan: no list in them may be longer than
the frame has bytes, so all lists together take a few MB at most.

A node does nothing else while it decodes a frame. So the items of a large frame are counted on the
way, and no garbage is collected meanwhile: each collection would visit all items so far.
"""

import gc
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn, TypeVar

import msgpack

from cluster.errors import ProtocolError
from cluster.wire.formats.limits import FrameLimits

T = TypeVar("T", list[Any], dict[Any, Any])

_FIELDS: Final = 5
_FIXARRAY: Final = 0x90
_ARRAY16: Final = 0xDC
SKIMMED_BYTES_MIN: Final = 1024
"""Smaller frames are not scanned first: that would take as long as decoding them."""
COUNTED_BYTES_MIN: Final = 16 * 1024
"""The items of smaller frames are not counted: there cannot be many."""
FIRST_BYTES: Final = bytes(range(_FIXARRAY, _FIXARRAY + 16)) + bytes((_ARRAY16, _ARRAY16 + 1))
"""A frame is an array, so it begins with one of these bytes."""


_FRAME_HEAD: Final = bytes((_FIXARRAY + _FIELDS,))
_FRAME_HEAD_WITH_TRAILER: Final = bytes((_FIXARRAY + _FIELDS + 1,))


class MsgpackFormat:
    """Encodes rows and frames with one reused packer: creating one costs more than most rows."""

    name: Final = "msgpack"
    separator_bytes: Final = 0
    overhead_bytes: Final = 1 + (1 + 3 * 9) + 5 + 9
    """Most bytes of a frame besides its messages: array head, header, head of the list, trailer."""

    def __init__(self, limits: FrameLimits) -> None:
        self._list_max = max(limits.keys_max, limits.messages_max)
        self._items_max = limits.items_max
        self._packer = msgpack.Packer()
        self.dumps: Final[Callable[[list[Any]], bytes]] = self._packer.pack
        """Encodes one row.

        Raises:
            TypeError, ValueError, OverflowError: msgpack cannot represent a value in the row.
        """

    def assemble(self, head: tuple[int, ...], rows: Sequence[bytes], trailer: int = 0) -> bytes:
        """Joins encoded rows into a frame."""
        packer = self._packer
        fields = packer.pack(head)[1:]  # without the head of the tuple
        count = packer.pack_array_header(len(rows))
        if trailer:
            return b"".join((_FRAME_HEAD_WITH_TRAILER, fields, count, *rows, packer.pack(trailer)))
        return b"".join((_FRAME_HEAD, fields, count, *rows))

    def loads(self, frame: bytes) -> Any:
        """Decodes a frame.

        Raises:
            ProtocolError: it is not msgpack, is incomplete or too deep, or has a list over the
                limit.
        """
        size = len(frame)
        longest = self._list_max
        if size >= SKIMMED_BYTES_MIN and (reason := flaw_of(frame, strict=True)):
            raise ProtocolError(reason)
        try:
            if size >= COUNTED_BYTES_MIN:
                return _counted(frame, longest, self._items_max)
            if size <= longest:  # by default, no list may be longer than the frame has bytes
                return msgpack.unpackb(frame)
            return msgpack.unpackb(
                frame, strict_map_key=True, max_array_len=longest, max_map_len=longest
            )
        except (ValueError, msgpack.UnpackException) as error:
            reason = flaw_of(frame, strict=True)
            raise ProtocolError(reason or f"the frame is not valid msgpack: {error}") from None


def _counted(frame: bytes, longest: int, items_max: int) -> Any:
    """Decode a frame that may have many items. Raises `ProtocolError` if it has too many."""
    left = items_max

    def count(found: T) -> T:
        nonlocal left
        left -= 1 + len(found)
        if left < 0:
            raise ProtocolError(f"the frame has more than {items_max} items")
        return found

    collects = gc.isenabled()
    gc.disable()
    try:
        return msgpack.unpackb(
            frame,
            strict_map_key=True,
            max_array_len=longest,
            max_map_len=longest,
            list_hook=count,
            object_hook=count,
            ext_hook=_no_extension,
        )
    finally:
        if collects:
            gc.enable()


def _no_extension(code: int, _: bytes) -> NoReturn:
    """Refuse a value that no message has: creating one takes longer than creating a list."""
    raise ProtocolError(f"the frame has a value of the extension type {code}")


def flaw_of(data: bytes, *, strict: bool, what: str = "the frame") -> str:
    """What is wrong with the structure of msgpack data; empty if it is valid.

    Args:
        data: the whole data.
        strict: whether all keys of maps have to be texts or bytes.
        what: name of the data for the message.
    """
    skimmer = msgpack.Unpacker(max_buffer_size=len(data), strict_map_key=strict)
    try:
        skimmer.feed(data)
        skimmer.skip()
    except msgpack.OutOfData:
        return f"{what} ends early"
    except msgpack.StackError:
        return f"{what} is nested too deeply"
    except (ValueError, msgpack.UnpackException) as error:
        return f"{what} is not valid msgpack: {error}"
    left = len(data) - skimmer.tell()
    return f"{left} bytes after {what}" if left else ""
