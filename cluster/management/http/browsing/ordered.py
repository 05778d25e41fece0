"""Shows the keys of ordered databases in the console, which cannot change them."""

from collections.abc import Sequence
from typing import Any, Final

from cluster.core.identity.identity import Identity
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.gateway.bodies import text_or_b64
from cluster.management.http.browsing.readable import SHOWN_BYTES_MAX, content_of
from cluster.management.http.key_patterns import matching
from cluster.redis.core.commands.packed import Collection, Hash, Set, SortedSet, body_of_collection
from cluster.redis.core.ordered.inspecting import Query
from cluster.redis.core.ordered.pieces import STREAM, STRING, KeyPiece
from cluster.redis.core.ordered.snapshots import stored_bytes
from cluster.redis.topics.reading import OrderedTopics, cursor_in

SAMPLE_WEIGHT: Final = 2048
"""The size of a collection is estimated from so much of it."""


class BrowsedOrdered:
    """The ordered databases, for one node's console.

    Args:
        reader: reads them.
        timeout_s: for each read.
    """

    def __init__(self, reader: OrderedTopics, timeout_s: float) -> None:
        self._reader: Final = reader
        self._timeout_s: Final = timeout_s

    async def next_used(self, after: int) -> int | None:
        """The first database that was used and has a higher number."""
        used = await self._reader.used(self._timeout_s)
        return min((each for each in used.registrations if each > after), default=None)

    async def page(
        self, database: int, glob: bytes, cursor: str, asker: Identity
    ) -> tuple[list[Any], bytes | None]:
        """Some keys that match a glob, and the cursor of the next ones; None: there are none."""
        query = Query.KEY_PAGE.command(cursor_in(cursor), asker.within(b""))
        keys, after = await self._reader.inspect(database, query, self._timeout_s) or ([], None)
        return [*map(text_or_b64, await matching(keys, glob))], after

    async def samples(
        self, database: int, keys: Sequence[bytes], bytes_max: int, weight_max: int = SAMPLE_WEIGHT
    ) -> list[KeyPiece | None]:
        """Read the start of each key, until `bytes_max` is reached; None for an absent key."""
        query = Query.FIRST_PIECES.command(keys, weight_max, bytes_max)
        found = await self._reader.inspect(database, query, self._timeout_s) or [None] * len(keys)
        return [KeyPiece(*fields) if fields else None for fields in found]

    async def beginning(self, database: int, key: bytes) -> KeyPiece | None:
        """As much of a key as is shown; None if it is absent."""
        (piece,) = await self.samples(database, [key], SHOWN_BYTES_MAX, SHOWN_BYTES_MAX)
        return piece


def summary_of_piece(piece: KeyPiece) -> dict[str, Any]:
    """Return type and size of an ordered key; members that the piece lacks are estimated."""
    size = sum(stored_bytes(piece.type_name, each) for each in piece.members)
    return {
        "type": "sorted set" if piece.type_name == "zset" else piece.type_name,
        "bytes": len(piece.key) + size * piece.length // max(1, len(piece.members)),
        "is_estimate": not piece.is_whole,
        "members": None if piece.type_name == STRING else piece.length,
    }


def content_of_piece(piece: KeyPiece) -> dict[str, Any]:
    """Return the value of an ordered key for the console, in the form of `readable.content_of`."""
    if piece.type_name == STREAM:
        entries = [b" ".join(words) for _, *words in piece.members]
        content = _content_of(body_of_collection(entries)) if entries else {"rows": []}
        for row, (entry_id, *_) in zip(content["rows"], piece.members, strict=False):
            row[0] = entry_id.decode()  # in place of its index in the list
    elif piece.type_name == STRING:
        content = _content_of(bytes((rec.BYTES,)) + piece.members[0][0])
    else:
        content = _content_of(body_of_collection(_collection_of(piece)))
    return content | {"is_cut": content.get("is_cut") or not piece.is_whole, "source": None}


def _content_of(body: bytes) -> dict[str, Any]:
    """Show the body of a record, for which it needs a stamp: one of zeros."""
    return content_of(bytes(STAMP_BYTES) + body)


def _collection_of(piece: KeyPiece) -> Collection:
    if piece.type_name == "hash":
        return Hash({field: value for field, value in piece.members})  # noqa: C416 - lists of two
    if piece.type_name == "zset":
        return SortedSet({name: float(score) for score, name in piece.members})
    words = [word for (word,) in piece.members]
    return Set(dict.fromkeys(words)) if piece.type_name == "set" else words
