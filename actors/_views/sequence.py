"""Draws one request as a Mermaid sequence diagram over nodes and actors.

An arrow leads from the actor that handled a message's cause to the receiver, at the time of
delivery. It ends in a cross if the message was never delivered. An application note is drawn as an
arrow if another actor recorded its cause, and otherwise as a note. Batches that carried the request
are drawn as notes with their wait times.

Times are shown on each node's own clock, but an effect is never drawn above its cause.
"""

import itertools
from collections.abc import Iterable, Iterator
from typing import Final

import attrs

from actors._fields import ACTOR, CAUSE_ID, CHAIN_ID, KIND, MESSAGE_ID, OUTCOME
from actors._trace import Record
from actors._trace_files.clocks import causal_shifts
from actors._trace_files.entries import RECORD, Entry
from actors._views.lines import time_text
from actors._views.mermaid import Diagram

RECORDS_MAX: Final = 20_000  # records kept per trace id; the rest are only counted
TICK_S: Final = 1e-6  # the margin by which a corrected clock puts an effect after its cause
OUTSIDE: Final = ("", "outside")  # the sender of messages whose cause is not in the chain
HANDLED: Final = "->>"
LOST: Final = "-x"
ANSWERED: Final = "-->>"
UNANSWERED: Final = "--x"
_ARRIVED: Final = frozenset({"deliver", "drop", "dead"})

Place = tuple[str, str]  # node and actor


def diagram(entries: Iterable[Entry], chain: int, nodes: set[str]) -> Iterator[str]:
    """Return the lines of one trace id's Mermaid diagram.

    Args:
        entries: The entries with that trace id, and those of the batches that carried it.
        chain: The trace id.
        nodes: The nodes whose records are complete. A message to one of these nodes is drawn as
            lost if that node has no record of it.
    """
    stream = iter(entries)
    kept = list(itertools.islice(stream, RECORDS_MAX))
    left_out = sum(1 for _ in stream)
    if not kept:
        return iter(())
    drawing = _Drawing.of(_causes_first(kept), chain, nodes)
    for entry in drawing.entries:
        drawing.draw(entry)
    drawing.diagram.left_out += left_out
    return drawing.diagram.lines()


def _causes_first(entries: list[Entry]) -> list[Entry]:
    """Sort entries by time, correcting for nodes whose clock is behind."""
    taken: dict[int, Entry] = {}
    for entry in entries:
        if entry[RECORD][KIND] in {"deliver", "note"} and entry[RECORD][MESSAGE_ID]:
            taken.setdefault(entry[RECORD][MESSAGE_ID], entry)
    trips = [
        (taken[x[CAUSE_ID]][:2], (at_s, node)) for at_s, node, x in entries if x[CAUSE_ID] in taken
    ]
    late_s = causal_shifts(trips, TICK_S)
    return sorted(entries, key=lambda each: each[0] + late_s[each[1]])


@attrs.define
class _Drawing:
    """The state of a diagram while its records are drawn in order."""

    chain: int
    begin_s: float
    entries: list[Entry]
    diagram: Diagram
    arrived: set[int]
    """Messages that were delivered, dropped or dead-lettered. Their `send` gets no arrow."""
    received: set[tuple[int, str]]
    """The (cause id, node) pairs of all records."""
    nodes: set[str]
    places: dict[int, Place] = attrs.field(factory=dict)
    """The actor that handled or noted each message."""
    senders: dict[int, Place] = attrs.field(factory=dict)

    @classmethod
    def of(cls, entries: list[Entry], chain: int, nodes: set[str]) -> "_Drawing":
        begin_s = entries[0][0]
        records = [(node, record) for _, node, record in entries]
        return cls(
            chain=chain,
            begin_s=begin_s,
            entries=entries,
            diagram=Diagram(f"chain {chain:x} at {time_text(begin_s)}"),
            arrived={record[MESSAGE_ID] for _, record in records if record[KIND] in _ARRIVED},
            received={(record[CAUSE_ID], node) for node, record in records},
            nodes=nodes,
        )

    def draw(self, entry: Entry) -> None:
        wall_s, node, record = entry
        place = node, record[ACTOR] or "-"
        at = f"{(wall_s - self.begin_s) * 1000:+.3f} ms"
        if record[CHAIN_ID] != self.chain:
            self._carrier(place, at, record)
            return
        if record[CAUSE_ID] in self.places:
            self.senders.setdefault(record[MESSAGE_ID], self.places[record[CAUSE_ID]])
        match record[KIND]:
            case "send":
                self._send(place, at, record)
            case "deliver":
                self._deliver(place, at, record)
            case "drop" | "dead":
                self._lost(place, at, record)
            case "reply" | "expire" | "late":
                self._answer(place, at, record)
            case "note":
                self._note(place, at, record)
            case "handle":
                self.diagram.note(place, f"{at} {_describe(record, 'handled')}")
            case _:
                self.diagram.note(place, f"{at} {_describe(record, record[KIND])}")

    def _carrier(self, place: Place, at: str, record: Record) -> None:
        what = "taken out" if record[KIND] == "deliver" else "handled"
        self.diagram.note(place, f"{at} {_describe(record, what)}")

    def _send(self, place: Place, at: str, record: Record) -> None:
        if record[MESSAGE_ID] not in self.arrived:
            self._arrow(LOST, place, f"{at} {_describe(record, 'sent, never taken out')}", record)

    def _deliver(self, place: Place, at: str, record: Record) -> None:
        self._arrow(HANDLED, place, f"{at} {_describe(record)}", record)
        self.places[record[MESSAGE_ID]] = place

    def _lost(self, place: Place, at: str, record: Record) -> None:
        text = f"{at} {_describe(record, record[KIND])}"
        if record[MESSAGE_ID] in self.places:  # it was being handled
            self.diagram.note(place, text)
        else:
            self._arrow(LOST, place, text, record)

    def _answer(self, place: Place, at: str, record: Record) -> None:
        asker = self.senders.get(record[MESSAGE_ID], OUTSIDE)
        sign = ANSWERED if record[KIND] == "reply" else UNANSWERED
        self.diagram.arrow(place, sign, asker, f"{at} {_describe(record, record[KIND])}")

    def _note(self, place: Place, at: str, record: Record) -> None:
        text = f"{at} {_describe(record)}"
        message_id = record[MESSAGE_ID]
        cause_id = record[CAUSE_ID]
        if cause_id not in self.places and message_id == self.chain:
            self.diagram.arrow(OUTSIDE, HANDLED, place, text)  # the request itself
        elif self.places.get(cause_id, place) != place:
            self._arrow(HANDLED, place, text, record)
        else:
            self._noted_here(place, text, record)
        if message_id:
            self.places.setdefault(message_id, place)

    def _noted_here(self, place: Place, text: str, record: Record) -> None:
        """Draw a note. If it describes a send that the peer never recorded, draw a lost message."""
        node, actor = place
        message_id = record[MESSAGE_ID]
        peer = record[OUTCOME]
        is_sending = peer in self.nodes and peer != node and message_id
        if is_sending and (message_id, peer) not in self.received:
            there = peer, _on_node(actor, node, peer)
            self.diagram.arrow(place, LOST, there, f"{text}, no record of it there")
        else:
            self.diagram.note(place, text)

    def _arrow(self, sign: str, place: Place, text: str, record: Record) -> None:
        source = self.senders.get(record[MESSAGE_ID]) if record[MESSAGE_ID] else None
        source = source or self.places.get(record[CAUSE_ID], OUTSIDE)
        self.diagram.arrow(source, sign, place, text)


def _on_node(actor: str, node: str, other: str) -> str:
    """Return the path of the corresponding actor on another node."""
    head = f"/{node}/"
    return f"/{other}/{actor.removeprefix(head)}" if actor.startswith(head) else actor


def _describe(record: Record, what: str = "") -> str:
    _, _, _, _, _, _, _, _, type_name, _, waited, took, outcome, _ = record
    parts = [type_name, what]
    if waited:
        parts.append(f"waited {waited * 1000:.3f} ms")
    if took:
        parts.append(f"took {took * 1000:.3f} ms")
    return " ".join(part for part in [*parts, outcome] if part)
