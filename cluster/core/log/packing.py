"""Lists of texts as bytes: their number, their lengths, and the texts. Sizes have 4 bytes."""

import struct
from collections.abc import Iterable, Sequence
from itertools import accumulate, chain, pairwise
from typing import Final

from cluster.core.types import CoreError

SIZE_BYTES: Final = 4


class UnpackError(CoreError):
    """Raised for bytes that are no packed list, or not the expected one."""


def packed(items: Sequence[bytes]) -> bytes:
    """Write a list."""
    return b"".join(packed_pieces(items))


def packed_pieces(items: Sequence[bytes]) -> list[bytes]:
    """Write a list in pieces, without a copy of the items."""
    return [struct.pack(f">{len(items) + 1}I", len(items), *map(len, items)), *items]


def nested_pieces(items: Sequence[Sequence[bytes]]) -> list[bytes]:
    """Write a list in pieces, given items that are in pieces themselves."""
    lengths = [sum(map(len, each)) for each in items]
    return [struct.pack(f">{len(items) + 1}I", len(items), *lengths), *chain(*items)]


def unpacked[Data: (bytes, memoryview)](data: Data, at: int = 0) -> list[Data]:
    """Read a list that begins at a position, and ends with the data.

    Raises:
        UnpackError: it is none.
    """
    count: int = int.from_bytes(data[at : at + SIZE_BYTES])
    start: int = at + SIZE_BYTES * (count + 1)
    if start > len(data):
        raise UnpackError("a packed list ends within its lengths")
    ends = [*accumulate(struct.unpack_from(f">{count}I", data, at + SIZE_BYTES), initial=start)]
    if ends[-1] != len(data):
        raise UnpackError("a packed list does not match its declared length")
    return [data[begin:end] for begin, end in pairwise(ends)]


def packed_numbers(numbers: Iterable[int]) -> bytes:
    """Write numbers of 64 bits without a sign."""
    listed = [*numbers]
    return struct.pack(f">{len(listed)}Q", *listed)


def unpacked_numbers(data: bytes | memoryview) -> list[int]:
    """Read what `packed_numbers` has written."""
    return [*struct.unpack_from(f">{len(data) // 8}Q", data)]
