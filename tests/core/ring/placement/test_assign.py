"""The partition table is balanced, changes little, uses all zones and depends only on the
members.

By default a table has 1024 partitions with 3 replicas each.
"""

import random
from collections import Counter
from math import ceil, floor

import pytest
import xxhash
from hypothesis import example, given, settings
from hypothesis import strategies as st

from cluster.core.ring.placement.assign import Member, moves, place, placing
from cluster.core.ring.placement.fair_shares import fair_shares, zone_limit
from cluster.core.ring.placement.limits import EPSILON, PLACEMENT_VERSION

ID_SETS = 6  # balance and moves depend on the hashes of ids: use several sets


def ids(seed, count):
    rng = random.Random(seed)
    return [Member(f"node-{n}") for n in rng.sample(range(10**6), count)]


def spread(counts, expected):
    """Return the highest and the lowest load, each as a multiple of the expected one."""
    return max(counts.values()) / expected, min(counts.values()) / expected


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5, 10, 32])
@pytest.mark.parametrize("seed", range(ID_SETS))
def test_replicas_and_primaries_are_balanced(count, seed):
    table = place(ids(seed, count))
    fullest, emptiest = spread(table.replicas(), 1024 * 3 / count)
    assert fullest <= 1.06
    assert emptiest >= 0.94
    fullest, emptiest = spread(table.primaries(), 1024 / count)
    assert fullest <= 1.06
    assert emptiest >= 0.94


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(ID_SETS))
def test_a_fourth_member_moves_only_what_it_gets(seed):
    """A join must move the replicas that the new member gets, and it moves no others."""
    members = ids(seed, 4)
    moved = moves(place(members[:3]), place(members))
    assert {move.to for move in moved} == {members[3].id}
    assert len(moved) == place(members).replicas()[members[3].id]
    assert len(moved) <= 1.06 * 1024 * 3 / 4


def join_factor(before, after):
    """Return the moves of a join as a multiple of the replicas that the new members get."""
    table = place(after)
    news = {member.id for member in after} - {member.id for member in before}
    return len(moves(place(before), table)) / sum(table.replicas()[new] for new in news)


def leave_factor(before, after):
    """Return the moves of a leave as a multiple of the replicas that the leavers held."""
    table = place(before)
    gone = {member.id for member in before} - {member.id for member in after}
    return len(moves(table, place(after))) / sum(table.replicas()[old] for old in gone)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("small", "mean_max", "each_max"),
    [(3, 1.0, 1.0), (4, 1.005, 1.02), (9, 1.02, 1.05), (31, 1.2, 1.34)],
)
def test_joins_and_leaves_move_little_more_than_the_minimum(small, mean_max, each_max):
    for factor_of, grows in ((join_factor, True), (leave_factor, False)):
        factors = []
        for seed in range(ID_SETS):
            members = ids(seed, small + 1)
            few, many = members[:small], members
            factors.append(factor_of(few, many) if grows else factor_of(many, few))
        assert sum(factors) / len(factors) <= mean_max
        assert max(factors) <= each_max


def test_a_leaver_of_four_makes_only_the_missing_replicas_move():
    members = ids(1, 4)
    before, after = place(members), place(members[:3])
    moved = moves(before, after)
    assert len(moved) == before.replicas()[members[3].id]
    for move in moved:
        assert members[3].id in before.rows[move.partition]
        assert move.to in after.rows[move.partition]
    assert moves(before, before) == []


@pytest.mark.slow
def test_the_order_of_members_does_not_matter():
    members = [Member(f"n{n}", weight=1.0 + n % 3, zone=f"z{n % 4}") for n in range(9)]
    table = place(members)
    for seed in range(3):
        shuffled = random.Random(seed).sample(members, len(members))
        assert place(iter(shuffled)) == table


def fingerprint(table):
    return xxhash.xxh3_64_hexdigest("\n".join(",".join(row) for row in table.rows).encode())


@pytest.mark.slow
def test_no_release_moves_partitions_unnoticed():
    """These figures change with the algorithm: then raise `PLACEMENT_VERSION`."""
    assert PLACEMENT_VERSION == 1
    equal = place([Member(f"n{n}") for n in range(5)])
    assert equal.rows[:3] == (("n4", "n2", "n0"), ("n3", "n4", "n2"), ("n4", "n2", "n1"))
    assert fingerprint(equal) == "61deff16ce4e235b"
    weights, zones = (1.0, 2.5, 0.3), ("z0", "z1", "z2", "z3")
    mixed = place([Member(f"n{n}", weights[n % 3], zones[n % 4]) for n in range(11)], 256)
    assert fingerprint(mixed) == "52883ec9987aaa11"
    assert fingerprint(place([Member(f"n{n}") for n in range(100)])) == "2a2079b703b96e79"
    many = [Member(f"n{n}", weights[n % 3], zones[n % 4]) for n in range(60)]
    assert fingerprint(place(many, 512)) == "f5902f5be931b87d"
    uneven = [Member(f"n{n}", 100.0 if n % 5 else 0.01, "ab"[n % 3 == 0]) for n in range(40)]
    assert fingerprint(place(uneven, 256, 5)) == "fdb5b93f25f68611"


@pytest.mark.slow
def test_a_large_table_is_made_in_short_steps():
    """Each step handles one member, or some of the partitions."""
    members = [Member(f"large-{n}") for n in range(100)]
    steps = list(placing(members))
    assert len(steps) > len(members)
    assert list(placing(members)) == [], "the table is cached now"
    assert place(members) is place(reversed(members))


def test_groups_share_the_set_of_owners():
    table = place(ids(2, 5))
    assert len(table.group_sets) == len(set(table.group_sets)) == 10, "the ways to pick 3 of 5"
    for partition, group in enumerate(table.groups):
        assert table.group_sets[group] == tuple(sorted(table.rows[partition]))
    assert set(table.groups) == set(range(10))
    assert len(place(ids(2, 3)).group_sets) == 1


def test_replicas_and_primaries_are_counted():
    table = place([Member("b"), Member("a")], 256)
    assert table.partitions == 256
    assert table.replicas() == {"a": 256, "b": 256}
    assert sum(table.primaries().values()) == 256
    assert table.primaries() == dict(Counter(row[0] for row in sorted(table.rows)))


@pytest.mark.slow
def test_a_heavy_member_gets_its_part():
    members = [*ids(3, 8), Member("heavy", weight=2.0)]
    replicas = place(members).replicas()
    fair = 1024 * 3 / 10
    assert replicas.pop("heavy") == pytest.approx(2 * fair, rel=0.06)
    assert all(load == pytest.approx(fair, rel=0.06) for load in replicas.values())


@pytest.mark.slow
def test_replicas_stand_in_distinct_zones():
    members = [Member(f"n{n}", zone=f"z{n % 3}") for n in range(7)]
    zone_of = {member.id: member.zone for member in members}
    for owners in place(members).rows:
        assert len({zone_of[owner] for owner in owners}) == 3


def test_two_zones_share_three_replicas():
    members = [Member(f"n{n}", zone="ab"[n % 2]) for n in range(6)]
    zone_of = {member.id: member.zone for member in members}
    for owners in place(members).rows:
        assert {zone_of[owner] for owner in owners} == {"a", "b"}


@st.composite
def member_sets(draw):
    count = draw(st.integers(1, 12))
    weight = st.one_of(st.just(1.0), st.floats(0.5, 2.0), st.floats(0.01, 100.0))
    zone = st.sampled_from(["", "a", "b", "c", "d"][: draw(st.integers(1, 5))])
    names = draw(st.lists(st.integers(0, 9999), min_size=count, max_size=count, unique=True))
    return [Member(f"n{name}", draw(weight), draw(zone)) for name in names]


STUCK = [Member(f"n{n}", 100.0 if n % 5 else 0.01, "ab"[n % 3 == 0]) for n in range(12)]


@pytest.mark.swarm
@settings(max_examples=60, deadline=None)
@given(
    members=member_sets(),
    partitions=st.sampled_from([256, 512, 1024]),
    replication_factor=st.integers(1, 5),
)
@example(members=STUCK, partitions=256, replication_factor=5)
@example(members=ids(4, 12), partitions=4096, replication_factor=3)
def test_every_table_keeps_all_rules(members, partitions, replication_factor):
    table = place(members, partitions, replication_factor)
    count = min(replication_factor, len(members))
    members = sorted(members, key=lambda member: member.id)
    zones = [sorted({m.zone for m in members}).index(m.zone) for m in members]
    zone_of = {member.id: zone for member, zone in zip(members, zones, strict=True)}
    limit = zone_limit(zones, count)
    for owners in table.rows:
        assert len(owners) == len(set(owners)) == count
        assert max(Counter(zone_of[owner] for owner in owners).values()) <= limit
    shares = fair_shares([member.weight for member in members], zones, count, limit)
    assert sum(shares) == pytest.approx(count)
    replicas, primaries = table.replicas(), table.primaries()
    for member, share in zip(members, shares, strict=True):
        fair = share * partitions
        load = replicas.get(member.id, 0)
        assert floor(fair * (1 - EPSILON) + 1e-6) <= load <= ceil(fair * (1 + EPSILON) - 1e-6)
        first = primaries.get(member.id, 0)
        most = max(load, fair) / count
        assert floor(0.97 * min(load, fair) / count + 1e-6) <= first <= ceil(1.03 * most - 1e-6)


@pytest.mark.parametrize(
    ("zones", "replicas", "limit"),
    [
        ([0], 1, 1),
        ([0, 0, 0], 3, 3),
        ([0, 1, 2, 2], 3, 1),
        ([0, 1, 0, 1], 3, 2),
        ([0, 1, 1, 1, 1, 1], 3, 2),
        ([0, 1, 1, 1, 1, 1], 5, 4),
    ],
)
def test_a_zone_holds_no_more_replicas_than_it_must(zones, replicas, limit):
    assert zone_limit(zones, replicas) == limit


def test_shares_fill_the_heavy_to_the_brim():
    """A share is at most 1. The arguments are weights, zones, replicas and replicas per zone."""
    assert fair_shares([1.0, 1.0, 8.0], [0, 0, 0], 2, 2) == [0.5, 0.5, 1.0]
    assert fair_shares([1.0, 1.0, 1.0, 1.0], [0, 1, 1, 1], 2, 1) == pytest.approx(
        [1.0, 1 / 3, 1 / 3, 1 / 3]
    )
    assert fair_shares([3.0, 1.0], [0, 0], 1, 1) == [0.75, 0.25]


@pytest.mark.parametrize(
    ("members", "options", "message"),
    [
        ([], {}, "needs a member"),
        ([Member("a"), Member("a", weight=2.0)], {}, "same id"),
        ([Member("a", weight=0.0)], {}, "weight"),
        ([Member("a", weight=float("nan"))], {}, "weight"),
        ([Member("a")], {"partitions": 1000}, "power of two"),
        ([Member("a")], {"partitions": 128}, "power of two"),
        ([Member("a")], {"replication_factor": 0}, "replication factor"),
        ([Member("a")], {"epsilon": 1.0}, "epsilon"),
        ([Member("a")], {"epsilon": float("nan")}, "epsilon"),
    ],
)
def test_senseless_arguments_are_refused(members, options, message):
    with pytest.raises(ValueError, match=message):
        place(members, **options)


def test_tables_of_different_sizes_cannot_be_compared():
    with pytest.raises(ValueError, match="zip"):
        moves(place([Member("a")], 256), place([Member("a")], 512))
