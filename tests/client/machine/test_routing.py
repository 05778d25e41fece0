"""The node that a client sends each key to, and how batches are split."""

import random
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.client.machine.health import HealthState, Rank, rank_nodes
from cluster.client.machine.links import ClientLink, LinkState
from cluster.client.machine.routing import BEHIND_S, JOINED_MAX, Router, split
from cluster.core.backoff import RetryDelays
from cluster.core.key_limits import CLIENT_REQUEST_KEYS_MAX
from cluster.core.messages.operations import FailureCode, Read, Write
from cluster.core.ring.decisions import begin, finish
from cluster.core.ring.ring import RingView
from cluster.core.types import Level
from cluster.wire.client_messages import DEGRADED
from tests.client.kit.fakes import address_of, ring_of
from tests.client.kit.world import World, cluster

VIEWS = {
    (count, factor): ring_of(*(f"n{n}" for n in range(count)), replication_factor=factor)
    for count, factor in [(1, 3), (3, 3), (5, 3), (9, 3), (6, 1)]
}


def router_of(view, connected, *, healthy=None, **options):
    """Return a router and its links, with boot ids from 100 on. `healthy` None: no silent node."""
    router = Router(**options)
    if view is not None:
        router.set_ring(view)
    links = []
    for number, node_id in enumerate(connected):
        link = ClientLink(address_of(node_id), RetryDelays(0.1, 1.0, random.Random(1)))
        link.state, link.node_id, link.boot = LinkState.UP, node_id, 100 + number
        if healthy is not None and node_id not in healthy:
            link.health, link.rank, link.is_fit = HealthState.SILENT, Rank.SILENT, False
        links.append(link)
    router.set_links(links, 0.0)
    return router, links


@st.composite
def batches(draw):
    """Draw a ring, the connected and the healthy nodes, the boots already tried, and key sizes."""
    view = draw(st.sampled_from([*VIEWS.values(), None]))
    names = [member.id for member in view.members] if view else ["x", "y"]
    connected = draw(st.lists(st.sampled_from(names), min_size=1, unique=True))
    healthy = draw(st.lists(st.sampled_from(connected), unique=True))
    tried = draw(st.lists(st.integers(100, 108), max_size=3, unique=True))
    sizes = draw(st.lists(st.integers(1, 400), min_size=1, max_size=60))
    return view, connected, healthy, tuple(tried), sizes


@pytest.mark.slow
@settings(deadline=None)
@given(batches(), st.integers(1, 1000), st.booleans())
def test_every_key_goes_to_one_node_that_may_be_asked(batch, bytes_max, whole):
    view, connected, healthy, tried, sizes = batch
    router, links = router_of(view, connected, healthy=healthy)
    keys = [b"key%d" % number for number in range(len(sizes))]
    indices = range(len(keys)) if whole else range(0, len(keys), 2)
    plan = router.plan(keys, indices, sizes, bytes_max, tried)
    usable = [link for link in links if link.boot not in tried]
    if not usable:
        assert plan == []
        return
    # A part whose `indices` are None has all keys.
    placed = [i for b in plan for i in (range(len(keys)) if b.indices is None else b.indices)]
    assert sorted(placed) == list(indices)
    good = [link for link in usable if not link.silent] or usable
    for part in plan:
        assert part.link in good
        members = range(len(keys)) if part.indices is None else part.indices
        assert sum(sizes[i] for i in members) <= bytes_max or len(members) == 1
        for index in members if view is not None else ():
            owners = view.owners_of(keys[index])
            reachable = [link for link in good if link.node_id in owners]
            assert part.link in reachable or not reachable


@pytest.mark.slow
@settings(deadline=None)
@given(st.lists(st.integers(1, 50), max_size=40), st.integers(1, 100))
def test_pieces_keep_order_and_limits(sizes, bytes_max):
    pieces = split(range(len(sizes)), CLIENT_REQUEST_KEYS_MAX, sizes, bytes_max)
    assert [index for piece in pieces for index in piece] == list(range(len(sizes)))
    for piece in pieces if sizes else ():
        assert piece
        assert sum(sizes[i] for i in piece) <= bytes_max or len(piece) == 1


def test_no_message_has_more_keys_than_allowed():
    count = 3 * CLIENT_REQUEST_KEYS_MAX + 1
    for sizes in ([], [1] * count):
        lengths = [
            len(piece) for piece in split(range(count), CLIENT_REQUEST_KEYS_MAX, sizes, 10**9)
        ]
        assert lengths == [CLIENT_REQUEST_KEYS_MAX] * 3 + [1]


def test_a_batch_goes_to_one_coordinator_where_all_own_everything_and_rotates():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    keys = [b"key%d" % number for number in range(500)]
    for _ in range(6):
        world.set(*keys)
        world.get(*keys)
    for kind in (Write, Read):
        requests = world.asked(kind)
        assert sum(map(len, requests.values())) == 6
        assert all(len(m.keys) == 500 for messages in requests.values() for m in messages)
    assert Counter(map(len, world.asked().values())) == {4: 3}, "each node gets 4 requests"


@pytest.mark.parametrize("level", [Level.QUORUM, Level.ONE])
@pytest.mark.parametrize(
    ("count", "factor", "healthy_count"),
    [(2, 3, 2), (3, 3, 2), (3, 3, 3), (4, 4, 4), (4, 3, 4), (6, 3, 6), (6, 2, 6), (6, None, 6)],
)
def test_batches_are_spread_evenly_over_equally_good_nodes(count, factor, healthy_count, level):
    names = [f"n{number}" for number in range(count)]
    view = factor and ring_of(*names, replication_factor=factor)
    router, _ = router_of(view, names, healthy=names[:healthy_count])
    good = set(router.owners(b"key") or names).intersection(names[:healthy_count])
    asked = Counter(
        router.plan([b"key"], [0], (), 1000, level=level)[0].link.node_id for _ in range(60)
    )
    assert asked == dict.fromkeys(good, 60 // len(good))


def test_owners_take_turns_if_no_node_owns_the_whole_batch():
    view = VIEWS[9, 3]
    router, _ = router_of(view, [member.id for member in view.members])
    owners = set(view.owners_of(b"key"))
    candidates = (b"key%d" % number for number in range(100))
    other = next(key for key in candidates if owners.isdisjoint(view.owners_of(key)))
    asked_first = Counter(
        router.plan([b"key", other], [0, 1], (), 1000, level=Level.ONE)[0].link.node_id
        for _ in range(60)
    )
    assert asked_first == dict.fromkeys(owners.union(view.owners_of(other)), 10)


def test_a_large_batch_is_cut_and_shared_out():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    keys = [b"key%d" % number for number in range(3 * CLIENT_REQUEST_KEYS_MAX)]
    assert all(type(outcome) is bytes for outcome in world.set(*keys).outcomes)
    assert {name: len(messages) for name, messages in world.asked(Write).items()} == {
        "n1": 1, "n2": 1, "n3": 1,
    }  # fmt: skip
    assert all(record is not None for record in world.get(*keys).outcomes)


def test_few_coordinators_in_a_larger_cluster():
    view = VIEWS[9, 3]
    router, _ = router_of(view, [member.id for member in view.members])
    keys = [b"key%d" % number for number in range(1000)]
    plan = router.plan(keys, range(1000), [], 10**6)
    assert len(plan) <= 7, "three owners each: a third of the nodes is the least there could be"


def test_a_single_key_goes_to_its_primary_and_joins_a_frame_about_to_leave():
    view = VIEWS[5, 3]
    names = [member.id for member in view.members]
    router, links = router_of(view, names)
    by_name = {link.node_id: link for link in links}
    for number in range(50):
        key = b"key%d" % number
        first, second, _ = view.owners_of(key)
        assert router.one(key) is by_name[first]
        by_name[second].gathering = True
        assert router.one(key) is by_name[second]
        by_name[second].gathering = False


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
def test_while_owners_change_those_that_stay_are_asked_first(level):
    names = [f"n{number}" for number in range(5)]
    ring = RingView.of(begin(ring_of(*names[:4]), ring_of(*names[1:]).members))
    router, _ = router_of(ring, names)
    keys = [b"key%d" % number for number in range(200)]
    router.coordinators.share(keys)  # other keys follow the client's own order
    for key in keys:
        row = ring.owners_of(key)
        staying = [each for each in row if each in ring.target_table.rows[ring.partition_of(key)]]
        assert router.one(key, level).node_id == (staying or row)[0]
    asked = {each.link.node_id for _ in names for each in router.plan(keys, range(200), [], 1)}
    assert "n4" not in asked, "it may lack what it is yet to own"
    router.set_ring(RingView.of(finish(ring)))
    assert all(router.one(b"%d" % number, level).node_id != "n0" for number in range(200))


def test_requests_go_by_the_ring_before_while_a_new_one_is_worked_on():
    names = [f"n{number}" for number in range(5)]
    before, after = ring_of(*names[:4]), ring_of(*names)
    router, _ = router_of(before, names)
    keys = [b"key%d" % number for number in range(200)]

    def asked():
        return [router.one(key).node_id for key in keys]

    assert asked() == [before.owners_of(key)[0] for key in keys]
    router.set_ring(after, 10.0)
    for _ in range(100):
        assert router.is_behind
        router.catch_up(10.0 + BEHIND_S / 2)
    assert asked() == [before.owners_of(key)[0] for key in keys]
    router.catch_up(10.0 + BEHIND_S)
    assert not router.is_behind
    assert asked() == [after.owners_of(key)[0] for key in keys]


def test_a_first_ring_is_gone_by_at_once():
    view = VIEWS[5, 3]
    router, _ = router_of(None, [member.id for member in view.members])
    assert router.one(b"key") is not None
    router.set_ring(view, 10.0)
    assert not router.is_behind
    assert router.one(b"key").node_id == view.owners_of(b"key")[0]


def test_a_frame_is_joined_until_it_is_large_enough():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    world.hold_writes = {address_of(name) for name in ("n1", "n2", "n3")}
    for number in range(2 * JOINED_MAX):
        world.get(b"key%d" % number)
    waiting = sorted(link.waiting for link in world.core.statistics().links)
    assert sum(waiting) == 2 * JOINED_MAX
    assert waiting[-1] >= JOINED_MAX, "the fullest link has a whole frame"
    assert waiting[-2] > 0, "the rest has gone to another link"


def test_a_healthy_node_is_asked_before_a_silent_owner():
    view = VIEWS[6, 1]
    router, _ = router_of(view, ["n0", "n1"], healthy=["n1"])
    for number in range(50):
        assert router.one(b"key%d" % number).node_id == "n1"
    router, _ = router_of(view, ["n0"], healthy=[])
    assert router.one(b"k").node_id == "n0", "a silent node is better than none"


@pytest.mark.parametrize(
    ("n1", "n2", "expected"),
    [
        (HealthState.LATE, HealthState.LATE, {"n1", "n2"}),
        (HealthState.LATE, HealthState.RESPONSIVE, {"n2"}),
        (HealthState.LATE, HealthState.SILENT, {"n1"}),
        (HealthState.SILENT, HealthState.SILENT, {"n0"}),
    ],
)
def test_a_degraded_node_is_asked_only_if_all_others_are_silent(n1, n2, expected):
    router, links = router_of(VIEWS[3, 3], ["n0", "n1", "n2"])
    links[0].flags, links[1].health, links[2].health = DEGRADED, n1, n2
    links[2].refusing_until = 1.0
    rank_nodes(links, members=3, busy_until=0.0, now=0.0)
    router.set_links(links, 0.0)
    keys = [b"key%d" % number for number in range(50)]
    assert {router.one(key).node_id for key in keys} == expected
    assert {router.any_node().node_id for _ in links} == expected
    for _ in links:  # after a refusal by n2
        (batch,) = router.plan(keys, range(len(keys)), [], 1 << 20, tried=[links[2].boot])
        assert batch.link.node_id == ("n0" if links[1].silent else "n1")


def test_a_late_and_degraded_node_is_preferred_to_draining_and_silent_ones():
    router, links = router_of(VIEWS[3, 3], ["n0", "n1", "n2"], healthy=["n0", "n1"])
    links[0].flags, links[0].health = DEGRADED, HealthState.LATE
    links[1].note_refusal(FailureCode.DRAINING, 0.0, now=0.0)
    rank_nodes(links, members=3, busy_until=0.0, now=0.0)
    router.set_links(links, 0.0)
    assert {router.one(b"key%d" % number).node_id for number in range(50)} == {"n0"}


def test_any_node_is_another_one_each_time():
    router, _ = router_of(None, ["x", "y", "z"])
    assert {router.any_node().node_id for _ in range(3)} == {"x", "y", "z"}
    assert Router().any_node() is None
    assert Router().one(b"k") is None
