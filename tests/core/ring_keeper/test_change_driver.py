"""Which node ends a ring change, and when; which nodes have heard of it.

`progress` takes the epoch, a node, its boot, and how many partitions it has yet to sync.
"""

from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring_keeper.change_driver import AWAY_S, NOT_REPORTED, ChangeDriver
from cluster.core.ring_keeper.ring_propagation import RingPropagation
from tests.core.ring_keeper.register_model import founded, member

RING = founded("abc")
JOINING = begin(RING, map(member, "abcd"))


def driving(own="a", asked="a", ring=JOINING):
    """Return the driver at node `own`, which reaches all others. `asked` has begun the change."""
    driver = ChangeDriver(own, 1)
    for node in "abcd":
        if node != own:
            driver.up(node, 1)
    driver.enter(ring, asked, 0.0)
    return driver


def all_synced(driver, *nodes, boot=1):
    for node in nodes:
        driver.progress(JOINING.epoch, node, boot, 0, recovering=0, now=0.0)


def test_it_is_finished_once_everybody_has_all():
    driver = driving()
    assert driver.next_ring(0.0) is None
    all_synced(driver, *"abc")
    driver.progress(JOINING.epoch, "d", 1, 7, recovering=0, now=0.0)
    assert driver.next_ring(0.0) is None
    assert driver.unsynced() == {"a": 0, "b": 0, "c": 0, "d": 7}
    all_synced(driver, "d")
    assert driver.next_ring(0.0) == finish(JOINING)


def test_progress_from_an_earlier_boot_or_another_epoch_is_ignored():
    driver = driving()
    all_synced(driver, *"abcd")
    driver.down("d", 1.0)
    driver.up("d", 2)
    assert driver.unsynced()["d"] == NOT_REPORTED
    assert driver.next_ring(1.0) is None
    driver.progress(JOINING.epoch - 1, "d", 2, 0, recovering=0, now=0.0)
    assert driver.next_ring(1.0) is None
    all_synced(driver, "d", boot=2)
    assert driver.next_ring(1.0) == finish(JOINING)
    later = begin(cancel(JOINING), map(member, "abcd"))
    driver.enter(later, "a", 1.0)
    assert set(driver.unsynced().values()) == {NOT_REPORTED}


def test_a_change_is_cancelled_when_a_joining_node_stays_away():
    driver = driving()
    driver.down("b", 0.0)
    driver.down("d", 1.0)
    assert driver.next_ring(AWAY_S) is None, "members are waited for"
    assert driver.next_ring(1.0 + AWAY_S) == cancel(JOINING)
    driver.up("d", 2)
    assert driver.next_ring(1.0 + AWAY_S) is None


def test_it_waits_for_members_that_are_away_as_long_as_anybody_lacks_replicas():
    driver = driving()
    assert driver.waits_for() == ()
    all_synced(driver, *"abc")
    driver.progress(JOINING.epoch, "d", 1, 7, recovering=0, now=0.0)
    driver.down("b", 1.0)
    assert driver.waits_for() == ("b",), "d has to pull from it, though it has all itself"
    driver.down("d", 1.0)
    assert driver.waits_for() == ("b", "d")
    all_synced(driver, "d")
    assert driver.waits_for() == (), "nobody needs them any more"
    driver.up("b", 2)
    assert driver.waits_for() == (), "b has forgotten all, and d is no member yet"
    driver.down("c", 1.0)
    assert driver.waits_for() == ("c",)


def test_the_driver_waits_for_no_removed_node_and_only_during_a_change():
    removing = begin(RING, map(member, "ab"), removed=["c"])
    driver = driving(ring=removing)
    driver.down("c", 1.0)
    assert driver.waits_for() == ()
    driver.down("b", 1.0)
    assert driver.waits_for() == ("b",)
    driver.enter(cancel(removing), "a", 2.0)
    assert driver.waits_for() == ()


def test_the_member_with_the_lowest_id_takes_over():
    driver = driving("b", asked="c")
    all_synced(driver, *"abcd")
    driver.down("c", 0.0)
    driver.down("a", 5.0)
    assert driver.driver(AWAY_S - 0.1) == "c"
    assert driver.next_ring(AWAY_S - 0.1) is None
    assert driver.driver(AWAY_S) == "b"
    assert driver.next_ring(AWAY_S) == finish(JOINING)
    driver.up("a", 1)
    assert driver.driver(AWAY_S) == "a"
    driver.up("c", 2)
    assert driver.driver(AWAY_S) == "c"


def test_the_member_with_the_lowest_id_steps_in_for_a_driver_that_does_not_act():
    lowest, other = driving("a", asked="c"), driving("b", asked="c")
    assert lowest.next_ring(50.0) is None
    for driver in (lowest, other):
        all_synced(driver, *"abcd")
        assert driver.next_ring(60.0) is None
        assert driver.next_ring(60.0 + AWAY_S - 0.1) is None
    assert lowest.next_ring(60.0 + AWAY_S) == finish(JOINING)
    assert other.next_ring(60.0 + AWAY_S) is None
    lowest.down("d", 80.0)
    assert lowest.next_ring(80.0 + 2 * AWAY_S) == cancel(JOINING)


def test_a_stable_ring_needs_no_driver():
    driver = driving(ring=RING)
    assert (driver.driver(99.0), driver.next_ring(99.0), driver.unsynced()) == ("", None, {})


def test_those_are_asked_for_their_ring_who_have_not_told_that_it_is_ours():
    propagation = RingPropagation("a")
    propagation.enter(RING)
    assert propagation.lacking("bcd") == [], "founders know it"
    propagation.enter(JOINING)
    propagation.note_epoch("b", JOINING.epoch)
    propagation.note_epoch("c", RING.epoch)
    assert propagation.lacking("bcd") == ["c", "d"]
    propagation.down("b")
    assert propagation.lacking("bcd") == ["b", "c", "d"]


def test_a_node_that_left_may_stop_once_a_majority_of_members_knows_it():
    propagation = RingPropagation("d")
    assert propagation.may_end, "there is no ring yet"
    propagation.enter(JOINING)
    assert propagation.may_end, "it is in the ring"
    propagation.enter(cancel(JOINING))
    assert not propagation.may_end
    propagation.note_epoch("a", JOINING.epoch)
    propagation.note_epoch("b", JOINING.epoch + 1)
    assert not propagation.may_end
    propagation.note_epoch("c", JOINING.epoch + 1)
    assert propagation.may_end


def test_the_node_that_cancels_a_change_remembers_why():
    driver, other = driving(), driving(own="b")
    driver.down("d", 0.0)
    ending = driver.next_ring(AWAY_S)
    for each in (driver, other):
        each.enter(ending, "a", AWAY_S)
        assert (each.ended.ring, each.ended.is_cancelled) == (JOINING, True)
    assert (driver.ended.reason, other.ended.reason) == ("d could not be reached for 10 s", "")


def test_a_change_that_finishes_despite_a_cancellation_has_no_reason():
    driver = driving()
    driver.cancel(JOINING, "too late")
    driver.enter(finish(JOINING), "b", 1.0)
    assert (driver.ended.is_cancelled, driver.ended.reason) == (False, "")


def test_a_node_that_has_missed_a_later_change_does_not_guess_the_outcome():
    driver = driving()
    driver.enter(finish(begin(cancel(JOINING), map(member, "abcd"))), "b", 1.0)
    assert driver.ended is None
