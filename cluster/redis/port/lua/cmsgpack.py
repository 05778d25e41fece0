"""The library `cmsgpack`: values of Lua as MessagePack."""

import struct
from collections.abc import Sequence
from math import isinf
from typing import Any, Final

import msgpack

from cluster.redis.port.lua.bridge import (
    INTEGER_MIN,
    RESULTS_MAX,
    VALUE_BYTES,
    ArgumentError,
    Bridge,
    Library,
    LibraryError,
    ScriptLimitError,
    truncated,
)

NESTING_MAX: Final = 16
"""Tables within more tables are packed as nil, as by Redis."""

_SINGLE: Final = struct.Struct(">f")
_SINGLE_MAX: Final = (2 - 2.0**-23) * 2.0**127
_BAD: Final = "Bad data format in input."
_FLOAT32_TAG: Final = b"\xca"


def _pack(bridge: Bridge, arguments: Sequence[Any]) -> list[bytes]:
    if not arguments:
        raise ArgumentError(-1, "MessagePack pack needs input.")
    packer = msgpack.Packer(unicode_errors="surrogateescape")
    return [b"".join([_packed(bridge, packer, each, 0) for each in arguments])]


def _packed(bridge: Bridge, packer: msgpack.Packer, value: Any, depth: int) -> bytes:
    """A Lua value as MessagePack. A table whose keys are 1 to n becomes an array."""
    kind = bridge.type_of(value)
    if kind == "string":
        return packer.pack(value.decode(errors="surrogateescape"))
    if kind == "number" and value == truncated(value):
        return packer.pack(int(value))
    if kind == "number":
        fits = abs(value) <= _SINGLE_MAX and _SINGLE.unpack(_SINGLE.pack(value)) == (value,)
        if fits or isinf(value):
            return _FLOAT32_TAG + _SINGLE.pack(value)
        return packer.pack(float(value))
    if kind != "table" or depth == NESTING_MAX:
        return packer.pack(value if kind == "boolean" else None)
    pairs = list(bridge.pairs(value))
    if all(type(key) is int and 0 < key <= len(pairs) for key, _ in pairs):
        head = packer.pack_array_header(len(pairs))
        items = [item for _, item in sorted(pairs)]
    else:
        head = packer.pack_map_header(len(pairs))
        items = [part for pair in pairs for part in pair]
    return head + b"".join([_packed(bridge, packer, each, depth + 1) for each in items])


def _values(bridge: Bridge, data: bytes, limit: int) -> tuple[list[Any], int]:
    """Unpack up to `limit` values; returns them, and how many bytes they had."""

    def counted(value: Any) -> Any:
        bridge.count()
        is_integer = type(value) is int  # Redis reads 64 bits with a sign, always
        return float((value - INTEGER_MIN) % 2**64 + INTEGER_MIN) if is_integer else value

    def refuse(*_: Any) -> None:
        raise LibraryError(_BAD)

    items_max = bridge.limits.memory_bytes // VALUE_BYTES
    ahead = msgpack.Unpacker(max_buffer_size=0)
    ahead.feed(data)
    unpacker = msgpack.Unpacker(
        raw=True,
        strict_map_key=False,
        list_hook=lambda items: counted(bridge.sequence(map(counted, items))),
        object_pairs_hook=lambda pairs: counted(
            bridge.table((counted(key), counted(value)) for key, value in pairs)
        ),
        ext_hook=refuse,
        max_buffer_size=0,
        max_array_len=items_max,
        max_map_len=items_max,
        max_ext_len=0,
    )
    unpacker.feed(data)
    values = list[Any]()
    try:
        while unpacker.tell() < len(data) and len(values) < min(limit, RESULTS_MAX + 1):
            ahead.skip()  # so that no memory is taken for items that are only announced
            values.append(counted(unpacker.unpack()))
    except msgpack.OutOfData:
        raise LibraryError("Missing bytes in input.") from None
    except ValueError as error:
        if "max_array_len" in str(error) or "max_map_len" in str(error):
            raise ScriptLimitError(bridge.limits.too_large) from None
        raise LibraryError(_BAD) from None
    return values, unpacker.tell()


def _unpack(bridge: Bridge, arguments: Sequence[Any]) -> list[Any]:
    data = bridge.text(arguments, 0)
    return _values(bridge, data, len(data))[0]


def _unpack_one(bridge: Bridge, arguments: Sequence[Any]) -> list[Any]:
    offset = bridge.number(arguments, 1) if any(arguments[1:2]) else 0
    return _unpack_limit(bridge, [bridge.text(arguments, 0), 1, offset])


def _unpack_limit(bridge: Bridge, arguments: Sequence[Any]) -> list[Any]:
    """Returns the offset of the next value, or -1 after the last one; then the values."""
    data = bridge.text(arguments, 0)
    limit = truncated(bridge.number(arguments, 1))
    offset = truncated(bridge.number(arguments, 2)) if any(arguments[2:3]) else 0
    if limit < 0 or offset < 0:
        asked = f"offset of {offset} and limit of {len(data)}"
        raise LibraryError(f"Invalid request to unpack with {asked}.")
    if offset > len(data):
        raise LibraryError(f"Start offset {offset} greater than input length {len(data)}.")
    if not limit and not offset:
        return _unpack(bridge, arguments)
    values, size_bytes = _values(bridge, data[offset:], limit)
    return [offset + size_bytes if offset + size_bytes < len(data) else -1, *values]


FUNCTIONS: Final[Library] = {
    "pack": _pack,
    "unpack": _unpack,
    "unpack_one": _unpack_one,
    "unpack_limit": _unpack_limit,
}
