"""Routes of requests: the owners by the ring, reduced to the reachable ones, by boot."""

import pytest

from cluster.core.owners.routes import Routes
from cluster.core.ring.decisions import begin
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.types import Level
from tests.core.replicator.replication.coordination import view_of


def routes_of(nodes=3, own="n1", replication_factor=3):
    routes = Routes(own)
    routes.set_view(view_of(nodes, replication_factor))
    return routes


def test_there_is_no_route_without_a_ring():
    with pytest.raises(AssertionError, match="no request is routed"):
        Routes("n1").route(0)


def test_an_owner_alone_reaches_itself():
    route = routes_of().route(0)
    assert (route.local, route.others, route.reachable) == (True, (), 1)
    assert len(route.owners) == 3


def test_the_quorum_is_counted_over_the_owners_in_the_table_alive_or_not():
    routes = routes_of()
    assert routes.route(0).quorum == 2
    routes.peer_up("n2", 1)
    routes.peer_down("n2")
    assert routes.route(0).quorum == 2
    assert routes_of(5, replication_factor=5).route(0).quorum == 3
    assert routes_of(2).route(0).quorum == 2
    assert routes_of(1).route(0).quorum == 1


def test_peers_come_and_go_and_routes_follow_at_once():
    routes = routes_of()
    routes.peer_up("n2", 1)
    assert routes.route(0).others == ("n2",)
    routes.peer_up("n3", 1)
    assert {*routes.route(0).others} == {"n2", "n3"}
    assert routes.route(0).reachable == 3
    routes.peer_down("n2")
    assert routes.route(0).others == ("n3",)
    routes.peer_down("n2")
    assert routes.is_reachable("n3")
    assert not routes.is_reachable("n2")


def test_a_route_contains_only_the_owners_of_its_group():
    routes = routes_of(5)
    for node in ("n2", "n3", "n4", "n5", "stranger"):
        routes.peer_up(node, 1)
    view = view_of(5)
    for group in range(len(view.table.group_sets)):
        route = routes.route(group)
        assert route.local == ("n1" in route.owners)
        assert {*route.others} == {*route.owners} - {"n1"}
        assert route.reachable == 3


def test_a_new_ring_replaces_all_routes():
    routes = routes_of(3)
    before = routes.route(0)
    routes.set_view(view_of(5))
    assert routes.route(0) is not before
    assert routes.route(0).owners == view_of(5).table.group_sets[0]


def test_routes_are_kept_until_something_changes():
    routes = routes_of()
    assert routes.route(0) is routes.route(0)


def test_the_first_boot_of_a_node_voids_nothing():
    """`learn_boot` returns whether earlier answers of the node have become void."""
    routes = routes_of()
    assert not routes.learn_boot("n2", 5)
    assert routes.is_current("n2", 5)
    assert routes.is_current("n2", 6), "only older boots are void"


def test_a_newer_boot_voids_the_older_answers():
    routes = routes_of()
    routes.learn_boot("n2", 5)
    assert routes.learn_boot("n2", 6)
    assert not routes.is_current("n2", 5)
    assert routes.is_current("n2", 6)
    assert not routes.learn_boot("n2", 6)
    assert not routes.learn_boot("n2", 5), "old news"
    assert not routes.is_current("n2", 5)


def test_boots_are_remembered_while_a_peer_is_away():
    routes = routes_of()
    routes.peer_up("n2", 5)
    routes.learn_boot("n2", 5)
    routes.peer_down("n2")
    assert routes.learn_boot("n2", 7)


def changing(routes, *target):
    """Begin to change the ring of n1 to n3; return the route to a partition that moves."""
    members = [RingMember(name, f"10.0.0.{name[1]}:7000") for name in target]
    routes.set_view(RingView.of(begin(view_of(3), members)))
    return routes.route(routes.groups[next(filter(routes.view.moves, range(256)))])


def test_while_owners_change_a_route_leads_to_those_in_both_tables():
    routes = routes_of(3)
    for node in ("n2", "n3", "n4"):
        routes.peer_up(node, 1)
    route = changing(routes, "n1", "n2", "n3", "n4")
    assert {*route.owners} == {"n1", "n2", "n3", "n4"}
    assert {*route.others} == {"n2", "n3", "n4"}
    assert {*route.current_only.owners} == {"n1", "n2", "n3"}
    assert route.joints[Level.QUORUM].need == route.joints[Level.QUORUM].need_target == 2
    assert all(route.serves)


def test_both_tables_have_to_be_reached():
    routes = routes_of(1)
    routes.set_view(view_of(3))
    route = changing(routes, "n4", "n5")
    assert route.serves == (True, False, False, False, False), "no level; these count from 1"
    routes.peer_up("n4", 1)
    routes.peer_up("n2", 1)
    route = changing(routes, "n4", "n5")
    assert [level for level in Level if route.serves[level]] == [Level.ONE]
    routes.peer_up("n5", 1)
    route = changing(routes, "n4", "n5")
    assert [level for level in Level if not route.serves[level]] == [Level.ALL]
    assert route.current_only.serves[Level.ONE]


def test_replicas_of_a_node_that_has_not_made_sure_of_the_ring_do_not_count():
    routes = routes_of(3)
    assert routes.route(0).reachable == 1
    routes.confirmed = False
    assert routes.route(0).reachable == 0
    assert not routes.route(0).votes
    routes.confirmed = True
    assert routes.route(0).votes


def test_a_target_owner_that_recovers_its_replica_counts_where_it_is_going_to_be():
    routes = routes_of(3, own="n2")
    routes.peer_up("n1", 1)
    routes.set_recovering("n2", (1 << 256) - 1)
    route = changing(routes, "n1", "n2")
    assert (route.recovering, route.votes) == (("n2",), True)
    assert not route.serves[Level.QUORUM], "only n1 votes in the table in force"
    routes.peer_up("n3", 1)
    assert changing(routes, "n1", "n2").serves[Level.QUORUM]
