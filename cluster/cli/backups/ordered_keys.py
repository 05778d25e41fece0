"""Reads the keys of the ordered databases for an export, each database as of one commit."""

from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from functools import partial
from itertools import groupby
from typing import Any, Final

from cluster.cli.asking import bytes_argument
from cluster.cli.backups.retrying import Retry
from cluster.client.control.key_listing import Control
from cluster.errors import InternalError
from cluster.management.exports.export_file import ExportPart
from cluster.redis.core.ordered.pieces import KeyPiece, name_of, piece_in

TIMEOUT_S: Final = 30.0
"""For a request with pieces, which takes several commits or reads at its node."""


async def ordered_parts(
    control: Control, prefix: bytes, retry: Retry, warn: Callable[[str], Any]
) -> AsyncGenerator[ExportPart]:
    """Yield the keys whose names have a prefix; report a damaged database, and mark it incomplete.

    Raises:
        ClusterError: the nodes do not answer, or the one that knows the commit has stopped.
    """
    found = await retry(partial(control, "databases"))
    ask = partial(control, "ordered_export", timeout=TIMEOUT_S)
    for row in found["databases"]:
        database = row["database"]
        if not may_have(database, prefix):
            continue
        damage = row["error"] if row.get("is_damaged") else ""
        wanted = {"node": found["node"], "database": database, **bytes_argument("prefix", prefix)}
        page: dict[str, Any] = {"export": "", "cursor": ""}
        while page["cursor"] is not None and not damage:
            place = {"export": page["export"], "cursor": page["cursor"]}
            try:
                page = await retry(partial(ask, **wanted, **place))
            except InternalError as error:
                damage = str(error)
                break
            for part in piece_parts(database, map(piece_in, page["pieces"])):
                yield part
        if damage:
            warn(damage)
            yield ExportPart(incomplete=database)


def may_have(database: int, prefix: bytes) -> bool:
    """Whether names of keys in a database can have a prefix."""
    own = name_of(database, b"")
    return own.startswith(prefix) or prefix.startswith(own)


def piece_parts(database: int, pieces: Iterable[KeyPiece]) -> Iterator[ExportPart]:
    """Yield whole keys together, and others piece by piece."""
    for are_whole, group in groupby(pieces, lambda piece: piece.is_whole):
        if are_whole:
            yield ExportPart(database=database, pieces=list(group))
        else:
            for piece in group:
                yield ExportPart(database=database, pieces=[piece])


def lacking_databases(incomplete: Iterable[int]) -> str:
    """Return the line about databases that could not be read; empty if there are none."""
    names = ", ".join(map(str, incomplete))
    return names and f"ordered database {names} could not be read completely: keys are missing"
