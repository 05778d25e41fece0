"""The latest boots and fences of other nodes, and their saved form."""

from cluster.core.owners.known_boots import KnownBoots, saved_rows
from cluster.core.owners.peer_journals import NO_POSITION
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.types import fence_above


def test_the_latest_boot_and_fence_survive_a_restart():
    boots, restored = KnownBoots(), KnownBoots()
    for boot in (20, fence_above(20), 10):
        boots.note("n1", boot)
    restored.restore(boots.as_rows())
    assert (restored.latest("n1"), restored.fences) == (20, {"n1": fence_above(20)})
    assert restored.journals.floor_of("n1") == NO_POSITION


def test_the_number_of_nodes_is_limited():
    boots = KnownBoots()
    for number in range(MEMBERS_MAX + 1):
        boots.note(f"n{number}", 5)
        boots.note_proven(f"n{number}", 5, began_empty=True)
    assert [*map(len, (boots.as_rows(), *boots.journals.as_rows()))] == [MEMBERS_MAX] * 3 + [0, 0]
    assert (boots.latest("n0"), boots.latest("n1")) == (0, 5)


def test_the_last_comparison_that_an_earlier_release_has_saved_is_kept():
    boots = KnownBoots()
    boots.restore([("n1", 10, 50_000, 20, 90_000, 30, -1)])
    assert boots.journals.as_rows()[:3] == ((("n1", 20, 0),), (), (("n1", 20, 90_000),))
    assert boots.latest("n1") == 30


def test_only_comparisons_that_were_added_during_a_rollback_count_as_purges():
    boots, restored = KnownBoots(), KnownBoots()
    boots.journals.merge([("n3", 7, 60)], [("n3", 7, 42)], compared=[("n3", 7, 90_000)])
    rows = saved_rows(boots.as_rows(), boots.journals.as_rows())
    restored.restore(rows)
    assert restored.journals.as_rows() == boots.journals.as_rows()
    restored.restore([("n3", 7, 0), ("n3", 7, 90_000)])  # as releases up to 0.9.0 repeat them
    assert restored.journals.as_rows() == boots.journals.as_rows()
    restored.restore([("n3", 7, 95_000)])
    assert restored.journals.as_rows()[1:3] == ((("n3", 7, 42),), (("n3", 7, 95_000),))
