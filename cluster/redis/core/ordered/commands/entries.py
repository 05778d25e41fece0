"""A stream in rows."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, islice

from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.collection import RowCollection
from cluster.redis.core.ordered.commands.stream_notes import (
    ID_BYTES,
    ID_MAX,
    SEQUENCES,
    UNKNOWN,
    Note,
    PendingEntry,
    StreamConsumer,
    StreamNotes,
    StreamPast,
)
from cluster.redis.core.ordered.rows import BATCH_ROWS, batches


class RowStream(RowCollection):
    """Entries by their ids."""

    letter = b"x"
    type_name = "stream"

    @property
    def exists(self) -> bool:
        """A stream outlives its entries, so that ids are not used again."""
        return self._id > 0

    @property
    def notes(self) -> StreamNotes:
        """Its groups, and all else beside its entries."""
        return StreamNotes(self._rows, self._value_max, self._id)

    @property
    def last_id(self) -> int:
        """The highest id that an entry has ever had."""
        return self._low * SEQUENCES + self._high

    def append(self, entry_id: int, words: Sequence[bytes]) -> None:
        """Add an entry, with an id above the last one."""
        self._check(b"".join(words))
        self._put(entry_id.to_bytes(ID_BYTES), b"".join(map(layout.sized, words)))
        self._low, self._high = divmod(entry_id, SEQUENCES)
        self._length += 1

    def between(
        self, first: int, last: int, *, is_reversed: bool = False
    ) -> Iterator[tuple[int, list[bytes]]]:
        """The entries from one id to another, with their fields and values."""
        for key, row in self._within(first, last, is_reversed=is_reversed):
            yield int.from_bytes(key[-ID_BYTES:]), words_in(row)

    def entry(self, entry_id: int) -> list[bytes]:
        """The fields and values of an entry; empty if it is absent."""
        return words_in(self._rows.get(self._prefix + entry_id.to_bytes(ID_BYTES)) or b"")

    def first_id(self) -> int:
        """The id of the oldest entry; 0 if there is none."""
        return next((entry_id for entry_id, _ in self.between(0, ID_MAX)), 0)

    def rank(self, entry_id: int, past: StreamPast) -> int:
        """How many entries were ever added up to an id. That is only known at the two ends."""
        if entry_id == self.last_id:
            return past.removed + len(self)
        return past.removed + 1 if past.deleted_id < entry_id == self.first_id() else UNKNOWN

    def trim(self, last: int, count: int) -> int:
        """Remove up to `count` of the oldest entries, up to an id; returns how many."""
        if count > BATCH_ROWS and any(islice(self._within(0, last), BATCH_ROWS, None)):
            stop = self._prefix + last.to_bytes(ID_BYTES) + b"\0"
            count = min(count, self._rows.count(self._prefix, stop))
            if self._is_mostly_removed(self._length - count + self.count_notes()):
                notes = self.notes.past(), *self.notes.on_groups()
                kept = islice(self._within(0, ID_MAX, is_reversed=True), self._length - count)
                self._keep_only([*kept])
                for note in notes:
                    self.notes.put(note)
                return self._removed(count, 0)
        return self._removed(layout.delete_all(self._rows, islice(self._within(0, last), count)), 0)

    def remove(self, ids: Iterable[int]) -> int:
        """Remove entries, which may leave gaps; returns how many there were."""
        removed = 0
        for some in batches(ids):
            keys = [self._prefix + each.to_bytes(ID_BYTES) for each in some]
            found = dict.fromkeys(compress(keys, self._rows.get_many(keys)))
            self._rows.change_many(found)
            highest_id = int.from_bytes(max(found, default=b"")[-ID_BYTES:])
            removed += self._removed(len(found), highest_id)
        return removed

    def _removed(self, count: int, deleted_id: int) -> int:
        """Note that so many entries were removed; returns that number."""
        if count:
            self._length -= count
            past = self.notes.past()
            self.notes.put(StreamPast(0, past.removed + count, max(past.deleted_id, deleted_id)))
        return count

    def drop(self) -> None:
        """Delete the rows of entries and notes, now or later."""
        super().drop()
        self.notes.drop()

    def duplicate(self) -> RowCollection:
        """A stream with the same entries and notes."""
        other = super().duplicate()
        assert isinstance(other, RowStream)
        for note in (self.notes.past(), *self.notes.on_groups()):
            other.restore(note)
        return other

    def count_notes(self) -> int:
        """How many notes a backup has: none if release 0.2.0 could have made this stream."""
        notes = self.notes
        count = len(notes.groups()) + notes.consumer_count() + notes.pending_count()
        # The further note is the `StreamPast`.
        return count + 1 if count or (self.exists and not self.last_id) else 0

    def restore(self, note: Note) -> None:
        """Add a note; raises `CommandError` if it does not fit to those before it."""
        self.create()
        match note:
            case StreamPast(last_id, removed) if 0 <= removed < SEQUENCES // 4:
                self._low, self._high = divmod(max(self.last_id, last_id), SEQUENCES)
            case StreamPast():
                raise CommandError("ERR the number of removed entries is out of range")
            case StreamConsumer(group) if not self.notes.group(group):
                raise CommandError("NOGROUP a consumer comes after its group")
            case PendingEntry(group, consumer) if not self.notes.has_consumer(group, consumer):
                raise CommandError("NOGROUP a pending entry comes after its consumer")
        self.notes.put(note)

    def _within(
        self, first: int, last: int, *, is_reversed: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        if first > last:
            return iter(())
        start, stop = first.to_bytes(ID_BYTES), last.to_bytes(ID_BYTES) + b"\0"
        return self._scan(start, stop, is_reversed=is_reversed)


def words_in(row: bytes) -> list[bytes]:
    """The fields and values in the row of an entry."""
    words, at = list[bytes](), 0
    while at < len(row):
        word, at = layout.sized_at(row, at)
        words.append(word)
    return words
