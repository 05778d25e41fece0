"""Loads the logs when a node starts, and tracks which of their segments count."""

import errno
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from cluster.core.journal.disk_errors import DAMAGE_RUNBOOK, NO_SPACE, disk_remedy
from cluster.core.journal.frames import NewerFormatError
from cluster.core.journal.upkeep import OtherSeries
from cluster.core.log.stored import StoredLog
from cluster.core.reserved_keys import DATABASES, database_label
from cluster.errors import ConfigError
from cluster.services.journal.files import DAMAGED, OLD, JournalFiles
from cluster.services.journal.loading import LoadedJournal
from cluster.services.log_files.reading import first_head, read_log


def series_name(database: int) -> str:
    """Return the beginning of the file names of a database's segments."""
    return f"ordered-{database}"


class LogSeries:
    """The segments of one database. It outlives the actor, and its methods raise `OSError`.

    Attributes:
        database: its number.
        files: the segments.
        log: the log, as it was loaded and has changed since.
        sizes: the bytes of each segment that are known to be on the disk.
        chain: the segments that a restart would read, oldest first.
        origin: of the log in `chain`.
        last: the highest number that was used. None is used twice, so late writes do no harm.
        writing: the draft that is being written; 0: none.
        is_unchanged: whether no writer has used it since it was loaded.
        failure: the error that has kept the log from being saved, if any.
    """

    def __init__(self, database: int, files: JournalFiles, last: int = 0) -> None:
        self.database: Final = database
        self.files: Final = files.series(series_name(database))
        self.log = StoredLog()
        self.sizes: dict[int, int] = {}
        self.chain: list[int] = []
        self.origin = self.writing = 0
        self.last = last
        self.is_unchanged = True
        self.failure: OSError | None = None
        self._quarantined_bytes = 0
        self._unrelated: set[int] = set()
        """Segments with commits that their replacement lacks. They are quarantined, not deleted."""
        self._unproven_from: int | None = None
        """See `Upkeep`."""

    def state(self, node: str) -> OtherSeries:
        """Return what the journal of this node reports about the series."""
        if (error := self.failure) is None:
            return OtherSeries(self.size_bytes, self._quarantined_bytes)
        why, remedy = error.strerror or str(error), disk_remedy(error.errno, node)
        return OtherSeries(self.size_bytes, self._quarantined_bytes, why, remedy)

    @property
    def size_bytes(self) -> int:
        """Total size of all segments."""
        return sum(self.sizes.values())

    async def load(self, cluster: str, node: str, warn: Callable[[str], object]) -> None:
        """Read the log, or quarantine it if it is damaged. Also raises `NewerFormatError`."""
        self.sizes = dict(await self.files.sizes())
        segments = {number: await self.files.read(number) for number in self.sizes}
        heads = {number: head for number, data in segments.items() if (head := first_head(data))}
        for number, head in heads.items():
            if (head.cluster, head.node, head.database) != (cluster, node, self.database):
                raise ConfigError(
                    f"--data-dir: {series_name(self.database)}-{number:010} belongs to database "
                    f"{database_label(head.database)} of node {head.node} in cluster "
                    f"{head.cluster}, and this is {node} of {cluster}: use another directory, or "
                    "move the file out of it"
                )
        read = await read_log(segments)
        if read.is_damaged:
            await self.quarantine(self.sizes, DAMAGED)
            warn(
                f"--data-dir: the log of database {database_label(self.database)} is "
                f"damaged or incomplete: its files are kept with the suffix {DAMAGED}, and the "
                f"other owners, if any, send its rows again ({DAMAGE_RUNBOOK})"
            )
        elif read.chain:
            self.log, self.origin = read.log, read.log.origin
            self.chain = [each.number for each in read.chain]
            self.sizes |= {each.number: each.last.end for each in read.chain}
            older = (number for number in heads if number < self.chain[0])
            self._unrelated = {number for number in older if heads[number].origin != self.origin}
            self._unproven_from = read.chain[-1].last.synced
        try:
            await self.remove_unused()
            await self.rewrite_tail()
        except OSError as error:  # with a full disk, the node starts, and tries again later
            if error.errno not in NO_SPACE:
                raise

    async def rewrite_tail(self) -> None:
        """Make the loaded end of the log durable, before anything relies on it."""
        if self._unproven_from is not None and self.chain:
            with suppress(FileNotFoundError):  # `check` notices it
                await self.files.rewrite(self.chain[-1], self._unproven_from)
        self._unproven_from = None

    async def remove_drafts(self) -> None:
        """Remove all segments that do not count, including the one that was being written."""
        self.writing = 0
        await self.rewrite_tail()
        await self.remove_unused()

    async def repair(self) -> None:
        """Durably remove all that follows the log, so that its last segment can be continued."""
        await self.remove_drafts()
        await self.check()
        number = self.chain[-1]
        await self.files.truncate(number, self.sizes[number])
        await self.files.rewrite(number, self.sizes[number])

    def note_complete(self, origin: int) -> None:
        """Note that the image in the segment being written has replaced all other segments."""
        if origin != self.origin:
            self._unrelated.update(self.chain)
        self.chain, self.origin = [self.writing], origin

    def keep_all(self) -> None:
        """Let the present segments be quarantined once they no longer count."""
        self._unrelated.update(self.sizes)

    async def check(self) -> None:
        """Raise if a segment that counts has been deleted or truncated."""
        expected = {number: self.sizes[number] for number in self.chain}
        found = dict(await self.files.sizes())
        if any(found.get(each, 0) < expected.get(each, 0) for each in self.chain):
            raise OSError(errno.ENOENT, "a file was deleted or truncated")

    async def remove_unused(self) -> None:
        """Remove the segments that do not count, newest first, so that the rest remains a log."""
        for number in sorted(self.sizes.keys() - {*self.chain, self.writing}, reverse=True):
            if self._unproven_from is not None and number < min(self.chain, default=0):
                return  # the end mark that replaces it may not be durable
            if number in self._unrelated:
                await self.quarantine([number], OLD)
            else:
                await self.files.delete(number)
                self.sizes.pop(number, None)

    async def quarantine(self, numbers: Iterable[int], suffix: str) -> None:
        """Rename segments, oldest first, so that the rest is never taken for an earlier log."""
        for number in sorted(numbers):
            with suppress(FileNotFoundError):
                await self.files.quarantine(number, suffix.removeprefix("."))
            self._quarantined_bytes += self.sizes.pop(number, 0)


async def load_logs(
    journal: LoadedJournal, cluster: str, node: str, warn: Callable[[str], object]
) -> dict[int, LogSeries]:
    """Return the series of all ordered databases on a journal's disk, with their logs.

    Raises:
        ConfigError: a log is not one of this node, or a later release has written it.
        OSError: the disk fails.
    """
    lasts, logs = await journal.files.last_numbers(), dict[int, LogSeries]()
    for database in DATABASES:
        name = series_name(database)
        series = LogSeries(database, journal.files, lasts.get(name, 0))
        if series.last:
            try:
                await series.load(cluster, node, warn)
            except NewerFormatError as error:
                raise ConfigError(f"--data-dir: the log {name}-*: {error}") from None
        logs[database] = series
        journal.upkeep.note_other(database, series.state(node))
    return logs
