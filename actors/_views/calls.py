"""Shows a single call as a tree or diagram, and lists the slowest or failed calls in a table."""

import heapq
import itertools
import json
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

import attrs

from actors._calls.conditions import milliseconds
from actors._calls.explanation import QUICK_S, explain, explanation_of, fault_text
from actors._calls.search import Source, records_of, span_of, worst_calls
from actors._calls.structure import CallEvent, CallStructure, PeerExchange, PlaceWork
from actors._episodes import episode_of
from actors._fields import ACTOR, BYTES, CHAIN_ID, KIND, OUTCOME, TOOK, TYPE
from actors._trace_files.entries import RECORD, Entry, Filter
from actors._trace_files.ids import ids_of
from actors._trace_files.writer import DROPPED
from actors._views.lines import aligned, as_json, printable, time_text
from actors._views.mermaid import Diagram
from actors._views.sequence import ANSWERED, HANDLED, LOST
from actors._vocabulary import Vocabulary

AHEAD_MAX: Final = 3  # a call may queue at its node and at the leader, behind one that did too
CALLS_AT_ONCE: Final = 100  # calls whose records are held in memory at a time
INCIDENTS_MAX: Final = 5
HEADINGS: Final = ("ms", "since", "caller", "call", "outcome", "chain", "key", "why")


class _ShownStep(NamedTuple):
    depth: int
    at_s: float
    event: CallEvent
    text: str
    arrow: tuple[str, str, str] | None = None  # source, style, target; "" is the client


def calls_in(
    source: Source, chains: Iterable[int], ahead_max: int = AHEAD_MAX
) -> Iterator[CallStructure]:
    """Yield the reconstructed call for each trace id, with `ahead_max` levels of work ahead."""
    wanted = list(chains)
    for start in range(0, len(wanted), CALLS_AT_ONCE):
        found = records_of(source, wanted[start : start + CALLS_AT_ONCE])
        calls = [CallStructure(chain, records) for chain, records in found.items()]
        links = [(call, *link) for call in calls for link in _queue_waits(call) if ahead_max]
        ids = dict.fromkeys(chain for _, _, chain in links)
        ahead = {each.chain: each for each in calls_in(source, ids, ahead_max - 1)}
        for call, wait, chain in links:
            call.ahead[wait] = ahead[chain]
        yield from calls


def _queue_waits(call: CallStructure) -> Iterator[tuple[CallEvent, int]]:
    """Yield a call's long waits for other work, each with the trace id of that work."""
    for event in call.events:
        if event.record.type in call.vocabulary.queue_waits and event.record.took >= QUICK_S:
            yield from ((event, chain) for chain in ids_of(event.record.outcome)[:1])


def _steps(call: CallStructure) -> list[_ShownStep]:
    seen: set[PlaceWork] = set()
    return [step for root in call.roots for step in _of_work(root, "", 0, seen)]


def _steps_and_decisions(call: CallStructure) -> list[_ShownStep]:
    steps = _steps(call)
    for each in call.decisions:
        episode = episode_of(each.place, attrs.astuple(each.record), call.vocabulary)
        text = ": ".join(filter(None, (f"{episode.what} {','.join(episode.peers)}", episode.why)))
        steps.append(_ShownStep(1, each.end_s, each, text))
    return steps


def _in_order(groups: list[list[_ShownStep]]) -> list[_ShownStep]:
    groups = sorted(filter(None, groups), key=lambda group: round(group[0].at_s, 5))
    return [step for group in groups for step in group]


def _of_work(work: PlaceWork, asker: str, depth: int, seen: set[PlaceWork]) -> list[_ShownStep]:
    """Return the steps of one place, with its peers' steps nested below them."""
    if work in seen:
        return []
    seen.add(work)
    key = "".join(f" {it.record.outcome!r}" for it in work.events if it.record.type == "Key")
    first = []
    steps = []
    ends = []
    for event in work.events:
        name = event.record.type
        outcome = event.record.outcome
        took = milliseconds(event.record.took)
        if event.record.kind == "call":
            first.append(_ShownStep(depth, event.begin_s, event, f"calls {name}{key}"))
        if event.is_end:
            arrow = None if asker or event.record.kind == "call" else (work.place, ANSWERED, "")
            ends.append(
                [_ShownStep(depth, event.end_s, event, f"{name}: {outcome} after {took}", arrow)]
            )
        elif event.record.kind == "wait":
            text = f"waited {took}: {name} {outcome}".strip()
            steps.append([_ShownStep(depth, event.end_s, event, text)])
        elif event.record.kind == "fault":
            steps.append([_of_fault(event, depth)])
        elif name != "Key":
            text = f"gets {name}: {outcome}" if outcome else f"gets {name}"
            steps.append(
                [_ShownStep(depth, event.end_s, event, text, (asker, HANDLED, work.place))]
            )
    steps += [_of_exchange(each, depth, seen) for each in work.exchanges.values()]
    return first + _in_order(steps + ends)


def _of_exchange(exchange: PeerExchange, depth: int, seen: set[PlaceWork]) -> list[_ShownStep]:
    """Return the step that sends a request, followed by its nested steps in time order."""
    first, *repeats = exchange.sends
    place = first.place
    peer = exchange.peer
    below = depth + 1
    groups = [
        [_ShownStep(below, event.end_s, event, f"sends it to {peer} again")] for event in repeats
    ]
    groups += [
        [_of_fault(each, below)] for each in exchange.faults if each.place.startswith(f"{place}>")
    ]
    groups += [
        [_ShownStep(below, max(event.begin_s, first.end_s), event, f"is {fault_text(event)}")]
        for event in exchange.halts
    ]
    if exchange.work:
        for step in _of_work(exchange.work, place, below, seen):
            if step.depth == below:  # deeper steps stay with the one that caused them
                groups.append([])
            groups[-1].append(step)
    groups += [
        [_of_fault(each, below)]
        for each in exchange.faults
        if not each.place.startswith(f"{place}>")
    ]
    if peer == place:
        text = f"runs {first.record.type}"
    else:
        text = f"sends {first.record.type} to {peer}"
        for answer in exchange.answers:
            line = f"has the answer of {peer}"
            if answer.record.kind == "answer":
                line += f": {answer.record.type}"
            groups.append([_ShownStep(below, answer.end_s, answer, line, (peer, ANSWERED, place))])
    return [_ShownStep(depth, first.end_s, first, text), *_in_order(groups)]


def _of_fault(fault: CallEvent, depth: int) -> _ShownStep:
    source, _, target = fault.place.partition(">")
    length = f" {milliseconds(fault.record.took)}" if fault.record.took else ""
    arrow = (source, LOST, target) if fault.record.outcome.startswith("dropped") else None
    return _ShownStep(
        depth, fault.begin_s, fault, f"{fault.record.type} {fault_text(fault, length)}", arrow
    )


def tree(call: CallStructure) -> Iterator[str]:
    """Yield the steps as indented lines, followed by the explanation."""
    steps = _steps_and_decisions(call)
    yield f"chain {call.chain:x} at {time_text(steps[0].at_s)}"
    for step in steps:
        since_ms = (step.at_s - steps[0].at_s) * 1000
        yield printable(f"{since_ms:z9.1f} ms  {'  ' * step.depth}{step.event.place} {step.text}")
    if call.left_out:
        yield f"... and {call.left_out} more records"
    yield printable(explain(call))


def tree_as_json(call: CallStructure) -> Iterator[str]:
    """Yield the steps as JSON objects, each with the fields of a message tree and `text`.

    The step that ends the call also has the explanation, in `why`.
    """
    for depth, at_s, event, text, _ in _steps_and_decisions(call):
        record = event.record
        yield json.dumps({
            "depth": depth, "message_id": f"{record.message_id:x}",
            "cause_id": f"{record.cause_id:x}", "type": record.type, "actor": record.actor,
            "node": event.place, "at_s": at_s, "bytes": record.bytes, "waited_s": 0.0,
            "ends": [f"{record.kind}:{record.outcome}"] if record.outcome else [], "text": text,
            "took_s": record.took, **({"why": explain(call)} if event is call.end else {}),
        })  # fmt: skip


def call_diagram(call: CallStructure) -> Iterator[str]:
    """Return the steps as a Mermaid diagram, with a column for each node and client."""
    steps = _in_order([[each] for each in _steps(call)])
    if not steps:
        return iter(())
    diagram = Diagram(f"chain {call.chain:x} at {time_text(steps[0].at_s)}")
    for step in steps:
        text = f"{(step.at_s - steps[0].at_s) * 1000:+z.3f} ms {step.text}"
        source, sign, target = step.arrow or ("", "", "")
        if source != target:
            diagram.arrow(("", source or "client"), sign, ("", target or "client"), text)
        else:
            place, _, _ = step.event.place.partition(">")  # for a link, use the sender
            diagram.note(("", place), text)
    diagram.left_out += call.left_out
    return diagram.lines()


def listed_calls(
    source: Source, count: int, *, failed: bool = False, wanted: Filter | None = None
) -> list[dict[str, Any]]:
    """Return the slowest or the last failed calls.

    Each has the fields of its end record, and `seconds`, `caller`, `key`, `reason`, `why`, `cause`,
    `cause_at`, `cause_s`, `cause_text` and `faults`.
    """
    ends = worst_calls(source, count, wanted or Filter(), failed=failed)
    calls = calls_in(source, [end[RECORD][CHAIN_ID] for end in ends])
    rows = []
    for end, call in zip(ends, calls, strict=True):
        begin_s, _ = span_of(end)
        explanation = explanation_of(call)
        row = {
            "slow": "call",
            "seconds": end[RECORD][TOOK],
            "since": time_text(begin_s),
            "caller": CallEvent.of(end).place,
            "why": explanation.why,
            **json.loads(as_json(end)),
            "key": call.key,
            "reason": call.reason,
            "cause": explanation.cause.value,
            "cause_at": sorted(explanation.places),
            "cause_s": explanation.seconds,
            "cause_text": explanation.longest,
            "faults": [*explanation.faults],
        }
        rows.append(row)
    return rows


def failed_messages(entries: Iterable[Entry], count: int) -> list[Entry]:
    """Return the last crashes of actors, and the last asks that failed or timed out."""
    ends = (each for each in entries if each[RECORD][KIND] in {"fail", "reply", "expire"})
    failed = (each for each in ends if each[RECORD][OUTCOME] not in {"ok", "cancelled"})
    return heapq.nlargest(count, failed)


def incidents(entries: Iterable[Entry], vocabulary: Vocabulary) -> Iterator[str]:
    """Yield warnings about crashes, and about events during which calls can fail unrecorded."""
    texts = {}
    for _, node, record in entries:
        if record[KIND] == "fail":
            texts[record[ACTOR]] = f"{record[ACTOR]} crashed with {record[OUTCOME]}"
        elif record[KIND] in {"decision", "problem"} and vocabulary.term(record[TYPE]).hides_calls:
            episode = episode_of(node, record, vocabulary)
            event = " ".join([record[ACTOR], episode.what, *episode.peers])
            texts[f"{episode.code} {episode.peers or node}"] = (
                f"{event}, so refused connections and clients that gave up may be missing"
            )
    return (f"{each}: see --story" for each in itertools.islice(texts.values(), INCIDENTS_MAX))


def missing_failures(source: Source) -> Iterator[str]:
    """Yield warnings if failed calls were only counted, or if records were dropped."""
    calls = 0
    records = 0
    for _, node, record in source():
        if (
            record[KIND] == "decision"
            and episode_of(node, record, source.vocabulary).code in source.vocabulary.omissions
        ):
            calls += record[BYTES]
        elif record[TYPE] == DROPPED and record[OUTCOME].isdecimal():
            records += int(record[OUTCOME][:20])
    if calls:
        yield f"too many calls failed at once: {calls:,} more were only counted"
    if records:
        yield f"failed calls may be missing: {records:,} records could not be written"


def table(calls: list[dict[str, Any]]) -> Iterator[str]:
    """Format the result of `listed_calls` as a table."""
    fields = ("since", "caller", "type", "outcome", "chain_id", "key", "why")
    rows = []
    for call in calls:
        cells = [printable(call[name]) for name in fields]
        rows.append((f"{call['seconds'] * 1000:.1f}", *cells))
    return aligned([HEADINGS, *rows], left=frozenset(range(1, len(HEADINGS))))
