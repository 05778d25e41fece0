"""Hints while the ring changes: for owners of either table, and read from local replicas."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from cluster.core.hint_queue.handoff import RESUME_S
from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring.ring import RingView
from tests.core.hint_queue.test_handoff import World, key_without, partition, view

FOUR = view("n1", "n2", "n3", "n4")
"""A ring of four nodes, of which each partition has three owners."""
KEYS = [b"key-%d" % number for number in range(12)]


def joining(ring, *ids):
    """Return the ring while it changes to these members."""
    return RingView.of(begin(ring, view(*ids).members))


def test_an_owner_that_is_yet_to_take_over_gets_hints_like_the_others():
    ring = joining(view("n1", "n2", "n3"), "n1", "n2", "n3", "n4")
    key = next(key for key in KEYS if "n4" in ring.rows[partition(key)])
    world = World(ring)
    world.miss("n4", key)
    world.up("n4")
    (sent,) = world.output().deliveries
    assert (sent.node, sent.keys) == ("n4", [key])


def test_a_node_that_gives_up_a_partition_turns_its_hints_into_marks():
    three = view("n1", "n2", "n3")
    ring = joining(three, "n1", "n2", "n3", "n4")
    key = key_without(RingView.of(finish(ring)), "n1", "n3")
    world = World(ring)
    world.miss("n3", key)
    world.hints.set_view(RingView.of(finish(ring)))
    output = world.output()
    assert (output.counts.dropped, output.marks) == ({"moved": 1}, {"n3": {partition(key): None}})
    world.up("n3")
    assert world.output().deliveries == []


class RingsComeAndGo(RuleBasedStateMachine):
    """After any ring changes, hints are for owners, and their records can be read."""

    @initialize()
    def start(self):
        self.ring = FOUR
        self.world = World(FOUR, window=3)
        self.lacks = set()
        """Writes that owners have missed since they became owners."""
        self.marked = set()
        self.sent = []

    def adopt(self, outline):
        self.ring = RingView.of(outline)
        self.world.hints.set_view(self.ring)
        self.lacks = {(node, key) for node, key in self.lacks if node in self.owners(key)}
        self.collect()

    def owners(self, key):
        return self.ring.rows[partition(key)]

    def collect(self):
        output = self.world.output()
        self.marked |= {(node, each) for node, marks in output.marks.items() for each in marks}
        for sent in output.deliveries:
            for key in sent.keys:
                assert sent.node in self.owners(key)
                assert "n1" in self.owners(key)
        self.sent += output.deliveries

    @rule(members=st.sets(st.sampled_from(["n1", "n2", "n3", "n4", "n5"]), min_size=2))
    def change(self, members):
        if not self.ring.is_changing:
            self.adopt(begin(self.ring, view(*members).members))

    @rule(takes_over=st.booleans())
    def end_change(self, takes_over):
        if self.ring.is_changing:
            self.adopt(finish(self.ring) if takes_over else cancel(self.ring))

    @rule(node=st.sampled_from(["n2", "n3", "n4", "n5"]), key=st.sampled_from(KEYS))
    def miss(self, node, key):
        self.world.miss(node, key)
        if {node, "n1"} <= {*self.owners(key)}:
            self.lacks.add((node, key))
        self.collect()

    @rule(node=st.sampled_from(["n2", "n3", "n4", "n5"]))
    def replay(self, node):
        self.world.hints.peer_up(node, self.world.now)
        self.world.advance(RESUME_S)
        self.collect()

    @rule()
    def ack(self):
        if self.sent:
            sent = self.sent.pop(0)
            self.lacks -= {(sent.node, key) for key in sent.keys}
            self.world.end(sent)
            self.collect()

    @invariant()
    def hints_are_for_owners_and_can_be_read(self):
        if not hasattr(self, "world"):
            return
        held = self.world.hints._store.buckets()
        for node, at in held:
            assert {node, "n1"} <= {*self.ring.rows[at]}
        for node, key in self.lacks:
            at = (node, partition(key))
            assert at in held or at in self.marked


TestRingsComeAndGo = RingsComeAndGo.TestCase
TestRingsComeAndGo = pytest.mark.slow(TestRingsComeAndGo)
TestRingsComeAndGo.settings = settings(max_examples=60, stateful_step_count=30, deadline=None)
