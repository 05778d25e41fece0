"""Computes the size of a round, and splits batches that are too large for one."""

from collections.abc import Sequence
from typing import Final

from cluster.core.types import ITEM_BYTES

VERSION_BYTES: Final = 32
"""Size assumed for the version that is sent with each key of a read."""


def size_of(keys: Sequence[bytes], records: Sequence[bytes | None] | None) -> int:
    """Return the size of keys and their records in a round. For a read, `records` is None."""
    size = sum(map(len, keys)) + ITEM_BYTES * len(keys)
    if records is None:
        return size + VERSION_BYTES * len(keys)
    return size + sum(map(len, filter(None, records)))


def pieces(
    indices: Sequence[int],
    keys: Sequence[bytes],
    records: Sequence[bytes | None] | None,
    bytes_max: int,
) -> list[tuple[Sequence[int], int]]:
    """Split indices into consecutive pieces of limited size. A single key may exceed the limit.

    Args:
        indices: the indices of the keys to split.
        keys: the keys of a request or round.
        records: the records by key index, or None for a read.
        bytes_max: maximum size of the keys and records in a piece.

    Returns:
        The pieces, each with its size in bytes.
    """
    if len(indices) == len(keys) and (total := size_of(keys, records)) <= bytes_max:
        return [(indices, total)]
    found: list[tuple[Sequence[int], int]] = []
    start = size = 0
    for at, index in enumerate(indices):
        record_bytes = VERSION_BYTES if records is None else len(records[index] or b"")
        more = len(keys[index]) + record_bytes + ITEM_BYTES
        if at > start and size + more > bytes_max:
            found.append((indices[start:at], size))
            start = at
            size = 0
        size += more
    found.append((indices[start:], size))
    return found
