"""Whether a replica may vote that was pulled from a majority of its owners."""

from cluster.core.messages.replicas import NO_REPLICA, DiskReport, ReplicaState
from cluster.core.replicator.recovery.majority import (
    MayVote,
    MustWait,
    PresentOwner,
    decide,
    doubt_since_ms,
)

WHOLE = ReplicaState(10, is_whole=True)
SUPERSEDES_C = ReplicaState(12, is_whole=True, supersedes=(("c", 11),))


def owner(replica=WHOLE, *, votes=False, doubt_ms=0, boot=10, fence=0):
    """An owner that cannot reach `c`, of which it knows this boot and has saved this fence."""
    return PresentOwner(votes, replica, DiskReport(doubt_ms, absent=[("c", boot, fence)]))


def without_c(a, b):
    return decide({"a": a, "b": b}, ["c"])


def test_a_majority_votes_without_a_fence_after_a_clean_shutdown():
    assert without_c(owner(), owner()) == MayVote()


def test_an_empty_replica_does_not_count():
    assert without_c(owner(), owner(NO_REPLICA)) == MustWait()


def test_an_owner_that_another_one_reaches_is_awaited_only_if_writes_may_be_lost():
    reaches_c = PresentOwner(False, WHOLE, DiskReport())
    assert without_c(owner(), reaches_c) == MayVote()
    assert without_c(owner(doubt_ms=5), reaches_c) == MustWait()
    assert without_c(owner(SUPERSEDES_C, doubt_ms=5, fence=11), reaches_c) == MustWait()


def test_an_owner_that_all_reach_is_awaited_only_if_writes_may_be_lost():
    reaches_c = PresentOwner(False, WHOLE, DiskReport())
    has_crashed = PresentOwner(False, WHOLE, DiskReport(doubt_ms=5))
    assert without_c(reaches_c, reaches_c) == MayVote()
    assert without_c(reaches_c, has_crashed) == MustWait()
    assert without_c(has_crashed, has_crashed) == MustWait()


def test_one_crash_beside_a_partition_waits():
    assert without_c(owner(doubt_ms=5), owner(votes=True)) == MustWait()


def test_each_owner_has_to_save_a_fence_above_the_latest_known_boot():
    a = owner(doubt_ms=5, fence=15)
    assert without_c(a, owner()) == MustWait((("c", 10),))
    assert without_c(a, owner(boot=20, fence=21)) == MustWait((("c", 20),))
    assert without_c(a, owner(fence=11)) == MayVote(is_lossy=True, supersedes=(("c", 11),))


def test_a_superseded_owner_counts_as_absent_only_if_it_was_seen_since():
    a = owner(SUPERSEDES_C, votes=True)
    assert without_c(a, owner(doubt_ms=5)) == MayVote()
    assert without_c(a, owner(doubt_ms=5, boot=12)) == MustWait()


def test_a_discarded_replica_counts_beside_the_replica_that_supersedes_it():
    disk = DiskReport(absent=[("b", 12, 0)])
    c = PresentOwner(False, ReplicaState(10), disk)
    assert decide({"a": PresentOwner(False, SUPERSEDES_C, disk), "c": c}, ["b"]) == MayVote()
    assert decide({"a": PresentOwner(False, WHOLE, disk), "c": c}, ["b"]) == MustWait()


def test_the_doubt_begins_when_a_majority_may_lack_writes():
    assert doubt_since_ms([owner(doubt_ms=5), owner(doubt_ms=7)], 3) == 5
    assert doubt_since_ms([owner(doubt_ms=5), owner(doubt_ms=7), owner(doubt_ms=9)], 3) == 7
    assert doubt_since_ms([owner(doubt_ms=5), owner(NO_REPLICA)], 3) == 0
