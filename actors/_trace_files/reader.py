"""Streams trace files of any size, holding one chunk in memory at a time.

Records are returned up to the first invalid one (wrong types, impossible times or excessive size),
whose byte offset is reported. `_views.follow` uses the same decoder for growing files.
"""

import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, Self

import attrs
import msgpack

from actors._errors import TraceFormatError
from actors._fields import AT, TOOK, WAITED, ClockCheck
from actors._old_phrases import OLD_VOCABULARY
from actors._trace import Record, TraceRecord
from actors._trace_files.clocks import check_of, last_check
from actors._trace_files.compression import Content, compression_of
from actors._trace_files.writer import FORMAT, VERSION
from actors._vocabulary import Vocabulary

READ_BYTES: Final = 64 << 10
RECORD_BYTES_MAX: Final = 64 << 10  # size limit for one msgpack object
ITEMS_MAX: Final = 64  # item limit for one array or map
# The limit for times, durations and anchors, which keeps their sums within the range of dates.
TIME_MAX_S: Final = 1e11

# `at`, `waited` and `took` may be int or float. Types must match exactly, so bool is rejected.
_NUMBER: Final = (int, float)
_TYPES: Final = frozenset(
    itertools.product(
        (int,), _NUMBER, (str,), (str,), (int,), (int,), (int,), (int,), (str,), (int,), _NUMBER,
        _NUMBER, (str,), (int,),
    )
)  # fmt: skip


@attrs.frozen
class TraceHeader:
    """A trace file's header."""

    node: str
    boot_id: int
    anchor_s: float
    """Wall clock minus record time, in seconds."""
    is_sampled: bool = False
    """Whether some trace ids were omitted."""
    has_keys: bool = True
    """False if the file is from a release that wrote no `key` records."""
    clock: ClockCheck = ClockCheck()  # noqa: RUF009 - it is immutable
    """How the clock was checked. `anchor_s` includes the correction."""
    vocabulary: Vocabulary = attrs.field(factory=Vocabulary, eq=False, repr=False)
    """What the codes in the records mean."""

    def corrected(self, check: ClockCheck) -> Self:
        """Return the header as it would be if the node had written it after this check."""
        by_s = (check.correction_ms - self.clock.correction_ms) / 1000
        return attrs.evolve(self, anchor_s=self.anchor_s + by_s, clock=check)


class Decoder:
    """Decodes the bytes of one file into its header and its records.

    Attributes:
        name: The file name, for error messages.
        header: The header, once it has been decoded.
        end: The offset just after the last valid object.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.header: TraceHeader | None = None
        self.end = 0
        self._fed = 0
        self._unpacker = msgpack.Unpacker(
            use_list=False,
            max_buffer_size=4 * RECORD_BYTES_MAX,
            max_str_len=RECORD_BYTES_MAX,
            max_bin_len=RECORD_BYTES_MAX,
            max_array_len=ITEMS_MAX,
            max_map_len=ITEMS_MAX,
            max_ext_len=ITEMS_MAX,
        )

    @property
    def whole(self) -> bool:
        """Whether the data so far ends with a complete object."""
        return self.end == self._fed

    def feed(self, data: bytes) -> None:
        """Add up to `READ_BYTES` of input. Exhaust `records` before calling this again.

        Raises:
            TraceFormatError: If the file does not begin with the header of a trace.
        """
        if not self._fed and (compression := compression_of(data)):
            raise compression.refusal(self.name)
        self._fed += len(data)
        unpacker = self._unpacker
        try:
            unpacker.feed(data)
            if self.header is None:
                for raw in unpacker:
                    self.header = _header_of(self.name, raw)
                    self.end = unpacker.tell()
                    break
        except (ValueError, msgpack.UnpackException) as error:
            raise self._bad(error) from error
        if self.header is None and self._fed > RECORD_BYTES_MAX:
            raise self._bad("no header")

    def records(self) -> Iterator[Record]:
        """Yield the next complete records.

        Raises:
            TraceFormatError: On reaching invalid data.
        """
        if self.header is None:
            return
        tell = self._unpacker.tell
        try:
            for raw in self._unpacker:
                if not _is_record(raw):
                    raise TraceFormatError(f"{self.name}: no trace record at byte {self.end}")
                self.end = tell()
                yield raw
        except (ValueError, msgpack.UnpackException) as error:
            raise self._bad(error) from error
        if self._fed - self.end > RECORD_BYTES_MAX:
            raise self._bad("an object that is too long")

    def finish(self) -> None:
        """Check that the file may end here.

        Raises:
            TraceFormatError: If it ends in the middle of a record.
        """
        if not self.whole:
            raise TraceFormatError(
                f"{self.name}: truncated in the middle of the record at byte {self.end} of "
                f"{self._fed}"
            )

    def _bad(self, what: object) -> TraceFormatError:
        if self.header is None:
            return TraceFormatError(f"{self.name}: not a trace file")
        return TraceFormatError(f"{self.name}: bad data at byte {self.end}: {what}")


class TraceReader:
    """A context manager that streams a trace file's records.

    Supports gzip, bzip2, xz and zstd.

    Raises:
        OSError: If the file cannot be opened.
        TraceFormatError: If it is not a trace file of this version.
    """

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path)
        self._file = self.path.open("rb")
        self._decoder = Decoder(str(self.path))
        try:
            self._content = Content(str(self.path), self._file)
            self.header = self._read_header()
            if self.header.clock.state and self.path.is_file():
                with self.path.open("rb") as file:
                    check = last_check(Content(str(path), file).read, self.header.clock)
                self.header = self.header.corrected(check)
        except OSError, TraceFormatError:
            self._file.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def __iter__(self) -> Iterator[TraceRecord]:
        """Yield the records in the order in which they were written.

        Raises:
            TraceFormatError: On reaching invalid data.
        """
        return (TraceRecord(*record) for record in self.raw())

    def raw(self) -> Iterator[Record]:
        """Yield plain tuples, which is several times faster."""
        decoder = self._decoder
        read = self._content.read
        yield from decoder.records()
        while chunk := read(READ_BYTES):
            decoder.feed(chunk)
            yield from decoder.records()
        decoder.finish()

    def _read_header(self) -> TraceHeader:
        decoder = self._decoder
        while chunk := self._content.read(READ_BYTES):
            decoder.feed(chunk)
            if decoder.header is not None:
                return decoder.header
        decoder.finish()
        raise TraceFormatError(f"{self.path}: not a trace file")


def _header_of(name: str, raw: Any) -> TraceHeader:
    if not isinstance(raw, dict) or raw.get("format") != FORMAT:
        raise TraceFormatError(f"{name}: not a trace file")
    if raw.get("version") != VERSION:
        raise TraceFormatError(
            f"{name}: format version {raw.get('version')!r:.20}, but this release reads "
            f"{VERSION}: use the release that wrote it"
        )
    node = raw.get("node")
    boot_id = raw.get("boot_id")
    anchor_s = raw.get("anchor_s")
    if not (isinstance(node, str) and isinstance(boot_id, int) and isinstance(anchor_s, float)):
        raise TraceFormatError(f"{name}: the header lacks node, boot_id or anchor_s")
    if not -TIME_MAX_S < anchor_s < TIME_MAX_S:
        raise TraceFormatError(f"{name}: the anchor {anchor_s} is not a time")
    clock = check_of(raw.get("clock"), ClockCheck())
    vocabulary = Vocabulary.of_json(raw["vocabulary"]) if "vocabulary" in raw else OLD_VOCABULARY
    is_sampled = raw.get("sample", 1) != 1
    return TraceHeader(node, boot_id, anchor_s, is_sampled, "keys" in raw, clock, vocabulary)


def _is_record(raw: Any) -> bool:
    return (
        raw.__class__ is tuple
        and tuple(map(type, raw)) in _TYPES
        and -TIME_MAX_S < raw[AT] < TIME_MAX_S
        and -TIME_MAX_S < raw[WAITED] < TIME_MAX_S
        and -TIME_MAX_S < raw[TOOK] < TIME_MAX_S
    )
