"""Finds out whether the keys that a data command names exist in an ordered database.

The data commands use the keys of Python clients and of the cache port. A key of the same name at
the ordered port is a different one, but probably the one that the user means.
"""

import base64
from collections.abc import Sequence
from contextlib import aclosing
from itertools import batched
from typing import Any, Final

from cluster.cli.shell import Shell
from cluster.cli.terminal.quoting import quoted_key
from cluster.core.reserved_keys import DATABASES, NAME_PREFIXES, database_label, split_name
from cluster.errors import ClusterError, ConfigError, Unavailable

LOOKUPS_MAX: Final = 200
LOOKUP_BYTES: Final = 6000
"""Limits of one request; the keys must fit into an argument as base64."""


def refuse_ordered(name: bytes) -> None:
    """Raise `ConfigError` if a name that no ordinary key has belongs to an ordered database."""
    database, _ = split_name(name)
    if database is not None:
        raise ConfigError(f"{quoted_key(name)} is in {_inaccessible(database)}")


def _inaccessible(database: int) -> str:
    return (
        f"database {database_label(database)}, which this command cannot access; use a Redis "
        f"client at the ordered port, such as redis-cli -n {database - DATABASES.start}"
    )


async def find_in_ordered(
    shell: Shell, cache: Any, keys: Sequence[bytes] = (), prefix: bytes = b""
) -> str:
    """Say where one of these keys, or one with the prefix, exists; empty if none does.

    A failed lookup is reported, but does not stop a command that needs no ordered database.
    """
    try:
        rows = (await cache.control("databases"))["databases"]
        if prefix and (row := next((each for each in rows if "error" in each), None)):
            raise Unavailable(row["error"])
        used = [row["database"] for row in rows if row.get("keys") != 0]
        found = await _with_prefix(cache, used, prefix) if prefix else await _one(cache, used, keys)
    except ClusterError as error:
        shell.output.remark(f"cannot check the ordered databases for these keys: {error}")
        return ""
    if found is None:
        return ""
    database, key = found
    return f"{quoted_key(key)} exists in {_inaccessible(database)}"


async def _one(cache: Any, used: list[int], keys: Sequence[bytes]) -> tuple[int, bytes] | None:
    if not (used and keys):
        return None
    count = min(LOOKUPS_MAX, max(1, LOOKUP_BYTES // (3 + max(map(len, keys)))))
    for batch in batched(keys, count, strict=False):
        names = b",".join(map(base64.b64encode, batch)).decode()
        rows = (await cache.control("databases", find=names))["databases"]
        if row := next((each for each in rows if "found" in each), None):
            return row["database"], batch[row["found"]]
        if row := next((each for each in rows if "error" in each), None):
            raise Unavailable(row["error"])
    return None


async def _with_prefix(cache: Any, used: list[int], prefix: bytes) -> tuple[int, bytes] | None:
    from cluster.cli.backups.ordered_keys import ordered_parts  # noqa: PLC0415 - slow to import

    def fail(damage: str) -> None:
        raise Unavailable(damage)

    for database in used:
        name = NAME_PREFIXES[database] + prefix
        async with aclosing(ordered_parts(cache.control, name, lambda ask: ask(), fail)) as parts:
            if part := await anext(parts, None):
                return database, part.pieces[0].key
    return None
