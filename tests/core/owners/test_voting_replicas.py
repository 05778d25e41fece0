"""When a recovering replica may vote: after enough pulls, after a bootstrap, or after a loss.

`try_complete` returns the rule by which a replica gets its vote, or None if nothing changes.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.owners.voting_replicas import (
    PulledFrom,
    VotingReplicas,
    VotingRule,
    bits_of,
    is_enough,
    sources_needed,
)
from cluster.core.values import quorum
from tests.core.replicator.replication.coordination import view_of
from tests.core.ring_automation.test_absence import returned, voided

VOTING = PulledFrom(1, recovering=False)
RECOVERING = PulledFrom(1, recovering=True)


def is_current_boot(_node, _boot):
    return True


def voting(nodes=3, founding=(), boot=1, replication_factor=3):
    own_replicas = VotingReplicas("n1", 256)
    own_replicas.enter_ring(view_of(nodes, replication_factor), boot, dict(founding))
    return own_replicas


@given(owners=st.integers(1, 16))
def test_the_sources_and_a_write_quorum_without_this_node_always_overlap(owners):
    needed = sources_needed(owners)
    assert needed + (quorum(owners) - 1) > owners - 1
    assert 2 * needed > owners - 1, "and so do the sources of two nodes that restart in turn"


@pytest.mark.parametrize(
    ("others", "heard", "enough"),
    [
        (2, [VOTING, VOTING], True),
        (2, [VOTING], False),
        (2, [VOTING, RECOVERING], True),
        (2, [RECOVERING], False),
        (1, [VOTING], True),
        (1, [RECOVERING], True),
        (4, [VOTING, VOTING, VOTING], True),
        (4, [VOTING, VOTING, RECOVERING], False),
        (4, [VOTING, VOTING, RECOVERING, RECOVERING], True),
        (0, [], True),
    ],
)
def test_is_enough_decides_whether_the_sources_heard_suffice(others, heard, enough):
    assert is_enough(others, heard) is enough


@given(st.lists(st.sampled_from([VOTING, RECOVERING]), max_size=3))
def test_more_sources_never_make_it_wait_longer(heard):
    if is_enough(4, heard):
        assert all(is_enough(4, [*heard, more]) for more in (VOTING, RECOVERING))


@given(st.sets(st.integers(0, 300)))
def test_bits_are_told_in_ascending_order(numbers):
    assert list(bits_of(sum(1 << each for each in numbers))) == sorted(numbers)


def test_before_a_ring_is_known_nothing_votes():
    own_replicas = VotingReplicas("n1", 256)
    assert own_replicas.recovering_count == 256
    assert own_replicas.any_of(own_replicas.recovering_bits, [b"key"])


def test_every_own_partition_begins_recovering_and_others_are_none_of_its_business():
    own_replicas = voting(5)
    rows = view_of(5).table.rows
    own = [p for p in range(256) if "n1" in rows[p]]
    assert list(bits_of(own_replicas.recovering_bits)) == own
    assert own_replicas.recovering_count == own_replicas.owned == len(own) < 256
    assert [p for p in range(256) if own_replicas.is_own(p)] == own


def test_the_same_ring_again_makes_nothing_recovering_again():
    own_replicas = voting()
    assert (
        own_replicas.try_complete(7, {"n2": VOTING, "n3": VOTING}, is_current_boot)
        is VotingRule.QUORUM
    )
    assert own_replicas.enter_ring(view_of(3), 1, {}) == []
    assert not own_replicas.is_non_voting(7)
    assert own_replicas.recovering_count == 255


def test_a_source_that_has_restarted_counts_no_more():
    own_replicas = voting()
    heard = {"n2": VOTING, "n3": VOTING}
    assert own_replicas.try_complete(7, heard, lambda node, _: node != "n3") is None
    assert own_replicas.is_non_voting(7)
    assert own_replicas.try_complete(7, heard, is_current_boot) is VotingRule.QUORUM
    assert own_replicas.try_complete(7, heard, is_current_boot) is None, "it votes already"


def test_a_non_owner_is_no_source_for_a_partition():
    own_replicas = voting(5)
    partition = next(bits_of(own_replicas.recovering_bits))
    others = set(view_of(5).table.rows[partition])
    strangers = {f"n{each}": VOTING for each in range(2, 6) if f"n{each}" not in others}
    assert len(strangers) == 2
    assert own_replicas.try_complete(partition, strangers, is_current_boot) is None


@pytest.mark.parametrize(
    ("founding", "heard", "how"),
    [
        ({}, {"n2": VOTING, "n3": RECOVERING}, VotingRule.LOSS),
        ({}, {"n2": RECOVERING, "n3": RECOVERING}, VotingRule.LOSS),
        ({"n1": 1, "n2": 1, "n3": 1}, {"n2": RECOVERING, "n3": RECOVERING}, VotingRule.EVERYONE),
        ({"n1": 1, "n2": 1, "n3": 1}, {"n2": VOTING, "n3": RECOVERING}, VotingRule.EVERYONE),
        ({"n1": 1, "n2": 1, "n3": 9}, {"n2": VOTING, "n3": RECOVERING}, VotingRule.EVERYONE),
        ({"n1": 9, "n2": 1, "n3": 1}, {"n2": VOTING, "n3": RECOVERING}, VotingRule.EVERYONE),
        ({"n1": 9, "n2": 1, "n3": 9}, {"n2": VOTING, "n3": RECOVERING}, VotingRule.LOSS),
        ({"n1": 1, "n2": 9, "n3": 9}, {"n2": RECOVERING, "n3": RECOVERING}, VotingRule.LOSS),
        ({"n1": 9, "n2": 9, "n3": 9}, {"n2": VOTING, "n3": VOTING}, VotingRule.QUORUM),
    ],
)
def test_a_loss_is_possible_if_a_majority_is_recovering_in_boots_after_the_founding(
    founding, heard, how
):
    """All nodes run in boot 1, so one that has founded the ring in boot 9 has restarted."""
    own_replicas = voting(founding=founding)
    assert own_replicas.try_complete(1, heard, is_current_boot) is how
    assert own_replicas.lost == (how is VotingRule.LOSS)


def test_a_founder_alone_has_nothing_to_lose_and_one_that_comes_back_has():
    assert voting(1, {"n1": 1}).try_complete(1, {}, is_current_boot) is VotingRule.EVERYONE
    assert voting(1, {"n1": 1}, boot=2).try_complete(1, {}, is_current_boot) is VotingRule.LOSS


def after_return(void, *, was_confirmed=True):
    own_replicas = VotingReplicas("n1", 256)
    own_replicas.enter_ring(void, 1, {}, confirmed=was_confirmed)
    own_replicas.enter_ring(returned(void, "n1"), 1, {})
    return own_replicas


@pytest.mark.parametrize(
    ("was_confirmed", "heard", "rule"),
    [
        (True, {"n2": VOTING}, VotingRule.QUORUM),
        (True, {"n2": RECOVERING}, None),
        (True, {"n2": RECOVERING, "n3": PulledFrom(1, True, True)}, VotingRule.EVERYONE),
        (True, {"n2": RECOVERING, "n3": RECOVERING}, VotingRule.LOSS),
        (False, {"n2": VOTING}, None),
    ],
)
def test_a_member_that_returns_has_forgotten_nothing_unless_an_earlier_boot_may_have_voted(
    was_confirmed, heard, rule
):
    replicas = after_return(voided(view_of(3), "n1"), was_confirmed=was_confirmed)
    assert replicas.try_complete(0, heard, is_current_boot) is rule


def test_a_member_that_returns_takes_no_write_until_an_owner_that_could_purge_has_the_ring():
    replicas = after_return(returned(voided(view_of(5, 5), "n1", "n2"), "n2"))
    assert not replicas.accept_writes("n2")
    assert replicas.refusing_bits == replicas.recovering_bits != 0
    assert replicas.accept_writes("n3")
    assert not replicas.refusing_bits
