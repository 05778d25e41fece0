"""The states of copies that outlast a boot, and when a loaded copy is held back or superseded."""

from cluster.core.journal.saved_state import SavedCopies
from cluster.core.messages.copies import CopyState, DiskNews
from cluster.core.replicator.recovery.loaded_copies import LoadedCopies
from tests.core.replicator.replication.coordination import view_of

WHOLE = CopyState(10, is_whole=True)


def loaded():
    """The node n1 in boot 20, with whole copies of the partitions 0 and 1 from boot 10."""
    copies = LoadedCopies("n1", 20)
    copies.enter_ring(view_of(3))
    copies.load(SavedCopies(((WHOLE, 0b11),)), doubt_ms=5)
    return copies


def test_a_copy_is_held_back_until_all_owners_were_heard():
    copies = loaded()
    copies.hear("n2", DiskNews())
    copies.hear("n3", DiskNews(is_saving=True))
    assert copies.is_held_back(0)
    assert not copies.is_held_back(0, gone=["n3"])
    copies.hear("n3", DiskNews())
    assert not copies.is_held_back(0)


def test_after_the_wait_a_majority_of_complete_copies_is_enough():
    copies = loaded()
    copies.has_waited = True
    copies.hear("n2", DiskNews(lacking=b"\2"))
    assert not copies.is_held_back(0)
    assert copies.is_held_back(1)


def test_only_an_own_fence_above_the_last_vote_supersedes_a_copy():
    copies = loaded()
    copies.hear("n2", DiskNews([("n1", 9, b"\3"), ("n3", 11, b"\3")]))
    assert copies.superseded == 0
    copies.hear("n2", DiskNews([("n1", 11, b"\2")]))
    assert copies.superseded == 0b10
    assert copies.vote(1, [("n1", 11)]), "its disk still has the superseded state"
    copies.hear("n2", DiskNews([("n1", 11, b"\3")]))
    assert copies.superseded == 0b01
    assert not copies.vote(0, [("n1", 9)])


def test_a_discarded_copy_remembers_its_last_vote():
    copies = loaded()
    copies.discard(0b01)
    assert (copies.state_of(0), copies.state_of(1)) == (CopyState(10), WHOLE)
    assert not copies.lacking & 0b11


def test_a_vote_keeps_the_highest_fences_of_the_other_owners():
    copies = loaded()
    copies.vote(0, [("n3", 15), ("n3", 11), ("n1", 11), ("n9", 11)])
    assert copies.state_of(0) == CopyState(20, is_whole=True, supersedes=(("n3", 15),))
    assert copies.saved().supersedes() == {("n3", 15): 0b01}


def test_the_doubt_is_saved_until_all_loaded_copies_vote():
    copies = loaded()
    copies.vote(0, ())
    assert copies.saved().doubt_ms == 5
    for partition in range(1, 256):
        copies.vote(partition, ())
    assert copies.saved().doubt_ms == 0
