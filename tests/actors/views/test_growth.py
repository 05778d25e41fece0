"""The console explains calls in a node's event loop, so the work must grow only with their size."""

import random
from typing import NamedTuple

import pytest

from actors._calls.intervals import Intervals
from actors.calls import CallRecords, CallStructure, explain
from cluster.services.vocabulary import VOCABULARY
from tests.kit.counting import counted_events

CHAIN = 0xABC


def entry(at_s, node, kind, name, *, link=0, cause=0, chain=CHAIN, took=0.0, outcome=""):
    waited, took = (took, 0.0) if kind == "deliver" else (0.0, took)
    fields = 1, link, cause, chain, name, 0, waited, took, outcome, 0
    return at_s, node, (round(at_s * 1e6), at_s, kind, f"/{node}/replicator", *fields)


def large_write(rounds):
    """Return a request with a round every 0.1 s, during which all nodes stall or are busy."""
    entries, holds = [entry(0.0, "n1", "note", "ClientRequest", link=CHAIN)], []
    for number in range(1, rounds + 1):
        at_s = number / 10
        for peer, late_s in (("n2", 0.03), ("n3", 0.05)):
            entries += [
                entry(at_s, "n1", "note", "Write", link=number, cause=CHAIN, outcome=peer),
                entry(at_s + late_s / 2, peer, "note", "Write", cause=number, outcome="ok"),
                entry(at_s + late_s, "n1", "note", "Reply", cause=number, chain=0, outcome=peer),
            ]
            holds += [
                entry(at_s + late_s / 2, peer, "deliver", "Batch", chain=0, took=0.002),
                entry(at_s + late_s / 2, peer, "note", "Stall", chain=0, took=0.02),
            ]
        holds.append(entry(at_s + 0.07, "n1", "note", "Busy", chain=0, took=0.01))
    took_s = rounds / 10 + 0.1
    entries.append(entry(took_s, "n1", "note", "set", cause=CHAIN, took=took_s, outcome="ok"))
    return CallRecords(VOCABULARY, entries, holds)


def lines_to_explain(records):
    """Count the executed lines, including each turn of a loop."""
    with counted_events() as events:
        why = explain(CallStructure(CHAIN, records))
    assert "n3: it stalled for 20 ms" in why
    return events.total()


@pytest.mark.slow
def test_eight_times_the_rounds_take_about_eight_times_the_steps():
    assert lines_to_explain(large_write(80)) < 10 * lines_to_explain(large_write(10))


class Span(NamedTuple):
    begin_s: float
    end_s: float


def test_the_index_finds_what_a_scan_finds():
    rng = random.Random(1)
    begins = [rng.uniform(0, 30) for _ in range(200)]
    spans = [Span(x, x + rng.choice([0, 0.009, 0.01, 0.2, 9, 25, float("inf")])) for x in begins]
    index = Intervals(spans)
    for begin_s, end_s in (*spans[:40], *((x.end_s, x.end_s) for x in spans[:40])):
        expected = [x for x in spans if x.begin_s <= end_s and x.end_s >= begin_s]
        assert index.during(begin_s, end_s) == expected
