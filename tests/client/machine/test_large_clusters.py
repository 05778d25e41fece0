"""A client batches route updates in a large cluster, without stranding a request."""

from unittest.mock import patch

import pytest

from cluster.client.machine import core
from cluster.client.machine.core import REROUTE_DELAY_S
from cluster.core.messages.operations import AtomicKind
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster, key_of


def connect(size, unanswered=()):
    nodes = cluster(*(f"n{number}" for number in range(1, size + 1)))
    return World(nodes, [address_of("n1")], unanswered=map(address_of, unanswered))


@pytest.fixture
def rankings():
    with patch.object(core, "rank_nodes", wraps=core.rank_nodes) as spy:
        yield spy.call_args_list


def test_start_up_visits_each_node_a_few_times(rankings):
    connect(48)
    sizes = [len(call.args[0]) for call in rankings]
    assert sizes[-1] == 48
    assert sum(sizes) <= 5 * 48


def test_a_probe_that_brings_no_news_changes_no_route(rankings):
    world = connect(12)
    rankings.clear()
    world.advance(1.0)
    assert world.set(b"key").done
    assert not rankings


@pytest.mark.parametrize(("missing", "delay_s"), [(["n11", "n12"], REROUTE_DELAY_S), (["n11"], 0)])
def test_a_call_reaches_its_coordinator_soon_after_the_handshake(missing, delay_s):
    world = connect(12, missing)
    world.advance(REROUTE_DELAY_S)
    world.decide(AtomicKind.ADD, key_of(world.core.view, "n11"), body=b"\x01a")
    assert not any(world.asked().values())
    world.unanswered.clear()
    world.dial(address_of("n11"))
    world.advance(delay_s)
    assert [node for node, requests in world.asked().items() if requests] == ["n11"]
