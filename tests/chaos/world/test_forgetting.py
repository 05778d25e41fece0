"""The span in which a simulated world lets writes be lost is the one that is promised.

`Forgetting(1.0)` models nodes with an fsync interval of 1 s. `Doubt(9.0, 10.0)` says that writes
which were acknowledged between these seconds may be lost.
"""

from chaos.checkers.power_cuts import Doubt
from chaos.world.allowed_loss import Forgetting

MAJORITY = 2

NODES = ("n1", "n2", "n3")


def cut(forgetting, at_s, *nodes, is_clean=False):
    """Cut the power of these nodes, or of all."""
    for node in nodes or NODES:
        forgetting.ended(node, at_s, MAJORITY, is_clean=is_clean)


def doubt(forgetting, *away):
    """Return what the last crash may have cost if these nodes stay away."""
    return forgetting.doubt(forgetting.crashes[-1], away)


def test_a_crash_of_all_costs_one_interval():
    forgetting = Forgetting(1.0)
    cut(forgetting, 10.0)
    assert doubt(forgetting) == doubt(forgetting, "n3") == Doubt(9.0, 10.0)


def test_nothing_is_lost_with_an_interval_of_0_or_after_clean_shutdowns():
    strict, clean = Forgetting(0.0), Forgetting(1.0)
    cut(strict, 10.0)
    cut(clean, 10.0, is_clean=True)
    assert strict.crashes == clean.crashes == []


def test_nothing_is_lost_if_nodes_crash_one_after_the_other_has_recovered():
    forgetting = Forgetting(1.0)
    cut(forgetting, 10.0, "n1")
    forgetting.recovered("n1", 11.0)
    cut(forgetting, 12.5, "n2")
    assert forgetting.crashes == []


def test_one_full_disk_costs_more_only_if_another_owner_stays_away():
    forgetting = Forgetting(1.0)
    forgetting.stall("n1", 4.0)
    cut(forgetting, 10.0)
    assert doubt(forgetting).from_s == 9.0
    assert doubt(forgetting, "n1").from_s == 9.0
    assert doubt(forgetting, "n3") == Doubt(3.0, 10.0, is_late=True)


def test_a_node_that_is_long_away_costs_no_older_write():
    forgetting = Forgetting(1.0)
    cut(forgetting, 10.0, "n3")
    cut(forgetting, 100.0, "n1", "n2")
    assert doubt(forgetting, "n3") == Doubt(99.0, 100.0)


def test_a_late_node_beside_a_lost_disk_costs_nothing_that_the_majority_has_kept():
    forgetting = Forgetting(1.0)
    cut(forgetting, 10.0)
    for node in ("n1", "n2"):
        forgetting.recovered(node, 20.0)
    cut(forgetting, 30.0, "n1")
    forgetting.lost_disk("n1", 30.0, MAJORITY)
    assert doubt(forgetting) == Doubt(30.0, 30.0)


def test_a_crash_is_over_when_less_than_a_majority_still_recovers():
    forgetting = Forgetting(1.0)
    cut(forgetting, 10.0)
    for at_s, node in enumerate(NODES, 20):
        forgetting.recovered(node, at_s)
    assert forgetting.crashes[-1].over_s == 21, "when the second node has recovered"


def test_a_disk_that_has_caught_up_costs_nothing_more():
    forgetting = Forgetting(1.0)
    for node in NODES:
        forgetting.stall(node, 2.0).until_s = 6.0
    cut(forgetting, 10.0)
    assert doubt(forgetting) == Doubt(9.0, 10.0)


def test_one_lost_disk_costs_no_older_write():
    forgetting = Forgetting(1.0)
    cut(forgetting, 10.0)
    forgetting.lost_disk("n3", 10.0, MAJORITY)
    assert doubt(forgetting, "n1").from_s == 9.0
