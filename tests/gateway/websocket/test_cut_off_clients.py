"""The story of a node tells once for each host that its clients cannot reach a peer."""

from types import SimpleNamespace

from actors.tracing import TraceLog
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.websocket.cut_off_clients import PER_SECOND_MAX, CutOffClients
from cluster.services.decisions import DecisionSums
from cluster.services.vocabulary import Decision
from tests.kit.story import story_of

FURTHER = Decision.MORE_CLIENT_REPORTS


class Door:
    def __init__(self):
        self.trace = TraceLog("n1", prefix=1, clock=lambda: 0.0)
        self.ctx = SimpleNamespace(
            path="/n1/front_door", now=lambda: 0.0, set_timer=lambda *_: None
        )
        self.sums = DecisionSums(self.trace)
        self.node = SimpleNamespace(trace=self.trace, registry=Registry())
        self.clients = CutOffClients(self.node, self.sums)

    def hear(self, connection, host, *unreached):
        """Return the decisions that follow from a request for the ring."""
        before = len(self.trace)
        self.clients.heard(self.ctx, connection, f"{host}:{connection}", unreached, {"n2"})
        return [f"{x.what} {x.peers[0]}" for x in story_of(self.trace)[before:] if x.peers]


def test_the_first_and_the_last_client_of_a_host_are_told():
    door = Door()
    assert door.hear(1, "web", "n2") == ["hears that clients cannot reach n2 from web"]
    assert door.hear(1, "web", "n2") == door.hear(2, "web", "n2") == door.hear(1, "web") == []
    assert door.hear(2, "web") == ["hears that clients reach n2 again from web"]


def test_a_client_that_has_left_counts_no_more():
    door = Door()
    door.hear(1, "web", "n2")
    door.clients.left(1)
    assert door.hear(2, "web", "n2") == ["hears that clients cannot reach n2 from web"]


def test_a_gauge_counts_the_hosts_until_they_reach_the_peer_or_the_actor_restarts():
    door = Door()
    for connection, host in enumerate(("web", "web", "jobs")):
        door.hear(connection, host, "n2")
    hosts = door.node.registry.find("hypercache_dist_member_cut_off_hosts").labels("n2")
    assert hosts.value == 2
    door.hear(2, "jobs")
    assert hosts.value == 1
    CutOffClients(door.node, door.sums)
    assert hosts.value == 0


def test_only_peers_that_the_node_reaches_are_told():
    assert Door().hear(1, "web", "n3", "any text of a client") == []


def test_many_hosts_are_only_counted():
    door = Door()
    for number in range(PER_SECOND_MAX + 30):
        door.hear(number, f"web-{number}", "n2")
    door.sums.flush(door.ctx)
    assert len(door.trace) == PER_SECOND_MAX + 2
    assert sum(each.bytes for each in door.trace.where(type=FURTHER.code)) == 30
