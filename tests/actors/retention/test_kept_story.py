"""The story that a node keeps in memory is the one that its trace file tells."""

import random

import pytest

from actors._old_phrases import OLD_VOCABULARY
from actors._retention.story import RECORDS_MAX, UNMERGED_MAX
from actors._views.story import episodes_in, gather
from actors.tracing import TraceLog

VERDICTS = ("suspects", "declares dead", "declares alive")
SUMS = ("keeps hints for", "replays hints to")
OLD = OLD_VOCABULARY


def kept(trace):
    trace.kept.sift()
    return list(trace.kept.story)


class Nodes:
    def __init__(self, *names):
        self.now = 0.0
        self.traces = [
            TraceLog(name, prefix=0, clock=lambda: self.now, vocabulary=OLD) for name in names
        ]

    def kept_story(self, *period):
        episodes = [each for trace in self.traces for each in kept(trace)]
        return gather(episodes, OLD, 10_000, *period).episodes

    def whole_story(self, *period):
        entries = [
            (record[1], trace.node, record) for trace in self.traces for record in trace.raw()
        ]
        return gather(episodes_in(sorted(entries), OLD), OLD, 10_000, *period).episodes


@pytest.mark.parametrize("seed", range(5))
def test_the_kept_story_equals_that_of_all_records(seed):
    rng = random.Random(seed)
    nodes = Nodes("n1", "n2")
    for _ in range(2 * UNMERGED_MAX):
        nodes.now += rng.choice([0.25, 0.25, 0.5, 1.0, 4.0])
        trace, peer = rng.choice(nodes.traces), rng.choice(["n3", "n4"])
        path = f"/{trace.node}"
        trace.add("note", path, "Stall", took=rng.choice([0.125] * 9 + [0.5]))
        if rng.random() < 0.3:
            trace.add("decision", f"{path}/detector", rng.choice(VERDICTS), outcome=peer)
        else:
            trace.add("decision", f"{path}/hints", rng.choice(SUMS), outcome=peer, bytes=3)
    assert nodes.kept_story() == nodes.whole_story()
    assert nodes.kept_story(nodes.now - 20) == nodes.whole_story(nodes.now - 20)


def test_hours_of_one_decision_do_not_displace_its_cause():
    nodes = Nodes("n1")
    (trace,) = nodes.traces
    trace.add("decision", "/n1/peers", "cannot reach", outcome="n3")
    for _ in range(2 * RECORDS_MAX):
        nodes.now += 1
        trace.add("decision", "/n1/hints", "keeps hints for", outcome="n3", bytes=2)
    told = [(each.what, each.since_s, each.until_s, each.amount) for each in nodes.kept_story()]
    assert told == [("cannot reach", 0, 0, 0), ("keeps hints for", 1, nodes.now, 4 * RECORDS_MAX)]
    assert trace.kept.story.dropped_until is None


def test_the_oldest_records_are_dropped_and_their_time_is_known():
    nodes = Nodes("n1")
    (trace,) = nodes.traces
    for _ in range(RECORDS_MAX + 3):
        nodes.now += 10
        trace.add("decision", "/n1/hints", "keeps hints for", outcome="n3", bytes=2)
    assert len(kept(trace)) == RECORDS_MAX
    assert trace.kept.story.dropped_until == 30, "the time of the third record"


def test_a_night_of_flapping_takes_two_records_per_problem():
    nodes = Nodes("n1")
    (trace,) = nodes.traces
    for number in range(RECORDS_MAX):
        nodes.now += 10
        trace.add("decision", "/n1/peers", "cannot reach", outcome="n3")
        trace.add("decision", "/n1/peers", "reaches", outcome="n3")
        trace.add("problem", "/n1", "slow_disk", outcome=f"has a slow disk; ; {number} ms", took=1)
    assert len(kept(trace)) <= UNMERGED_MAX + 5, "two are for the unfinished outage"
    told = [(each.kind, each.times) for each in nodes.kept_story()]
    assert told == [("slow_disk", RECORDS_MAX), ("cannot_reach", RECORDS_MAX), ("reaches", 1)]
