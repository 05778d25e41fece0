"""The library `struct`: numbers and texts as bytes, as on a little-endian 64-bit machine."""

import re
import struct
from collections.abc import Iterator, Sequence
from math import copysign, inf
from typing import Any, Final, Literal

import attrs

from cluster.redis.port.lua.bridge import ArgumentError, Bridge, Library, LibraryError, truncated

_OPTION: Final = re.compile(r"[iIc!](?P<size>\d{1,10})|.", re.DOTALL)
_SIZES: Final = dict(zip("bBhHlLTiIfdxcs", (1, 1, 2, 2, 8, 8, 8, 4, 4, 4, 8, 1, 1, 0), strict=True))
_INTEGER_BYTES_MAX: Final = 32
_WORD_BYTES: Final = 8
_WORDS: Final = 1 << 64
_TOO_SHORT: Final = "data string too short"


@attrs.frozen
class _Field:
    """One letter of a format, with its size, and the order and alignment of bytes that apply."""

    letter: str
    size: int
    order: Literal["little", "big"]
    alignment: int

    def padding(self, at: int) -> int:
        """How many bytes are left out before it, if the field before ends at this position."""
        if self.letter == "c" or not self.size:
            return 0
        size = min(self.size, self.alignment)
        return (size - (at & (size - 1))) & (size - 1)

    @property
    def float_format(self) -> str:
        """Its format for the module `struct`, if it is `f` or `d`."""
        return ("<" if self.order == "little" else ">") + self.letter


def _fields(bridge: Bridge, arguments: Sequence[Any]) -> Iterator[_Field]:
    """The fields of the format, which is the first argument."""
    order: Literal["little", "big"] = "little"
    alignment = 1
    format_text, _, _ = bridge.text(arguments, 0).partition(b"\0")
    for found in _OPTION.finditer(format_text.decode("latin-1")):
        bridge.count()
        letter = found.group()[0]
        size = int(found["size"] or _SIZES.get(letter, _WORD_BYTES))
        if letter in "iI" and size > _INTEGER_BYTES_MAX:
            raise LibraryError(f"integral size {size} is larger than limit of {_INTEGER_BYTES_MAX}")
        if letter in _SIZES:
            yield _Field(letter, size, order, alignment)
        elif letter in "<>":
            order = "little" if letter == "<" else "big"
        elif letter == "!":
            if size.bit_count() != 1:
                raise LibraryError(f"alignment {size} is not a power of 2")
            alignment = size
        elif letter != " ":
            raise ArgumentError(0, f"invalid format option '{letter}'")


def _pack(bridge: Bridge, arguments: Sequence[Any]) -> list[bytes]:
    packed, at, arguments = bytearray(), 0, [*arguments, None]
    for field in _fields(bridge, arguments):
        packed += bytes(field.padding(len(packed)))
        if field.letter == "x":
            packed.append(0)
        else:
            at += 1
            packed += _packed(bridge, field, arguments, at)
    return [bytes(packed)]


def _packed(bridge: Bridge, field: _Field, arguments: Sequence[Any], at: int) -> bytes:
    if field.letter in "cs":
        text = bridge.text(arguments, at)
        if len(text) < field.size:
            raise ArgumentError(at + 1, "string too short")  # Redis names the next argument
        return text + b"\0" if field.letter == "s" else text[: field.size or None]
    number = bridge.number(arguments, at)
    if field.letter in "fd":
        try:
            return struct.pack(field.float_format, number)
        except OverflowError:
            return struct.pack(field.float_format, copysign(inf, number))
    word = (int(number) if 0 <= number < _WORDS else truncated(number)) % _WORDS
    return (word % (1 << 8 * field.size)).to_bytes(field.size, field.order)


def _unpack(bridge: Bridge, arguments: Sequence[Any]) -> list[Any]:
    """`struct.unpack(format, data, start)`: the values, and then the position after them."""
    data = bridge.text(arguments, 1)
    values = list[Any]()
    has_start = len(arguments) > 2 and arguments[2] is not None  # noqa: PLR2004 - the third one
    at = truncated(bridge.number(arguments, 2)) - 1 if has_start else 0
    if at < 0:
        raise ArgumentError(2, "offset must be 1 or greater")
    for field in _fields(bridge, arguments):
        at += field.padding(at)
        size = field.size
        if field.letter == "c" and not size:  # the value before is its length
            if not values or not isinstance(values[-1], float):
                raise LibraryError("format 'c0' needs a previous size")
            size = truncated(values.pop())
        if not 0 <= size <= len(data) - at:
            raise ArgumentError(1, _TOO_SHORT)
        if field.letter == "s":
            nul_at = data.find(b"\0", at)
            if nul_at < 0:
                raise LibraryError("unfinished string in data")
            size = nul_at + 1 - at
        if field.letter != "x":
            values.append(_unpacked(field, data[at : at + size]))
        at += size
    return [*values, at + 1]


def _unpacked(field: _Field, data: bytes) -> bytes | float:
    """The value of a field: a text for `c` and `s`, otherwise a number."""
    if field.letter in "cs":
        return data[:-1] if field.letter == "s" else data
    if field.letter in "fd":
        return float(struct.unpack(field.float_format, data)[0])
    lowest = (data if field.order == "little" else data[::-1])[:_WORD_BYTES]
    return float(int.from_bytes(lowest, "little", signed=field.letter.islower()))


def _size(bridge: Bridge, arguments: Sequence[Any]) -> list[int]:
    size = 0
    for field in _fields(bridge, arguments):
        if field.letter == "s":
            raise ArgumentError(0, "option 's' has no fixed size")
        if field.letter == "c" and not field.size:
            raise ArgumentError(0, "option 'c0' has no fixed size")
        size += field.padding(size) + field.size
    return [size]


FUNCTIONS: Final[Library] = {"pack": _pack, "unpack": _unpack, "size": _size}
