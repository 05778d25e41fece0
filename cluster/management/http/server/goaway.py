"""Cuts what a client sends by HTTP/2 into frames, since h2 takes whatever it is given in one step.

A few KiB can hold hundreds of requests. So h2 gets a few frames at a time, and other connections
have their turn in between.

Requests also have to finish after a client has begun to close the connection. h2 does not support
that. `GoawayFilter` hides from it the GOAWAY of a client that closes without an
error. The client still waits for the answers to its open streams (RFC 9113, section 6.8), but h2
would consider the connection closed: it would drop unsent data, and refuse everything else. A
GOAWAY that reports an error, or is malformed, is passed on to h2.
"""

from typing import Final

LAST_CALL: Final = b"\0\0\x08\x07\0" + bytes(4) + b"\x7f\xff\xff\xff" + bytes(4)
"""A GOAWAY without an error, up to the highest possible stream: the client should begin no more
requests, and all that it has begun are answered."""
PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The bytes that a client sends before its first frame."""

_HEAD_BYTES: Final = 9
"""Size of a frame's head: 3 bytes of length, type, flags, 4 bytes of stream id."""
_LENGTH: Final = slice(0, 3)
_TYPE: Final = 3
_STREAM_ID: Final = slice(5, _HEAD_BYTES)
_STREAM_ID_MASK: Final = 0x7FFFFFFF
"""The highest bit is reserved."""
_GOAWAY: Final = 7
_ERROR_CODE: Final = slice(_HEAD_BYTES + 4, _HEAD_BYTES + 8)
"""Position of the error code in a GOAWAY, after the last stream id."""
_SIZES: Final = range(8, 16 * 1024 + 1)
"""Valid sizes of its payload, which may end with debug data."""


FRAMES_AT_ONCE: Final = 8
"""Most frames that h2 gets at once."""


class GoawayFilter:
    """Filters all bytes from one client, beginning with the preface.

    Attributes:
        is_closing: whether the client has sent a GOAWAY without an error.
        has_more: whether frames wait here; call `passed` without new bytes to get them.
    """

    def __init__(self) -> None:
        self.is_closing = False
        self.has_more = False
        self._held = b""
        """The beginning of a frame whose kind is not known yet."""
        self._left_bytes = len(PREFACE)
        """Bytes of the current frame that are still missing."""
        self._is_dropped = False
        """Whether the current frame is hidden from h2."""

    def passed(self, data: bytes) -> bytes:
        """Filter received bytes; returns those for h2."""
        data = self._held + data
        self._held = b""
        pieces = []
        at = frames = 0
        self.has_more = False
        while at < len(data):
            if not self._left_bytes:
                frames += 1
                self.has_more = frames > FRAMES_AT_ONCE
                if self.has_more or not self._begin(data[at : at + _ERROR_CODE.stop]):
                    self._held = data[at:]
                    break
            piece = data[at : at + self._left_bytes]
            at += len(piece)
            self._left_bytes -= len(piece)
            if not self._is_dropped:
                pieces.append(piece)
        return b"".join(pieces)

    def _begin(self, head: bytes) -> bool:
        """Recognise the next frame; returns False if too few bytes of it have arrived."""
        if len(head) < _HEAD_BYTES:
            return False
        size_bytes = int.from_bytes(head[_LENGTH], "big")
        stream_id = int.from_bytes(head[_STREAM_ID], "big") & _STREAM_ID_MASK
        self._is_dropped = False
        if head[_TYPE] == _GOAWAY and size_bytes in _SIZES and not stream_id:
            if len(head) < _ERROR_CODE.stop:
                return False
            self._is_dropped = not any(head[_ERROR_CODE])
            self.is_closing |= self._is_dropped
        self._left_bytes = _HEAD_BYTES + size_bytes
        return True
