"""BITFIELD and BITFIELD_RO: integers of any width within a string."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.bits.bitmaps import BitChanges, offset_in
from cluster.redis.core.commands.cell import SYNTAX, CommandError, integer
from cluster.redis.core.commands.interface import Value

_WIDEST: Final = {b"i": 64, b"u": 63}
_TYPE: Final = re.compile(rb"([iu])([1-9][0-9]?)")
_NO_TYPE: Final = (
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 "
    "is."
)
_ARGUMENT_COUNTS: Final = {b"GET": 2, b"SET": 3, b"INCRBY": 3, b"OVERFLOW": 1}


@attrs.frozen
class _Operation:
    """One GET, SET or INCRBY.

    Attributes:
        name: in capitals.
        bits: of its field.
        numbers: those that the field can hold.
        operand: the value or increment; 0 for GET.
        overflow: WRAP, SAT or FAIL.
    """

    name: bytes
    bits: range
    numbers: range
    operand: int
    overflow: bytes

    def apply(self, changes: BitChanges) -> int | None:
        """Execute it; returns its answer, which is None if it fails for an overflow."""
        before = self._wrapped(changes.read(self.bits))
        if self.name == b"GET":
            return before
        after = self._fitted(self._result_for(before))
        if after is None:
            return None
        changes.flip(self.bits, before ^ after)
        return before if self.name == b"SET" else after

    def _result_for(self, before: int) -> int:
        if self.name == b"INCRBY":
            return before + self.operand
        is_signed = self.numbers.start < 0
        return self.operand if is_signed else self.operand % (1 << 64)  # -1 is too large then

    def _fitted(self, number: int) -> int | None:
        """Make a number fit the field, as `overflow` says; None if the operation fails."""
        if self.overflow == b"SAT":
            return min(max(number, self.numbers[0]), self.numbers[-1])
        if self.overflow == b"FAIL" and number not in self.numbers:
            return None
        return self._wrapped(number)

    def _wrapped(self, number: int) -> int:
        lowest = self.numbers.start
        return lowest + (number - lowest) % (1 << len(self.bits))


def _field_in(kind: bytes, offset: bytes) -> tuple[range, range]:
    """Read a type and an offset; returns the bits of the field, and the numbers that it holds."""
    match = _TYPE.fullmatch(kind)
    if match is None:
        raise CommandError(_NO_TYPE)
    signedness, digits = match.groups()
    width = int(digits)
    if width > _WIDEST[signedness]:
        raise CommandError(_NO_TYPE)
    start = offset_in(offset[1:], width) if offset.startswith(b"#") else offset_in(offset)
    lowest = -(1 << (width - 1)) if signedness == b"i" else 0
    return range(start, start + width), range(lowest, lowest + (1 << width))


def _operations_in(words: Sequence[bytes]) -> Iterator[_Operation]:
    """Read the operations of BITFIELD, each with the OVERFLOW that came before it."""
    at, overflow = 0, b"WRAP"
    while at < len(words):
        name = words[at].upper()
        count = _ARGUMENT_COUNTS.get(name)
        if count is None or at + count >= len(words):
            raise CommandError(SYNTAX)
        arguments = words[at + 1 : at + 1 + count]
        at += 1 + count
        if name == b"OVERFLOW":
            overflow = arguments[0].upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError("ERR Invalid OVERFLOW type specified")
        else:
            bits, numbers = _field_in(*arguments[:2])
            operand = 0 if name == b"GET" else integer(arguments[2])
            yield _Operation(name, bits, numbers, operand, overflow)


def bitfield(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """BITFIELD key [GET type offset | SET type offset value | INCRBY ... | OVERFLOW ...] ...."""
    operations = [*cell.counted(_operations_in(arguments))]
    bit_count = max((each.bits.stop for each in operations if each.name != b"GET"), default=0)
    changes = BitChanges(cell, bit_count)
    answers: list[Answer] = [each.apply(changes) for each in cell.counted(operations)]
    changes.store()
    return answers


def bitfield_ro(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """BITFIELD_RO key [GET type offset ...]."""
    operations = [*cell.counted(_operations_in(arguments))]
    if any(each.name != b"GET" for each in operations):
        raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    unchanged = BitChanges(cell, bit_count=0)
    return [each.apply(unchanged) for each in cell.counted(operations)]
