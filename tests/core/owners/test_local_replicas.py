"""Which replicas a node keeps from one ring to the next, by the numbers of their tables.

`enter_ring` returns the partitions whose replicas the node has to drop.
"""

import random

import attrs
import pytest

from cluster.core.messages.operations import NonVoting
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas, VotingRule, bits_of
from cluster.core.ring import decisions
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from tests.core.replicator.replication.coordination import view_of

PARTITIONS = 256
VOTING, RECOVERING = PulledFrom(1, recovering=False), PulledFrom(1, recovering=True)
ALL = (1 << PARTITIONS) - 1


def is_current_boot(_node, _boot):
    return True


def members(*numbers):
    return tuple(RingMember(f"n{each}", f"127.0.0.1:{7000 + each}") for each in numbers)


def begun(ring, *numbers, **options):
    """Return the ring that begins a change to the members with these numbers."""
    return RingView.of(decisions.begin(ring, members(*numbers), **options))


def finished(ring):
    return RingView.of(decisions.finish(ring))


def cancelled(ring):
    return RingView.of(decisions.cancel(ring))


def owned(view, node, *, target=False):
    table = view.target_table if target else view.table
    return set() if table is None else {p for p, row in enumerate(table.rows) if node in row}


def in_ring(node, view, *, warm=True):
    """Return the replicas of a node at the bootstrap, all of which vote."""
    replicas = VotingReplicas(node, PARTITIONS)
    replicas.enter_ring(view, 1, {each.id: 1 for each in view.members})
    if warm:
        pull(replicas, view)
    return replicas


def pull(replicas, view, partitions=range(PARTITIONS), **options):
    """Let the node pull these partitions from every owner at this epoch."""
    for each in partitions:
        heard = {node: PulledFrom(1, recovering=False) for node in view.table.rows[each]}
        replicas.try_complete(each, heard, is_current_boot, **options)


def test_replicas_of_a_joining_node_do_not_vote_until_they_are_pulled():
    founded = view_of(3)
    replicas = in_ring("n4", founded)
    changing = begun(founded, 1, 2, 3, 4)
    assert replicas.enter_ring(changing, 1, {}) == []
    own = owned(changing, "n4", target=True)
    assert set(bits_of(replicas.unsynced)) == set(bits_of(replicas.refusing_bits)) == own
    assert replicas.incomplete == replicas.non_voting_bits == replicas.unsynced
    assert (replicas.recovering_bits, replicas.owned) == (0, 0)
    pull(replicas, changing)
    assert replicas.unsynced == 0
    replicas.enter_ring(finished(changing), 1, {})
    assert (replicas.recovering_bits, replicas.owned, replicas.non_voting_bits) == (0, len(own), 0)


def test_partitions_still_unsynced_when_a_change_finishes_are_recovered():
    founded = view_of(3)
    replicas = in_ring("n4", founded)
    changing = begun(founded, 1, 2, 3, 4)
    replicas.enter_ring(changing, 1, {})
    own = sorted(owned(changing, "n4", target=True))
    pull(replicas, changing, own[10:])
    replicas.enter_ring(finished(changing), 1, {})
    assert list(bits_of(replicas.recovering_bits)) == own[:10]


def test_nodes_drop_the_partitions_they_no_longer_own_after_a_change():
    founded = view_of(5)
    changing = begun(founded, 1, 2, 3, 4)
    stable = finished(changing)
    for node in ("n1", "n5"):
        replicas = in_ring(node, founded)
        assert replicas.enter_ring(changing, 1, {}) == []
        pull(replicas, changing)
        gone = owned(founded, node) - owned(stable, node)
        assert set(replicas.enter_ring(stable, 1, {})) == gone
        assert replicas.recovering_bits == 0


def test_a_replica_that_was_made_for_a_cancelled_target_is_no_replica_for_the_next_one():
    founded = view_of(3)
    replicas = in_ring("n4", founded)
    first = begun(founded, 1, 2, 3, 4)
    replicas.enter_ring(first, 1, {})
    pull(replicas, first)
    again = begun(cancelled(first), 1, 2, 3, 4)
    own = owned(again, "n4", target=True)
    assert set(replicas.enter_ring(again, 1, {})) == own
    assert set(bits_of(replicas.unsynced)) == own


def test_a_cancel_and_another_begin_leave_the_table_in_force_as_it_is():
    founded = view_of(3)
    replicas = in_ring("n1", founded)
    for view in (first := begun(founded, 1, 2, 3, 4), cancelled(first)):
        assert replicas.enter_ring(view, 1, {}) == []
        assert replicas.recovering_bits == 0


def test_a_node_that_missed_a_whole_change_drops_and_recovers_all_replicas():
    founded = view_of(3)
    replicas = in_ring("n1", founded)
    later = finished(begun(founded, 1, 2, 3, 4))
    assert replicas.enter_ring(later, 1, {}) == list(range(PARTITIONS))
    own = owned(later, "n1")
    assert set(bits_of(replicas.recovering_bits)) == own


def test_the_same_ring_once_more_changes_nothing():
    founded = view_of(3)
    replicas = in_ring("n4", founded)
    changing = begun(founded, 1, 2, 3, 4)
    replicas.enter_ring(changing, 1, {})
    first, *rest = sorted(owned(changing, "n4", target=True))
    pull(replicas, changing, [first])
    moved = attrs.evolve(changing.members[0], address="127.0.0.1:9")
    assert (
        replicas.enter_ring(attrs.evolve(changing, members=(moved, *changing.members[1:])), 1, {})
        == []
    )
    assert list(bits_of(replicas.unsynced)) == rest


@pytest.mark.parametrize(
    ("heard", "how"),
    [
        ({"n1": VOTING, "n2": VOTING, "n3": VOTING}, VotingRule.QUORUM),
        ({"n1": VOTING, "n2": VOTING}, None),
        ({"n1": VOTING, "n2": VOTING, "n3": RECOVERING}, None),
        ({"n1": VOTING, "n2": VOTING, "n4": VOTING}, None),
    ],
)
def test_a_replica_for_the_target_takes_every_owner_and_each_of_them_warm(heard, how):
    founded = view_of(3)
    replicas = in_ring("n4", founded)
    changing = begun(founded, 1, 2, 3, 4)
    replicas.enter_ring(changing, 1, {})
    partition = min(owned(changing, "n4", target=True))
    assert replicas.try_complete(partition, heard, is_current_boot) is how
    assert replicas.unsynced >> partition & 1 == (how is None)


def test_an_owner_in_both_tables_syncs_with_the_others_where_owners_change():
    founded = view_of(3)
    replicas = in_ring("n1", founded)
    changing = begun(founded, 1, 2, 3, 4)
    replicas.enter_ring(changing, 1, {})
    moving = {p for p in owned(changing, "n1", target=True) if changing.moves(p)}
    assert set(bits_of(replicas.unsynced)) == moving
    assert (replicas.recovering_bits, replicas.incomplete, replicas.refusing_bits) == (0, 0, 0)
    partition = min(moving)
    assert replicas.try_complete(partition, {"n2": VOTING}, is_current_boot) is None
    assert (
        replicas.try_complete(partition, {"n2": VOTING, "n3": VOTING}, is_current_boot)
        is VotingRule.QUORUM
    )


@pytest.mark.parametrize(
    ("removed", "loss", "heard", "how"),
    [
        (["n3"], False, ["n1", "n2"], VotingRule.QUORUM),
        (["n3"], False, ["n1"], None),
        (["n2", "n3"], False, ["n1"], None),
        (["n2", "n3"], True, ["n1"], VotingRule.LOSS),
        (["n1", "n2", "n3"], True, [], VotingRule.LOSS),
    ],
)
def test_recovery_skips_removed_members_and_too_few_sources_are_a_loss(removed, loss, heard, how):
    founded = view_of(3)
    replicas = in_ring("n4", founded)
    rest = [each for each in (1, 2, 3) if f"n{each}" not in removed]
    changing = begun(founded, *rest, 4, 5, removed=removed, loss=loss)
    replicas.enter_ring(changing, 1, {})
    partition = min(owned(changing, "n4", target=True))
    assert replicas.try_complete(partition, dict.fromkeys(heard, VOTING), is_current_boot) is how
    assert replicas.lost == (how is VotingRule.LOSS)
    assert bool(replicas.refusing_bits) == (len(removed) < 3), "it waits only if an owner is left"


def test_a_new_owner_takes_writes_once_an_owner_of_the_partition_was_heard():
    founded = view_of(5, 2)
    replicas = in_ring("n6", founded)
    changing = begun(founded, 1, 2, 3, 4, 5, 6)
    replicas.enter_ring(changing, 1, {})
    own = owned(changing, "n6", target=True)
    assert not replicas.accept_writes("n7")
    assert replicas.accept_writes("n1")
    assert set(bits_of(replicas.refusing_bits)) == {
        p for p in own if "n1" not in changing.table.rows[p]
    }
    for node in ("n2", "n3", "n4", "n5"):
        replicas.accept_writes(node)
    assert replicas.refusing_bits == 0


def test_replicas_do_not_vote_until_the_node_has_confirmed_the_ring():
    changing = begun(view_of(3), 1, 2, 3, 4)
    replicas = VotingReplicas("n1", PARTITIONS)
    replicas.enter_ring(changing, 1, {}, confirmed=False)
    pull(replicas, changing)
    assert (replicas.recovering_bits, replicas.non_voting_in([b"k"]), replicas.answers([b"k"])) == (
        ALL,
        NonVoting.CURRENT | NonVoting.TARGET,
        False,
    )
    replicas.enter_ring(changing, 1, {})
    key = next(
        key
        for key in (b"%d" % each for each in range(1000))
        if changing.partition_of(key) in owned(changing, "n1", target=True)
    )
    assert (replicas.non_voting_in([key]), replicas.answers([key])) == (NonVoting.CURRENT, True)
    pull(replicas, changing)
    assert (replicas.recovering_bits, replicas.non_voting_in([key])) == (0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_a_replica_counts_only_for_the_table_that_it_was_made_for(seed):
    """Rings follow each other; the node adopts some of them, and pulls some of the replicas."""
    rng = random.Random(seed)
    ring = view_of(rng.randint(1, 5))
    replicas, known = in_ring("n1", ring), ring
    whole = {(1, each) for each in owned(ring, "n1")}
    """Table and partition of replicas that this node has pulled, or had from the start."""
    for _ in range(40):
        if ring.is_changing:
            ring = rng.choice((finished, cancelled))(ring)
        else:
            ring = begun(ring, *rng.sample(range(1, 7), rng.randint(1, 5)))
        if rng.random() < 0.4:
            continue
        before, known = known, ring
        dropped = replicas.enter_ring(ring, 1, {})
        assert not set(dropped) - owned(before, "n1") - owned(before, "n1", target=True)
        for partition in owned(known, "n1"):
            is_whole = (known.table_number, partition) in whole
            assert replicas.recovering_bits >> partition & 1 == (not is_whole)
        target = owned(known, "n1", target=True)
        pulled = [
            each
            for each in bits_of(replicas.recovering_bits | replicas.unsynced)
            if rng.random() < 0.7
        ]
        pull(replicas, known, pulled)
        whole |= {(known.table_number, each) for each in owned(known, "n1") & {*pulled}}
        whole |= {(known.epoch, each) for each in target & {*pulled}}
        whole |= {
            (known.epoch, each)
            for each in target
            if not known.moves(each) and (known.table_number, each) in whole
        }
