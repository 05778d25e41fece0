"""Integers as values, read and written as msgpack does, so that clients see ordinary integers.

A stored integer has 64 bits and a sign. All msgpack forms are read, and the shortest is written, as
msgpack encoders do. So a counter equals the same number set by a client. See "Integers" in the
specification of msgpack.

A counter may also start from text: the command line and HTTP store their input as it is, so a
number that was set by hand is stored as its digits.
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
"""A decimal number, with the end of its line if it came from a file. Text with leading zeros, such
as a postcode, is no number."""


def integer_of_body(body: bytes) -> int | None:
    """The integer in a body (`encoding byte | value`); None if it holds anything else."""
    if len(body) <= ENCODING_BYTES or not body.startswith(_MSGPACK):
        return None
    first = body[ENCODING_BYTES]
    rest = body[ENCODING_BYTES + 1 :]
    if not rest:  # a small number stands in place of the byte that names the format
        if first <= _POSITIVE_FIX_MAX:
            return first
        return first - _BYTE_VALUES if first >= _NEGATIVE_FIX_MIN else None
    if _UNSIGNED.get(first) == len(rest):
        return int.from_bytes(rest, "big")
    if _SIGNED.get(first) == len(rest):
        return int.from_bytes(rest, "big", signed=True)
    return None


def count_of_body(body: bytes) -> int | None:
    """The integer from which a counter with this body continues; None if the body is no number."""
    encoding = body[0]
    if encoding in (STR, BYTES):
        digits = _DIGITS.fullmatch(body, pos=ENCODING_BYTES)
        count = int(digits["number"]) if digits else None
        return count if count is not None and INTEGER_MIN <= count <= INTEGER_MAX else None
    return integer_of_body(body)


def body_of_integer(value: int) -> bytes:
    """The body for an integer from `INTEGER_MIN` to `INTEGER_MAX`."""
    if _NEGATIVE_FIX_MIN - _BYTE_VALUES <= value <= _POSITIVE_FIX_MAX:
        return bytes((MSGPACK, value % _BYTE_VALUES))
    sizes = _UNSIGNED if value > 0 else _SIGNED
    bits = value.bit_length() if value > 0 else (~value).bit_length() + 1  # a sign takes a bit
    first, size = next((form, size) for form, size in sizes.items() if bits <= size * BITS_PER_BYTE)
    return bytes((MSGPACK, first)) + value.to_bytes(size, "big", signed=value < 0)
