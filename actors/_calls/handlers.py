"""Finds the connection readers and handlers that worked on one call, or on work that it caused.

Records are matched by id, never by time. A message is included if a hop names it (`_hops`), if it
has the call's trace id, or if its handler wrote a record about the call.
"""

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

import attrs

from actors._calls.explanation import fault_text
from actors._calls.search import LINKS, RECORDS_MAX, Source, span_of
from actors._calls.structure import CallEvent
from actors._fields import (
    ACTOR,
    CAUSE_ID,
    CHAIN_ID,
    HOP_KINDS,
    KIND,
    MESSAGE_ID,
    OUTCOME,
    QUEUE_LEN,
    SEQ,
    TOOK,
    TYPE,
    WAITED,
    Record,
    is_end,
    subject_of,
)
from actors._trace_files.clocks import causal_shifts
from actors._trace_files.entries import RECORD, Entry
from actors._trace_files.writer import DROPPED
from actors._vocabulary import Vocabulary

PASSES_MAX: Final = 20
TRIP_MIN_S: Final = 2e-5  # sorts an arrival after the link handler that sent it
READER: Final = "(reader)"
NETWORK: Final = "(network)"
UNHANDLED: Final = "not handled in this trace"

_IN_HANDLERS: Final = frozenset({"work", "note", "wait", "attempt", "answer", "decision"})
_ENDINGS: Final = frozenset({"drop", "dead", "fail"})
_OF_MESSAGES: Final = _ENDINGS | {"send", "deliver", "handle"}
_CLIENT: Final = ""
"""Nodes do not name the client at the other end of a connection."""


@attrs.define(eq=False)
class HandlerStep:
    """One row of the view: a reader or handler run, the call's start or end, or a fault.

    Attributes:
        at_s: When it began, on the wall clock.
        node: The node or client whose clock gave that time.
        actor: The path of the actor, `READER`, `NETWORK`, or empty.
        message: The type of the message.
        waited_s: Time in the mailbox, or waiting for the reader's turn; None if not applicable.
        took_s: Time in the handler or reader; None if not applicable.
        about: The parts of this call that the message carried.
        ending: Empty, unless the message was lost or its handler failed.
    """

    at_s: float
    node: str
    actor: str = ""
    message: str = ""
    waited_s: float | None = None
    took_s: float | None = None
    about: list[str] = attrs.field(factory=list)
    ending: str = ""


@attrs.frozen
class HandlerSteps:
    """A call's steps, oldest first. `gaps` lists the reasons why steps may be missing."""

    steps: list[HandlerStep]
    gaps: list[str]


def handlers_of(source: Source, chain: int) -> HandlerSteps:
    """Return the steps for a trace id. The source must include hops."""
    subjects = _Subjects(chain)
    for _ in range(PASSES_MAX):  # a link may be recorded later than its target, so reread
        known = subjects.count
        search = _Search(subjects, source.vocabulary)
        search.read(source())
        if subjects.count == known:
            break
    if subjects.count != known or max(subjects.count, len(search.steps)) >= RECORDS_MAX:
        search.gaps.add("this chain is too large: only part of it is shown")
    shifts = search.crossings.shifts()
    for step in search.steps:
        step.at_s += shifts.get(step.node, 0.0)
    steps = sorted(search.steps, key=lambda step: (step.at_s, step.actor == NETWORK))
    return HandlerSteps(steps, sorted(search.gaps))


class _Subjects:
    """The ids of the requests and rounds that a call causes.

    A round may also carry other requests' keys to other nodes. A round therefore matches only for
    the nodes to which it carried this call's request.
    """

    def __init__(self, chain: int) -> None:
        self.chain: Final = chain
        self._anywhere: Final = {chain}
        self._rounds: Final[set[tuple[int, str]]] = set()

    @property
    def count(self) -> int:
        return len(self._anywhere) + len(self._rounds)

    def include(self, node: str, record: Record) -> bool:
        """Whether a record is about one of these ids."""
        subject = subject_of(record)
        if subject in self._anywhere:
            return True
        places = record[ACTOR].split(">") if record[KIND] == "fault" else (node, record[OUTCOME])
        return any((subject, place) in self._rounds for place in places)

    def follow(self, node: str, record: Record) -> None:
        """Add the id that a record links to. The record must have passed `include`."""
        kind = record[KIND]
        link = record[MESSAGE_ID]
        if self.count >= RECORDS_MAX:
            return
        if link and (kind == "lead" or kind in LINKS):
            self._anywhere.add(link)
        elif kind == "note" and link:
            self._rounds.add((link, record[OUTCOME]))
        elif kind == "note" and record[CHAIN_ID] and record[CAUSE_ID]:  # at a replica
            self._rounds.add((record[CAUSE_ID], node))


class _Crossings:
    """When each request or round was first sent between two places, and when it first arrived."""

    def __init__(self) -> None:
        self._sent: Final[dict[tuple[int, str, str], tuple[float, str]]] = {}
        self._arrived: Final[dict[tuple[int, str, str], tuple[float, str]]] = {}

    def add(self, entry: Entry, place: str) -> None:
        """Record a send or an arrival, keeping the earliest per subject, sender and receiver."""
        record = entry[RECORD]
        kind = record[KIND]
        here = place if kind in HOP_KINDS or record[ACTOR].startswith("/") else _CLIENT
        if kind in {"carry", "attempt"}:
            times = self._sent
            way = record[MESSAGE_ID] or record[CAUSE_ID], here, record[OUTCOME]
        elif kind in {"read", "answer"} and record[TYPE] != "lost":
            times = self._arrived
            way = record[CAUSE_ID], record[OUTCOME], here
        else:
            return
        begin_s, _ = span_of(entry)
        sighting = (begin_s, place)
        times[way] = min(times.get(way, sighting), sighting)

    def shifts(self) -> dict[str, float]:
        """Return the smallest offset for each clock so that nothing arrives before it was sent."""
        trips = [(self._sent[way], end) for way, end in self._arrived.items() if way in self._sent]
        return causal_shifts(trips, TRIP_MIN_S)


class _Search:
    """Collects a call's steps in one pass over all records."""

    def __init__(self, subjects: _Subjects, vocabulary: Vocabulary) -> None:
        self._vocabulary: Final = vocabulary
        self.steps: Final = OrderedDict[HandlerStep, None]()
        self.gaps: Final[set[str]] = set()
        self.crossings: Final = _Crossings()
        self._subjects: Final = subjects
        self._messages: Final[dict[int, HandlerStep]] = {}
        self._in_hand: Final[dict[str, Entry]] = {}
        """The `deliver` entry of each actor's current message."""
        self._unclaimed: Final[dict[int, Entry]] = {}
        """The `read` hops that have no subject, by the id of the message that each produced."""
        self._reading: Entry | None = None
        """The `read` hop without a subject that precedes the next message."""
        self._hops: list[Entry] = []
        """The matching hops that describe the next message."""
        self._has_caller = False

    def read(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            _, node, record = entry
            if record[KIND] in _OF_MESSAGES:
                self._on_message(entry)
            elif record[KIND] == "read" and not record[CAUSE_ID]:
                self._reading = entry
            elif record[KIND] == "start":
                self._in_hand.pop(record[ACTOR], None)  # an earlier boot was killed in a handler
            elif record[TYPE] == DROPPED:
                self.gaps.add(f"{node} could not write all records: steps may be missing")
                self._hops = []
                self._in_hand.clear()
            elif len(self.steps) < RECORDS_MAX and self._subjects.include(node, record):
                self._subjects.follow(node, record)
                self._on_included(entry)

    def _add(self, step: HandlerStep) -> None:
        self.steps[step] = None

    def _on_included(self, entry: Entry) -> None:
        _, node, record = entry
        kind = record[KIND]
        actor = record[ACTOR]
        place = node if actor[:1] in {"", "/"} or kind == "fault" else actor
        if not self._has_caller or place == node:
            self.crossings.add(entry, place)
        if kind == "read":
            self._add(_step_of_reader(entry))
        if kind in {"read", "carry"}:
            self._hops.append(entry)
        elif kind == "call":
            self._on_call(entry, place)
        elif kind == "fault":
            self._add(_step_of_fault(entry))
        elif kind in _IN_HANDLERS and actor in self._in_hand:
            self._on_work(entry, self._in_hand[actor])

    def _on_work(self, entry: Entry, delivery: Entry) -> None:
        """Add a step for the handler that wrote a record.

        If the handler's message came from a `read` hop without a subject, add the reader too.
        """
        _, node, record = entry
        if record[SEQ] < delivery[RECORD][SEQ]:
            return  # in a sampled file, a slow call's records are written late
        message_id = delivery[RECORD][MESSAGE_ID]
        reading = self._unclaimed.pop(message_id, None)
        if reading and message_id not in self._messages:
            wall_s, _, hop = reading
            claimed = *hop[:CAUSE_ID], record[CAUSE_ID], 0, record[TYPE], *hop[QUEUE_LEN:]
            self._add(_step_of_reader((wall_s, node, claimed)))
            self.crossings.add((wall_s, node, claimed), node)
        step = self._step_of(delivery)
        if not step.about and record[KIND] in {"work", "note"} and not is_end(record):
            step.about.append(record[TYPE])
        objection = _objection_of(record, self._vocabulary)
        if objection and objection not in step.about:
            step.about.append(objection)

    def _on_call(self, entry: Entry, place: str) -> None:
        """Add the call's start and end only once, even if the client reported to several nodes."""
        record = entry[RECORD]
        if self._has_caller:
            return
        self._has_caller = True
        begin_s, end_s = span_of(entry)
        actor = "" if record[ACTOR] == place else record[ACTOR]
        begin = HandlerStep(begin_s, place, actor, record[TYPE], about=["is called"])
        self._add(begin)
        self.steps.move_to_end(begin, last=False)
        about = [f"returns: {record[OUTCOME]}"]
        self._add(HandlerStep(end_s, place, actor, record[TYPE], about=about))

    def _on_message(self, entry: Entry) -> None:
        """Track each actor's current message, and update the steps of this call's messages."""
        _, node, record = entry
        kind = record[KIND]
        if kind == "send" and self._reading:
            self._unclaimed[record[MESSAGE_ID]] = self._reading
        elif kind != "deliver":
            self._unclaimed.pop(record[MESSAGE_ID], None)
        self._reading = None
        if kind == "deliver":
            self._in_hand[record[ACTOR]] = entry
        elif kind in {"handle", "fail"}:
            self._in_hand.pop(record[ACTOR], None)
        elif self._hops and record[OUTCOME] != "drop_old":  # a `drop_old` is about an older message
            if texts := [_text_of(hop) for _, place, hop in self._hops if place == node]:
                self._step_of(entry).about = list(dict.fromkeys(texts))
            self._hops = []
        if step := self._messages.get(record[MESSAGE_ID]):
            _update(step, entry)
            if kind == "deliver":  # list steps with equal times in the order of delivery
                self.steps.move_to_end(step)
        elif record[CHAIN_ID] == self._subjects.chain and len(self.steps) < RECORDS_MAX:
            self._step_of(entry)

    def _step_of(self, entry: Entry) -> HandlerStep:
        wall_s, node, record = entry
        step = self._messages.get(record[MESSAGE_ID])
        if step is None:
            step = HandlerStep(wall_s, node, record[ACTOR], record[TYPE], ending=UNHANDLED)
            _update(step, entry)
            self._messages[record[MESSAGE_ID]] = step
            self._add(step)
        return step


def _objection_of(record: Record, vocabulary: Vocabulary) -> str:
    """Return why a replica rejected a request; empty if the record notes no rejection."""
    is_of_replica = record[CHAIN_ID] and record[CAUSE_ID] and not record[MESSAGE_ID]
    if record[KIND] != "note" or not is_of_replica or record[OUTCOME] not in vocabulary.objections:
        return ""
    return vocabulary.term(record[OUTCOME]).phrase


def _step_of_reader(entry: Entry) -> HandlerStep:
    wall_s, node, hop = entry
    about = [f"from {hop[OUTCOME] or 'the client'}"]
    return HandlerStep(wall_s - hop[TOOK], node, READER, hop[TYPE], hop[WAITED], hop[TOOK], about)


def _step_of_fault(entry: Entry) -> HandlerStep:
    """Return the step for a fault.

    The step is placed at the node that recorded the fault or, in a simulation, at the sender.
    """
    _, node, record = entry
    ends = record[ACTOR].split(">")
    place = node if node in ends else ends[0]
    fault = CallEvent.of(entry)
    about = [f"{record[ACTOR]} {fault_text(fault)}"]
    return HandlerStep(fault.begin_s, place, NETWORK, record[TYPE], about=about)


def _update(step: HandlerStep, entry: Entry) -> None:
    wall_s, _, record = entry
    kind = record[KIND]
    if kind == "deliver":
        step.at_s = wall_s
        step.waited_s = record[WAITED]
    elif kind == "handle":
        step.took_s = record[TOOK]
    if step.ending == UNHANDLED and kind == "handle":
        step.ending = ""
    elif step.ending == UNHANDLED and kind in _ENDINGS:
        step.ending = f"{kind}: {record[OUTCOME]}"


def _text_of(hop: Record) -> str:
    if not hop[OUTCOME]:
        return hop[TYPE]
    return f"{hop[TYPE]} {'from' if hop[KIND] == 'read' else 'for'} {hop[OUTCOME]}"
