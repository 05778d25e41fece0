"""Inspects a stored list or dict without decoding it."""

import re
from contextlib import suppress
from typing import Final

import msgpack

from cluster.core.storage.record import ENCODING_BYTES, ENCODING_MASK, FLAGS_AT, MSGPACK, VALUE_AT

_HEADER_BYTES_MAX: Final = 5
_COLLECTION_OF_BYTES: Final = re.compile(
    rb"(?:[\x81-\x8f\x91-\x9f]|[\xdc\xde]..|[\xdd\xdf]....)[\xc4-\xc6]", re.DOTALL
)


def is_redis_collection(record: bytes) -> bool:
    """Whether a record holds a list or dict that begins with `bytes`, as Redis collections do."""
    flags = record[FLAGS_AT]
    is_packed = flags & ENCODING_MASK == MSGPACK
    return is_packed and bool(_COLLECTION_OF_BYTES.match(record, VALUE_AT[flags]))


def member_count(body: bytes) -> int | None:
    """Return the length of the list or dict in a body, or None if it holds something else."""
    if body[0] == MSGPACK:
        for read in (msgpack.Unpacker.read_map_header, msgpack.Unpacker.read_array_header):
            unpacker = msgpack.Unpacker(read_size=_HEADER_BYTES_MAX)
            unpacker.feed(body[ENCODING_BYTES : ENCODING_BYTES + _HEADER_BYTES_MAX])
            with suppress(ValueError, msgpack.OutOfData):
                return int(read(unpacker))
    return None
