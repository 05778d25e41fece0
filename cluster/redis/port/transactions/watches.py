"""The keys that clients watch, with the versions that EXEC requires of them.

An absent key that gets a value and loses it again leaves a trace only until that is purged. So
absent keys that are watched for long are read again before then.
"""

from contextlib import suppress
from math import inf
from typing import Final

import attrs
import trio

from cluster.core.storage.purge_cutoffs import MESSAGE_LIFETIME_MS
from cluster.errors import ClusterError
from cluster.redis.core.commands.calls import has_version, is_absent, version_of
from cluster.redis.port.handlers import Services

TRACE_S: Final = MESSAGE_LIFETIME_MS / 1000
"""How long the record of a deleted or expired value is kept at least."""
RENEW_S: Final = TRACE_S / 4


@attrs.define(eq=False)
class Watch:
    """What one client watches in the cache databases.

    Attributes:
        versions: of its one watched key; empty if it has none.
        until: from when on a change could be missed; in the past if one was seen.
    """

    versions: dict[bytes, bytes] = attrs.field(factory=dict)
    until: float = inf


class Watches:
    """Reads the watched keys of all clients of a node."""

    def __init__(self, services: Services) -> None:
        self._services: Final = services
        self._with_absent: Final[dict[Watch, None]] = {}

    async def add(self, watch: Watch, key: bytes) -> None:
        """Watch a key, unless it is watched already.

        Raises:
            ClusterError: it cannot be read.
        """
        if key in watch.versions:
            return
        until = trio.current_time() + TRACE_S
        async for _, record in self._services.store.look_at([key]):
            watch.versions[key] = version_of(record, self._services.wall_ms())
        if is_absent(watch.versions[key]):
            watch.until = min(watch.until, until)
            self._with_absent[watch] = None

    def end(self, watch: Watch) -> None:
        """Forget a watch."""
        self._with_absent.pop(watch, None)

    async def run(self) -> None:
        """Renew the watches of absent keys, until cancelled."""
        while True:
            await trio.sleep(RENEW_S)
            for watch in list(self._with_absent):
                if trio.current_time() < watch.until < trio.current_time() + TRACE_S - RENEW_S:
                    with suppress(ClusterError):  # if that lasts, EXEC answers nil
                        await self._renew(watch)

    async def _renew(self, watch: Watch) -> None:
        """Read the absent key again. Prolong the watch, unless it has changed or time is up."""
        until, versions = trio.current_time() + TRACE_S, watch.versions
        async for key, record in self._services.store.look_at([*versions]):
            if not has_version(record, versions[key], self._services.wall_ms()):
                watch.until = -inf
        if trio.current_time() < watch.until:
            watch.until = until
