"""The ordered databases as the application of their logs."""

from typing import Final

import attrs

from cluster.core.log.table import Changes

DAMAGE_ROW: Final = b"\0D"
"""Exists if the database was lost. Its value says why commands are refused."""


@attrs.frozen
class RedisApplication:
    """See `LogApplication`. A leader should be able to execute whatever other nodes accept."""

    abilities: tuple[bool, int]
    """Whether the node runs scripts, and its `--value-max`."""
    loss_advice: str = "send FLUSHDB, and import a backup"

    def rows_after_loss(self, why: str) -> Changes:
        """Return the row that makes the database refuse commands until FLUSHDB."""
        return {DAMAGE_ROW: f"this database is damaged: {why}".encode()}
