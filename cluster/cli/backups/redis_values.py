"""From the answers of Redis to the values of nodes: bodies of records, and pieces."""

from collections.abc import Iterator, Sequence
from typing import Any

import attrs

from cluster.core.storage.record import BYTES
from cluster.redis.core.commands.expiry import ABSENT, NEVER
from cluster.redis.core.commands.packed import Hash, Set, SortedSet, body_of_collection
from cluster.redis.core.ordered.commands.layout import FIELD_EXPIRY_MS_MAX
from cluster.redis.core.ordered.pieces import STRING, KeyPiece, Member


def body_from(kind: str, members: Sequence[Member]) -> bytes:
    """Return the value of a key for databases 0 to 15, given the members of its piece."""
    if kind == STRING:
        return bytes((BYTES,)) + members[0][0]
    if kind == "list":
        return body_of_collection([element for (element,) in members])
    if kind == "set":
        return body_of_collection(Set((name, None) for (name,) in members))
    if kind == "hash":
        return body_of_collection(Hash((name, content) for name, content in members))
    return body_of_collection(SortedSet((name, float(score)) for score, name in members))


def piece_from(key: bytes, kind: bytes, value: Any, expiry_ms: int) -> KeyPiece:
    """Return a whole key, given the answer to the command that reads its type."""
    members = list[Member]()
    last_id = b""
    if kind == b"stream":
        stream = dict(_pairs(value))
        last_id = stream[b"last-generated-id"]
        members += ([entry_id, *words] for entry_id, words in stream[b"entries"])
        for row in _stream_notes(stream):
            members.append([b"%d" % word if type(word) is int else word for word in row])
    elif kind == b"hash":
        members += _pairs(value)
    elif kind == b"zset":
        members += (pair[::-1] for pair in _pairs(value))  # the score comes first
    elif kind == b"string":
        members.append((value,))
    else:
        members += ((member,) for member in value)
    return KeyPiece(key, kind.decode(), members, len(members), 0, expiry_ms, last_id)


def with_expiries(piece: KeyPiece, times: Sequence[int]) -> KeyPiece:
    """Add the answer to HPEXPIRETIME to a whole hash. A field that is gone by now has expired."""
    if all(each == NEVER for each in times):
        return piece
    expiries = (b"%d" % {NEVER: 0, ABSENT: 1}.get(x, min(x, FIELD_EXPIRY_MS_MAX)) for x in times)
    members = [(*pair, expiry) for pair, expiry in zip(piece.members, expiries, strict=True)]
    return attrs.evolve(piece, members=members)


def has_unowned_entries(stream: Sequence[Any]) -> bool:
    """Whether an answer to XINFO STREAM FULL has pending entries that no consumer owns."""
    groups = (dict(_pairs(each)) for each in dict(_pairs(stream))[b"groups"])
    return any(
        len(group[b"pending"]) > sum(len(dict(_pairs(x))[b"pending"]) for x in group[b"consumers"])
        for group in groups
    )


def _stream_notes(stream: dict[bytes, Any]) -> Iterator[Sequence[Any]]:
    """Yield the `stream_notes` in an answer to XINFO STREAM FULL; Redis 6 lacks some fields."""
    removed = stream.get(b"entries-added", stream[b"length"]) - stream[b"length"]
    deleted_id = stream.get(b"max-deleted-entry-id", b"0-0")
    yield b"stream", stream[b"last-generated-id"], removed, deleted_id
    consumers = list[tuple[bytes, dict[bytes, Any]]]()
    for group in (dict(_pairs(each)) for each in stream[b"groups"]):
        read = group.get(b"entries-read")
        yield b"group", group[b"name"], group[b"last-delivered-id"], -1 if read is None else read
        consumers += ((group[b"name"], dict(_pairs(each))) for each in group[b"consumers"])
    for name, each in consumers:
        seen_ms = each[b"seen-time"]
        yield b"consumer", name, each[b"name"], seen_ms, each.get(b"active-time", seen_ms)
    for name, each in consumers:
        yield from ((b"pending", name, each[b"name"], *entry) for entry in each[b"pending"])


def _pairs(items: Sequence[Any]) -> Iterator[tuple[bytes, Any]]:
    return zip(items[::2], items[1::2], strict=True)
