"""Inspects a stored list or dict without decoding it."""

import re
from contextlib import suppress
from typing import Final

import msgpack

from cluster.core.storage.record import ENCODING_BYTES, ENCODING_MASK, FLAGS_AT, MSGPACK, VALUE_AT

_HEADER_BYTES_MAX: Final = 5
_MAP_OF_BYTES: Final = re.compile(rb"(?:[\x81-\x8f]|\xde..|\xdf....)[\xc4-\xc6]", re.DOTALL)


def has_named_members(record: bytes) -> bool:
    """Whether a record holds a dict with `bytes` keys, as a Redis hash or sorted set does."""
    flags = record[FLAGS_AT]
    return flags & ENCODING_MASK == MSGPACK and bool(_MAP_OF_BYTES.match(record, VALUE_AT[flags]))


def member_count(body: bytes) -> int | None:
    """Return the length of the list or dict in a body, or None if it holds something else."""
    if body[0] == MSGPACK:
        for read in (msgpack.Unpacker.read_map_header, msgpack.Unpacker.read_array_header):
            unpacker = msgpack.Unpacker(read_size=_HEADER_BYTES_MAX)
            unpacker.feed(body[ENCODING_BYTES : ENCODING_BYTES + _HEADER_BYTES_MAX])
            with suppress(ValueError, msgpack.OutOfData):
                return int(read(unpacker))
    return None
