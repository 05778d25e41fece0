"""The release of Redis that a database reports in INFO, HELLO and Lua.

Libraries choose their commands by it. For example, Redis OM sends HTTL with every save from 7.4 on.
"""

import enum

from cluster.core.reserved_keys import DATABASES


class RedisVersion(enum.Enum):
    """The version that each kind of database reports."""

    CACHE = b"7.2.0"
    """The last release without expiring hash fields."""
    ORDERED = b"7.4.0"

    @property
    def number(self) -> int:
        """One byte for each part, as in Lua's `redis.REDIS_VERSION_NUM`."""
        return int.from_bytes(map(int, self.value.split(b".")))


def version_in(database: int) -> RedisVersion:
    """The version that a client sees while it has selected this database."""
    return RedisVersion.ORDERED if database in DATABASES else RedisVersion.CACHE
