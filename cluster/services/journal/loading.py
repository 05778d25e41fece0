"""Loads a journal when a node starts."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import attrs
import trio

from cluster.core.journal.disk_errors import NO_SPACE
from cluster.core.journal.disk_space import DiskUse
from cluster.core.journal.flushes import ChangesSaved
from cluster.core.journal.frames import (
    ALLOCATED_BYTES,
    START,
    JournalFrame,
    NewerFormatError,
    NotASegmentError,
    Stored,
    frames_in,
    is_start_damaged,
)
from cluster.core.journal.loaded_limit import LoadedLimit
from cluster.core.journal.replay import InvalidEntryError, Replay, SegmentHead
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.journal.upkeep import Upkeep
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.storage.table import RecordTable
from cluster.errors import ConfigError
from cluster.services.journal.contents import head_of, states_of
from cluster.services.journal.files import JOURNAL, OLD, VOID, JournalFiles, old_ending

FRAMES_AT_ONCE: Final = 16
"""Frames that are replayed before other tasks run: a few milliseconds of work."""


@attrs.frozen
class LoadedJournal:
    """The journal of a node that is about to start.

    Attributes:
        found: its contents.
        upkeep: the state of the segments, for the journal.
        files: the segments.
    """

    found: FoundJournal
    upkeep: Upkeep
    files: JournalFiles


@attrs.frozen
class Segment:
    """A file of a journal, with its first frame."""

    number: int
    data: Stored
    head: SegmentHead | None
    """None: it is unreadable."""


async def load_journal(
    files: JournalFiles,
    *,
    cluster: str,
    node_id: str,
    partitions: int,
    replication_factor: int,
    warn: Callable[[str], object],
    evicts_above: int = 0,
    uncounted_bytes_max: int = 0,
    cache_databases: tuple[int, ...] = (),
) -> LoadedJournal:
    """Read all segments of a node's journal.

    Args:
        files: the segments.
        cluster: name of the cluster of this node.
        node_id: id of this node.
        partitions: number of partitions of its ring.
        replication_factor: number of owners of a partition in its ring.
        warn: called with a line about damaged or missing segments.
        evicts_above: `--memory-max` of a node that evicts; 0: all records are loaded.
        uncounted_bytes_max: memory of markers that does not count for that limit.
        cache_databases: the value of `--resp-evict`.

    Raises:
        ConfigError: the journal is not one of this node, or a later release has written it.
        OSError: the disk fails.
    """
    sizes = await files.sizes()
    upkeep = Upkeep(dict(sorted(sizes)), disk=DiskUse((await files.space()).size_bytes))
    upkeep.quarantined_bytes = await files.quarantined_bytes()
    upkeep.has_void_journal = bool(await files.quarantined_bytes(VOID))
    if not sizes:
        return LoadedJournal(FoundJournal(), upkeep, files)
    limit = LoadedLimit(partitions, evicts_above, uncounted_bytes_max) if evicts_above else None
    numbers = [number for number, _ in sizes]
    check = partial(_check, cluster=cluster, node_id=node_id, partitions=partitions)
    while True:
        replay = Replay(partitions, limit)
        damaged = await _replay_all(files, numbers, replay, upkeep, check)
        if not replay.needs_another_pass:
            break
    began, next_partition = replay.last_compaction()
    if began > numbers[0] and replay.is_whole:  # a new one would need space for a third copy
        upkeep.again_in, upkeep.again_from = began, next_partition
    try:
        if not damaged:
            await _cut_off_incomplete_flush(files, upkeep)
        await rewrite_tail(files, upkeep)
    except OSError as error:  # with a full disk, the node starts, and its journal tries again
        if error.errno not in NO_SPACE:
            raise
    upkeep.saved = ChangesSaved(ceiling=replay.ceiling)
    _check_ring(RingSpec.from_wire(replay.ring) if replay.ring else None, replication_factor)
    _note_gaps(upkeep, replay, set() if replay.is_whole else damaged, warn)
    records = RecordTable(partitions, cache_databases)
    for _ in replay.restore_into(records):
        await trio.lowlevel.checkpoint()
    found = FoundJournal(replay, records, sum(size_bytes for _, size_bytes in sizes))
    return LoadedJournal(found, upkeep, files)


async def _cut_off_incomplete_flush(files: JournalFiles, upkeep: Upkeep) -> None:
    """Free the space of a large flush that a crash has interrupted."""
    if upkeep.last_bytes and upkeep.sizes[upkeep.last] - upkeep.last_bytes > ALLOCATED_BYTES:
        with suppress(PermissionError):  # the next compaction deletes a file that is read-only
            await files.truncate(upkeep.last, upkeep.last_bytes)
            upkeep.sizes[upkeep.last] = upkeep.last_bytes


async def rewrite_tail(files: JournalFiles, upkeep: Upkeep) -> None:
    """Make the loaded end of the journal durable, before a new segment declares that it is."""
    if upkeep.unproven_from is not None:
        with suppress(FileNotFoundError):  # deleted segments are saved again anyway
            await files.rewrite(upkeep.last, upkeep.unproven_from)
        upkeep.unproven_from = None


async def _replay_all(
    files: JournalFiles,
    numbers: Sequence[int],
    replay: Replay,
    upkeep: Upkeep,
    check: Callable[[SegmentHead], None],
) -> set[int]:
    """Apply all segments, and note where they end. Returns those that damage has made useless."""
    damaged = set[int]()
    segment = await _read(files, numbers[0])
    for place in range(len(numbers)):
        following = await _read(files, numbers[place + 1]) if place + 1 < len(numbers) else None
        if segment.head is not None:
            check(segment.head)
        is_damaged, last = await replay_segment(segment, following, replay)
        if following is None and segment.head is None and not is_damaged:
            # It is begun again: a second one without a head would make this one count as damaged.
            upkeep.last = segment.number - 1
        else:
            upkeep.last, upkeep.last_bytes = segment.number, last.end if last else 0
            upkeep.unproven_from = _unproven_from(segment, last) if last else None
        if is_damaged:
            damaged.update(numbers[: place + 1])
        if following is not None:
            segment = following
    replay.end(numbers[0])
    if segment.head is None and not replay.is_strict:
        replay.is_closed = False  # the node may have served while its disk took nothing
    return damaged


def _unproven_from(segment: Segment, last: JournalFrame) -> int:
    """Return where to rewrite a segment. A flush proves its name, so it needs no copy then."""
    return 0 if last == next(frames_in(segment.data)) else max(last.synced, len(START))


def _note_gaps(
    upkeep: Upkeep, replay: Replay, damaged: set[int], warn: Callable[[str], object]
) -> None:
    """Plan to save everything again if segments are missing, damaged or awaiting quarantine."""
    upkeep.is_incomplete = not damaged and not replay.is_whole
    if upkeep.is_incomplete:
        warn("--data-dir: the first files of the journal are missing")
    pending = {number: ending for number, ending in replay.aside if number in upkeep.sizes}
    upkeep.aside = dict.fromkeys(damaged, "damaged") | pending
    upkeep.is_incomplete = upkeep.is_incomplete or bool(upkeep.aside)
    if damaged:
        warn(f"--data-dir: segment {max(damaged)} of the journal is damaged or missing")


async def quarantine_journal(journal: LoadedJournal) -> None:
    """Rename all segments, the oldest first, so that the node starts without records.

    This is needed once another node has found that the journal is outdated (`peer_journals`). If
    it is interrupted, other nodes refuse the rest of the journal for the same reason. The other
    series are just as old, and go first, since only the journal reveals that.

    Raises:
        OSError: the disk fails.
    """
    found = journal.found.replay
    boot = 0 if found is None else found.boot
    others = (await journal.files.last_numbers()).keys() - {JOURNAL}
    for files in map(journal.files.series, sorted(others)):
        for number, _ in await files.sizes():
            await files.quarantine(number, OLD.removeprefix("."))
    for number, _ in await journal.files.sizes():
        await journal.files.quarantine(number, old_ending(boot))


async def _read(files: JournalFiles, number: int) -> Segment:
    return segment_of(number, await files.read(number))


def segment_of(number: int, data: Stored) -> Segment:
    """Read the first frame of a segment; raises `ConfigError` if a later release has written it."""
    try:
        first = next(frames_in(data), None)
        head = head_of(first.content) if isinstance(first, JournalFrame) else None
    except NewerFormatError as error:
        raise ConfigError(f"--data-dir: segment {number} of the journal: {error}") from None
    except NotASegmentError, InvalidEntryError:
        head = None
    return Segment(number, data, head if head is None or head.number == number else None)


def _check(head: SegmentHead, cluster: str, node_id: str, partitions: int) -> None:
    """Refuse the journal of another node.

    Raises:
        ConfigError: it is one.
    """
    if (head.cluster, head.node_id) != (cluster, node_id):
        raise ConfigError(
            f"--data-dir: it belongs to node {head.node_id} of cluster {head.cluster}, and this is "
            f"{node_id} of {cluster}: use another directory, or --node-id {head.node_id} "
            f"--cluster-name {head.cluster}"
        )
    if head.partitions != partitions:
        raise ConfigError(
            f"--data-dir: it was written with --virtual-nodes {head.partitions}, not "
            f"{partitions}; this number cannot change after a cluster is created"
        )


def _check_ring(ring: RingSpec | None, replication_factor: int) -> None:
    """Refuse a journal whose ring this node could not use.

    Raises:
        ConfigError: it has such a ring.
    """
    if ring is not None and ring.replication_factor != replication_factor:
        raise ConfigError(
            f"--data-dir: it was written with --replication-factor {ring.replication_factor}, not "
            f"{replication_factor}; this number cannot change after a cluster is created"
        )


async def replay_segment(
    segment: Segment, following: Segment | None, replay: Replay
) -> tuple[bool, JournalFrame | None]:
    """Apply a segment. Returns whether anything is damaged, and the last frame that counts."""
    # The next segment tells how much of this one was readable when it was begun; None: unknown.
    readable_bytes = (
        None if following is None or following.head is None else following.head.before_bytes
    )
    last: JournalFrame | None = None
    counted: JournalFrame | None = None
    is_damaged = False
    complete_until: int | None = None
    if segment.head is not None:
        replay.begin(segment.head)
        for index, found in enumerate(frames_in(segment.data, readable_bytes)):
            if index % FRAMES_AT_ONCE == 0:
                await trio.lowlevel.checkpoint()
            is_head = index == 0  # `begin` has applied it
            if isinstance(found, JournalFrame) and (is_head or _try_apply(found, replay)):
                last = found
                counted = found if replay.is_frame_needed else counted
            else:
                is_damaged = True
                replay.damaged()
            if last and replay.is_flush_long:
                # Too many frames wait for the end of their flush. Look ahead whether it has one.
                if complete_until is None:
                    complete_until = await _end_of_last_flush(segment, readable_bytes)
                if not _try_settle(replay, is_complete=last.end < complete_until):
                    is_damaged = True
                    replay.damaged()
    # The last segment may be empty, if the node crashed when it had begun it.
    is_head_lost = segment.head is None and (
        is_start_damaged(segment.data) or (following is not None and readable_bytes != 0)
    )
    is_next_missing = following is not None and following.number != segment.number + 1
    if is_head_lost or is_next_missing:
        is_damaged = True
        replay.damaged()
    return is_damaged, counted


async def _end_of_last_flush(segment: Segment, known: int | None) -> int:
    """Read a segment once more; returns where its last complete flush ends."""
    end = 0
    for count, found in enumerate(frames_in(segment.data, known)):
        if count % FRAMES_AT_ONCE == 0:
            await trio.lowlevel.checkpoint()
        if count and isinstance(found, JournalFrame):
            with suppress(InvalidEntryError):  # the replay drops everything before it
                moment, _ = states_of(found.content)
                end = end if moment.goes_on else found.end
    return end


def _try_settle(replay: Replay, *, is_complete: bool) -> bool:
    """Apply or discard the frames of a long flush; False if their content makes no sense."""
    try:
        replay.settle_flush(is_complete=is_complete)
    except InvalidEntryError:
        return False
    return True


def _try_apply(frame: JournalFrame, replay: Replay) -> bool:
    """Apply a frame; False if its content makes no sense."""
    try:
        replay.apply(*states_of(frame.content))
    except InvalidEntryError:
        return False
    return True
