"""Writes all keys of a running cluster into an export, page by page.

The keys of each page are read at level QUORUM. Ordered databases (`ordered_keys`) come last,
because only their keys may exceed the memory limit when the backup of a full node is imported.
If the only disk of some keys has failed, they are taken from memory instead; see `rescuing`.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

import attrs
import trio

from cluster.cli.backups.formats import ExportWriter
from cluster.cli.backups.ordered_keys import ordered_parts
from cluster.cli.backups.rescuing import Rescue, needs_rescue
from cluster.cli.backups.retrying import Retry
from cluster.cli.shell import Shell
from cluster.cli.terminal.progress import Show
from cluster.client.control.key_listing import Control, KeyListing, ListedPage
from cluster.client.control.owner_poll import OwnerPoll
from cluster.core.journal.frames import Damage, Stored
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.reserved_keys import DATABASES
from cluster.core.storage.record import has_value, is_client_lease
from cluster.core.types import KEY_BYTES_MAX
from cluster.errors import ClusterError, ConfigError, Forbidden, TransientError
from cluster.gateway.own_client import ClientStore
from cluster.management.exports.export_file import PART_BYTES, ExportPart, check_start, parts_of
from cluster.redis.core.ordered.pieces import name_of

KEYS_FIRST: Final = 16
"""Keys that are read first, while it is unknown how large values are."""
FEWER: Final = 8
"""By how much fewer keys are read together after an error: it may have been a timeout."""


@attrs.define
class Place:
    """How far an export has come.

    Attributes:
        end: bytes of the file that an earlier run has written.
        keys: number of keys that are written.
        cursor: where the next page begins; None: all keys are written.
        listed: keys of the last page. Nodes may list some of them again.
        incomplete: ordered databases that could not be read.
    """

    end: int = 0
    keys: int = 0
    cursor: str | None = ""
    listed: set[bytes] = attrs.field(factory=set)
    incomplete: list[int] = attrs.field(factory=list)


def place_in(data: Stored, prefix: bytes) -> Place:
    """Return how far an interrupted export has come; the caller truncates the file there.

    Raises:
        CoreError: the file is no export.
        ConfigError: it is one of other keys.
    """
    check_start(data)
    place = Place()
    keys = 0
    is_begun = False
    listed = set[bytes]()
    for part in parts_of(data):
        if isinstance(part, Damage) or part.pieces:  # ordered databases are read again
            break
        if not is_begun and part.prefix != prefix:
            raise ConfigError("export: --resume needs the same --prefix as the original export")
        keys += part.key_count
        listed.update(part.keys)
        if part.cursor:
            place = Place(part.end, keys, part.cursor, listed)
            listed = set()
        is_begun = True
    return place


class Exporter:
    """One export under way.

    Args:
        shell: the surroundings of the command.
        control: asks nodes for their keys.
        store: reads records.
        writer: of the file.
        place: how far an earlier run has come.
        prefix: of the wanted keys.
    """

    def __init__(
        self,
        shell: Shell,
        control: Control,
        store: ClientStore,
        writer: ExportWriter,
        place: Place,
        prefix: bytes = b"",
    ) -> None:
        self._shell: Final = shell
        self._control: Final = control
        poll = OwnerPoll(patience_s=shell.options.timeout_s / 2)
        self._listing: Final = KeyListing(control, poll, prefix)
        self._store: Final = store
        self._writer: Final = writer
        self._prefix: Final = prefix
        self._keys_per_read = KEYS_FIRST
        self.place: Final = place
        self.leases = 0
        """Locks that were left out."""
        self.silent: Final = dict[str, str]()
        """Nodes that have not listed some page, with the reason."""

    async def run(self, show: Show, retry: Retry) -> None:
        """Write all keys that are still missing, and the end of the file.

        Raises:
            ClusterError: the cluster does not answer, or the file cannot be written.
        """
        place = self.place
        remark = self._shell.output.remark
        if await retry(partial(needs_rescue, self._control, remark)):
            await self._rescue(Rescue(self._control, self._prefix, retry, remark))
            return
        if any(self._prefix.startswith(name_of(each, b"")) for each in DATABASES):
            await self._copy_namesakes(show)
        else:
            await retry(self._check_access)
            if not place.end:
                self._begin()
            await self._copy_all(show, retry)
        await self._end(ordered_parts(self._control, self._prefix, retry, remark))

    async def _copy_namesakes(self, show: Show) -> None:
        """Write the ordinary keys that are named like those of the one ordered database wanted.

        Hardly any exist, and finding them needs all partitions, so the export can do without.
        """
        with suppress(TransientError):  # only a refusal counts
            await self._check_access()
        if not self.place.end:
            self._begin()
        try:
            await self._copy_all(show, lambda step: step())
        except TransientError as error:
            self._shell.output.remark(
                f"exporting only the ordered database; other keys cannot be listed now: {error}"
            )

    async def _copy_all(self, show: Show, retry: Retry) -> None:
        """Write the ordinary keys, from where an earlier run has stopped."""
        page = None
        if self.place.cursor is not None:
            page = await retry(partial(self._list, self.place.cursor))
        while page is not None:
            next_page = await self._copy_and_list(page, retry)
            show(page.partitions, page.partitions - page.partition, "")
            page = next_page

    async def _rescue(self, rescue: Rescue) -> None:
        """Write the whole file from the nodes' memory."""
        if self.place.end:
            raise ConfigError("export: cannot resume while a disk is failing; omit --resume")
        self._begin()
        async with aclosing(rescue.pages()) as pages:
            async for records in pages:
                self._put(records)
        await self._end(rescue.ordered_parts(int(self._shell.wall_s() * 1000)))

    async def _check_access(self) -> None:
        """Refuse a token that may read only some of the keys: nodes would list just those."""
        (outcome,) = await self._store.read([self._prefix[:KEY_BYTES_MAX] or b"\0"])
        if isinstance(outcome, Forbidden):
            raise Forbidden(f"export: {outcome}; use another token, or select keys with --prefix")
        if isinstance(outcome, ClusterError):
            raise outcome

    def _begin(self) -> None:
        """Write the first frame."""
        self._writer.put(wall_ms=int(self._shell.wall_s() * 1000), prefix=self._prefix)

    async def _end(self, parts: AsyncGenerator[ExportPart]) -> None:
        """Write the keys of the ordered databases, and the last frame."""
        async with aclosing(parts):
            async for part in parts:
                self.place.keys += self._writer.put_part(part)
                if part.incomplete:
                    self.place.incomplete.append(part.incomplete)
        self._writer.put(total=self.place.keys)

    async def _list(self, cursor: str) -> ListedPage:
        page = await self._listing.page(cursor, LISTED_KEYS_MAX)
        self.silent.update(page.silent)
        return page

    async def _copy_and_list(self, page: ListedPage, retry: Retry) -> ListedPage | None:
        """Write the keys of a page, and list the next page meanwhile; None: there is none."""
        following: list[ListedPage] = []
        failures: list[ClusterError | OSError] = []

        async def list_next(cursor: str) -> None:
            try:
                following.append(await retry(partial(self._list, cursor)))
            except ClusterError as error:
                failures.append(error)

        async with trio.open_nursery() as nursery:
            if page.after is not None:
                nursery.start_soon(list_next, page.after)
            try:
                await self._copy(page, retry)
            except (ClusterError, OSError) as error:
                failures.insert(0, error)
                nursery.cancel_scope.cancel()
        if failures:
            raise failures[0]
        return following[0] if following else None

    async def _copy(self, page: ListedPage, retry: Retry) -> None:
        """Write those keys of a page that the page before did not have, and then its cursor."""
        place = self.place
        new = [key for key in page.keys if key not in place.listed]
        while new:
            copied = await retry(partial(self._copy_some, new))
            new = new[copied:]
        place.cursor, place.listed = page.after, set(page.keys)
        if page.after is not None:
            self._writer.put(cursor=page.after)

    async def _copy_some(self, keys: list[bytes]) -> int:
        """Read and write the first of these keys; returns how many. After an error, try fewer."""
        count = min(self._keys_per_read, len(keys))
        try:
            records = await self._read(keys[:count])
        except ClusterError:
            self._keys_per_read = max(1, count // FEWER)
            raise
        size = sum(map(len, records.values()))
        self._keys_per_read = max(1, min(LISTED_KEYS_MAX, PART_BYTES * count // max(1, size)))
        self._put(records)
        return count

    def _put(self, records: dict[bytes, bytes]) -> None:
        """Write records, except locks, whose holders are gone by the time of an import."""
        kept = {key: each for key, each in records.items() if not is_client_lease(key, each)}
        self.leases += len(records) - len(kept)
        if kept:
            self._writer.put(keys=list(kept), records=list(kept.values()))
            self.place.keys += len(kept)

    async def _read(self, keys: list[bytes]) -> dict[bytes, bytes]:
        """Return the records of these keys, without those that have disappeared."""
        found: dict[bytes, bytes] = {}
        for key, record in zip(keys, await self._store.read(keys), strict=True):
            if isinstance(record, ClusterError):
                raise record
            if has_value(record):
                found[key] = record
        return found
