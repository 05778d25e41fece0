"""The states of replicas that outlast a boot, and when a loaded one is held back or superseded.

Sets of partitions are bitmaps, as numbers or bytes: 1 is partition 0, 2 is partition 1, 3 is both.
A fence is a boot id that voids the earlier boots of a node; `supersedes` has node, fence and
bitmap.
"""

from cluster.core.journal.saved_state import SavedReplicas
from cluster.core.messages.replicas import DiskNews, ReplicaState
from cluster.core.replicator.recovery.loaded_replicas import LoadedReplicas
from tests.core.replicator.replication.coordination import view_of

WHOLE = ReplicaState(10, is_whole=True)


def loaded():
    """The node n1 in boot 20, with whole replicas of the partitions 0 and 1 from boot 10."""
    replicas = LoadedReplicas("n1", 20)
    replicas.enter_ring(view_of(3))
    replicas.load(SavedReplicas(((WHOLE, 0b11),)), doubt_ms=5)
    return replicas


def test_a_replica_is_held_back_until_all_owners_were_heard():
    replicas = loaded()
    replicas.hear("n2", DiskNews())
    replicas.hear("n3", DiskNews(is_saving=True))
    assert replicas.is_held_back(0)
    assert not replicas.is_held_back(0, gone=["n3"])
    replicas.hear("n3", DiskNews())
    assert not replicas.is_held_back(0)


def test_after_the_wait_a_majority_of_complete_replicas_is_enough():
    replicas = loaded()
    replicas.has_waited = True
    replicas.hear("n2", DiskNews(lacking=b"\2"))
    assert not replicas.is_held_back(0)
    assert replicas.is_held_back(1)


def test_only_an_own_fence_above_the_last_vote_supersedes_a_replica():
    replicas = loaded()
    replicas.hear("n2", DiskNews(supersedes=[("n1", 9, b"\3"), ("n3", 11, b"\3")]))
    assert replicas.superseded == 0
    replicas.hear("n2", DiskNews(supersedes=[("n1", 11, b"\2")]))
    assert replicas.superseded == 0b10
    assert replicas.vote(1, [("n1", 11)]), "its disk still has the superseded state"
    replicas.hear("n2", DiskNews(supersedes=[("n1", 11, b"\3")]))
    assert replicas.superseded == 0b01
    assert not replicas.vote(0, [("n1", 9)])


def test_a_discarded_replica_remembers_its_last_vote():
    replicas = loaded()
    replicas.discard(0b01)
    assert (replicas.state_of(0), replicas.state_of(1)) == (ReplicaState(10), WHOLE)
    assert not replicas.lacking & 0b11


def test_a_vote_keeps_the_highest_fences_of_the_other_owners():
    replicas = loaded()
    replicas.vote(0, [("n3", 15), ("n3", 11), ("n1", 11), ("n9", 11)])
    assert replicas.state_of(0) == ReplicaState(20, is_whole=True, supersedes=(("n3", 15),))
    assert replicas.saved().supersedes() == {("n3", 15): 0b01}


def test_the_doubt_is_saved_until_all_loaded_replicas_vote():
    replicas = loaded()
    replicas.vote(0, ())
    assert replicas.saved().doubt_ms == 5
    for partition in range(1, 256):
        replicas.vote(partition, ())
    assert replicas.saved().doubt_ms == 0
