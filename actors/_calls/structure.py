"""Reconstructs a call as a tree of work at each place, linked by requests and their answers.

Clock skew often exceeds a message's transit time. Each place's records are therefore shifted by the
smallest offset that puts them after the requests were sent and before the answers arrived.
"""

import math
from collections import defaultdict
from functools import cached_property
from typing import Final

import attrs

from actors._calls.intervals import Intervals
from actors._calls.search import OF_CALLS, CallRecords, span_of
from actors._fields import KIND, REASON, TYPE, is_end, is_hold
from actors._trace import TraceRecord
from actors._trace_files.entries import RECORD, Entry

DEPTH_MAX: Final = 20
STEP_S: Final = 0.005  # records of one place that are this close belong to one step
REPORT_LATE_S: Final = 1.0  # longest assumed transit time of a client's report
HALTS: Final = ("paused", "killed", "stopped")


@attrs.define(eq=False)
class CallEvent:
    """A record, the node or client where the event happened, and times on the caller's clock."""

    record: TraceRecord
    place: str
    clock: str
    begin_s: float
    end_s: float
    is_end: bool

    @classmethod
    def of(cls, entry: Entry) -> "CallEvent":
        """Create an event from an entry.

        The event's place is the node that wrote the entry, a client, or the target of a fault.
        """
        _, node, fields = entry
        record = TraceRecord(*fields)
        if record.kind == "fault":
            place, _, _ = record.actor.removeprefix("/").partition("/")
            clock = node
        elif not record.actor or record.actor.startswith("/"):
            place = clock = node
        else:  # the name of a client
            place = clock = record.actor
        return cls(record, place, clock, *span_of(entry), is_end(fields))


@attrs.define(eq=False)
class PeerExchange:
    """One request or round between two places, including resends."""

    id: int
    peer: str
    sends: list[CallEvent] = attrs.field(factory=list)
    answers: list[CallEvent] = attrs.field(factory=list)
    faults: list[CallEvent] = attrs.field(factory=list)
    halts: list[CallEvent] = attrs.field(factory=list)
    work: "PlaceWork | None" = None

    @property
    def is_answered(self) -> bool:
        """Whether an answer arrived."""
        return any(each.record.type != "lost" for each in self.answers)


@attrs.define(eq=False)
class PlaceWork:
    """One place's work on a call, request or round."""

    place: str
    events: list[CallEvent] = attrs.field(factory=list)
    exchanges: dict[tuple[int, str], PeerExchange] = attrs.field(factory=dict)

    @property
    def begin_s(self) -> float:
        """When the earliest event or send of this work began."""
        sends = [each.sends[0] for each in self.exchanges.values()]
        return min(each.begin_s for each in self.events + sends)

    @cached_property
    def actors(self) -> set[str]:
        """The paths of the actors that did this work."""
        sends = [each.sends[0] for each in self.exchanges.values()]
        return {each.record.actor for each in self.events + sends}

    @cached_property
    def answers(self) -> list[tuple[CallEvent, str]]:
        """All answers that it received, oldest first, with their senders."""
        answers = ((x, each.peer) for each in self.exchanges.values() for x in each.answers)
        return sorted(answers, key=lambda each: each[0].end_s)

    def add_send(self, send: CallEvent, peer: str) -> None:
        """Add a send or resend to the exchange with a peer."""
        key = send.record.message_id, peer
        self.exchanges.setdefault(key, PeerExchange(*key)).sends.append(send)


class CallStructure:
    """One call, reconstructed from its records.

    Attributes:
        end: The call's end at the caller, or else at the coordinator; None if neither is recorded.
        reason: Why it failed; empty if it succeeded, or if no record says why.
        is_call: False for a chain of plain messages between actors.
        roots: The work that contains `end`, then any work that no recorded exchange leads to.
        holds: The periods in which nodes may have been unable to work.
        size_bytes: The size of the values in its requests or answers; 0 unless they were large.
        exchanges: The exchanges of all places.
        decisions: The decisions that nodes made about the call, which did not wait for them.
        shifts: By clock, the seconds that were added to its times.
        ahead: The work that its long waits name in their `outcome`, if that was looked up.
    """

    def __init__(self, chain: int, records: CallRecords) -> None:
        steps = [
            it for it in records.entries if it[RECORD][KIND] in OF_CALLS and not is_hold(it[RECORD])
        ]
        events = [CallEvent.of(each) for each in steps if each[RECORD][TYPE] != REASON]
        reasons = [CallEvent.of(each) for each in steps if each[RECORD][TYPE] == REASON]
        events.sort(key=lambda each: each.end_s)
        ends = [each for each in events if each.is_end and each.record.chain_id == chain]
        self.chain = chain
        self.vocabulary = records.vocabulary
        self.left_out = records.left_out
        self.end = max(
            ends, key=lambda end: (end.record.kind == "call", end.record.took), default=None
        )
        self.reason = _reason_of(self.end, reasons)
        self.is_call = bool(ends) or any(
            it.record.kind != "note" or self.vocabulary.is_request(it.record.type) for it in events
        )
        self.holds = [CallEvent.of(each) for each in dict.fromkeys(records.holds)]
        self.decisions = [
            CallEvent.of(it) for it in records.entries if it[RECORD][KIND] == "decision"
        ]
        self.size_bytes = 0
        self.shifts: dict[str, float] = {}
        self.ahead: dict[CallEvent, CallStructure] = {}
        self.roots: list[PlaceWork] = []
        self.works: dict[tuple[int, str], PlaceWork] = {}
        self._answers: dict[tuple[int, str, str], list[CallEvent]] = defaultdict(list)
        self._faults: dict[int, list[CallEvent]] = defaultdict(list)
        self.exchanges: list[PeerExchange] = []
        for event in events:
            self._classify(event)
        self._seen: set[PlaceWork] = set()
        for work in sorted(
            self.works.values(), key=lambda each: (self.end not in each.events, not each.exchanges)
        ):
            if work not in self._seen:
                self.roots.append(work)
                self._connect(work, 0)
        placed = {fault for each in self.exchanges for fault in each.faults}
        if rest := [each for each in events if each.record.kind == "fault" and each not in placed]:
            self.roots.append(PlaceWork("", rest))
        self.events = events + self.holds
        for work in self.works.values():
            _backdate_end(work, self.vocabulary.requests)
        self._deliveries = Intervals(x for x in self.holds if x.record.kind == "deliver")
        self._align_clocks()
        self._assign_halts()

    def _assign_halts(self) -> None:
        """Set each exchange's `halts` to the peer's pauses, kills and stops before it answered."""
        halts = [hold for hold in self.holds if hold.record.outcome.startswith(HALTS)]
        for exchange in self.exchanges:
            sent_s = exchange.sends[0].end_s
            if exchange.answers:
                until_s = exchange.answers[0].end_s
            else:
                until_s = (self.end or exchange.sends[-1]).end_s
            exchange.halts = [
                halt
                for halt in halts
                if halt.place == exchange.peer and halt.begin_s < until_s and halt.end_s > sent_s
            ]

    @property
    def key(self) -> str:
        """The call's first key; empty if the caller did not record it."""
        keys = (each.record for each in self.events if each.record.type == "Key")
        return next((each.outcome for each in keys if each.chain_id == self.chain), "")

    def _classify(self, event: CallEvent) -> None:
        """Assign an event to the faults, the answers, or its place's work.

        A note's meaning depends on which of its ids are 0:

        * No trace id: a replica's answer arrived. The cause is its round.
        * No message id: work on the round or request that is its cause.
        * A message id other than the trace id: that round was sent to the node in `outcome`.
        """
        record = event.record
        end = self.end.record if self.end else None
        is_note = record.kind == "note"
        if record.kind == "fault":
            self._faults[record.cause_id].append(event)
            return
        if is_note and record.type == "Size":
            self.size_bytes = max(self.size_bytes, record.bytes)
            return
        if record.kind == "answer" or (is_note and not record.chain_id):
            self._answers[record.cause_id, event.place, record.outcome].append(event)
            return
        key = record.chain_id or record.cause_id
        if is_note and not record.message_id:
            key = record.cause_id or key
        if end and (end.kind, end.actor, end.chain_id) == ("call", record.actor, key):
            key = 0  # a call's first request may share its id and run on the same node
        work = self.works.setdefault((key, event.place), PlaceWork(event.place))
        if record.kind == "attempt" or (is_note and record.message_id not in {0, record.chain_id}):
            work.add_send(event, record.outcome or event.place)
            return
        work.events.append(event)
        if record.kind == "call" and record.message_id:  # one request, to the caller's own node
            work.add_send(attrs.evolve(event, end_s=event.begin_s, is_end=False), event.place)
            self._answers[record.message_id, event.place, event.place].append(event)

    def _connect(self, work: PlaceWork, depth: int) -> None:
        """Link each request of a place to its answers, its faults and the peer's work on it."""
        self._seen.add(work)
        for key, exchange in work.exchanges.items():
            self.exchanges.append(exchange)
            ends = work.place, "clients"  # a real node's faults do not distinguish clients
            ways = [f"{end}>{exchange.peer}" for end in ends]
            ways += [f"{exchange.peer}>{end}" for end in ends]
            exchange.answers = self._answers[exchange.id, work.place, exchange.peer]
            exchange.faults = [each for each in self._faults[exchange.id] if each.place in ways]
            peer_work = self.works.get(key)
            if peer_work and peer_work is not work and depth < DEPTH_MAX:
                exchange.work = peer_work
                if peer_work not in self._seen:
                    self._connect(peer_work, depth + 1)

    def _align_clocks(self) -> None:
        """Shift the times of all events to the caller's clock."""
        shifts: dict[str, float] = {}
        unrecorded: dict[str, float] = {}
        for first in self.exchanges:
            sender_s = shifts.setdefault(first.sends[0].clock, 0.0)
            # A delayed client report shifts the times of all nodes by the same amount.
            usual_s = sender_s if 0 < sender_s < REPORT_LATE_S else 0.0
            if not _times_at_peer(first):
                unrecorded[first.peer] = usual_s
            elif first.peer not in shifts:
                least_s, most_s = self._shift_bounds(first.peer, shifts)
                shifts[first.peer] = max(least_s, min(usual_s, most_s))
        self.shifts = shifts = unrecorded | shifts
        for event in {*self.events, *self.decisions, *(each.sends[0] for each in self.exchanges)}:
            event.begin_s += shifts.get(event.clock, 0.0)
            event.end_s += shifts.get(event.clock, 0.0)

    def _shift_bounds(self, peer: str, shifts: dict[str, float]) -> tuple[float, float]:
        """Return the minimum and maximum clock offset that the exchanges with a peer allow."""
        min_s = -math.inf
        max_s = math.inf
        for exchange in self.exchanges:
            shift_s = shifts.get(exchange.sends[0].clock)
            if exchange.peer != peer or shift_s is None:
                continue
            times = _times_at_peer(exchange)
            if times is None:
                continue
            arrived_s, answered_s = times
            min_s = max(min_s, exchange.sends[0].end_s + shift_s - arrived_s)
            if exchange.work:
                min_s = max(min_s, _sent_s(exchange) + shift_s - self._arrived_s(exchange.work))
            if exchange.answers and exchange.answers[-1].record.type != "lost":
                max_s = min(max_s, exchange.answers[-1].end_s + shift_s - answered_s)
        return min_s, max_s

    def _arrived_s(self, work: PlaceWork) -> float:
        """Return when a request entered a place's mailbox or, if unknown, when the work began."""
        begin_s = work.begin_s
        first_seq = min((each.record.seq for each in work.events), default=math.inf)
        # A backlog is delivered in quick succession, so find the batch by sequence number.
        batches = self._deliveries.during(begin_s - STEP_S, begin_s)
        for hold in sorted(batches, key=lambda each: -each.record.seq):
            is_there = hold.place == work.place
            if is_there and hold.record.seq < first_seq and 0 <= begin_s - hold.end_s < STEP_S:
                return hold.begin_s
        return begin_s


def _reason_of(end: CallEvent | None, reasons: list[CallEvent]) -> str:
    """Return why a call failed, preferring the reason that the caller gave.

    Old trace files have no reasons of clients, so a node's reason is the fallback.
    """
    if end is None or end.record.outcome == "ok" or not reasons:
        return ""
    caller = end.record.actor, end.record.chain_id
    of_caller = [each for each in reasons if (each.record.actor, each.record.chain_id) == caller]
    return max(of_caller or reasons, key=lambda each: each.end_s).record.outcome


def _sent_s(exchange: PeerExchange) -> float:
    """Return the time of the first send that no fault dropped, or else of the first send."""
    drops = [
        each.begin_s
        for each in exchange.faults
        if each.place.endswith(f">{exchange.peer}") and each.record.outcome.startswith("dropped")
    ]
    for send in exchange.sends:
        if all(abs(dropped_s - send.end_s) > STEP_S for dropped_s in drops):
            return send.end_s
    return exchange.sends[0].end_s


def _backdate_end(work: PlaceWork, requests: tuple[str, ...]) -> None:
    """Correct a request's end time, which is recorded only after the answer has been sent."""
    arrivals = [each for each in work.events if each.record.type in requests]
    ends = [each for each in work.events if each.is_end and each.record.kind == "note"]
    if len(arrivals) != 1 or len(ends) != 1:
        return
    (end,) = ends
    steps = [step for each in work.exchanges.values() for step in each.sends + each.answers]
    earlier = [step.end_s for step in steps + work.events if step.record.seq < end.record.seq]
    end.end_s = min(end.end_s, max([arrivals[0].end_s + end.record.took, *earlier]))
    end.begin_s = min(end.begin_s, arrivals[0].end_s)


def _times_at_peer(exchange: PeerExchange) -> tuple[float, float] | None:
    """Return when a request arrived and the earliest time of its answer, on the peer's clock.

    Return None if the peer recorded nothing about the request.
    """
    faults = [each for each in exchange.faults if each.clock == exchange.peer]
    first_by_link = {fault.place: fault for fault in reversed(faults)}
    spans = [(fault.begin_s, fault.end_s) for fault in first_by_link.values()]
    if exchange.work:
        spans.append((exchange.work.begin_s, _done_s(exchange.work)))
    if not spans:
        return None
    return min(begin_s for begin_s, _ in spans), max(end_s for _, end_s in spans)


def _done_s(work: PlaceWork) -> float:
    """Return the earliest time at which a place could have answered."""
    first = {(each.record.kind, each.record.type): each for each in reversed(work.events)}
    done_s = work.begin_s
    for event in sorted(first.values(), key=lambda each: each.begin_s):
        if event.begin_s < done_s + STEP_S:  # later events may belong to a resent request
            done_s = max(done_s, event.end_s)
    return done_s
