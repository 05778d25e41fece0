"""Schedules that long searches have found, and that are too rare for the search of a mutant.

`replay` returns the broken promise, or None if all hold. docs/internals/explorer.md explains the
steps.
"""

import pytest

from chaos._selftest.explore.history import KeyOperation, has_order
from chaos._selftest.explore.replay import replay

SCHEDULES = {
    "a write is resent soon after a refusal for the ring": (
        "nodes=5 order=16 batches=1: hold n1 n5; gather; set n5 x Q; ring n3 124; wait 55"
    ),
    "a read is resent soon after a refusal for the ring": (
        "nodes=4 order=3 batches=1: ring n1 134; pull n3; pull n1; pull n4; hold n1 n4; hold n1 "
        "n2; get n2 x Q; ring n3 finish; wait 55"
    ),
    "early resends do not lengthen later pauses": (
        "nodes=5: hold n1 n3; ring n5 245; ring n1 cancel; hold n1 n4; hold n1 n5; set n1 x; hold"
        " n3 n2; hold n2 n4; hold n2 n5; ring n1 145; overtake; hold n3 n4; get n4 x Q; hold n3 "
        "n2; get n2 x Q; get n5 x Q; wait 55"
    ),
    "a peer that refuses quickly does not count as slow": (
        "nodes=5 parts=eviction memory_max=100000: set n2 x; hold n1 n4; ring n2 235; pull n2; "
        "pull n3; pull n5; hold n5 n1; ring n3 finish; hold n2 n1; hold n3 n2; ring n2 123; "
        "set n3 x A; set n3 x; wait 12; park n3 n2; evict n3; unpark n3 n2"
    ),
    "an evicted guess reports no stamp below a complete write": (
        "nodes=4 order=12 parts=eviction memory_max=100000: set n3 x; set n3 x Q; hold n1 n3; set"
        " n1 x A; evict n1; set n3 x L"
    ),
    "a read that begins again in a ring change hears the owner that refused": (
        "nodes=4 ring=1234: hold n4 n2; hold n4 n3; set n4 x; refuse n4 FULL; refuse n2 FULL; hold "
        "n3 n2; get n2 x L; overtake; set n3 x; ring n3 124"
    ),
    "a linearizable read asks for watermarks": (
        "nodes=4 ring=1234 parts=eviction memory_max=100000: hold c3 n3; set c3 x Q; hold n2 n4 "
        "1; hold n2 n3; set n2 x; evict n2; drop n2; get n2 x L; ring n1 134"
    ),
    "a fill loses to a write with the clock reading of the tombstone that it found": (
        "skew=0,0: wait 5; hold n2 n1; hold n2 n3; set n2 x; delete n1 x; hold n3 n2; hold n3 n1 "
        "1; fill n3 x; wait 60; suspect n1 n3; free n2 n1; get n1 x"
    ),
    "a full node gets room while it asks others for theirs": (
        "refuse n1 FULL; refuse n3 OVERLOADED; hold n3 n1; set n1 xy Q"
    ),
    "a release seals the renewal that has expired in the queue before it": (
        "skew=70,0,140 parts=expiry,purging tombstone_ttl_ms=60000: delete n2 x L; add n3 x; hold "
        "n3 n1 0; renew n3 x; ttl 50; renew n3 x; release n3 x; wait 55; get n1 x Q"
    ),
    "a read does not wait for the seal of a node that has restarted": (
        "skew=0,30,60 parts=expiry: ttl 50; add n1 x; renew n1 x; kill n2; start n2; hold n1 n3; "
        "get n3 x Q; hold n1 n2; add n2 x; hold n1 n2 1; kill n2; start n2"
    ),
}


@pytest.mark.parametrize("name", SCHEDULES)
def test_a_rare_schedule_holds(name):
    assert replay(SCHEDULES[name]) is None


def test_many_possible_evictions_are_judged_without_trying_each_subset():
    evictions = [KeyOperation("n1", "delete", "x", "Q", at, outcome="unknown") for at in range(60)]
    read = KeyOperation("n1", "get", "x", "Q", 60, ended=61, outcome="ok", result=7)
    assert not has_order([*evictions, read])
