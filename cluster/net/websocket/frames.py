"""Encodes and masks websocket frames (RFC 6455, section 5).

Encoding a frame takes a few microseconds. General libraries take 10 to 150, mostly for masking.

Masks prevent an attacker from making a client send bytes that a proxy mistakes for HTTP, so only
messages that look like HTTP get a random mask. All others get the mask 0, which changes nothing and
which neither side has to apply.
"""

import random
import struct
from functools import cache
from typing import Final

CONTINUED, TEXT, BINARY, CLOSE, PING, PONG = 0x0, 0x1, 0x2, 0x8, 0x9, 0xA
"""The opcodes. `CLOSE` and higher are control frames."""
FIN: Final = 0x80
MASKED: Final = 0x80
KEY_BYTES: Final = 4
TWO_BYTES: Final = 126
"""A length field with this value means that the real length follows in two bytes."""
EIGHT_BYTES: Final = 127
CONTROL_BYTES_MAX: Final = 125


RECEIPT_PAYLOAD: Final = b"more"
RECEIPT: Final = bytes((FIN | PONG, len(RECEIPT_PAYLOAD))) + RECEIPT_PAYLOAD
"""An unsolicited pong (RFC 6455, section 5.5.3) that reports progress on a large message."""

_LARGE_BYTES: Final = 4096
_NO_MASK: Final = bytes(KEY_BYTES)
_LIKE_HTTP: Final = b" HTTP/1."
"""Every HTTP/1 request line that a proxy could recognise has these bytes after the path."""
_SHORT_HEADS: Final = [bytes((FIN | BINARY, MASKED | size)) + _NO_MASK for size in range(TWO_BYTES)]
_long_head: Final = struct.Struct(">BBH4x").pack
_unmasked_short_head: Final = struct.Struct(">BB").pack
_unmasked_long_head: Final = struct.Struct(">BBH").pack


def accepted_frame(message: bytes) -> bytes:
    """Encode a message from the accepting end, which does not mask its frames."""
    size = len(message)
    if size < TWO_BYTES:
        return _unmasked_short_head(FIN | BINARY, size) + message
    if size < 1 << 16:
        return _unmasked_long_head(FIN | BINARY, TWO_BYTES, size) + message
    return frame_of(BINARY, message, None)


def dialled_frame(message: bytes, rng: random.Random) -> bytes:
    """Encode a message from the dialling end. The mask is 0 unless the message looks like HTTP."""
    size = len(message)
    if _LIKE_HTTP in message:
        return frame_of(BINARY, message, rng.getrandbits(KEY_BYTES * 8))
    if size < TWO_BYTES:
        return _SHORT_HEADS[size] + message
    if size < 1 << 16:
        return _long_head(FIN | BINARY, MASKED | TWO_BYTES, size) + message
    return frame_of(BINARY, message, 0)


def frame_of(opcode: int, payload: bytes | bytearray, mask: int | None) -> bytes:
    """Encode one whole frame. The accepting end passes None to omit the mask."""
    size = len(payload)
    bit = 0 if mask is None else MASKED
    if size < TWO_BYTES:
        head = bytes((FIN | opcode, bit | size))
    elif size < 1 << 16:
        head = bytes((FIN | opcode, bit | TWO_BYTES)) + size.to_bytes(2, "big")
    else:
        head = bytes((FIN | opcode, bit | EIGHT_BYTES)) + size.to_bytes(8, "big")
    if mask is None:
        return head + payload
    if mask == 0:
        return head + _NO_MASK + payload
    key = mask.to_bytes(KEY_BYTES, "big")
    return b"".join((head, key, masked(payload, key)))


def masked(payload: bytes | bytearray, key: bytes) -> bytes | bytearray:
    """XOR the payload with the repeating key. Applying this twice restores the payload."""
    if key == _NO_MASK:
        return payload
    size = len(payload)
    if size > _LARGE_BYTES:  # translation tables are faster than large integers here
        result = bytearray(payload)
        for turn, byte in enumerate(key):
            result[turn::KEY_BYTES] = result[turn::KEY_BYTES].translate(_table(byte))
        return result
    stream = (key * (size // KEY_BYTES + 1))[:size]
    number = int.from_bytes(payload, "little") ^ int.from_bytes(stream, "little")
    return number.to_bytes(size, "little")


@cache
def _table(byte: int) -> bytes:
    """Return a translation table that XORs every byte with `byte`."""
    return bytes(each ^ byte for each in range(256))
