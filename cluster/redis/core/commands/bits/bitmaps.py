"""SETBIT, GETBIT, BITCOUNT, BITPOS, and the operations of BITOP."""

from collections.abc import Callable, Iterable, Mapping, Sequence, Sized
from operator import and_, or_, xor
from typing import Final

from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.cell import (
    SYNTAX,
    TOO_LONG,
    CommandError,
    integer,
    integer_from,
    refuse_newer,
)
from cluster.redis.core.commands.interface import Value

BYTE_BITS: Final = 8
OFFSET_MAX: Final = (1 << 32) - 1
"""The last bit of the longest string of Redis. Nodes refuse to write beyond `--value-max`."""

_NO_OFFSET: Final = "ERR bit offset is not an integer or out of range"
_UNIT_BITS: Final = {b"BIT": 1, b"BYTE": BYTE_BITS}
_OPERATIONS: Final[Mapping[bytes, Callable[[int, int], int]]] = {
    b"AND": and_,
    b"OR": or_,
    b"XOR": xor,
}
_BLOCK_BITS: Final = 8192 * BYTE_BITS
_BLOCK_WITHOUT: Final = [byte * (_BLOCK_BITS // BYTE_BITS + 1) for byte in (b"\xff", b"\0")]
"""The bytes around a block without a 0, and without a 1. BITPOS skips those by one comparison."""
_INVERTED: Final = bytes(reversed(range(256)))


def offset_in(string: bytes, unit_bits: int = 1) -> int:
    """Read the place of a bit, given in units of so many bits; raises `CommandError`."""
    offset = integer_from(0, string, _NO_OFFSET) * unit_bits
    if offset > OFFSET_MAX:
        raise CommandError(_NO_OFFSET)
    return offset


def _bytes_around(bits: range) -> slice:
    """The whole bytes in which these bits lie."""
    return slice(bits.start // BYTE_BITS, -(-bits.stop // BYTE_BITS))


def read_bits(string: bytes | bytearray, bits: range) -> int:
    """Return some bits of a string as a number without a sign."""
    around = _bytes_around(bits)
    whole = int.from_bytes(string[around].ljust(around.stop - around.start, b"\0"))
    return (whole >> (-bits.stop % BYTE_BITS)) & ((1 << len(bits)) - 1)


class BitChanges:
    """The changes of one command in the string of a key. They take effect by `store`.

    Args:
        cell: has the string.
        bit_count: the string grows to at least so many bits.

    Raises:
        CommandError: the key holds no string, or that would be too long.
    """

    def __init__(self, cell: Value, bit_count: int) -> None:
        self._cell: Final = cell
        self._text: Final = cell.peek()
        self._size_bytes: Final = -(-bit_count // BYTE_BITS)
        if self._size_bytes > cell.value_max:
            raise CommandError(TOO_LONG)
        self._flips: Final[dict[int, int]] = {}
        """By the offset of a byte, its bits that differ from the string."""

    def read(self, bits: range) -> int:
        """Return some bits as a number without a sign."""
        around = _bytes_around(bits)
        flips = bytes([self._flips.get(at, 0) for at in range(around.start, around.stop)])
        first = bits.start % BYTE_BITS
        return read_bits(self._text, bits) ^ read_bits(flips, range(first, first + len(bits)))

    def flip(self, bits: range, mask: int) -> None:
        """Invert those of some bits that are set among the lowest bits of a mask."""
        around = _bytes_around(bits)
        aligned = (mask % (1 << len(bits))) << (-bits.stop % BYTE_BITS)
        for at, flips in enumerate(aligned.to_bytes(around.stop - around.start), around.start):
            self._flips[at] = self._flips.get(at, 0) ^ flips

    def store(self) -> None:
        """Write the key, unless its string stays as it was."""
        patches = {
            at: bytes([int.from_bytes(self._text[at : at + 1]) ^ flips])
            for at, flips in self._cell.counted(self._flips.items())
            if flips
        }
        if self._size_bytes > len(self._text):
            patches[self._size_bytes] = b""
        if patches:
            self._cell.patch(patches)


def setbit(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SETBIT key offset bit."""
    offset = offset_in(arguments[0])
    bit = arguments[1]
    if bit not in (b"0", b"1"):
        raise CommandError("ERR bit is not an integer or out of range")
    bits = range(offset, offset + 1)
    changes = BitChanges(cell, bits.stop)
    before = changes.read(bits)
    changes.flip(bits, before ^ int(bit))
    changes.store()
    return before


def getbit(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """GETBIT key offset."""
    offset = offset_in(arguments[0])
    return read_bits(cell.peek(), range(offset, offset + 1))


def _unit_in(words: Sequence[bytes]) -> int:
    """Read the optional word BIT or BYTE; returns the bits of that unit."""
    unit = words[0].upper() if words else b"BYTE"
    if unit not in _UNIT_BITS:
        raise CommandError(SYNTAX)
    return _UNIT_BITS[unit]


def _bits_between(string: Sized, first: int, last: int, unit_bits: int) -> range:
    """The bits of a string from one unit to another; negative ones count from the end."""
    length = len(string) * BYTE_BITS // unit_bits
    first, last = (max(0, at + length) if at < 0 else at for at in (first, last))
    return range(first * unit_bits, min(last + 1, length) * unit_bits)


def bitcount(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """BITCOUNT key [start end [BYTE | BIT]]."""
    if len(arguments) == 1 or arguments[3:]:
        raise CommandError(SYNTAX)
    first, last = map(integer, arguments[:2] or (b"0", b"-1"))
    unit_bits = _unit_in(arguments[2:])
    string = cell.string()
    if string is None or last < first < 0:
        return 0
    bits = _bits_between(string, first, last, unit_bits)
    return read_bits(string, bits).bit_count() if bits else 0


def bitpos(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """BITPOS key bit [start [end [BYTE | BIT]]]."""
    wanted = integer(arguments[0])
    bounds = arguments[1:]
    if wanted not in (0, 1):
        raise CommandError("ERR The bit argument must be 1 or 0.")
    if bounds[3:]:
        raise CommandError(SYNTAX)
    first = integer(bounds[0]) if bounds else 0
    unit_bits = _unit_in(bounds[2:])
    has_end = len(bounds) > 1
    last = integer(bounds[1]) if has_end else -1
    if cell.is_absent:
        return -1 if wanted else 0
    string = cell.peek()
    bits = _bits_between(string, first, last, unit_bits)
    if not bits:
        return -1
    for start in cell.counted(bits[::_BLOCK_BITS]):
        if string.startswith(_BLOCK_WITHOUT[wanted], start // BYTE_BITS):
            continue
        block = range(start, min(start + _BLOCK_BITS, bits.stop))
        if matches := read_bits(string, block) ^ (0 if wanted else (1 << len(block)) - 1):
            return block.stop - matches.bit_length()
    return -1 if wanted or has_end else bits.stop  # without an end, the 0 behind the string counts


def combined(operation: bytes, strings: Iterable[bytes], count: int) -> bytes:
    """Return the result of BITOP for so many strings. It holds only one of them at a time.

    Raises:
        CommandError: the operation is unknown, or takes another number of strings.
    """
    if operation.upper() == b"NOT":
        if count != 1:
            raise CommandError("ERR BITOP NOT must be called with a single source key.")
        return b"".join(strings).translate(_INVERTED)
    join = _OPERATIONS.get(operation.upper())
    if join is None:
        refuse_newer(operation, (b"DIFF", b"DIFF1", b"ANDOR", b"ONE"))
        raise CommandError(SYNTAX)
    result = -1 if join is and_ else 0  # -1 has all bits set
    size_bytes = 0
    for string in strings:  # with the first byte as the lowest, short strings end in zeros
        result = join(result, int.from_bytes(string, "little"))
        size_bytes = max(size_bytes, len(string))
    return result.to_bytes(size_bytes, "little")
