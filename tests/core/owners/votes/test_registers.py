"""An answer counts as what its owner was when it gave it, whichever rounds follow.

`seen` plays steps of docs/internals/explorer.md. `set n1 xy L 1` lets n1 write 1 to the keys x and
y at LINEARIZABLE; Q is QUORUM. It returns a result for each key of each call.
"""

import pytest

from cluster.core.replicator import own_replicas
from cluster.core.types import Level
from tests.core.owners.votes.races import seen, unheard
from tests.core.replicator.replication.coordination import Cluster

CHANGE = "ring n1 124; pull n4; pull n1; pull n2"
RESTART = "kill n2; start n2"
SHORT_ANSWERS = "nodes=4 reply_bytes_max=60"
"""Each answer of an owner has room for one record."""


def test_a_refusal_gives_no_vote_to_what_an_owner_accepted_while_it_recovered():
    steps = f"""{CHANGE}; set n1 x L 1; hold n3 n1; hold n4 n1; hold n1 n3; hold n1 n4
        set n3 x L 2; wait 200; {RESTART}; set n1 x L 3; wait 20; pull n2; wait 500
        heal; wait 700; get n3 x L"""
    assert seen("nodes=4", steps) == ["ok", "ok", "ok", 3]


@pytest.mark.parametrize("away", ["", "hold n4 n1"])
def test_a_partial_answer_gives_no_vote_to_what_an_owner_told_while_it_recovered(away):
    steps = f"""{CHANGE}; hold n3 n1; set n3 xz L 1; wait 300; {RESTART}; {away}
        get n1 xz L; wait 20; pull n2; wait 700"""
    told = seen(SHORT_ANSWERS, steps)
    assert told[:3] == ["ok", "ok", 1]
    assert told[3] is not None, "z must not be read as absent"


def test_a_recovering_owner_gets_no_vote_by_the_last_part_of_a_long_answer():
    steps = f"""set n1 xy Q 1; {unheard("n3", "1", "set n3 x Q 2")}; ring n1 124; {RESTART}
        pull n2 y; hold n3 n4; get n4 xy; wait 200"""
    assert seen(SHORT_ANSWERS, steps)[:4] == ["ok", "ok", "ok", 2]


def test_the_vote_of_an_earlier_boot_is_dropped_between_two_rounds():
    """n6 owns nothing. Of the owners of `x`, n2 accepts and restarts, and then n3 accepts."""
    steps = f"""hold n6 n1 1; hold n6 n3 1; hold n6 n4 1; hold n6 n5 1; set n6 xy L; wait 60
        {RESTART}; hold n6 n2; wait 210; free n6 n3; free n6 n5; wait 2100"""
    assert seen("nodes=6 ring=12345", steps) == ["unknown", "ok"]


def test_a_second_prepare_does_not_accept_a_lock_above_the_ceiling(monkeypatch):
    monkeypatch.setattr(own_replicas, "is_lease", lambda record: record.endswith(b"lock"))
    large = [b"large-%d" % number for number in range(15)]  # they need two answers
    cluster = Cluster(3)
    node = cluster.nodes["n1"]
    cluster.write("n2", dict.fromkeys(large, b"x" * 900), Level.LINEARIZABLE)
    cluster.run(0.5)
    for key in large:
        node.table.remove(key)
        cluster.nodes["n3"].table.remove(key)
    node.coordinator.replicas.ceiling = 1
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    cluster.sent.clear()
    cluster.write("n1", dict.fromkeys(large, b"y") | {b"k": b"lock"}, Level.LINEARIZABLE)
    for _, target, message in list(cluster.sent):
        promise = cluster.nodes[target].registers.serve(message, same_ring=True)
        node.coordinator.on_reply(target, promise)
    cluster.pump(node)
    assert node.coordinator._parts.key_queues.by_key[b"k"].proposal.record.endswith(b"lock")
    assert node.table.get(b"k") is None


def test_a_retired_register_is_no_vote_for_an_ordinary_record():
    compare = "age; compare 123; age; compare 123"
    steps = f"""delete n1 x L; {compare}; purge 123; {compare}; purge 2
        hold n2 n1; hold n2 n3; set n2 x Q 1; park n2 n1; park n2 n3
        hold n1 n3; get n1 x L; wait 60; lose n1 n3; hold n3 n2; get n3 x L; wait 60"""
    assert seen("parts=purging tombstone_ttl_ms=60000", steps) == ["ok", "ok", None, None]


def test_a_write_that_is_adopted_and_continued_in_one_proposal_takes_effect_once():
    """The increment and the last read see the set either after the increment or before it."""
    steps = """suspect n2 n1; incr n2 x L 5; wait 20000; trust n2 n1; hold n1 n2; hold n1 n3
        set n1 x Q 100; get n1 x L; repair n2 n1 x HINT; incr n1 x L 1
        heal; wait 700; get n3 x L"""
    assert seen("", steps)[-2:] in ([6, 100], [101, 101])
