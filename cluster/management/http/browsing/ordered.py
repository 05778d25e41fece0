"""Shows the keys of ordered databases in the console, which cannot change them."""

from collections.abc import Sequence
from typing import Any, Final

from cluster.core.identity.identity import Identity
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.gateway.bodies import text_or_b64
from cluster.management.http.browsing.readable import SHOWN_BYTES_MAX, content_of, page_of
from cluster.management.http.key_patterns import matching
from cluster.redis.core.ordered.inspecting import Query
from cluster.redis.core.ordered.pieces import STREAM, STRING, KeyPiece
from cluster.redis.core.ordered.snapshots import MemberPage, PagePlace, stored_bytes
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
        return min((each for each in used if each > after), default=None)

    async def page(
        self, database: int, glob: bytes, cursor: str, asker: Identity
    ) -> tuple[list[Any], bytes | None]:
        """Some keys that match a glob, and the cursor of the next ones; None: there are none."""
        query = Query.KEY_PAGE.command(cursor_in(cursor), asker.within(b""))
        keys, after = await self._reader.inspect(database, query, self._timeout_s) or ([], None)
        return [*map(text_or_b64, await matching(keys, glob))], after

    async def samples(
        self, database: int, keys: Sequence[bytes], bytes_max: int
    ) -> list[KeyPiece | None]:
        """Read the start of each key, until `bytes_max` is reached; None for an absent key."""
        query = Query.FIRST_PIECES.command(keys, SAMPLE_WEIGHT, bytes_max)
        found = await self._reader.inspect(database, query, self._timeout_s) or [None] * len(keys)
        return [KeyPiece(*fields) if fields else None for fields in found]

    async def members(
        self, database: int, key: bytes, place: PagePlace
    ) -> tuple[MemberPage, dict[str, Any]] | None:
        """A page of a key's members, and the key's measured size; None if it is absent."""
        query = Query.MEMBER_PAGE.command(key, SHOWN_BYTES_MAX, place)
        found = await self._reader.inspect(database, query, self._timeout_s)
        if found is None:
            return None
        fields, size, *cursors = found
        measured = {"bytes": len(key) + size[0], "is_estimate": size[1]} if size else {}
        return MemberPage(KeyPiece(*fields), *cursors), measured


def summary_of_piece(piece: KeyPiece) -> dict[str, Any]:
    """Return type and size of an ordered key; members that the piece lacks are estimated."""
    size = sum(stored_bytes(piece.type_name, each) for each in piece.members)
    return {
        "type": "sorted set" if piece.type_name == "zset" else piece.type_name,
        "bytes": len(piece.key) + size * piece.length // max(1, len(piece.members)),
        "is_estimate": not piece.is_whole or piece.type_name == STREAM,  # it lacks the groups
        "members": None if piece.type_name == STRING else piece.length,
    }


def content_of_page(page: MemberPage) -> dict[str, Any]:
    """Return the value of an ordered key for the console, in the form of `readable.content_of`.

    The row of a stream's entry has its id, followed by each field and its value. If a field of a
    hash expires, each row ends with an expiry, as in `KeyPiece`.
    """
    piece = page.piece
    rows = piece.members
    if piece.type_name == STRING:
        return content_of(bytes(STAMP_BYTES) + bytes((rec.BYTES,)) + rows[0][0]) | {"source": None}
    if piece.type_name == "list":
        rows = [(b"%d" % at, item) for at, (item,) in enumerate(rows, piece.at)]
    elif piece.type_name == "zset":
        rows = [(name, score) for score, name in rows]
    elif piece.is_whole and piece.type_name != STREAM:  # else the order of pages would be confusing
        rows = sorted(rows, key=tuple)
    return page_of(rows, piece.at, page.cursor, page.following) | {"source": None}
