"""Explains why a call failed, and where its time went.

Only the critical path counts: from the end of the call back to the answer that it waited for, to
the sending of that request, and so on. A slow owner that the call did not need is never named. Each
moment on this path is attributed to the cause that a record shows. Without such a record, the text
only says where the time passed and, if it was long, that the cause is unknown.
"""

import itertools
import math
from bisect import bisect, bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Final, NamedTuple

from actors._calls.conditions import MOST, Blame, PlaceConditions, milliseconds
from actors._calls.intervals import Intervals
from actors._calls.search import AROUND_S, SILENCE_S
from actors._calls.structure import (
    HALTS,
    CallEvent,
    CallStructure,
    PeerExchange,
    PlaceWork,
)
from actors._vocabulary import Cause, Vocabulary

SAME_S: Final = 2e-6  # the precision of wall-clock times as floats
PROMPT_S: Final = 0.001  # a step this soon after an answer is assumed to be caused by it
# Replaces `PROMPT_S` if the step begins a new round. No timer would start a round this soon.
NEXT_ROUND_S: Final = 0.02
# Shorter times are not marked "cause unknown". If a call failed in less time, its explanation gives
# the reason but no times.
QUICK_S: Final = 0.01
SHARE_MIN: Final = 0.1
PARTS_MAX: Final = 3
MOMENTS_MAX: Final = 200  # a call with more is examined in this many steps, to bound the work
# Shorter round trips are not blamed on the network, because clients can miss stalls that short.
NETWORK_MIN_S: Final = 0.1
LASTING_NOTES: Final = 4  # `RoundTrip` notes around a wait that show a steady delay
SATURATED_NOTES: Final = 2  # one large message can delay one probe on any link
RETRANSMITS_MIN: Final = 2  # TCP sends single tail-loss probes even on a link without loss
UNKNOWN: Final = "(cause unknown)"
UNFINISHED: Final = "unfinished"
"""The outcome of a wait that is recorded while it lasts. It is recorded again if it ends."""
INSIDE: Final = "inside that node"
CONNECTION_LOST: Final = "the connection was lost"
MISSING: Final = "its records are missing"
OUTAGES: Final = frozenset({Cause.FAULT, Cause.STALL, Cause.CLIENT, Cause.NO_ANSWER, Cause.CRASH})
VAGUE: Final = frozenset({Cause.WAIT, Cause.BUSY, Cause.NETWORK, Cause.NO_ANSWER, Cause.UNKNOWN})
"""Causes that may be effects of a long script."""
HOLD_UPS: Final = frozenset({Cause.STALL, Cause.BUSY, Cause.SCRIPT})
"""Causes that account for a stall of their node."""


class _Leg(NamedTuple):
    """An interval in which a place waited for answers, waited for something else, or worked."""

    begin_s: float
    end_s: float
    exchanges: tuple[PeerExchange, ...] = ()
    wait: CallEvent | None = None


class Explanation(NamedTuple):
    """One line about a call, and the code, places, duration and text of its longest part.

    `faults` are the injected faults that the line names, beginning with those of that part.
    """

    why: str
    cause: Cause = Cause.UNKNOWN
    places: tuple[str, ...] = ()
    seconds: float = 0.0
    longest: str = ""
    faults: tuple[str, ...] = ()


def fault_text(fault: CallEvent, length: str = "") -> str:
    """Describe the effect of a fault, and name the fault."""
    verb, _, name = fault.record.outcome.partition(": ")
    return f"{verb}{length} (fault: {name})"


def _names_of(outcomes: Iterable[str]) -> tuple[str, ...]:
    """The names of faults, given the outcomes of their records."""
    return tuple(dict.fromkeys(each.partition(": ")[2] for each in outcomes if each))


def _blame_fault(place: str, fault: CallEvent, actor: str = "") -> Blame:
    why = f"{actor} {fault_text(fault)}".lstrip()
    return Blame(Cause.FAULT, (place,), place, why, fault=fault.record.outcome)


def explain(call: CallStructure) -> str:
    """Return one line: the reason for a call's error, if it has one, and where its time went."""
    return explanation_of(call).why


def explanation_of(call: CallStructure) -> Explanation:
    """Return the line of `explain`, with the main cause."""
    end = call.end
    if end is None:
        return Explanation("the end of this call is not in the trace")
    if call.reason and end.record.took < QUICK_S:
        around, faults = _concurrent_faults(call, end, [])
        return Explanation(call.reason + around, Cause.ERROR, faults=_names_of(faults))
    found, named = _where_time_went(call, end)
    around, faults = _concurrent_faults(call, end, named)
    line = found.why + around + _stalls_around(call, end, named)
    is_refused = end.record.outcome in call.vocabulary.refusals
    if is_refused and found.cause in {Cause.WAIT, Cause.UNKNOWN}:
        found = Explanation(line, Cause.ERROR)
    names = _names_of([*(each.fault for each in named), *faults])
    return found._replace(why=f"{call.reason}. It {line}" if call.reason else line, faults=names)


def _where_time_went(call: CallStructure, end: CallEvent) -> tuple[Explanation, list[Blame]]:
    """Describe the longest waits of a call, and list the blames that the description names.

    Moments with the same causes make up one part.
    """
    path = _CriticalPath(call, end.end_s)
    seconds: dict[tuple[Blame, ...], float] = defaultdict(float)
    frames: dict[object, set[Blame]] = defaultdict(set)
    moments = sorted(path.moments)
    if len(moments) > MOMENTS_MAX:
        step_s = max(SAME_S, end.record.took / MOMENTS_MAX)
        moments = sorted({end.begin_s, end.end_s, *{x // step_s: x for x in moments}.values()})
    for begin_s, end_s in itertools.pairwise(moments):
        if blames := path.at_work(call.roots[0], (begin_s + end_s) / 2, set()):
            distinct = {each._replace(frame=None) for each in blames}
            part = tuple(sorted(distinct, key=lambda each: (each.whom, each.why, each.places)))
            seconds[part] += end_s - begin_s
            frames[part].update(each for each in blames if each.frame)
    size = f"carried {call.size_bytes / 1e6:.1f} MB and " if call.size_bytes else ""
    if not seconds:
        return Explanation(f"{size}ended immediately"), []
    rest_s = total_s = sum(seconds.values())
    parts = sorted(seconds, key=lambda each: -round(seconds[each], 5))
    texts: list[str] = []
    named: list[Blame] = []
    for part in parts[:PARTS_MAX]:
        if texts and seconds[part] < SHARE_MIN * total_s:
            break
        rest_s -= seconds[part]
        named += part
        texts.append(_part_text(part, seconds[part], frames[part]))
    if rest_s > SHARE_MIN * total_s:
        texts.append(f"{milliseconds(rest_s)} in shorter steps")
    cause = min((each.cause for each in parts[0]), key=list(Cause).index)
    places = sorted({place for each in parts[0] if each.cause is cause for place in each.places})
    line = f"{size}waited {'; '.join(texts)}"
    return Explanation(line, cause, (*places,), seconds[parts[0]], texts[0]), named


def _part_text(part: tuple[Blame, ...], took_s: float, lost_frames: set[Blame]) -> str:
    """Describe one part of a call's duration."""
    by_reason: dict[str, list[Blame]] = defaultdict(list)
    for each in part:
        by_reason[each.why].append(each)
    causes = []
    for why, blames in by_reason.items():
        whom = " and ".join(dict.fromkeys(each.whom for each in blames))
        count = sum(each.why == why for each in lost_frames)
        noun = "frame" if count == 1 else "frames"
        reason = f"{count} {noun} {why}" if count else why
        if took_s >= QUICK_S and blames[0].is_location_only:
            reason += f" {UNKNOWN}"
        causes.append(f"{whom}: {reason}" if why else whom)
    through = f"{part[0].through}, which waited for " if all(x.through for x in part) else ""
    return f"{milliseconds(took_s)} for {through}{', and for '.join(causes)}"


def _stalls_around(call: CallStructure, end: CallEvent, named: list[Blame]) -> str:
    """Describe a long stall before a call was read, or while the call waited for other calls."""
    is_at_node = end.record.actor.startswith("/")
    waits_for_calls = any(
        event.record.kind == "wait" and call.vocabulary.term(event.record.type).is_indirect
        for event in call.events
    )
    stalls = [
        event for event in call.holds if event.record.type == "Stall" and not event.record.chain_id
    ]
    explained = {each.whom for each in named if each.cause in HOLD_UPS}
    for stall in sorted(stalls, key=lambda each: -each.record.took):
        if stall.record.took < max(NETWORK_MIN_S, end.record.took / 2) or stall.place in explained:
            continue
        text = f"{stall.place} stalled for {milliseconds(stall.record.took)} or more"
        if (
            is_at_node
            and stall.place == end.place
            and stall.begin_s < end.begin_s < stall.end_s + AROUND_S
        ):
            return f"; before it read the call, {text}"
        if waits_for_calls and stall.begin_s < end.end_s and stall.end_s > end.begin_s - AROUND_S:
            return f"; around that time {text}"
    return ""


def _concurrent_faults(
    call: CallStructure, end: CallEvent, named: list[Blame]
) -> tuple[str, list[str]]:
    """Describe the faults that were active when a call timed out or was refused, and list them.

    Such faults may be off the critical path, because nodes send nothing to unreachable owners.
    """
    if end.record.outcome not in ("timeout", *call.vocabulary.refusals):
        return "", []
    places = {each.place for each in call.works.values()}
    faults = {}
    for hold in call.holds:
        text = fault_text(hold)
        if not _covers(hold, end.end_s) or any(x.fault == hold.record.outcome for x in named):
            continue
        if hold.record.outcome.startswith(HALTS):
            faults[hold.record.outcome] = f"{hold.place} was {text}"
        elif ">" in hold.place and places.intersection(hold.place.split(">")):
            faults[hold.record.outcome] = f"other frames were {text}"
    return f"; around that time {', '.join(faults.values())}" if faults else "", [*faults]


def _covers(span: CallEvent | _Leg, at_s: float) -> bool:
    return span.begin_s <= at_s < span.end_s


def _trips(exchange: PeerExchange) -> Iterator[_Leg]:
    """Yield each round trip, from its first send to the next answer (infinity if none came)."""
    answered_s = -math.inf
    for send in exchange.sends:
        if send.end_s >= answered_s:
            later = (each.end_s for each in exchange.answers if each.end_s > answered_s)
            answered_s = next((each for each in later if each >= send.end_s - SAME_S), math.inf)
            yield _Leg(send.end_s, answered_s, (exchange,))


def _legs(
    work: PlaceWork, call_end_s: float, hedged: tuple[str, ...], conditions: PlaceConditions
) -> Iterator[_Leg]:
    """Yield the legs of one place's critical path. Where legs overlap, the first takes priority."""
    waits = [
        _Leg(event.begin_s, event.end_s, (), event)
        for event in work.events
        if event.record.kind == "wait"
    ]
    trips = [trip for each in work.exchanges.values() for trip in _trips(each)]
    spans = [
        (event.begin_s, event.end_s, event.record.outcome == "ok")
        for event in work.events
        if event.is_end
    ]
    # Without an end record, a gap between legs may just separate two runs of a retried request.
    has_end = bool(spans)
    is_coordinator = not any(event.record.kind == "call" for event in work.events)
    if trips and not has_end:
        last_s = max(each.end_s for each in trips + waits)
        spans = [(work.begin_s, call_end_s if last_s == math.inf else last_s, False)]
    first_sent_s = {x.exchanges[0].id: x.begin_s for x in sorted(trips, key=lambda x: -x.begin_s)}
    for begin_s, end_s, is_ok in spans:
        legs = [leg for leg in trips + waits if leg.end_s > begin_s]
        index = Intervals(legs)
        edges = sorted(x.begin_s for x in legs), sorted(x.end_s for x in legs)
        prompt_s = math.inf if is_ok else PROMPT_S
        if is_ok and is_coordinator and conditions.was_responsive(work.place, begin_s, end_s):
            prompt_s = NETWORK_MIN_S  # it had nothing to wait for so long but the missing answers
        at_s = end_s
        while at_s > begin_s + SAME_S:  # walk back from the end
            # Only the legs since the last beginning and the last end can matter.
            since_s = min(_last_before(each, at_s - SAME_S) for each in edges)
            leg = _leg_before(at_s, index.during(since_s, at_s), prompt_s, hedged)
            if has_end or leg.exchanges or leg.wait:
                yield leg._replace(begin_s=max(begin_s, leg.begin_s))
            at_s = leg.begin_s
            is_new_round = any(
                each.sends[0].record.kind == "note" and first_sent_s[each.id] >= at_s - PROMPT_S
                for each in leg.exchanges
            )
            prompt_s = NEXT_ROUND_S if is_new_round else PROMPT_S
    yield from waits


def _last_before(times_s: list[float], at_s: float) -> float:
    count = bisect_left(times_s, at_s)
    return times_s[count - 1] if count else -math.inf


def _is_failed_hedge(later: PeerExchange, earlier: PeerExchange, hedged: tuple[str, ...]) -> bool:
    """Whether a hedged read failed, so that the client still needs the first coordinator."""
    are_reads = later.sends[0].record.type == earlier.sends[0].record.type in hedged
    return are_reads and any(each.record.type != "ok" for each in later.answers)


def _leg_before(at_s: float, legs: list[_Leg], prompt_s: float, hedged: tuple[str, ...]) -> _Leg:
    """Return the leg that a place was waiting for before its step at `at_s`."""
    begun = [each for each in legs if each.begin_s < at_s - SAME_S]
    no_leg = _Leg(-math.inf, -math.inf)
    newest = max(begun, key=lambda leg: leg.begin_s, default=no_leg)
    ended = [each for each in begun if each.end_s <= at_s + SAME_S]
    last_ended = max(ended, key=lambda leg: (leg.end_s, leg.begin_s), default=no_leg)
    if last_ended.end_s >= at_s - SAME_S:
        return last_ended
    # Stragglers from earlier rounds do not delay the call.
    unanswered = [
        each
        for each in begun
        if each.end_s > at_s
        and each.exchanges
        and newest.exchanges
        and (
            each.exchanges[0].id == newest.exchanges[0].id
            or each.begin_s > newest.begin_s - SAME_S
            or _is_failed_hedge(newest.exchanges[0], each.exchanges[0], hedged)
        )
    ]
    # A resend shows that the earlier answers were not enough, even if the call later succeeded.
    resends = (send for each in unanswered for send in each.exchanges[0].sends[1:])
    is_waiting = at_s - last_ended.end_s > prompt_s or any(
        last_ended.end_s < send.end_s < at_s for send in resends
    )
    if unanswered and (last_ended.end_s <= newest.begin_s or is_waiting):
        exchanges = tuple(each.exchanges[0] for each in unanswered)
        return _Leg(max(each.begin_s for each in unanswered), at_s, exchanges)
    if newest.wait and newest.end_s > at_s:
        return newest._replace(end_s=at_s)
    return _Leg(last_ended.end_s, at_s)


class _CriticalPath:
    """Finds what a call was waiting for at a given time. The result changes only at `moments`."""

    def __init__(self, call: CallStructure, end_s: float) -> None:
        self._scripts = Intervals(x for x in call.holds if x.record.type == "Execution")
        self._sends = sorted((x.sends[0].record.actor, x.sends[0].end_s) for x in call.exchanges)
        self._crashes = Intervals(x for x in call.holds if x.record.kind == "fail")
        self._network = cache(self._blame_network)
        self._vocabulary = call.vocabulary
        self._works = call.works
        self._conditions = PlaceConditions(call.holds, call.vocabulary)
        self._last_contention = {
            work: event
            for work in call.works.values()
            for event in work.events
            if event.record.type in call.vocabulary.contention_waits
        }
        self._legs = {
            work: Intervals(_legs(work, end_s, call.vocabulary.hedged_requests, self._conditions))
            for work in call.works.values()
        }
        self.moments = {at_s for each in call.events for at_s in (each.begin_s, each.end_s)}
        self._ahead: dict[CallEvent, tuple[_CriticalPath, PlaceWork, float]] = {}
        """By wait: the path of the work ahead, its start, and the offset of its times."""
        for wait, other in call.ahead.items():
            if other.roots:
                work = other.works.get((other.chain, wait.place), other.roots[0])
                offset_s = other.shifts.get(work.place, 0.0) - call.shifts.get(work.place, 0.0)
                path = _CriticalPath(other, wait.end_s + offset_s)
                self._ahead[wait] = path, work, offset_s
                self.moments |= {x - offset_s for x in path.moments if _covers(wait, x - offset_s)}

    def at_work(self, work: PlaceWork, at_s: float, seen: set[PlaceWork]) -> list[Blame]:
        """Return what a place was waiting for at `at_s`, and why. Work in `seen` is skipped."""
        leg = next(
            (each for each in self._legs[work].during(at_s, at_s) if _covers(each, at_s)), None
        )
        if leg is None or work in seen:
            return []
        seen.add(work)
        blames = self._in_leg(work, leg, at_s, seen)
        contention = self._last_contention.get(work)  # all earlier attempts lost to rivals
        is_lost = contention and not leg.wait and at_s < contention.end_s
        if contention and is_lost and not any(each.cause in OUTAGES for each in blames):
            term = self._vocabulary.term(contention.record.type)
            return [Blame(Cause.WAIT, (work.place,), term.phrase)]
        if all(each.cause in VAGUE for each in blames):
            return self._executions(work, at_s, leg.end_s) or blames
        return blames

    def _executions(self, work: PlaceWork, at_s: float, until_s: float) -> list[Blame]:
        """Blame the long scripts and commands that ran at any instance of this work's actor."""
        names = {_name_of(actor) for actor in work.actors}
        return [
            Blame.on(each.place, Cause.SCRIPT, f"it was executing a long {each.record.outcome}")
            for each in self._scripts.during(at_s, at_s)
            if _name_of(each.record.actor) in names
            and _explains(each, at_s, min(until_s, self._next_request_s(each)))
        ]

    def _next_request_s(self, execution: CallEvent) -> float:
        """Return when the actor of an execution went on with this call, or else infinity."""
        at = bisect(self._sends, (execution.record.actor, execution.end_s))
        actor, sent_s = self._sends[at] if at < len(self._sends) else ("", 0.0)
        return sent_s if actor == execution.record.actor else math.inf

    def _in_leg(self, work: PlaceWork, leg: _Leg, at_s: float, seen: set[PlaceWork]) -> list[Blame]:
        if not leg.wait and self._is_blocked(work.place, at_s, leg.end_s):
            return [Blame.on(work.place, Cause.CLIENT, "its own program was blocked or busy")]
        if blame := self._held_up(work.place, work.actors, at_s, leg.end_s):
            return [blame]
        if leg.wait:
            reason = leg.wait.record.type
            faults = "".join(
                fault_text(fault).removeprefix(reason)
                for fault in self._holds_at(work.place, at_s)
                if fault.record.outcome.startswith(f"{reason}: ")
            )
            term = self._vocabulary.term(reason)
            cause = Cause.FAULT if faults else term.cause
            own = Blame(cause, (work.place,), term.text(work.place) + faults)
            return self._of_work_ahead(leg.wait, at_s) or [own]
        blames = []
        for exchange in leg.exchanges:
            # While the answer is in transit, work on a duplicate request does not delay the call.
            is_answered = any(
                _covers(fault, at_s)
                and fault.place.startswith(f"{exchange.peer}>")
                and abs(leg.end_s - fault.end_s) < NEXT_ROUND_S
                for fault in exchange.faults
            )
            at_peer = []
            if exchange.work and not is_answered:
                at_peer = self.at_work(exchange.work, at_s, seen)
            blames += at_peer or [self._on_the_way(exchange, at_s, leg)]
        if blames:
            return blames
        for exchange in work.exchanges.values():  # a coordinator's own answer in the same round
            if wait := _wait_at(self._works.get((exchange.id, work.place)), at_s):
                return [self._blame_wait(wait)]
        busy = self._conditions.busy(work.place, leg.begin_s, leg.end_s)
        return [busy or _without_request(work, at_s, self._vocabulary)]

    def _of_work_ahead(self, wait: CallEvent, at_s: float) -> list[Blame]:
        """Return the known causes that delayed the work for which a call was queued."""
        if wait not in self._ahead:
            return []
        path, work, offset_s = self._ahead[wait]
        name = self._vocabulary.term(wait.record.type).text(wait.place)
        blames = path.at_work(work, at_s + offset_s, set())
        known = (x for x in blames if x.cause is not Cause.UNKNOWN and x.whom != name)
        return [each._replace(through=name) for each in known]

    def _blame_wait(self, wait: CallEvent) -> Blame:
        term = self._vocabulary.term(wait.record.type)
        return Blame(term.cause, (wait.place,), term.text(wait.place))

    def _is_blocked(self, client: str, at_s: float, until_s: float) -> bool:
        holds = self._holds_at(client, at_s, until_s)
        return any(each.record.type == "Stall" and each.record.chain_id for each in holds)

    def _on_the_way(self, exchange: PeerExchange, at_s: float, leg: _Leg) -> Blame:
        """Explain a moment at which the peer was not working on the exchange's request."""
        peer = exchange.peer
        until_s = leg.end_s
        for fault in exchange.faults:
            is_stuck = fault.record.outcome.startswith("held") and not exchange.answers
            if _covers(fault, at_s) or (is_stuck and fault.begin_s <= at_s):
                return _blame_fault(peer, fault)
        if not exchange.is_answered and (wait := _wait_at(exchange.work, at_s)):
            return self._blame_wait(wait)
        served = [each.begin_s for each in exchange.work.events] if exchange.work else []
        served_s = min([until_s, *(each for each in served if each > at_s)])
        lost = [
            each
            for each in exchange.faults
            if each.begin_s <= at_s and each.record.outcome.startswith(("dropped", "corrupted"))
        ]
        sent_s = max(each.end_s for each in exchange.sends if each.end_s <= at_s)
        if lost and lost[-1].begin_s >= sent_s - PROMPT_S:
            return _blame_fault(peer, lost[-1])._replace(frame=lost[-1])
        conditions = self._conditions
        # An actor sends its requests to the peer's actor of the same name.
        actors = {f"/{peer}/{_name_of(exchange.sends[0].record.actor)}"}
        actors |= exchange.work.actors if exchange.work else set()
        if blame := (
            self._held_up(peer, actors, at_s, served_s)
            or self._crash(exchange, actors, leg)
            or conditions.busy(peer, leg.begin_s, until_s)
        ):
            return blame
        is_watched = conditions.is_watched(peer, leg.begin_s, until_s)
        if blame := self._network(exchange, leg, is_watched=is_watched):
            return blame
        if is_watched and (stall := conditions.stall_after(peer, at_s, served_s)):
            return stall
        due_s = exchange.sends[0].end_s + SILENCE_S
        is_overdue = not is_watched and min([until_s, *served]) > max(at_s, due_s)
        silence = self._silent(exchange, due_s, served_s) if is_overdue else None
        if silence and silence.cause is not Cause.NO_ANSWER:
            return silence
        if is_watched and exchange.work is None and (delay := self._delay(exchange, leg)):
            return Blame.on(
                peer, Cause.UNKNOWN, f"it did not record this call, but at that time {delay}"
            )
        blame = (
            _resent(exchange, at_s, leg) or silence or _unexplained(exchange, is_watched=is_watched)
        )
        delay = conditions.longest_delay(peer, leg.begin_s, until_s, of_requests=False)
        if delay and blame.cause is Cause.NO_ANSWER:
            return Blame.on(peer, Cause.UNKNOWN, f"it answered late or never, and {delay}")
        return blame

    def _crash(self, exchange: PeerExchange, actors: set[str], leg: _Leg) -> Blame | None:
        """Blame a crash at the peer that may have lost the request."""
        for each in self._crashes.during(leg.begin_s, leg.end_s):
            record = each.record
            if each.place != exchange.peer or not _covers(leg, each.end_s):
                continue
            is_on_path = (
                _name_of(record.actor) in self._vocabulary.entry_actors and not exchange.is_answered
            )
            if record.actor in actors or is_on_path:
                return Blame.on(each.place, Cause.CRASH, f"{record.actor} raised {record.outcome}")
        return None

    def _delay(self, exchange: PeerExchange, leg: _Leg) -> str:
        """Describe a delay at the peer that may be this request's, unless its work is known."""
        first = exchange.sends[0].record
        coordinates = first.kind != "note" and first.type not in self._vocabulary.direct_requests
        work = exchange.work
        # A leader's work has no end record, but it has requests of its own.
        if work and (not coordinates or work.exchanges or any(x.is_end for x in work.events)):
            return ""
        return self._conditions.longest_delay(
            exchange.peer, leg.begin_s, leg.end_s, of_requests=coordinates and exchange.is_answered
        )

    def _blame_network(
        self, exchange: PeerExchange, leg: _Leg, *, is_watched: bool
    ) -> Blame | None:
        """Blame the network if its measurements explain the transit time, or nothing else can."""
        conditions = self._conditions
        ends = exchange.sends[0].place, exchange.peer
        span = leg.begin_s, leg.end_s
        if ends[0] == ends[1]:
            return None
        network = Blame(Cause.NETWORK, ends, f"the network between {' and '.join(ends)}")
        is_responsive = all(conditions.was_responsive(each, *span) for each in ends)
        is_saturated = len(conditions.of_link("Saturated", ends, *span)) >= SATURATED_NOTES
        is_in_transit = leg.end_s - leg.begin_s - _worked_s(exchange, leg) >= NETWORK_MIN_S
        if is_saturated and is_responsive and is_in_transit:
            return network._replace(why="it had too little bandwidth around then")
        if not (exchange.is_answered or exchange.work):
            return None
        transit_s = leg.end_s - leg.begin_s - _worked_s(exchange, leg)
        trips = conditions.of_link("RoundTrip", ends, *span)
        trip_s = min((each.took for each in trips), default=0.0)
        # Stalls delay probes too, so next to a stall only a lasting round trip is trusted.
        is_trusted = (
            sum(not each.chain_id for each in trips) >= LASTING_NOTES
            or sum(conditions.held_up_s(each, *span) for each in ends) < MOST * transit_s
        )
        # A trip that is much shorter than the measurement shows that the measurement is outdated.
        if is_trusted and MOST * transit_s < trip_s < transit_s / MOST:
            return network._replace(why=f"its round trip was {milliseconds(trip_s)}")
        if transit_s < SILENCE_S or not exchange.is_answered:
            return None
        # A request can wait behind another one's delay without leaving a record.
        delay = conditions.longest_delay(exchange.peer, *span, of_requests=False)
        if delay or self._delay(exchange, leg) or not is_responsive:
            return None
        counts = [each.bytes for each in conditions.of_link("Retransmits", ends, *span)]
        if max(counts, default=0) >= RETRANSMITS_MIN:
            return network._replace(why=f"TCP retransmitted {sum(counts)} segments around then")
        took_s = leg.end_s - leg.begin_s
        unseen_s = max(conditions.unseen_s(each, *span) for each in ends)
        is_clear = is_watched and unseen_s < MOST * took_s and took_s >= NETWORK_MIN_S
        return network if is_clear else None

    def _holds_at(self, place: str, at_s: float, until_s: float = -math.inf) -> list[CallEvent]:
        """Return a place's holds at `at_s` that can explain a wait until `until_s`."""
        return [x for x in self._conditions.at(place, at_s) if _explains(x, at_s, until_s)]

    def _held_up(self, place: str, actors: set[str], at_s: float, until_s: float) -> Blame | None:
        """Return why a node, or one of these actors, could not work at a moment."""
        holds = self._holds_at(place, at_s, until_s)
        for hold in holds:
            if hold.record.outcome.startswith(HALTS):
                return _blame_fault(place, hold)
        for hold in holds:
            if hold.record.type == "Stall" and not hold.record.chain_id:
                return self._conditions.stalled(hold)
        queues = [each.record.actor for each in holds if each.record.kind == "deliver"]
        for hold in holds:
            if hold.record.kind == "fault" and hold.record.actor in queues:
                return _blame_fault(place, hold, hold.record.actor)
        for record in (each.record for each in holds):
            if record.kind == "handle" and record.actor in actors:
                why = f"{record.actor} was stuck in {record.type} for {milliseconds(record.took)}"
                return Blame.on(place, Cause.MAILBOX, why)
        return Blame.on(place, Cause.MAILBOX, f"in the mailbox of {queues[0]}") if queues else None

    def _silent(self, exchange: PeerExchange, at_s: float, until_s: float) -> Blame | None:
        """Describe a gap in the peer's trace at `at_s`, if there is one.

        A gap that ends in a stall counts as that stall, since timers detect only a stall's end.
        """
        place, sender = exchange.peer, exchange.sends[0].place
        for hold in self._holds_at(place, at_s, until_s):
            if hold.record.type == "Silence":
                for each in self._holds_at(place, hold.end_s - PROMPT_S):
                    if each.record.type == "Stall":
                        return self._conditions.stalled(each)
                why = f"it stalled, or nothing reached it from {sender}"
                return Blame(Cause.NO_ANSWER, (sender, place), place, why)
        return None


def _explains(hold: CallEvent, at_s: float, until_s: float) -> bool:
    """Whether a hold covers a moment, and does not end too early for a wait until `until_s`."""
    return _covers(hold, at_s) and until_s - hold.end_s < (hold.end_s - hold.begin_s) / 2


def _wait_at(work: PlaceWork | None, at_s: float) -> CallEvent | None:
    """Return the wait of some work at a moment. One without a recorded end still lasts."""
    waits = [each for each in work.events if each.record.kind == "wait"] if work else []
    lasts = all(each.record.outcome == UNFINISHED for each in waits)
    return next((x for x in waits if x.begin_s <= at_s and (lasts or at_s < x.end_s)), None)


def _name_of(actor: str) -> str:
    return actor.rpartition("/")[2]


def _worked_s(exchange: PeerExchange, leg: _Leg) -> float:
    """Return how much of a leg passed between the peer's first and last records of the request."""
    if exchange.work is None:
        return 0.0
    events = [*exchange.work.events, *(each for each, _ in exchange.work.answers)]
    ends = [each.end_s for each in events if _covers(leg, each.end_s)]
    return max(0.0, max(ends, default=0.0) - max(leg.begin_s, exchange.work.begin_s))


def _resent(exchange: PeerExchange, at_s: float, leg: _Leg) -> Blame | None:
    """Explain a moment before the last resend of a request that was answered in the end."""
    sender = exchange.sends[0].place
    resends = [each.end_s for each in exchange.sends if leg.begin_s < each.end_s < leg.end_s]
    if not (resends and at_s < resends[-1] and exchange.is_answered and sender != exchange.peer):
        return None
    requests = exchange.work.exchanges.values() if exchange.work else ()
    if {each.sends[0].end_s < at_s for each in requests} == {True, False}:
        return Blame.somewhere(exchange.peer, INSIDE)  # it was between two requests of its own
    times = "once" if len(resends) == 1 else f"{len(resends)} times"
    why = f"no answer until {sender} had resent the request {times}"
    return Blame(Cause.NO_ANSWER, (sender, exchange.peer), exchange.peer, why)


def _without_request(work: PlaceWork, at_s: float, vocabulary: Vocabulary) -> Blame:
    """Explain a moment at which a place had no request in flight.

    A write whose connection was lost waits for the same node, because no other can deduplicate it.
    """
    if count := bisect(work.answers, at_s, key=lambda each: each[0].end_s):
        answer, peer = work.answers[count - 1]
        if answer.record.type == "lost":
            return Blame(Cause.NO_ANSWER, (work.place, peer), peer, CONNECTION_LOST)
    is_client = any(each.record.actor == work.place for each in work.events)
    if is_client:
        if all(at_s < each.sends[0].end_s for each in work.exchanges.values()):
            return Blame.somewhere(work.place, "nothing was sent yet")
        return Blame.on(work.place, Cause.UNKNOWN, "no request was in flight")
    has_begin = any(
        event.record.kind == "call" or vocabulary.is_request(event.record.type)
        for event in work.events
    )
    if has_begin:
        return Blame.somewhere(work.place, INSIDE)
    return Blame.on(work.place, Cause.UNKNOWN, MISSING)


def _unexplained(exchange: PeerExchange, *, is_watched: bool) -> Blame:
    """Say where the time passed. A watched peer would have kept the records of a slow request."""
    sender, peer = exchange.sends[0].place, exchange.peer
    if not exchange.is_answered and (exchange.answers or peer != sender):
        why = CONNECTION_LOST if exchange.answers else f"no answer reached {sender}"
        return Blame(Cause.NO_ANSWER, (*dict.fromkeys((sender, peer)),), peer, why)
    if exchange.work is None and not is_watched:
        return Blame.on(peer, Cause.UNKNOWN, MISSING)
    return Blame.somewhere(peer, INSIDE if peer == sender else f"the round trip from {sender}")
