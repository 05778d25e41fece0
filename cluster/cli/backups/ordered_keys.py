"""Reads the keys of the ordered databases for an export, each database as of one commit."""

from collections.abc import AsyncGenerator
from functools import partial
from itertools import groupby
from typing import Any, Final

from cluster.cli.asking import bytes_argument
from cluster.cli.backups.retrying import Retry
from cluster.client.control.key_listing import Control
from cluster.core.messages.operations import FailureDetail
from cluster.core.ordered.pieces import name_of, piece_in
from cluster.diagnosis.answers import ALIVE
from cluster.errors import InvalidValue, Unavailable
from cluster.services.journal.exports import ExportPart

TIMEOUT_S: Final = 30.0
"""For a request with pieces, which takes several commits or reads at its node."""


async def ordered_parts(
    control: Control, prefix: bytes, retry: Retry
) -> AsyncGenerator[ExportPart, None]:
    """Yield the keys whose names have a prefix: whole ones together, others piece by piece.

    Raises:
        ClusterError: a database cannot be read, or the node that knows its commit has stopped.
    """
    found = await retry(partial(ask_databases, control))
    ask = partial(control, "ordered_export", timeout=TIMEOUT_S)
    for database in [] if found is None else [each["database"] for each in found["databases"]]:
        own = name_of(database, b"")
        if not (own.startswith(prefix) or prefix.startswith(own)):
            continue
        wanted = {"node": found["node"], "database": database, **bytes_argument("prefix", prefix)}
        page = {"export": "", "cursor": ""}
        while page["cursor"] is not None:
            place = {"export": page["export"], "cursor": page["cursor"]}
            page = await retry(partial(ask, **wanted, **place))
            for is_whole, same in groupby(map(piece_in, page["pieces"]), lambda x: x.is_whole):
                for pieces in [[*same]] if is_whole else [[each] for each in same]:
                    yield ExportPart(database=database, pieces=pieces)


async def ask_databases(control: Control) -> Any:
    """Return the answer to `databases`; None if all nodes run a release without ordered ones."""
    members, failure = (await control("members"))["members"], None
    for node in (None, *(each["id"] for each in members if each["state"] == ALIVE)):
        try:
            return await control("databases", node=node)
        except InvalidValue as error:
            if error.detail != FailureDetail.UNKNOWN_TOPIC:
                raise
        except Unavailable as error:  # a node that is silent tells nothing about the releases
            failure = error if node is None or error.detail else failure
    if failure is not None:
        raise failure
    return None
