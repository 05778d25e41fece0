"""In a large cluster the direct path sends one message to each node, whoever owns the keys."""

from collections import Counter
from unittest.mock import patch

import pytest

from cluster.client.machine.direct.rounds import DirectReads
from cluster.client.machine.operation import WriteOperation
from cluster.core.messages.operations import DirectMissed, DirectRead, DirectWrite, Read, Write
from cluster.core.storage.record import value_of, version
from cluster.core.types import Level
from tests.client.kit.real_nodes import Caller

KEYS = [b"key%d" % number for number in range(100)]


class OfNine(Caller):
    """The client of nine nodes."""

    def __init__(self, *, direct=True):
        super().__init__(9, direct=direct)

    def got(self, kind):
        return [(node, message) for node, message in self.sent if type(message) is kind]

    def at_once(self, act, keys):
        with patch.object(self, "settle"):
            operations = [act(key) for key in keys]
        self.settle()
        return operations

    def keys_at(self, kind):
        return [key for _, message in self.got(kind) for key in message.keys]


@pytest.mark.slow
@pytest.mark.parametrize("is_batch", [True, False])
@pytest.mark.parametrize("level", [Level.QUORUM, Level.ALL])
def test_each_node_gets_one_message(level, is_batch):
    caller = OfNine()
    for act, kind, replicas in (
        (caller.set, DirectWrite, 3),
        (caller.get, DirectRead, level),
    ):
        if is_batch:
            operations = [act(*KEYS, level=level)]
        else:
            operations = caller.at_once(lambda key, act=act: act(key, level=level), KEYS)
        caller.play("wait 1000")
        assert max(Counter(node for node, _ in caller.got(kind)).values()) == 1
        assert Counter(caller.keys_at(kind)) == dict.fromkeys(KEYS, replicas)
        assert {each.asked for each in operations} == {replicas}
    found = [value_of(record) for each in operations for record in each.outcomes]
    assert found == KEYS
    assert len(caller.got(DirectRead)) == (9 if level is Level.ALL else 8)
    assert caller.direct.handed_over == 0


@pytest.mark.slow
def test_through_a_coordinator_a_batch_goes_to_one_node():
    caller = OfNine(direct=False)
    written = caller.set(*(b"key%d" % number for number in range(1000)))
    caller.play("wait 1000")
    assert all(type(outcome) is bytes for outcome in written.outcomes)
    assert len({node for node, _ in caller.got(Write)}) == 1


@pytest.mark.slow
@pytest.mark.parametrize("why", ["level", "node", "near cache"])
def test_each_key_goes_to_an_owner_where_that_matters(why):
    caller = OfNine(direct=False)
    router = caller.core._router
    if why == "node":
        router._links[5].takes_any_keys = False
    with patch.object(caller.core, "feed", object() if why == "near cache" else None):
        plan = router.plan(
            KEYS, range(100), [], 1 << 20, (), Level.ONE if why == "level" else Level.QUORUM
        )
    assert sorted(index for each in plan for index in each.indices) == list(range(100))
    assert all(
        each.link.node_id in caller.owners_of(KEYS[at]) for each in plan for at in each.indices
    )


@pytest.mark.slow
def test_only_keys_without_a_quorum_go_to_a_coordinator_and_silent_owners_get_hints():
    caller, silent = OfNine(), {"n2", "n3"}
    for node in silent:
        caller.cut_off(node)
    written = caller.set(*KEYS)
    caller.play("wait 1500")
    stuck = [key for key in KEYS if silent <= caller.owners_of(key)]
    assert all(type(outcome) is bytes for outcome in written.outcomes)
    assert stuck
    assert caller.keys_at(Write) == stuck
    assert len(set(written.outcomes)) == 1, "the coordinator continues with the same stamp"
    missed = [key for key in KEYS if silent & caller.owners_of(key) and key not in stuck]
    assert sorted(caller.keys_at(DirectMissed)) == sorted(missed)
    assert all(node in caller.owners_of(key) for node, key in caller.missed)
    assert sorted(key for _, key in caller.missed) == sorted(missed)


@pytest.mark.parametrize("method", ["get", "set"])
def test_calls_with_little_time_succeed_unless_their_own_owners_are_silent(method):
    caller, silent = OfNine(), {"n2", "n3"}
    for node in silent:
        caller.cut_off(node)
    act = getattr(caller, method)
    operations = caller.at_once(lambda key: act(key, timeout=0.04), KEYS)
    caller.play("wait 100")
    failed = [each for each in operations if isinstance(each.outcomes[0], Exception)]
    assert failed
    assert all(silent & caller.owners_of(each.keys[0]) for each in failed)
    assert method == "set" or {each.silent_node for each in failed} <= silent


@pytest.mark.slow
def test_only_keys_of_a_silent_owner_are_read_by_a_coordinator():
    caller = OfNine()
    caller.set(*KEYS)
    caller.play("wait 1000")
    caller.cut_off("n2")
    read = caller.get(*KEYS)
    caller.play("wait 1500")
    assert [value_of(each) for each in read.outcomes] == KEYS
    [its] = [message.keys for node, message in caller.got(DirectRead) if node == "n2"]
    assert set(caller.keys_at(Read)) == set(its)


@pytest.mark.parametrize("keys", [KEYS[:1], KEYS[:20]], ids=["one key", "mixed"])
def test_a_confirmation_is_not_taken_for_a_value_that_the_reader_has_dropped(keys):
    caller, value, take = OfNine(), bytes(1000), DirectReads.take
    bodies = [b"\x01" + value] * len(keys)
    caller.submit(WriteOperation(Level.ALL, caller.now + 2, keys, bodies, 60_000))
    caller.play("wait 1000")

    def take_expired(round_, node, reply, *rest):  # the clocks of the readers are ahead
        reply.records = [version(x) if len(x) > len(value) else x for x in reply.records]
        return take(round_, node, reply, *rest)

    with patch.object(DirectReads, "take", take_expired):
        read = caller.get(*keys)
        caller.play("wait 1000")
    assert [value_of(record) for record in read.outcomes] == [value] * len(keys)
    assert caller.direct.handed_over == 1
