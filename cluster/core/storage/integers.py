"""Reads and writes counter values as msgpack, so that clients see ordinary integers.

Stored integers are signed 64-bit values. Every msgpack form is read, and the shortest is written,
as other encoders do, so a counter is identical to the same number set by a client. See "Integers"
in the msgpack specification.

A counter may also start from text, because the command line and HTTP store their input unchanged,
so a number that was set by hand is stored as digits.
"""

import re
from typing import Final

from cluster.core.storage.record import BYTES, ENCODING_BYTES, MSGPACK, STR
from cluster.core.types import BITS_PER_BYTE

INTEGER_MIN: Final = -(1 << 63)
INTEGER_MAX: Final = (1 << 63) - 1

_MSGPACK: Final = bytes((MSGPACK,))
_BYTE_VALUES: Final = 1 << BITS_PER_BYTE
_POSITIVE_FIX_MAX: Final = 0x7F
_NEGATIVE_FIX_MIN: Final = 0xE0
_UNSIGNED: Final = {0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8}
_SIGNED: Final = {0xD0: 1, 0xD1: 2, 0xD2: 4, 0xD3: 8}

_DIGITS: Final = re.compile(rb"(?P<number>0|-?[1-9][0-9]{0,18})(\r?\n)?")
"""A decimal number, optionally followed by a newline, as when read from a file. Text with leading
zeros, such as a postcode, is not a number.
"""


def integer_of_body(body: bytes) -> int | None:
    """Return the integer in a body (`encoding byte | value`), or None if it holds anything else."""
    if len(body) <= ENCODING_BYTES or not body.startswith(_MSGPACK):
        return None
    first = body[ENCODING_BYTES]
    rest = body[ENCODING_BYTES + 1 :]
    if not rest:  # a fixint, which is stored in the format byte itself
        if first <= _POSITIVE_FIX_MAX:
            return first
        return first - _BYTE_VALUES if first >= _NEGATIVE_FIX_MIN else None
    if _UNSIGNED.get(first) == len(rest):
        return int.from_bytes(rest, "big")
    if _SIGNED.get(first) == len(rest):
        return int.from_bytes(rest, "big", signed=True)
    return None


def count_of_body(body: bytes) -> int | None:
    """Return the body's value as a counter, accepting decimal text, or None if it is no number."""
    encoding = body[0]
    if encoding in (STR, BYTES):
        digits = _DIGITS.fullmatch(body, pos=ENCODING_BYTES)
        count = int(digits["number"]) if digits else None
        return count if count is not None and INTEGER_MIN <= count <= INTEGER_MAX else None
    return integer_of_body(body)


def body_of_integer(value: int) -> bytes:
    """Encode an integer between `INTEGER_MIN` and `INTEGER_MAX` as a body."""
    if _NEGATIVE_FIX_MIN - _BYTE_VALUES <= value <= _POSITIVE_FIX_MAX:
        return bytes((MSGPACK, value % _BYTE_VALUES))
    sizes = _UNSIGNED if value > 0 else _SIGNED
    bits = value.bit_length() if value > 0 else (~value).bit_length() + 1  # plus a sign bit
    first, size = next((form, size) for form, size in sizes.items() if bits <= size * BITS_PER_BYTE)
    return bytes((MSGPACK, first)) + value.to_bytes(size, "big", signed=value < 0)
