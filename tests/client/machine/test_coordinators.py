"""Coordinators at level LINEARIZABLE: one node for a client, and one where clients share keys."""

import random
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.client.machine.coordinators import (
    CONTENDED_MAX,
    JUDGED,
    KEYS_REMEMBERED,
    TOGETHER_FIRST_S,
    TOGETHER_MAX_S,
    TRACE_S,
    Coordinators,
)
from cluster.client.machine.health import Rank, rank_nodes
from cluster.core.messages.operations import Atomic, AtomicKind, Read, Write, WriteReply
from cluster.core.types import SUCCESSOR_MAX_MS, Level
from tests.client.kit.fakes import address_of, ring_of
from tests.client.kit.world import World, cluster, key_of
from tests.client.machine.test_routing import router_of

STRICT = Level.LINEARIZABLE
THREE = ("n1", "n2", "n3")
NINE = tuple(f"n{number}" for number in range(1, 10))
KEYS = [b"key%d" % number for number in range(300)]


def links_of(names, **options):
    _, links = router_of(ring_of(*names), names)
    for link in links:
        for name, value in options.items():
            setattr(link, name, value)
    return links


class Client:
    """The routing of a client that knows every node."""

    def __init__(self, order, names=THREE):
        self.view, self.links = ring_of(*names), links_of(names)
        self.coordinators = Coordinators(order)
        self.set_links(0.0)

    def set_links(self, now, *away):
        rank_nodes(self.links, len(self.links), 0.0, now)
        self.coordinators.set_links([each for each in self.links if each.node_id not in away], now)

    def asks(self, key):
        """Return the node that the client chooses as the coordinator of this key."""
        return self.coordinators.of(key, self.view.owners_of(key)).node_id

    def first(self, key):
        """Return the first owner of this key."""
        return self.view.owners_of(key)[0]

    def meet(self, keys, now):
        """Note a request for these keys, which another coordinator had used before."""
        for key in keys:
            self.asks(key)
        if self.coordinators.contended(keys, now):
            self.set_links(now)

    @property
    def keeps_one(self):
        """Whether the client chooses the same coordinator for all keys that it does not share."""
        return len({self.asks(b"another %d" % number) for number in range(50)}) == 1


@pytest.mark.slow
def test_a_client_keeps_one_coordinator_and_others_have_others():
    asked = Counter()
    for order in range(300):
        (node,) = {Client(order).asks(key) for key in KEYS[:20]}
        asked[node] += 1
    assert min(asked.values()) > 70
    assert asked.keys() == set(THREE)


def test_in_a_larger_ring_it_asks_owners_and_few_of_them():
    client = Client(7, NINE)
    asked = Counter()
    for key in KEYS:
        node = client.asks(key)
        assert node in client.view.owners_of(key)
        asked[node] += 1
    assert sum(count for _, count in asked.most_common(3)) > 0.6 * len(KEYS)


def test_where_clients_meet_they_ask_the_first_owner():
    clients = [Client(order) for order in range(8)]
    shared, own = KEYS[:10], KEYS[10:20]
    for client in clients:
        client.meet(shared[:5], 1.0)
        client.coordinators.share(shared[5:])
    for key in shared:
        assert {client.asks(key) for client in clients} == {clients[0].first(key)}
    assert all(client.keeps_one for client in clients)
    assert len({clients[0].asks(key) for key in own}) == 1


class Cluster:
    """The last coordinator of each key, and how often a key changed to another one."""

    def __init__(self, clients):
        self.clients, self.now = clients, 0.0
        self.last = {}
        self.writes = self.taken_over = 0

    def write(self, client, key):
        node, (before, at) = client.asks(key), self.last.get(key, ("", 0.0))
        self.last[key] = node, self.now
        self.writes += 1
        if before and before != node and self.now - at <= TRACE_S:
            self.taken_over += 1
            if client.coordinators.contended([key], self.now):
                client.set_links(self.now)
        if client.coordinators.together_until <= self.now:
            client.set_links(self.now)


@pytest.mark.slow
@settings(deadline=None, max_examples=50)
@given(st.integers(2, 12), st.integers(1, 5), st.integers(0, 1 << 32))
def test_few_keys_that_many_share_soon_stay_where_they_are(count, keys, seed):
    rng = random.Random(seed)
    town = Cluster([Client(rng.getrandbits(64)) for _ in range(count)])
    for _ in range(2_000):
        town.now += 0.001
        town.write(rng.choice(town.clients), rng.choice(KEYS[:keys]))
    assert town.taken_over <= 2 * count * keys, "each client moves once, and back to the others"
    before = town.taken_over
    for _ in range(1_000):
        town.write(rng.choice(town.clients), rng.choice(KEYS[:keys]))
    assert town.taken_over == before


@pytest.mark.slow
def test_clients_that_share_more_keys_than_they_remember_all_ask_first_owners():
    rng = random.Random(1)
    town = Cluster([Client(rng.getrandbits(64)) for _ in range(8)])
    names = [b"session %d" % number for number in range(20_000)]
    for _ in range(200_000):  # for 400 s
        town.now += 0.002
        town.write(rng.choice(town.clients), rng.choice(names))
    assert town.taken_over < 0.05 * town.writes


@pytest.mark.slow
def test_clients_with_keys_of_their_own_take_nothing_over():
    rng = random.Random(1)
    town = Cluster([Client(rng.getrandbits(64)) for _ in range(4)])
    for _ in range(20_000):
        town.now += 0.002
        number = rng.randrange(4)
        town.write(town.clients[number], b"%d/%d" % (number, rng.randrange(100)))
    assert town.taken_over == 0
    assert all(client.keeps_one for client in town.clients)


def test_a_client_that_meets_others_everywhere_tries_again_later_and_later():
    client, now, periods_s = Client(1), 0.0, []
    for _ in range(10):
        names = [b"%d" % number for number in range(CONTENDED_MAX + 1)]
        client.meet(names, now)
        assert not client.keeps_one
        periods_s.append(client.coordinators.together_until - now)
        now = client.coordinators.together_until
        client.set_links(now)
        assert client.keeps_one
        client.meet(names, now + 1)
        assert client.keeps_one, "its own change of coordinators does not count as contention"
        now += TRACE_S
    assert periods_s[:3] == [TOGETHER_FIRST_S, 2 * TOGETHER_FIRST_S, 4 * TOGETHER_FIRST_S]
    assert periods_s[-1] == TOGETHER_MAX_S
    now += 3 * TOGETHER_MAX_S
    client.meet(names, now)
    assert client.coordinators.together_until - now == TOGETHER_FIRST_S


def test_few_meetings_among_many_requests_are_of_these_keys_alone():
    client = Client(1)
    for turn in range(20):
        for number in range(JUDGED):
            client.asks(b"%d/%d" % (turn, number))
        client.meet([b"shared %d/%d" % (turn, number) for number in range(8)], float(turn))
        assert client.keeps_one


def test_a_takeover_soon_after_the_clients_own_failover_is_not_contention():
    client = Client(1)
    home = client.asks(b"a")
    client.set_links(5.0, home)
    client.meet([b"a"], 6.0)
    client.set_links(7.0)
    client.meet([b"a"], 7.0 + TRACE_S - 0.1)
    assert client.asks(b"a") == home
    assert len(client.coordinators) == 0
    client.meet([b"a"], 7.0 + TRACE_S)
    assert client.asks(b"a") == client.first(b"a")
    assert TRACE_S * 1_000 == SUCCESSOR_MAX_MS


@pytest.mark.slow
def test_the_memory_has_a_limit():
    client = Client(1)
    for number in range(5 * KEYS_REMEMBERED):
        client.coordinators.share([b"%d" % number])
        assert len(client.coordinators) <= 2 * KEYS_REMEMBERED
    assert client.asks(b"%d" % number) == client.first(b"%d" % number)


# ------------------------------------------------------------------------------ in a whole client


def contending(message):
    """Answer as a node that had to take over each written key from another coordinator."""
    if isinstance(message, Write):
        contended = list(range(len(message.keys)))
        return WriteReply(message.request_id, bytes(16), [], [], 3, 2, contended)
    return NotImplemented


def asked_for(world, kind, key):
    return {name for name, sent in world.asked(kind).items() for each in sent if key in each.keys}


@pytest.mark.parametrize("bundled", [False, True])
def test_an_answer_tells_where_a_key_is_asked_for(bundled):
    world = World(cluster(*THREE), [address_of("n1")])
    view = world.core.view
    world.set(b"any", level=STRICT)
    (home,) = asked_for(world, Write, b"any")
    key = key_of(view, next(name for name in THREE if name != home))
    for node in world.nodes.values():
        node.script = contending
    if bundled:
        world.hold_writes = set(world.nodes)
    world.set(b"first", level=Level.QUORUM)
    world.set(key, level=STRICT)
    if bundled:
        world.set(b"next", level=STRICT)
        world.hold_writes = set()
        world.settle()
    assert asked_for(world, Write, key) == {home}
    world.get(key, level=STRICT)
    assert asked_for(world, Read, key) == {view.owners_of(key)[0]}


def test_writes_to_keys_of_atomic_operations_go_to_their_first_owner():
    world = World(cluster(*THREE), [address_of("n1")])
    view = world.core.view
    keys = [key_of(view, name) for name in THREE]
    world.decide(AtomicKind.ADD, *keys, body=b"\x01v")
    for key in keys:
        world.set(key, level=STRICT)
        assert asked_for(world, Write, key) == {view.owners_of(key)[0]}


def test_a_client_goes_back_to_one_coordinator_by_itself():
    world = World(cluster(*THREE), [address_of("n1")])
    names = [b"%d" % number for number in range(CONTENDED_MAX + 1)]
    for node in world.nodes.values():
        node.script = contending
    world.set(*names, level=STRICT)
    world.get(*KEYS, level=STRICT)
    assert all(world.asked(Read).values())
    world.advance(TOGETHER_FIRST_S)
    before = {name: len(sent) for name, sent in world.asked(Read).items()}
    world.get(*KEYS, level=STRICT)
    after = {name: len(sent) for name, sent in world.asked(Read).items()}
    assert sum(after[name] > before[name] for name in THREE) == 1


@pytest.mark.slow
def test_atomic_operations_meet_at_the_first_owner_also_while_another_node_is_late():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    view, world.hold_replies = world.core.view, set(world.nodes)
    world.get(b"timed out", timeout=0.01)
    world.advance(0.02)
    world.hold_replies = set()
    world.release()
    world.advance(600)
    world.hold_replies = {address_of("n3")}
    world.get(key_of(view, "n3"))
    world.advance(0.06)
    first = {b"k%d" % number: view.owners_of(b"k%d" % number)[0] for number in range(30)}
    first = {key: name for key, name in first.items() if name != "n3"}
    for key in first:
        world.decide(AtomicKind.ADD, key, body=b"\x01a")
    world.advance(0.001)
    asked = world.asked(Atomic).items()
    assert {each.keys[0]: name for name, messages in asked for each in messages} == first


@pytest.mark.parametrize(
    ("lags_s", "chosen"),
    [
        ((0.3, 0.0, 0.0), "n2"),
        ((1.0, 0.4, 0.0), "n2"),
        ((0.5, 0.4, 0.0), "n1"),
        ((1.0, 0.9, 0.8), "n1"),
    ],
)
def test_a_node_is_passed_over_while_it_lags_much_more_than_most(lags_s, chosen):
    client = Client(0)
    client.coordinators.share([b"key"])
    for link, lag_s in zip(client.links, lags_s, strict=True):
        link.delay_s = lag_s
        link.delay_until = 10.0
    client.set_links(9.0)
    assert client.coordinators.of(b"key", THREE).node_id == chosen
    client.set_links(10.0)
    assert client.coordinators.of(b"key", THREE).node_id == "n1"


def test_keys_keep_their_coordinators_if_all_nodes_are_overloaded():
    coordinators = Coordinators()
    coordinators.share([b"key"])
    coordinators.set_links(links_of(THREE, rank=Rank.UNFIT, is_fit=False), 0.0)
    assert coordinators.of(b"key", ("n3", "n1", "n2")).node_id == "n3"
