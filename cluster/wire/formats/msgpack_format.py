"""Encodes plain values as msgpack, the default format.

msgpack allocates a list at its declared length before reading the items, and lists can be nested a
thousand deep, so a frame of a few KB could allocate gigabytes. A frame is therefore first scanned
without allocating, to verify that every declared item is present. Most frames are small and skip
the scan: no list may be longer than the frame's size in bytes, so their lists take a few MB at
most.

Decoding blocks the node, so the items of a large frame are counted against a limit as they are
decoded. Garbage collection is disabled meanwhile, since each run would visit all items so far.
"""

import gc
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn

import msgpack

from cluster.errors import ProtocolError
from cluster.wire.formats.limits import FrameLimits

_FIELDS: Final = 5
_FIXARRAY: Final = 0x90
_ARRAY16: Final = 0xDC
SKIMMED_BYTES_MIN: Final = 1024
"""Smaller frames are not scanned first: that would take as long as decoding them."""
COUNTED_BYTES_MIN: Final = 16 * 1024
"""Smaller frames cannot hold many items, so their items are not counted."""
FIRST_BYTES: Final = bytes(range(_FIXARRAY, _FIXARRAY + 16)) + bytes((_ARRAY16, _ARRAY16 + 1))
"""A frame is an array, so it begins with one of these bytes."""


_FRAME_HEAD: Final = bytes((_FIXARRAY + _FIELDS,))
_FRAME_HEAD_WITH_TRAILER: Final = bytes((_FIXARRAY + _FIELDS + 1,))


class MsgpackFormat:
    """Encodes rows and frames. It reuses one packer, since a new one costs more than most rows."""

    name: Final = "msgpack"
    separator_bytes: Final = 0
    overhead_bytes: Final = 1 + (1 + 3 * 9) + 5 + 9
    """The maximum total size of the array header, header fields, list header and trailer."""

    def __init__(self, limits: FrameLimits) -> None:
        self._list_max = max(limits.keys_max, limits.messages_max)
        self._items_max = limits.items_max
        self._packer = msgpack.Packer()
        self.dumps: Final[Callable[[list[Any]], bytes]] = self._packer.pack
        """Encode one row.

        Raises:
            TypeError, ValueError, OverflowError: msgpack cannot represent a value in the row.
        """

    def assemble(self, head: tuple[int, ...], rows: Sequence[bytes], trailer: int = 0) -> bytes:
        """Join encoded rows into a frame."""
        packer = self._packer
        fields = packer.pack(head)[1:]  # strip the array header
        count = packer.pack_array_header(len(rows))
        if trailer:
            return b"".join((_FRAME_HEAD_WITH_TRAILER, fields, count, *rows, packer.pack(trailer)))
        return b"".join((_FRAME_HEAD, fields, count, *rows))

    def loads(self, frame: bytes) -> Any:
        """Decode a frame.

        Raises:
            ProtocolError: the frame is not msgpack, is truncated or nested too deeply, or exceeds
                the limit on list length or total items.
        """
        size = len(frame)
        longest = self._list_max
        if size >= SKIMMED_BYTES_MIN and (reason := flaw_of(frame, strict=True)):
            raise ProtocolError(reason)
        try:
            if size >= COUNTED_BYTES_MIN:
                return _counted(frame, longest, self._items_max)
            if size <= longest:  # msgpack's default length limit is the frame size
                return msgpack.unpackb(frame)
            return msgpack.unpackb(
                frame, strict_map_key=True, max_array_len=longest, max_map_len=longest
            )
        except (ValueError, msgpack.UnpackException) as error:
            reason = flaw_of(frame, strict=True)
            raise ProtocolError(reason or f"the frame is not valid msgpack: {error}") from None


def _counted(frame: bytes, longest: int, items_max: int) -> Any:
    """Decode a large frame, raising `ProtocolError` if it has more than `items_max` items."""
    left = items_max

    def count[T: (list[Any], dict[Any, Any])](found: T) -> T:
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
    """Reject extension types. No message uses them, and they are slower to create than lists."""
    raise ProtocolError(f"the frame has a value of the extension type {code}")


def flaw_of(data: bytes, *, strict: bool, what: str = "the frame") -> str:
    """Return what is wrong with the structure of msgpack data, or "" if it is valid.

    Args:
        data: the complete data.
        strict: whether all map keys must be strings or bytes.
        what: how the error message refers to the data.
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
