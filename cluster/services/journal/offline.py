"""Reads quarantined journals or disk snapshots, and merges their records.

It takes no lock and changes nothing, so the nodes may run meanwhile. Unlike a node that starts, it
can also use the states before damage (`salvage_journal`): they may be the only ones that are left.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from cluster.core.journal.frames import START, JournalFrame, framed, frames_after, unreadable_after
from cluster.core.journal.replay import InvalidEntryError, Moment, Replay
from cluster.core.reserved_keys import PREFIX
from cluster.core.ring.cluster_ids import ClusterIds, SavedClusterIds
from cluster.core.storage.clock import wall_ms_of
from cluster.core.storage.record import has_value
from cluster.core.storage.unsaved import Portion
from cluster.core.types import has_bit
from cluster.services.journal.contents import states_of
from cluster.services.journal.files import DAMAGED, HISTORY, JOURNAL, OLD
from cluster.services.journal.loading import replay_segment, segment_of
from cluster.services.journal.paged_file import PagedFile

ALL: Final = -1
"""The bitmap of all partitions."""
_FRAME_BYTES: Final = len(framed(b"", 0))
_NAME: Final = re.compile(r"journal-([0-9]{10})\.([0-9a-f]{16})" + re.escape(OLD))


@attrs.frozen
class OfflineJournal:
    """A journal that was read.

    Attributes:
        file: its first segment.
        cluster: name of its cluster; empty if nothing is readable.
        node: id of the node that wrote it; empty if nothing is readable.
        until_ms: time of its newest write or delete; 0: it has none. The files may be much younger,
            since a node writes to them before it learns that they are out of date. For a snapshot,
            the time of its last flush.
        is_whole: whether no part of it is damaged or missing.
        cluster_ids: these tell clusters of the same name apart; empty if it has none.
        is_outdated: whether replicas of this snapshot were ignored, see `core.journal.snapshots`.
        is_used: False if all of them were, or if other snapshots make its damaged files needless.
        lost_bytes: how much of its files is unreadable.
        lost_after_ms: time of the newest write before the first unreadable byte; 0: there is none.
    """

    file: str
    cluster: str = ""
    node: str = ""
    until_ms: int = 0
    is_whole: bool = False
    cluster_ids: ClusterIds = ()
    is_outdated: bool = False
    is_used: bool = True
    lost_bytes: int = 0
    lost_after_ms: int = 0


def journals_in(directory: Path) -> Iterator[list[tuple[int, Path]]]:
    """Yield the numbers and files of the segments of each quarantined journal in a directory.

    The segments of one journal have the same boot in their names, and consecutive numbers.

    Raises:
        OSError: the directory cannot be listed.
    """
    matches = ((_NAME.fullmatch(path.name), path) for path in directory.iterdir())
    found = sorted((match[2], int(match[1]), path) for match, path in matches if match)
    journals: dict[tuple[str, int], list[tuple[int, Path]]] = {}
    for position, (boot, number, path) in enumerate(found):
        offset = number - position  # the same for consecutive numbers
        journals.setdefault((boot, offset), []).append((number, path))
    yield from journals.values()


def segments_in(directory: Path, ending: str = "", series: str = JOURNAL) -> list[tuple[int, Path]]:
    """Return the numbers and files of the segments with an ending; raises `OSError`."""
    name = re.compile(series + r"-([0-9]{10})" + re.escape(ending))
    matches = ((name.fullmatch(path.name), path) for path in directory.iterdir())
    return sorted((int(match[1]), path) for match, path in matches if match)


def _intact_frames(path: Path) -> Iterator[tuple[int, Portion]]:
    """Yield the number of unreadable bytes before each intact frame, and the frame's states.

    The segment's head is not needed. The last item is empty, and stands for the end of the file.
    """
    data, end = PagedFile(path), len(START)
    for frame in frames_after(data, end, len(data)):
        if isinstance(frame, JournalFrame):
            with suppress(InvalidEntryError):  # it counts as unreadable
                _, portion = states_of(frame.content)
                yield frame.end - len(frame.content) - _FRAME_BYTES - end, portion
                end = frame.end
    yield unreadable_after(data, end), Portion()


def all_states(path: Path) -> Iterator[tuple[bytes, bytes]]:
    """Yield each readable key and record of a segment, including those that were replaced."""
    for _, portion in _intact_frames(path):
        yield from zip(portion.keys, portion.records, strict=True)


def salvage_journal(
    journal: OfflineJournal,
    files: list[tuple[int, Path]],
    newest: dict[bytes, bytes],
    is_wanted: Callable[[bytes], bool] = lambda _: True,
) -> OfflineJournal:
    """Merge the last readable state of each key into `newest`; returns the journal with its losses.

    Dropped partitions are kept, because the frames that saved them again may be the unreadable
    ones. The segments that follow `DAMAGED` files have later writes and deletes of their keys.
    """
    records = dict[bytes, bytes]()

    def apply(states: Iterable[tuple[bytes, bytes]]) -> None:
        for key, record in states:
            if record:
                records[key] = record
            elif key in records and has_value(records[key]):  # a purged delete still counts
                del records[key]

    until_ms = lost_bytes = lost_after_ms = 0
    for _, path in files:
        for skipped_bytes, portion in _intact_frames(path):
            if skipped_bytes and not lost_bytes:
                lost_after_ms = until_ms
            lost_bytes += skipped_bytes
            until_ms = max([until_ms, *map(wall_ms_of, filter(None, portion.records))])
            apply(zip(portion.keys, portion.records, strict=True))
    last, path = files[-1]
    if path.suffix == DAMAGED:
        # The node may have begun an ordered database anew, which would hide the one in these files.
        keys = {key for key in records if not key.startswith(PREFIX)}
        for number, later in segments_in(path.parent, HISTORY) + segments_in(path.parent):
            if number > last:
                apply((key, record) for key, record in all_states(later) if key in keys)
    _keep(newest, ((key, record) for key, record in records.items() if is_wanted(key)))
    until_ms = max(until_ms, journal.until_ms)
    return attrs.evolve(
        journal, until_ms=until_ms, lost_bytes=lost_bytes, lost_after_ms=lost_after_ms
    )


async def merge_journal(
    files: list[tuple[int, Path]], newest: dict[bytes, bytes], trusted: int | None = None
) -> tuple[OfflineJournal, Replay | None]:
    """Merge the records of a journal into `newest`, tombstones and expired ones too.

    For a snapshot, `trusted` is the bitmap of the partitions to merge. Only their final state
    counts, as for a node that starts with it. The replay is returned without its records.

    Raises:
        ConfigError: a later release has written it.
        OSError: a file cannot be read.
    """
    first, path = files[0]
    heads = (segment_of(number, PagedFile(file)).head for number, file in files)
    head = next(filter(None, heads), None)
    if head is None:
        return OfflineJournal(str(path)), None
    replay = (
        _QuarantineReplay(head.partitions, newest)
        if trusted is None
        else _MergingReplay(head.partitions, newest, trusted)
    )
    segment = segment_of(first, PagedFile(path))
    for after in (*files[1:], None):
        following = None if after is None else segment_of(after[0], PagedFile(after[1]))
        await replay_segment(segment, following, replay)
        segment = following or segment
    replay.end(first)
    replay.finish()
    until_ms = replay.until_ms if isinstance(replay, _QuarantineReplay) else replay.saved_ms
    saved = next(map(SavedClusterIds.from_row, replay.state[2:3]), SavedClusterIds())
    is_whole = replay.is_whole and path.suffix != DAMAGED  # damage at the end looks like a crash
    journal = OfflineJournal(
        str(path), head.cluster, head.node_id, until_ms, is_whole, saved.cluster_ids
    )
    return journal, replay


def _keep(newest: dict[bytes, bytes], states: Iterable[tuple[bytes, bytes]]) -> None:
    for key, record in states:
        if record > newest.get(key, b""):
            newest[key] = record


class _MergingReplay(Replay):
    """A replay that merges its records into those of others."""

    def __init__(self, partitions: int, newest: dict[bytes, bytes], trusted: int = ALL) -> None:
        super().__init__(partitions)
        self._trusted: Final = trusted
        self._newest: Final = newest

    def merge(self) -> None:
        """Merge the records that were replayed so far."""
        for partition, records in enumerate(self._records):
            if has_bit(self._trusted, partition):
                _keep(self._newest, records.items())

    def finish(self) -> None:
        """Merge the remaining records, and free them."""
        self.merge()
        self._records = []


class _QuarantineReplay(_MergingReplay):
    """Also merges purged deletes, and the records from before the node discarded its replicas."""

    def __init__(self, partitions: int, newest: dict[bytes, bytes]) -> None:
        super().__init__(partitions, newest)
        self.until_ms = 0
        self._dropped: Final[set[int]] = set()
        """The partitions that the current flush begins anew."""

    @property
    def is_flush_long(self) -> bool:
        return False  # only the end of a flush shows whether it drops all partitions

    def apply(self, moment: Moment, portion: Portion) -> None:
        # A delete that was purged later still outranks the values in other journals.
        states = zip(portion.keys, portion.records, strict=True)
        _keep(self._newest, (each for each in states if each[1] and not has_value(each[1])))
        if newest := max(portion.records, default=b""):
            self.until_ms = max(self.until_ms, wall_ms_of(newest))
        self._dropped.update(portion.dropped)
        if not moment.goes_on:
            # A node that sets records aside saves all partitions anew. If it does so twice in a
            # boot, the files of both times look like one journal.
            if len(self._dropped) == len(self._records):
                self.merge()
            self._dropped.clear()
        super().apply(moment, portion)
