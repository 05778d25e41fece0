"""Expire, which nodes of the first release do not know: they would close the connection."""

import pytest

from cluster.client.machine.operation import ExpireOperation
from cluster.core.messages.operations import Expire
from cluster.core.types import Level
from cluster.errors import Unavailable
from cluster.wire.client_messages import CLIENT_MESSAGES
from cluster.wire.handshake import REQUEST_TAG_MAX, Welcome
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster

NAMES = ("n1", "n2", "n3")
FIRST_RELEASE_TAG_MAX = 6
KEYS = [b"key %d" % number for number in range(20)]


def world_of(*old, **options):
    """Return a world of three nodes; those in `old` are of the first release."""
    nodes = cluster(*NAMES)
    for node in nodes:
        if node.node_id in old:
            node.request_tag_max = FIRST_RELEASE_TAG_MAX
    return World(nodes, [address_of("n1")], **options)


def expire(world, *keys, level=Level.QUORUM, ttl_ms=1_000, timeout=2.0):
    return world.submit(ExpireOperation(level, world.now + timeout, list(keys), ttl_ms))


def nodes_asked_to_expire(world):
    return {name for name, requests in world.asked(Expire).items() if requests}


def test_the_tags_that_nodes_tell_are_those_of_their_requests():
    requests = [tag for tag in CLIENT_MESSAGES if tag <= 10 or tag in (16, 18, 19, 29)]
    assert max(requests) == REQUEST_TAG_MAX
    assert CLIENT_MESSAGES[ExpireOperation.needs_tag] is Expire
    welcome = Welcome(1, "default", "n1", 1, 256, 1, 1, None)
    assert welcome.request_tag_max == FIRST_RELEASE_TAG_MAX, "the default for old nodes"


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
@pytest.mark.parametrize("count", [1, 20])
def test_old_nodes_are_not_asked_and_the_caller_is_told(level, count):
    world = world_of(*NAMES)
    world.set(*KEYS)
    operation = expire(world, *KEYS[:count], level=level)
    assert operation.done, "at once"
    (error,) = set(operation.outcomes)
    assert isinstance(error, Unavailable)
    assert str(error).startswith("expire")
    assert "n1, n2, n3 run an older release, which cannot do that: upgrade them" in str(error)
    assert nodes_asked_to_expire(world) == set()
    assert world.closed == []
    assert world.get(KEYS[0]).outcomes != [None]


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
def test_while_nodes_are_upgraded_the_new_ones_do_it(level):
    world = world_of("n1", "n3")
    world.set(*KEYS)
    for key in KEYS:
        assert type(expire(world, key, level=level).outcomes[0]) is bytes
    assert all(type(outcome) is bytes for outcome in expire(world, *KEYS, level=level).outcomes)
    assert nodes_asked_to_expire(world) == {"n2"}


def test_a_node_that_may_know_it_is_waited_for():
    world = world_of("n1", "n2", unanswered=[address_of("n3")])
    world.set(*KEYS)
    operation = expire(world, KEYS[0])
    assert not operation.done
    world.unanswered.clear()
    world.dial(address_of("n3"))
    assert type(operation.outcomes[0]) is bytes


def test_an_expire_that_times_out_names_the_nodes_of_an_older_release():
    world = world_of("n1", "n2", unanswered=[address_of("n3")])
    operation = expire(world, KEYS[0])
    world.advance(3)
    assert "n1, n2 run an older release" in str(operation.outcomes[0])


def test_an_unsent_expire_waits_for_the_only_node_that_supports_it():
    """The other nodes are older and do not know this request."""
    world = world_of("n1", "n3")
    world.hold_writes = {address_of("n2")}
    first, second = expire(world, KEYS[0]), expire(world, KEYS[1])
    world.advance(1)
    world.hold_writes = set()
    world.settle()
    assert first.done
    assert second.done
    assert nodes_asked_to_expire(world) == {"n2"}
