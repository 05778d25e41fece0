"""The wanted partitions: which answers count, and when a partition is reported."""

from cluster.core.owners.voting_replicas import PulledFrom
from cluster.core.rebalancer.wanted import REPORT_AGAIN_S, Pulled, WantedPartitions
from tests.core.replicator.replication.coordination import view_of

URGENT = 0
MOVE = 1
VOTING = PulledFrom(1, recovering=False)


def wanted_by_n1():
    wanted = WantedPartitions("n1")
    wanted.start_over(view_of(3))
    wanted.replace(view_of(3), [URGENT], [MOVE])
    return wanted


def test_an_answer_of_an_earlier_boot_does_not_complete_a_partition():
    wanted = wanted_by_n1()
    assert wanted.note_answer(URGENT, "n2", VOTING, set()) is None
    assert wanted.void_answers("n2", 1) == []
    assert wanted.void_answers("n2", 2) == [URGENT]
    assert wanted.note_answer(URGENT, "n3", VOTING, set()) is None
    again = PulledFrom(2, recovering=False)
    assert wanted.note_answer(URGENT, "n2", again, set()).heard == {"n2": again, "n3": VOTING}


def test_only_an_urgent_partition_is_reported_without_an_absent_owner():
    wanted = wanted_by_n1()
    assert wanted.note_answer(MOVE, "n2", VOTING, {"n3"}) is None
    assert wanted.note_answer(URGENT, "n2", VOTING, {"n3"}) == Pulled(URGENT, {"n2": VOTING})


def test_a_partition_that_was_put_off_is_reported_once_if_it_is_still_wanted():
    wanted = wanted_by_n1()
    wanted.put_off([URGENT, MOVE], 0.0)
    wanted.remove(MOVE)
    assert wanted.to_report_again(REPORT_AGAIN_S / 2) == []
    assert wanted.to_report_again(wanted.report_at) == [Pulled(URGENT, {})]
    assert wanted.report_at is None
