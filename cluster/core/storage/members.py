"""Counts the members of a stored list or dict without decoding them."""

from contextlib import suppress
from typing import Final

import msgpack

from cluster.core.storage.record import ENCODING_BYTES, MSGPACK

_HEADER_BYTES_MAX: Final = 5


def member_count(body: bytes) -> int | None:
    """Return the length of the list or dict in a body, or None if it holds something else."""
    if body[0] == MSGPACK:
        for read in (msgpack.Unpacker.read_map_header, msgpack.Unpacker.read_array_header):
            unpacker = msgpack.Unpacker(read_size=_HEADER_BYTES_MAX)
            unpacker.feed(body[ENCODING_BYTES : ENCODING_BYTES + _HEADER_BYTES_MAX])
            with suppress(ValueError, msgpack.OutOfData):
                return int(read(unpacker))
    return None
