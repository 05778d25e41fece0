"""Reads quarantined journals or disk snapshots, and merges their records.

It takes no lock and changes nothing, so the nodes may run meanwhile. Unlike a node that starts, it
also uses the states before damage: they may be the only ones that are left.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Final

import attrs

from cluster.core.journal.frames import JournalFrame, frames_in
from cluster.core.journal.replay import Moment, Replay
from cluster.core.ring.cluster_ids import ClusterIds, SavedClusterIds
from cluster.core.storage.clock import hlc_of
from cluster.core.storage.record import ENCODING_MASK, flags_of
from cluster.core.storage.unsaved import Portion
from cluster.core.types import COUNTER_BITS, has_bit
from cluster.services.journal.contents import states_of
from cluster.services.journal.files import OLD
from cluster.services.journal.loading import replay_segment, segment_of
from cluster.services.journal.paged_file import PagedFile

ALL: Final = -1
"""The bitmap of all partitions."""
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
        is_used: False if all of them were.
    """

    file: str
    cluster: str = ""
    node: str = ""
    until_ms: int = 0
    is_whole: bool = False
    cluster_ids: ClusterIds = ()
    is_outdated: bool = False
    is_used: bool = True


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


def segments_in(directory: Path, ending: str = "") -> list[tuple[int, Path]]:
    """Return the numbers and files of the segments with an ending; raises `OSError`."""
    name = re.compile(r"journal-([0-9]{10})" + re.escape(ending))
    matches = ((name.fullmatch(path.name), path) for path in directory.iterdir())
    return sorted((int(match[1]), path) for match, path in matches if match)


def all_states(number: int, path: Path) -> Iterator[tuple[bytes, bytes]]:
    """Yield each readable key and record of a segment, including those that were replaced."""
    segment = segment_of(number, PagedFile(path))
    if segment.head is None:
        return
    for frame in islice(frames_in(segment.data), 1, None):
        if isinstance(frame, JournalFrame):
            _, portion = states_of(frame.content)
            yield from zip(portion.keys, portion.records, strict=True)


async def merge_journal(
    files: list[tuple[int, Path]],
    newest: dict[bytes, bytes],
    trusted: int | None = None,
    salvaged: int = ALL,
) -> tuple[OfflineJournal, Replay | None]:
    """Merge the records of a journal into `newest`, tombstones and expired ones too.

    For a snapshot, `trusted` is the bitmap of the partitions to merge. Only their final state
    counts, as for a node that starts with it, but `salvaged` ones also keep the states from before
    any damage. The replay is returned without its records.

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
        else _MergingReplay(head.partitions, newest, trusted, salvaged)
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
    journal = OfflineJournal(
        str(path), head.cluster, head.node_id, until_ms, replay.is_whole, saved.cluster_ids
    )
    return journal, replay


class _MergingReplay(Replay):
    """A replay that merges its records into those of others before it would drop all of them."""

    def __init__(
        self, partitions: int, newest: dict[bytes, bytes], trusted: int = ALL, salvaged: int = ALL
    ) -> None:
        super().__init__(partitions)
        self._trusted: Final = trusted
        self._salvaged: Final = salvaged
        self._newest: Final = newest

    def damaged(self) -> None:
        self.merge(self._salvaged)
        super().damaged()

    def merge(self, partitions: int = ALL) -> None:
        """Merge the records that were replayed so far."""
        for partition, records in enumerate(self._records):
            if has_bit(self._trusted & partitions, partition):
                self._keep(records.items())

    def finish(self) -> None:
        """Merge the remaining records, and free them."""
        self.merge()
        self._records = []

    def _keep(self, states: Iterable[tuple[bytes, bytes]]) -> None:
        newest = self._newest
        for key, record in states:
            if record > newest.get(key, b""):
                newest[key] = record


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
        self._keep(
            (key, record)
            for key, record in states
            if record and not flags_of(record) & ENCODING_MASK
        )
        if newest := max(portion.records, default=b""):
            self.until_ms = max(self.until_ms, hlc_of(newest) >> COUNTER_BITS)
        self._dropped.update(portion.dropped)
        if not moment.goes_on:
            # A node that sets records aside saves all partitions anew. If it does so twice in a
            # boot, the files of both times look like one journal.
            if len(self._dropped) == len(self._records):
                self.merge()
            self._dropped.clear()
        super().apply(moment, portion)
