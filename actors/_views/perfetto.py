"""Exports a trace for Perfetto (ui.perfetto.dev) in the Chrome trace event format.

Each node is a process and each actor a thread. The handling of a message is a slice, other events
are instants, and the number of messages waiting for an actor is a counter. A flow links the slice
that sent a message to the slice that handled it, also across nodes. Application notes link the
slices in which they were made.

Events are streamed. A flow is written once its end is known, and unfinished slices are written at
the end of the trace. Perfetto binds a flow to slices by time, so both of its ends must lie strictly
inside a slice.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Final

import attrs

from actors._errors import ActorError, TraceFormatError
from actors._fields import (
    ACTOR,
    CAUSE_ID,
    CHAIN_ID,
    KIND,
    MESSAGE_ID,
    QUEUE_LEN,
    TOOK,
    TYPE,
    WAITED,
)
from actors._trace import Record
from actors._trace_files.entries import WALL_S, Entry
from actors._trace_files.reader import TraceReader
from actors._views.lines import time_text, word

MESSAGES_MAX: Final = 50_000  # at least this many of the latest messages can begin a flow
EDGE_NS: Final = 1
EVENTS_AT_ONCE: Final = 1000
LEAST_NS: Final = 3 * EDGE_NS  # shortest slice that can contain a flow's end


class OutputError(ActorError):
    """The file for Perfetto cannot be written, or is one that must not be overwritten."""


@attrs.define
class Slice:
    """One run of a handler. `end_ns` is None until it finishes."""

    track: "Track"
    begin_ns: int
    name: str
    args: str
    end_ns: int | None = None
    floor_ns: int = 0
    """The time of the latest flow endpoint in this slice. The slice must end after that time."""

    def inside(self, at_ns: int) -> int:
        """Clamp `at_ns` to the inside of the slice, and raise `floor_ns` to at least the result."""
        if self.end_ns is not None:
            at_ns = min(at_ns, self.end_ns - EDGE_NS)
        at_ns = max(at_ns, self.begin_ns + EDGE_NS)
        self.floor_ns = max(self.floor_ns, at_ns)
        return at_ns


@attrs.define
class Track:
    """One actor, shown as a thread in its node's process."""

    place: str
    """The track's pid and tid, as members of a JSON object."""
    counter: str
    """The name and pid of its counter, as members of a JSON object."""
    depth: int = 0
    end_ns: int = 0
    """When the track's last slice ended."""
    in_hand: Slice | None = None
    message_id: int = 0
    """The message being handled."""


@attrs.define
class Converter:
    """Converts records to the text of events."""

    zero_s: float
    emit: Callable[[str], None]
    """Called with each event."""
    flows: int = 0
    last_ns: int = 0
    _pids: dict[str, int] = attrs.field(factory=dict)
    _tracks: dict[tuple[str, str], Track] = attrs.field(factory=dict)
    _slices: dict[int, Slice] = attrs.field(factory=dict)
    """The slice in which each of the latest messages was handled or noted."""
    _older: dict[int, Slice] = attrs.field(factory=dict)
    """The previous contents of `_slices`, from when it last became full."""

    def convert(self, entry: Entry) -> None:
        """Emit the events of one record."""
        wall_s, node, record = entry
        kind = record[KIND]
        queue_len = record[QUEUE_LEN]
        track = self._tracks.get((node, record[ACTOR])) or self._new_track(node, record[ACTOR])
        at_ns = max(round((wall_s - self.zero_s) * 1e9), 0)
        self.last_ns = max(self.last_ns, at_ns)
        if kind in {"send", "deliver"} and queue_len != track.depth:
            track.depth = queue_len
            self.emit(
                f'{{"ph":"C",{track.counter},"ts":{_us(at_ns)},"args":{{"mail":{queue_len}}}}}'
            )
        match kind:
            case "send":
                pass
            case "deliver":
                self._delivered(track, at_ns, record)
            case "handle":
                self._handled(track, at_ns, record)
            case _:
                self._happened(track, at_ns, record)

    def finish(self) -> None:
        """Emit the slices of messages that were still being handled at the end."""
        for track in self._tracks.values():
            self._close(track, self.last_ns)

    def _new_track(self, node: str, actor: str) -> Track:
        pid = self._pids.get(node)
        if pid is None:
            pid = self._pids[node] = len(self._pids) + 1
            self.emit(_name(f'"pid":{pid}', "process_name", node))
        place = f'"pid":{pid},"tid":{len(self._tracks) + 1}'
        name = actor or "-"
        self.emit(_name(place, "thread_name", name))
        track = Track(place, f'"pid":{pid},"name":{word(f"mail of {name}")}')
        self._tracks[node, actor] = track
        return track

    def _delivered(self, track: Track, at_ns: int, record: Record) -> None:
        self._close(track, at_ns)
        begin = self._begin(track, at_ns, record)
        sent_ns = at_ns - round(record[WAITED] * 1e9)
        self._flow(record[CAUSE_ID], sent_ns, begin, begin.begin_ns)

    def _handled(self, track: Track, at_ns: int, record: Record) -> None:
        self._close(track, at_ns)
        if record[MESSAGE_ID] != track.message_id:
            self._emit_without_delivery(track, at_ns, record)  # delivered before the trace began

    def _happened(self, track: Track, at_ns: int, record: Record) -> None:
        self.emit(_instant(track, at_ns, record))
        if record[KIND] == "note":
            self._noted(track, at_ns, record)
        elif record[KIND] == "fail":
            self._close(track, at_ns)

    def _begin(self, track: Track, at_ns: int, record: Record) -> Slice:
        _, _, _, _, _, message_id, cause_id, chain_id, type_name, _, waited, _, _, size = record
        begin_ns = max(at_ns, track.end_ns)
        track.message_id = message_id
        track.in_hand = new = Slice(
            track,
            begin_ns,
            type_name or "-",
            f'"id":"{message_id:x}","cause":"{cause_id:x}","chain":"{chain_id:x}",'
            f'"waited_ms":{waited * 1000:.6f},"size":{size}',
        )
        self._remember(message_id, new)
        return new

    def _close(self, track: Track, at_ns: int) -> None:
        done = track.in_hand
        track.in_hand = None
        if done is not None:
            end_ns = max(at_ns, done.floor_ns + EDGE_NS, done.begin_ns + LEAST_NS)
            done.end_ns = track.end_ns = end_ns
            self.emit(_slice(track, done.begin_ns, end_ns, done.name, done.args))

    def _emit_without_delivery(self, track: Track, at_ns: int, record: Record) -> None:
        begin_ns = max(at_ns - round(record[TOOK] * 1e9), track.end_ns)
        end_ns = track.end_ns = max(at_ns, begin_ns + LEAST_NS)
        args = f'"id":"{record[MESSAGE_ID]:x}","chain":"{record[CHAIN_ID]:x}"'
        self.emit(_slice(track, begin_ns, end_ns, record[TYPE] or "-", args))

    def _noted(self, track: Track, at_ns: int, record: Record) -> None:
        """Treat a note as a message that is handled in the track's current slice."""
        here = track.in_hand
        message_id = record[MESSAGE_ID]
        cause_id = record[CAUSE_ID]
        if here is not None:
            if cause_id != message_id:
                self._flow(cause_id, at_ns, here, at_ns)
            self._remember(message_id, here)

    def _remember(self, message_id: int, where: Slice) -> None:
        if message_id and message_id not in self._slices:
            self._slices[message_id] = where
            if len(self._slices) >= MESSAGES_MAX:
                # Swap generations, because repeatedly deleting a dict's first key is slow.
                self._older = self._slices
                self._slices = {}

    def _flow(self, cause_id: int, sent_ns: int, end: Slice, at_ns: int) -> None:
        """Emit a flow from the slice that handled `cause_id` to `end`."""
        begin = self._slices.get(cause_id) or self._older.get(cause_id)
        if begin is None or begin is end:
            return
        self.flows += 1
        end_ns = end.inside(at_ns)
        begin_ns = begin.inside(min(sent_ns, end_ns - EDGE_NS))
        head = f'"cat":"cause","name":"cause","id":{self.flows}'
        self.emit(f'{{"ph":"s",{head},{begin.track.place},"ts":{_us(begin_ns)}}}')
        self.emit(f'{{"ph":"f","bp":"e",{head},{end.track.place},"ts":{_us(end_ns)}}}')


def _us(ns: int) -> str:
    """Format nanoseconds as microseconds exactly, so that adjacent slices never overlap."""
    return f"{ns // 1000}.{ns % 1000:03}"


def _name(place: str, what: str, name: str) -> str:
    return f'{{"ph":"M",{place},"name":"{what}","args":{{"name":{word(name)}}}}}'


def _slice(track: Track, begin_ns: int, end_ns: int, name: str, args: str) -> str:
    return (
        f'{{"ph":"X",{track.place},"ts":{_us(begin_ns)},"dur":{_us(end_ns - begin_ns)},'
        f'"cat":"handle","name":{word(name)},"args":{{{args}}}}}'
    )


def _instant(track: Track, at_ns: int, record: Record) -> str:
    _, _, kind, _, _, message_id, cause_id, chain_id, type_name, _, waited, took, outcome, _ = (
        record
    )
    return (
        f'{{"ph":"i","s":"t",{track.place},"ts":{_us(at_ns)},"cat":{word(kind)},'
        f'"name":{word(kind + " " + type_name)},"args":{{'
        f'"id":"{message_id:x}","cause":"{cause_id:x}","chain":"{chain_id:x}",'
        f'"waited_ms":{waited * 1000:.6f},"took_ms":{took * 1000:.6f},'
        f'"outcome":{word(outcome)}}}}}'
    )


def write(entries: Iterable[Entry], path: str) -> Iterator[str]:
    """Write the file and yield a line that confirms it.

    Raises:
        OutputError: If it cannot be written, or if it would overwrite a trace.
    """
    _refuse_a_trace(path)
    try:
        with open(path, "w", encoding="utf-8") as file:  # noqa: PTH123  # as the user has typed it
            written = _write_events(iter(entries), file)
    except OSError as error:
        raise OutputError(f"{path}: cannot be written: {error.strerror}") from error
    yield f"{path}: {written}"


def _refuse_a_trace(path: str) -> None:
    """Refuse to overwrite a trace, as would happen if the user omitted the output name."""
    try:
        TraceReader(path).__exit__()
    except OSError, TraceFormatError:
        return
    raise OutputError(f"{path}: is a trace; name the file to write first: --perfetto OUT.json")


def _write_events(entries: Iterator[Entry], file: IO[str]) -> str:
    """Write all events and return a summary with their number."""
    separator = "\n"
    events: list[str] = []
    count = 0
    file.write('{"displayTimeUnit":"ms","traceEvents":[')

    def write_out() -> None:
        nonlocal separator, count
        if events:
            file.write(separator + ",\n".join(events))
            separator = ",\n"
            count = count + len(events)
            events.clear()

    first = next(entries, None)
    if first is not None:
        converter = Converter(first[WALL_S], events.append)
        for entry in itertools.chain([first], entries):
            converter.convert(entry)
            if len(events) >= EVENTS_AT_ONCE:
                write_out()
        converter.finish()
    write_out()
    file.write("\n]}\n")
    if first is None:
        return "no events"
    return (
        f"{count} events, {converter.flows} flows; 0 is {time_text(first[WALL_S])}. "
        "Open it in https://ui.perfetto.dev"
    )
