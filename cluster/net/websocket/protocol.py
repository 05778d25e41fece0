"""One end of a websocket, without I/O: decodes received bytes and encodes messages (RFC 6455).

It is used at both ends of client connections, and at the accepting end of links between nodes. It
supports only binary messages, pings and closing, not text or extensions. Processing a message takes
a few microseconds, compared with 30 to 150 in a general library.

`dialled_opening` adds the upgrade request. The accepting end starts once `accepted_opening` has
answered that request.
"""

import base64
import hashlib
import math
import sys
from typing import ClassVar, Final

from cluster.core.progress import PROGRESS_BYTES
from cluster.net.close_codes import (
    CLOSE_NORMAL,
    CLOSE_PROTOCOL_ERROR,
    CLOSE_REFUSED,
    CLOSE_TOO_BIG,
    CLOSE_UNSUPPORTED,
)
from cluster.net.signs import OnSign, Sign, ignore_sign
from cluster.net.websocket.frames import (
    BINARY,
    CLOSE,
    CONTINUED,
    CONTROL_BYTES_MAX,
    EIGHT_BYTES,
    FIN,
    KEY_BYTES,
    MASKED,
    PING,
    PONG,
    RECEIPT_PAYLOAD,
    TEXT,
    TWO_BYTES,
    accepted_frame,
    frame_of,
    masked,
)

REASON_BYTES_MAX: Final = 120
"""A close frame has room for 123 bytes of reason, so longer reasons are truncated."""

FRAMES_AT_ONCE: Final = 100
"""The accepting end decodes at most this many frames per call. A 256 KiB read can hold 40,000."""

PIECES_MAX: Final = 256
"""Above this count, an incomplete frame's pieces are joined: each has 30 bytes of overhead."""

_ACCEPTED_BY: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_CODE_BYTES: Final = 2
_HEAD_BYTES_MIN: Final = 2
_WHOLE: Final = FIN | BINARY
"""The first byte of a frame that is a whole message."""
_SHORT_BYTES: Final = 8
"""The maximum header size of a frame of up to 64 KiB."""
_NO_MASK: Final = bytes(KEY_BYTES)


def accept_of(key: bytes) -> bytes:
    """Return the `Sec-WebSocket-Accept` value for a request's key."""
    return base64.b64encode(hashlib.sha1(key + _ACCEPTED_BY).digest())  # noqa: S324 - RFC


class WebSocketProtocol:
    """The protocol state of one end of a connection; see the module docstring.

    The caller must send the bytes in `outgoing` and then clear it.

    Args:
        frame_bytes_max: largest message accepted.

    Attributes:
        outgoing: the bytes waiting to be sent.
        is_open: whether the opening handshake has completed.
        ended: why no more messages will arrive, or "" if they still can.
        is_broken: whether it ended because the other end violated the protocol.
        is_in_message: whether a message has been partly received.
        has_more: whether whole frames may still be buffered. Call `receive(b"")` to get them.
        on_sign: called for each pong, and when a large message has made progress at either end.
        control_frames_left: how many more pings and pongs the other end may send.
        frame_bytes_max: largest message accepted.
    """

    __slots__ = (
        "_closing", "_held_bytes", "_message", "_needed", "_pieces", "control_frames_left", "ended",
        "frame_bytes_max", "has_more", "is_broken", "is_in_message", "is_open", "on_sign",
        "outgoing",
    )  # fmt: skip

    _mask_bit: ClassVar[int] = 0
    """`MASKED` if frames from the other end must have a mask, else 0."""
    _frames_at_once: ClassVar[int] = sys.maxsize

    def __init__(self, frame_bytes_max: int) -> None:
        self.outgoing = bytearray()
        self.is_open = False
        self.ended = ""
        self.is_broken = False
        self.is_in_message = False
        self.has_more = False
        self.control_frames_left = math.inf
        self.on_sign: OnSign = ignore_sign
        self.frame_bytes_max = frame_bytes_max
        self._pieces: list[bytes] = []
        """The received parts of the next frame."""
        self._held_bytes = 0
        self._needed = 1
        """Bytes needed before decoding can continue."""
        self._message: bytearray | None = None
        """The fragments of a fragmented message received so far, or None if there is none."""
        self._closing = False

    @property
    def unfinished_bytes(self) -> int:
        """The full size of a partly received message, or the maximum size if it is fragmented."""
        if not self.is_in_message:
            return 0
        return self._needed if self._message is None else self.frame_bytes_max

    def forget(self) -> None:
        """Free the buffers of a partly received message. Do not call `receive` afterwards."""
        self._pieces = []
        self._held_bytes = 0
        self._message = None

    def framed(self, message: bytes) -> bytes:
        """Encode a message as a frame."""
        return accepted_frame(message)

    def ping_frame(self) -> bytes:
        """Return an encoded ping."""
        return self._control_frame(PING, b"")

    def receipt_frame(self) -> bytes:
        """Return an encoded receipt, which is a pong that reports progress."""
        return self._control_frame(PONG, RECEIPT_PAYLOAD)

    def close(self, code: int = CLOSE_NORMAL, reason: str = "") -> None:
        """Write a close frame with a code and a reason; nothing may be sent afterwards."""
        if not self._closing and self.is_open:
            text = reason.encode()[:REASON_BYTES_MAX].decode(errors="ignore").encode()
            self._control(CLOSE, code.to_bytes(_CODE_BYTES, "big") + text)
        self._closing = True

    def receive(self, data: bytes) -> list[bytes]:
        """Decode received bytes, and return the messages that they complete."""
        if self.ended:
            return []
        if self.is_open and not self.is_in_message and (message := self.only_message(data)):
            return [message]
        if self._pieces:
            self._pieces.append(data)
            self._held_bytes += len(data)
            if self._held_bytes < self._needed:
                if len(self._pieces) > PIECES_MAX:
                    self._pieces = [b"".join(self._pieces)]
                if self._held_bytes % PROGRESS_BYTES < len(data):  # once per `PROGRESS_BYTES`
                    self.on_sign(Sign.PROGRESS)
                return []
            data = b"".join(self._pieces)
        self._needed = 1
        start = 0 if self.is_open else self._open(data)
        messages: list[bytes] = []
        if self.is_open:
            start = self._read(data, start, messages)
        self._held_bytes = len(data) - start
        self._pieces = [data[start:]] if self._held_bytes else []
        self.is_in_message = self._held_bytes > 0 or self._message is not None
        return messages

    def only_message(self, data: bytes) -> bytes | None:
        """Return the message if `data` is exactly one frame of up to 64 KiB, otherwise None.

        This is the fast path for the common case, and changes no state. It also returns None for a
        tiny frame or a nonzero mask. Call it only on an open connection, between messages.
        `receive` handles everything else, including invalid frames.
        """
        size = len(data)
        if size <= _SHORT_BYTES or data[0] != _WHOLE:
            return None
        length = data[1] - self._mask_bit
        at = _HEAD_BYTES_MIN
        if length == TWO_BYTES:  # the real length follows, high byte first
            length = data[at] << 8 | data[at + 1]
            at += 2
        elif length > TWO_BYTES:
            return None
        if self._mask_bit:
            at += KEY_BYTES
            if data[at - KEY_BYTES : at] != _NO_MASK:
                return None
        return data[at:] if at + length == size <= self.frame_bytes_max else None

    # ---------------------------------------------------------------- internals

    def _open(self, data: bytes) -> int:
        """Parse the opening handshake, and return the offset at which it ends."""
        raise NotImplementedError

    def _read(self, data: bytes, start: int, messages: list[bytes]) -> int:
        """Append the complete messages to `messages`, and return the offset of the unread rest."""
        size = len(data)
        mask_bit = self._mask_bit
        self.has_more = False
        for _ in range(self._frames_at_once):
            if size - start < _HEAD_BYTES_MIN or self.ended or data[start] not in _FIRST_BYTES:
                break
            first = data[start]
            length = data[start + 1] - mask_bit  # outside 0 to 127 if the mask bit is wrong
            at = start + 2
            if not 0 <= length < TWO_BYTES:
                at, length = self._long_head(data, start, length)
                if not at:  # the header is incomplete or invalid
                    break
            if mask_bit:
                at += KEY_BYTES
            end = at + length
            if end > size:
                self._needed = end - start
                break
            payload: bytes | bytearray = data[at:end]
            if mask_bit and (key := data[at - KEY_BYTES : at]) != _NO_MASK:
                payload = masked(payload, key)
            start = end
            if first == FIN | BINARY and self._message is None:
                messages.append(bytes(payload))
            else:
                self._take_other_frame(first, payload, messages)
        else:
            self.has_more = True
        if start < size and not self.ended and data[start] not in _FIRST_BYTES:
            self._fail_frame(data[start])  # even if the frame is incomplete
        return start

    def _long_head(self, data: bytes, start: int, length: int) -> tuple[int, int]:
        """Decode the length of a frame of 126 bytes or more.

        Returns:
            The offset at which the header ends, excluding any mask, and the payload length. Both
            are 0 if the header is incomplete or invalid.
        """
        if not 0 <= length <= EIGHT_BYTES:
            self._fail(
                CLOSE_PROTOCOL_ERROR, "client frames must be masked, and server frames must not be"
            )
            return 0, 0
        length_bytes = 2 if length == TWO_BYTES else 8
        at = start + _HEAD_BYTES_MIN + length_bytes
        if at > len(data):
            return 0, 0
        length = int.from_bytes(data[start + _HEAD_BYTES_MIN : at], "big")
        if length > self.frame_bytes_max:
            self._fail_size(length)
            return 0, 0
        return at, length

    def _take_other_frame(
        self, first: int, payload: bytes | bytearray, messages: list[bytes]
    ) -> None:
        """Handle a control frame, a text frame or a message fragment."""
        opcode = first & ~FIN
        if opcode >= CLOSE:
            self._take_control(first, payload)
        elif opcode == TEXT:
            self._fail(CLOSE_UNSUPPORTED, "frames are binary messages")
        elif opcode == (BINARY if self._message is None else CONTINUED):
            message = self._message = self._message or bytearray()
            message += payload
            if len(message) > self.frame_bytes_max:
                self._fail_size(len(message))
            elif first & FIN:
                messages.append(bytes(message))
                self._message = None
        else:
            self._fail_frame(first)

    def _take_control(self, first: int, payload: bytes | bytearray) -> None:
        if len(payload) > CONTROL_BYTES_MAX:
            self._fail_frame(first)
            return
        if first == FIN | CLOSE:
            if payload and not _is_close_code(int.from_bytes(payload[:_CODE_BYTES], "big")):
                self._fail(CLOSE_PROTOCOL_ERROR, "no valid code in a close frame")
                return
            self.ended = _reason_of(payload)
            self.close()
            return
        self.control_frames_left -= 1
        if self.control_frames_left < 0:
            self._fail(CLOSE_REFUSED, "too many pings and pongs per second")
        elif first == FIN | PING:
            self._control(PONG, payload)
        else:
            self.on_sign(Sign.PROGRESS if payload == RECEIPT_PAYLOAD else Sign.PONG)

    def _fail_frame(self, first: int) -> None:
        self._fail(CLOSE_PROTOCOL_ERROR, f"a frame that begins with {first:#04x}")

    def _fail_size(self, size: int) -> None:
        limit = self.frame_bytes_max
        self._fail(CLOSE_TOO_BIG, f"a message of {size} bytes, at most {limit} bytes are accepted")

    def _fail(self, code: int, what: str) -> None:
        self.close(code, what)
        self.is_broken = True
        self.ended = f"it broke the websocket protocol ({code}): {what}"

    def _control(self, opcode: int, payload: bytes | bytearray) -> None:
        if not self._closing:
            self.outgoing += self._control_frame(opcode, payload)

    def _control_frame(self, opcode: int, payload: bytes | bytearray) -> bytes:
        return frame_of(opcode, payload, None)


class ServerWebSocket(WebSocketProtocol):
    """The accepting end, which starts after the upgrade request has been answered."""

    __slots__ = ()

    _mask_bit = MASKED
    _frames_at_once = FRAMES_AT_ONCE

    def __init__(self, frame_bytes_max: int, control_frames_max: int) -> None:
        super().__init__(frame_bytes_max)
        self.is_open = True
        self.control_frames_left = control_frames_max


_CONTROL: Final = frozenset((FIN | CLOSE, FIN | PING, FIN | PONG))
_DATA: Final = frozenset((CONTINUED, TEXT, BINARY))
_FIRST_BYTES: Final = _CONTROL | _DATA | {FIN | opcode for opcode in _DATA}
"""Valid first bytes of a frame."""


def _is_close_code(code: int) -> bool:
    """Whether a close frame may carry this code (RFC 6455, section 7.4, and IANA's registry)."""
    return code in range(1000, 1004) or code in range(1007, 1015) or code in range(3000, 5000)


def _reason_of(payload: bytes | bytearray) -> str:
    """Describe the close code and reason in the other end's close frame."""
    code = int.from_bytes(payload[:_CODE_BYTES], "big") if payload else CLOSE_NORMAL
    reason = payload[_CODE_BYTES:].decode(errors="replace")
    return f"closed by the other side ({code})" + (f": {reason}" if reason else "")
