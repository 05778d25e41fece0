"""Writes the keys of an export into a running cluster.

Each portion of the file is written before the next one is read, so that memory is needed for one
portion, and the nodes set the pace. Values are stored byte for byte as they were, and expire when
they would have expired. Writing a key again has the same result, so any part can be repeated. A key
that the nodes refuse is reported, and the import continues. Keys of ordered databases are left to
`ordered_import`.
"""

from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from itertools import islice
from typing import Any, Final

import attrs
import trio

from cluster.cli.backups.evictions import EvictionWatch
from cluster.cli.backups.ordered_import import PieceSender
from cluster.cli.backups.ordered_keys import lacking_databases
from cluster.cli.backups.recent_deletes import RecentDeletes
from cluster.cli.backups.retrying import Retry
from cluster.cli.shell import Shell
from cluster.cli.terminal.progress import Show
from cluster.cli.terminal.quoting import quoted_key
from cluster.client.control.key_listing import Control
from cluster.client.drivers.base import Driver
from cluster.client.machine.operation import AtomicOperation, BatchOperation, WriteOperation
from cluster.core.journal.frames import Damage
from cluster.core.messages.operations import CACHED, RESTORED, RESTORED_OVER, AtomicKind, Purpose
from cluster.core.reserved_keys import SCRIPT_KEY, shown_name
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, ballot, is_ballot
from cluster.core.storage.protection import marked, purpose_of
from cluster.core.types import VALUE_BYTES_MAX, Level
from cluster.errors import (
    ClusterError,
    InvalidKey,
    InvalidValue,
    LevelConflict,
    ValueTooLarge,
    WrongValue,
)
from cluster.gateway.topics import NUMBER_MAX
from cluster.management.diagnosis.node_answers import NodeAnswers
from cluster.management.exports.export_file import ExportPart
from cluster.redis.core.ordered.pieces import name_of

WRITES_AT_ONCE: Final = 100
"""Requests in flight. Keys that expire at the same moment share one."""
NAMED_MAX: Final = 20
"""Most keys that are named in messages; further ones are only counted."""
OF_ONE_KEY: Final = (InvalidKey, InvalidValue, LevelConflict, WrongValue)
"""Errors that say nothing about the other keys, as does `ValueTooLarge`."""


def record_of(body: bytes, expiry_ms: int, purpose: Purpose = Purpose.CACHE) -> bytes:
    """Return a record to import. Its stamp only carries the purpose: each write gets a new one."""
    if purpose is Purpose.CACHE:
        return rec.make(bytes(STAMP_BYTES), body, expiry_ms)
    return marked(rec.make(ballot(1, 0), body, expiry_ms), purpose)


@attrs.define
class Imported:
    """The result of an import: how many keys were stored, skipped or unreadable.

    Attributes:
        written: keys that were stored.
        expired: keys that had expired by now.
        existing: keys that were left as they are in the cluster.
        retried: those of `existing` that an unanswered attempt of this import may have stored.
        too_large: keys with larger values than this cluster stores.
        refused: keys that the nodes have refused for another reason.
        left_out: bad lines, and keys of Redis that nodes cannot hold.
        evicted: keys that full nodes have evicted meanwhile, whether imported or not.
        damaged: places of the file that are unreadable.
        incomplete: ordered databases that the export could not read.
        total: keys that the file had when it was written; None: its end is missing.
        read: keys that were read from the file.
        end: offset in the file after which nothing is imported yet.
    """

    written: int = 0
    expired: int = 0
    existing: int = 0
    retried: int = 0
    too_large: int = 0
    refused: int = 0
    left_out: int = 0
    evicted: int = 0
    damaged: int = 0
    incomplete: list[int] = attrs.field(factory=list)
    total: int | None = None
    read: int = 0
    end: int = 0

    def counts(self) -> dict[str, int]:
        """Return the numbers of keys by what has become of them."""
        names = ("written", "expired", "existing", "too_large", "refused", "left_out", "evicted")
        return {name: getattr(self, name) for name in names}

    @property
    def has_lost_keys(self) -> bool:
        """Whether keys were read from the source but not stored, or were evicted."""
        return bool(self.too_large or self.refused or self.left_out or self.evicted)

    def lacks(self, size: int, *, from_start: bool) -> str:
        """Return what is missing in the file; empty: nothing.

        Args:
            size: bytes of the file.
            from_start: whether the file was read from its beginning.
        """
        if self.total is None:
            count = f"all keys after the first {self.read}" if from_start else "some keys"
            return f"the end of the file is missing, and with it {count}"
        if self.end < size:
            return f"the {size - self.end} bytes after the end of the export cannot be read"
        if self.damaged or (from_start and self.read != self.total):
            missing = f"{self.total - self.read} of {self.total}" if from_start else "some"
            return f"the file is damaged: {missing} keys are missing"
        return lacking_databases(self.incomplete)


class Importer:
    """One import under way.

    Args:
        shell: the surroundings of the command.
        driver: of a connected client.
        control: asks a node by that client.
        prefix: with which the keys begin that are wanted.
        skip_existing: whether to leave keys alone that have a value. Concurrent writes are never
            overwritten, and ordinary keys, registers and locks each keep their kind.
    """

    def __init__(
        self,
        shell: Shell,
        driver: Driver,
        control: Control,
        *,
        prefix: bytes = b"",
        skip_existing: bool = False,
    ) -> None:
        self._shell: Final = shell
        self._driver: Final = driver
        self._control: Final = control
        self.prefix: Final = prefix
        self._skip_existing: Final = skip_existing
        self._named = 0
        self._records: Final[dict[bytes, bytes]] = {}
        """The records of the current part that are not stored yet."""
        self.evictions: Final = EvictionWatch(control)
        self._clock_ahead_ms = 0
        """How far this machine's clock is ahead of the cluster's."""
        self._recent_deletes: Final = RecentDeletes(shell.output.remark)
        self._unanswered: Final[set[bytes]] = set()
        """The keys among `_records` that a failed attempt may have stored."""
        self.done: Final = Imported()
        self._pieces: Final = PieceSender(
            control,
            f"{driver.core.session_id:x}",
            self._count,
            self._refuse,
            skip_existing=skip_existing,
        )

    @property
    def value_max(self) -> int:
        """Most bytes of a value that the nodes store."""
        return int(min(self._driver.core.value_bytes_max, VALUE_BYTES_MAX))

    async def begin(self, retry: Retry) -> None:
        """Read the cluster's clock and eviction counts. Call it before the first write."""
        report = await retry(partial(self._control, "report", after=NUMBER_MAX))
        node = NodeAnswers("", report["status"], {}, {}, report["stats"])
        # The status has the clock of that node's machine, which the cluster may have overruled.
        cluster_ms = node.status["wall_ms"] - round(1000 * node.metric("clock_offset_seconds"))
        self._clock_ahead_ms = self.wall_ms() - cluster_ms
        await retry(self.evictions.begin)

    async def finish(self, retry: Retry) -> None:
        """Count and report the keys that nodes have evicted since `begin`."""
        if self.done.written:
            await retry(self.evictions.end)
        self.done.evicted = self.evictions.evicted
        if self.done.evicted:
            self._shell.output.remark(self.evictions.loss(self.done.written))

    async def run(
        self, parts: Iterable[ExportPart | Damage], size: int, show: Show, retry: Retry
    ) -> None:
        """Write the keys of a file.

        Args:
            parts: of the file.
            size: its bytes.
            show: displays the progress.
            retry: repeats a step while the cluster does not answer.

        Raises:
            ClusterError: the cluster does not store them. `done.end` is how far this has come.
        """
        done = self.done
        for part in parts:
            await trio.lowlevel.checkpoint()
            if isinstance(part, Damage):
                done.damaged += 1
                continue
            await self.write(part, retry)
            done.read += part.key_count
            if part.incomplete:
                done.incomplete.append(part.incomplete)
            if part.total is not None:
                done.total = part.total
            if not self._pieces.is_within_key:
                done.end = part.end
            show(size, size - part.end, "")
        self._pieces.end_key()

    def _count(self, field: str, keys: int) -> None:
        setattr(self.done, field, getattr(self.done, field) + keys)

    def _refuse(self, field: str, key: bytes, why: str) -> None:
        self._count(field, 1)
        self._report(f"{quoted_key(shown_name(key))} is not restored: {why}")

    async def write(self, part: ExportPart, retry: Retry) -> None:
        """Store the keys of one part that are wanted, fit and have not expired.

        Plain keys come as records. Keys of an ordered database come as pieces, each with some
        consecutive members of one key, such as elements of a list.
        """
        wall_ms = self.wall_ms()
        value_max = self.value_max
        for key, record in zip(part.keys, part.records, strict=True):
            if not key.startswith(self.prefix):
                continue
            if not rec.is_visible(record, wall_ms):
                self.done.expired += 1
            elif (size := len(rec.value_of(record))) > value_max:
                why = f"a value has {size} bytes, the limit is {value_max} (--value-max)"
                self._refuse("too_large", key, why)
            else:
                self._records[key] = record
        while self._records:
            await self._recent_deletes.wait_if_common()
            await retry(self._store)
        wanted = [
            piece
            for piece in part.pieces
            if name_of(part.database, piece.key).startswith(self.prefix)
        ]
        await self._pieces.send(part.database, wanted, wall_ms, value_max, retry)

    async def _store(self) -> None:
        """Write the records that are not stored yet, grouped by expiry, level and purpose.

        Raises:
            ClusterError: the first error that concerns not only its key.
        """
        groups: dict[tuple[int, Level, Purpose], list[bytes]] = defaultdict(list)
        sample_left = self._recent_deletes.sample_left if self._skip_existing else 0
        for key, record in islice(self._records.items(), sample_left or None):
            purpose = purpose_of(record)
            is_atomic = is_ballot(record) if self._skip_existing else purpose is not Purpose.CACHE
            level = Level.LINEARIZABLE if is_atomic else Level.QUORUM
            groups[rec.expiry_of(record), level, purpose].append(key)
        errors: list[ClusterError] = []
        limit = trio.CapacityLimiter(WRITES_AT_ONCE)

        async def store(group: tuple[int, Level, Purpose], keys: list[bytes]) -> None:
            async with limit:
                outcomes = await self._write(*group, keys)
            for key, outcome in outcomes.items():
                if not self._stored(key, outcome):
                    self._unanswered.add(key)
                    errors.append(outcome)

        async with trio.open_nursery() as nursery:
            for group, keys in groups.items():
                nursery.start_soon(store, group, keys)
        if errors:
            raise errors[0]

    async def _write(
        self, expiry_ms: int, level: Level, purpose: Purpose, keys: list[bytes]
    ) -> dict[bytes, Any]:
        """Store keys with the same expiry (0: never), each in one step. Return their outcomes."""
        bodies = [rec.body_of(self._records[key]) for key in keys]
        deadline = self._driver.deadline(self._shell.options.timeout_s)
        ttl_ms = rec.FIXED_EXPIRY + expiry_ms if expiry_ms else 0
        operation: BatchOperation = WriteOperation(level, deadline, keys, bodies, ttl_ms)
        if self._skip_existing or level is Level.LINEARIZABLE:
            restored = RESTORED if self._skip_existing else RESTORED_OVER
            conditions = [CACHED if purpose is Purpose.CACHE else restored] * len(keys)
            operation = AtomicOperation(
                level, deadline, keys, AtomicKind.ADD, bodies, conditions, ttl_ms, purpose.value
            )
        await self._driver.run(operation)
        return dict(zip(keys, operation.outcomes, strict=True))

    def _stored(self, key: bytes, outcome: Any) -> bool:
        """Count the outcome of a write; False if it is an error that concerns other keys too."""
        if isinstance(outcome, ValueTooLarge):
            self._refuse("too_large", key, str(outcome))
        elif isinstance(outcome, OF_ONE_KEY):
            self._refuse("refused", key, str(outcome))
        elif isinstance(outcome, ClusterError):
            return False
        elif self._skip_existing:
            was_added, found = outcome
            is_register = bool(was_added) and is_ballot(was_added)
            self._recent_deletes.count(
                became_register=is_register and not is_ballot(self._records[key])
            )
            # Scripts survive FLUSHALL, and an empty target may have them.
            if found and (key in self._unanswered or SCRIPT_KEY.match(key)):
                was_added = rec.body_of(found) == rec.body_of(self._records[key])
            self._count("written" if was_added else "existing", 1)
        else:
            self._count("written", 1)
        del self._records[key]
        self._unanswered.discard(key)
        return True

    def leave_out(self, what: str, why: str, count: int = 1) -> None:
        """Count and report something of the source that cannot be stored."""
        self.done.left_out += count
        self._report(f"{what} is skipped: {why}")

    def _report(self, line: str) -> None:
        self._named += 1
        if self._named <= NAMED_MAX:
            self._shell.output.remark(line)
        elif self._named == NAMED_MAX + 1:
            self._shell.output.remark("further keys that are not restored are only counted")

    def wall_ms(self) -> int:
        """Return the cluster's wall clock, which decides whether a key has expired."""
        return int(self._shell.wall_s() * 1000) - self._clock_ahead_ms
