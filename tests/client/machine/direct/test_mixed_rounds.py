"""In a large cluster the direct path sends one message to each node, whoever owns the keys."""

from collections import Counter
from unittest.mock import patch

import pytest

from cluster.core.messages.operations import DirectMissed, DirectRead, DirectWrite, Read, Write
from cluster.core.storage.record import value_of
from cluster.core.values import Level
from tests.client.kit.direct_world import DirectWorld

KEYS = [b"key%d" % number for number in range(100)]


class Twelve(DirectWorld):
    """Twelve nodes and one client, whose messages are noted."""

    def __init__(self, *, direct=True):
        self.received = []
        super().__init__(12, direct=(direct,))
        [self.caller] = self.callers.values()
        self.received.clear()

    def receive(self, caller, address, number, node, flush):
        self.received += [(node.id, message) for message in flush.messages]
        super().receive(caller, address, number, node, flush)

    def got(self, kind):
        return [(node, message) for node, message in self.received if type(message) is kind]

    def at_once(self, act, keys):
        with patch.object(self.caller, "settle"):
            operations = [act(key) for key in keys]
        self.caller.settle()
        return operations

    def owners_of(self, key):
        return set(self.view.owners_of(key))

    def keys_at(self, kind):
        return [key for _, message in self.got(kind) for key in message.keys]


@pytest.mark.parametrize("is_batch", [True, False])
@pytest.mark.parametrize("level", [Level.QUORUM, Level.ALL])
def test_each_node_gets_one_message(level, is_batch):
    world = Twelve()
    for act, kind, copies in (
        (world.caller.set, DirectWrite, 3),
        (world.caller.get, DirectRead, level),
    ):
        if is_batch:
            operations = [act(*KEYS, level=level)]
        else:
            operations = world.at_once(lambda key, act=act: act(key, level=level), KEYS)
        world.run(1.0)
        assert max(Counter(node for node, _ in world.got(kind)).values()) == 1
        assert Counter(world.keys_at(kind)) == dict.fromkeys(KEYS, copies)
        assert {each.asked for each in operations} == {copies}
    found = [value_of(record) for each in operations for record in each.outcomes]
    assert found == [b"1/%d" % number for number in range(100)]
    assert len(world.got(DirectRead)) == (12 if level is Level.ALL else 11)
    assert world.caller.direct.handed_over == 0


def test_through_a_coordinator_a_batch_goes_to_one_node():
    world = Twelve(direct=False)
    written = world.caller.set(*(b"key%d" % number for number in range(1000)))
    world.run(1.0)
    assert all(type(outcome) is bytes for outcome in written.outcomes)
    assert len({node for node, _ in world.got(Write)}) == 1


@pytest.mark.parametrize("why", ["level", "node", "near cache"])
def test_each_key_goes_to_an_owner_where_that_matters(why):
    world = Twelve(direct=False)
    router = world.caller.core._router
    if why == "node":
        router._links[5].takes_any_keys = False
    with patch.object(world.caller.core, "feed", object() if why == "near cache" else None):
        plan = router.plan(
            KEYS, range(100), [], 1 << 20, (), Level.ONE if why == "level" else Level.QUORUM
        )
    assert sorted(index for each in plan for index in each.indices) == list(range(100))
    assert all(
        each.link.node_id in world.owners_of(KEYS[at]) for each in plan for at in each.indices
    )


def test_only_keys_without_a_quorum_go_to_a_coordinator_and_silent_owners_get_hints():
    world, silent = Twelve(), {"n2", "n3"}
    for node in silent:
        world.cut_off(world.caller, node)
    written = world.caller.set(*KEYS)
    world.run(1.5)
    stuck = [key for key in KEYS if silent <= world.owners_of(key)]
    assert all(type(outcome) is bytes for outcome in written.outcomes)
    assert stuck
    assert world.keys_at(Write) == stuck
    assert len(set(written.outcomes)) == 1, "the coordinator continues with the same stamp"
    missed = [key for key in KEYS if silent & world.owners_of(key) and key not in stuck]
    assert sorted(world.keys_at(DirectMissed)) == sorted(missed)
    assert all(node in world.owners_of(key) for node, keys, _ in world.missed for key in keys)
    assert sorted(key for _, keys, _ in world.missed for key in keys) == sorted(missed)


@pytest.mark.parametrize("method", ["get", "set"])
def test_calls_with_little_time_succeed_unless_their_own_owners_are_silent(method):
    world, silent = Twelve(), {"n2", "n3"}
    for node in silent:
        world.cut_off(world.caller, node)
    act = getattr(world.caller, method)
    operations = world.at_once(lambda key: act(key, timeout=0.04), KEYS)
    world.run(0.1)
    failed = [each for each in operations if isinstance(each.outcomes[0], Exception)]
    assert failed
    assert all(silent & world.owners_of(each.keys[0]) for each in failed)
    assert method == "set" or {each.silent_node for each in failed} <= silent


def test_only_keys_of_a_silent_owner_are_read_by_a_coordinator():
    world = Twelve()
    world.caller.set(*KEYS)
    world.run(1.0)
    world.cut_off(world.caller, "n2")
    read = world.caller.get(*KEYS)
    world.run(1.5)
    assert [value_of(each) for each in read.outcomes] == [b"1/%d" % at for at in range(100)]
    [its] = [message.keys for node, message in world.got(DirectRead) if node == "n2"]
    assert set(world.keys_at(Read)) == set(its)
