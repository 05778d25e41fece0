"""Which node ends a ring change, and when; which nodes have heard of it."""

from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring_keeper.change_driver import AWAY_S, NOT_REPORTED, ChangeDriver
from cluster.core.ring_keeper.ring_propagation import RingPropagation
from tests.core.ring_keeper.register_model import founded, member

RING = founded("abc")
JOINING = begin(RING, map(member, "abcd"))


def driving(own="a", asked="a", ring=JOINING):
    made = ChangeDriver(own, 1)
    for node in "abcd":
        if node != own:
            made.up(node, 1)
    made.enter(ring, asked, 0.0)
    return made


def all_synced(made, *nodes, boot=1):
    for node in nodes:
        made.progress(JOINING.epoch, node, boot, 0)


def test_it_is_finished_once_everybody_has_all():
    made = driving()
    assert made.next_ring(0.0) is None
    all_synced(made, *"abc")
    made.progress(JOINING.epoch, "d", 1, 7)
    assert made.next_ring(0.0) is None
    assert made.unsynced() == {"a": 0, "b": 0, "c": 0, "d": 7}
    all_synced(made, "d")
    assert made.next_ring(0.0) == finish(JOINING)


def test_progress_from_an_earlier_boot_or_another_epoch_is_ignored():
    made = driving()
    all_synced(made, *"abcd")
    made.down("d", 1.0)
    made.up("d", 2)
    assert made.unsynced()["d"] == NOT_REPORTED
    assert made.next_ring(1.0) is None
    made.progress(JOINING.epoch - 1, "d", 2, 0)
    assert made.next_ring(1.0) is None
    all_synced(made, "d", boot=2)
    assert made.next_ring(1.0) == finish(JOINING)
    later = begin(cancel(JOINING), map(member, "abcd"))
    made.enter(later, "a", 1.0)
    assert set(made.unsynced().values()) == {NOT_REPORTED}


def test_a_change_is_cancelled_when_a_joining_node_stays_away():
    made = driving()
    made.down("b", 0.0)
    made.down("d", 1.0)
    assert made.next_ring(AWAY_S) is None, "members are waited for"
    assert made.next_ring(1.0 + AWAY_S) == cancel(JOINING)
    made.up("d", 2)
    assert made.next_ring(1.0 + AWAY_S) is None


def test_it_waits_for_members_that_are_away_as_long_as_anybody_lacks_replicas():
    made = driving()
    assert made.waits_for() == ()
    all_synced(made, *"abc")
    made.progress(JOINING.epoch, "d", 1, 7)
    made.down("b", 1.0)
    assert made.waits_for() == ("b",), "d has to pull from it, though it has all itself"
    made.down("d", 1.0)
    assert made.waits_for() == ("b", "d")
    all_synced(made, "d")
    assert made.waits_for() == (), "nobody needs them any more"
    made.up("b", 2)
    assert made.waits_for() == (), "b has forgotten all, and d is no member yet"
    made.down("c", 1.0)
    assert made.waits_for() == ("c",)


def test_the_driver_waits_for_no_removed_node_and_only_during_a_change():
    removing = begin(RING, map(member, "ab"), removed=["c"])
    made = driving(ring=removing)
    made.down("c", 1.0)
    assert made.waits_for() == ()
    made.down("b", 1.0)
    assert made.waits_for() == ("b",)
    made.enter(cancel(removing), "a", 2.0)
    assert made.waits_for() == ()


def test_the_member_with_the_lowest_id_takes_over():
    made = driving("b", asked="c")
    all_synced(made, *"abcd")
    made.down("c", 0.0)
    made.down("a", 5.0)
    assert made.driver(AWAY_S - 0.1) == "c"
    assert made.next_ring(AWAY_S - 0.1) is None
    assert made.driver(AWAY_S) == "b"
    assert made.next_ring(AWAY_S) == finish(JOINING)
    made.up("a", 1)
    assert made.driver(AWAY_S) == "a"
    made.up("c", 2)
    assert made.driver(AWAY_S) == "c"


def test_the_member_with_the_lowest_id_steps_in_for_a_driver_that_does_not_act():
    lowest, other = driving("a", asked="c"), driving("b", asked="c")
    assert lowest.next_ring(50.0) is None
    for made in (lowest, other):
        all_synced(made, *"abcd")
        assert made.next_ring(60.0) is None
        assert made.next_ring(60.0 + AWAY_S - 0.1) is None
    assert lowest.next_ring(60.0 + AWAY_S) == finish(JOINING)
    assert other.next_ring(60.0 + AWAY_S) is None
    lowest.down("d", 80.0)
    assert lowest.next_ring(80.0 + 2 * AWAY_S) == cancel(JOINING)


def test_a_stable_ring_needs_no_driver():
    made = driving(ring=RING)
    assert (made.driver(99.0), made.next_ring(99.0), made.unsynced()) == ("", None, {})


def test_those_are_asked_for_their_ring_who_have_not_told_that_it_is_ours():
    made = RingPropagation("a")
    made.enter(RING)
    assert made.lacking("bcd") == [], "founders know it"
    made.enter(JOINING)
    made.note_epoch("b", JOINING.epoch)
    made.note_epoch("c", RING.epoch)
    assert made.lacking("bcd") == ["c", "d"]
    made.down("b")
    assert made.lacking("bcd") == ["b", "c", "d"]


def test_a_node_that_left_may_stop_once_a_majority_of_members_knows_it():
    made = RingPropagation("d")
    assert made.may_end, "there is no ring yet"
    made.enter(JOINING)
    assert made.may_end, "it is in the ring"
    made.enter(cancel(JOINING))
    assert not made.may_end
    made.note_epoch("a", JOINING.epoch)
    made.note_epoch("b", JOINING.epoch + 1)
    assert not made.may_end
    made.note_epoch("c", JOINING.epoch + 1)
    assert made.may_end
