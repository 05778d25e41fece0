"""The keys of a database as they were in the middle of a transaction.

KEYS, SCAN, DBSIZE and RANDOMKEY run after the writes, so that each key stays one step. They must
not see the commands that stand behind them, though.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from cluster.core.identity.identity import Identity
from cluster.gateway.redis.keyspace import Keyspace, ScanResult

_ABSENT: Final = "none"


class EarlierKeyspace(Keyspace):
    """A keyspace in which some keys of one database have earlier types.

    Args:
        keyspace: the present one.
        types: the answers of TYPE, by the names of these keys.
    """

    def __init__(self, keyspace: Keyspace, types: Mapping[bytes, str]) -> None:
        vars(self).update(vars(keyspace))
        self._types: Final = types

    async def page(self, database: int, identity: Identity, start: int, count: int) -> ScanResult:
        """Return some keys; those with an earlier type are on the last page."""
        page = await super().page(database, identity, start, count)
        keys = [key for key in page.keys if key not in self._types]
        if not page.after:
            keys += [key for key, kind in self._types.items() if kind != _ABSENT]
        return ScanResult(keys, page.after)

    async def of_type(self, database: int, keys: Sequence[bytes], kind: bytes) -> list[bytes]:
        """Those of these keys that had a type."""
        types = self._types
        found = await super().of_type(database, [key for key in keys if key not in types], kind)
        return found + [key for key in keys if key in types and types[key].encode() == kind]
