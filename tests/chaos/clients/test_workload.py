"""Recorded clients and seeded load: what they add to the history."""

from contextlib import AsyncExitStack

import pytest
import trio

from chaos.clients.recorder import ATOMIC
from chaos.history.operations import Action, OperationOutcome
from chaos.world import ScenarioError
from cluster.errors import BatchError, ClusterError, Unavailable
from tests.chaos.kit.playing import play

ALL_KINDS = {
    "get": 3, "set": 3, "set_ttl": 1, "delete": 1, "touch": 1,
    "get_many": 1, "set_many": 1, "delete_many": 1,
}  # fmt: skip


@pytest.mark.slow
def test_every_operation_is_recorded_with_its_outcome():
    async def scenario(world):
        async with world.client() as client:
            assert await client.get("key") is None
            await client.set("key", "one", 60)
            assert await client.get("key", level="ALL") == "one"
            assert await client.touch("key", 90)
            assert not await client.touch("other", 90)
            assert await client.expire("key", 30)
            assert await client.expire("key", None)
            assert not await client.expire("other", 30)
            await client.delete("key")
            await client.set_many({"a": "two", "b": "three"})
            assert await client.get_many(["a", "b", "a", "key"]) == {"a": "two", "b": "three"}
            await client.delete_many(["a", "b"])

    run = play(scenario)
    shown = [
        (each.action.value, each.key, each.value, each.level, each.ttl_s)
        for each in run.history.operations
    ]
    assert shown == [
        ("get", "key", None, "QUORUM", None),
        ("set", "key", "one", "QUORUM", 60),
        ("get", "key", "one", "ALL", None),
        ("touch", "key", None, "QUORUM", 90),
        ("touch", "other", None, "QUORUM", 90),
        ("expire", "key", None, "QUORUM", 30),
        ("expire", "key", None, "QUORUM", None),
        ("expire", "other", None, "QUORUM", 30),
        ("delete", "key", None, "QUORUM", None),
        ("set", "a", "two", "QUORUM", None),
        ("set", "b", "three", "QUORUM", None),
        ("get", "a", "two", "QUORUM", None),
        ("get", "b", "three", "QUORUM", None),
        ("get", "key", None, "QUORUM", None),
        ("delete", "a", None, "QUORUM", None),
        ("delete", "b", None, "QUORUM", None),
    ]
    operations = run.history.operations
    assert {each.outcome for each in operations} == {OperationOutcome.OK}
    assert {each.client for each in operations} == {"c1"}
    assert [each.batch for each in operations] == [0] * 9 + [1, 1, 2, 2, 2, 3, 3]  # 0: no batch
    found = [True, False, True, True, False]
    assert [each.found for each in operations] == [None] * 3 + found + [None] * 8
    assert operations[1].stamp == operations[2].stamp != ""
    assert all(each.invoke_s < each.complete_s for each in operations)
    assert len({each.chain for each in operations}) >= 9
    assert not run.violations


@pytest.mark.slow
def test_atomic_operations_are_recorded_with_what_they_came_to():
    async def scenario(world):
        async with world.client() as client, world.client() as other:
            assert await client.add("key", "one", 60)
            assert not await other.add("key", "two")
            assert await client.replace("key", "three", expected="one")
            assert not await other.replace("key", "four", expected="one")
            assert await other.replace("key", "five")
            assert not await client.delete_seen("key")
            assert await client.get("key", level="LINEARIZABLE") == client.seen("key") == "five"
            assert await client.delete_seen("key")
            assert [await client.incr("number"), await other.incr("number", 4)] == [1, 5]
            assert await client.get("number") == "5"
            with pytest.raises(ScenarioError, match="'number' is incremented"):
                await client.set("number", "six")
            with pytest.raises(ScenarioError, match="has seen no value of 'number'"):
                await other.delete_seen("number")

    run = play(scenario)
    shown = [(each.action.value, each.expected, each.applied) for each in run.history.operations]
    assert shown == [
        ("add", None, True),
        ("add", None, False),
        ("replace", "one", True),
        ("replace", "one", False),
        ("replace", None, True),
        ("delete", "three", False),
        ("get", None, None),
        ("delete", "five", True),
        ("incr", None, None),
        ("incr", None, None),
        ("get", None, None),
    ]
    operations = run.history.operations
    assert {each.level for each in operations[:-1]} == {"LINEARIZABLE"}
    stamps = [each.stamp for each in operations if each.applied]
    assert stamps == sorted(set(stamps))
    assert [each.value for each in operations[-3:]] == ["1", "5", "5"]
    assert not run.violations


@pytest.mark.slow
def test_increments_from_a_unique_stored_number_are_no_violation():
    async def scenario(world):
        async with world.client() as client, world.client() as other:
            number, another = client.new_number(), other.new_number()
            assert number != another
            assert await client.add("key", number)
            assert await client.incr("key") == int(number) + 1
            assert await other.replace("key", another, expected=str(int(number) + 1))
            assert await client.incr("key", 2) == int(another) + 2
            assert await client.get("key") == str(int(another) + 2)

    run = play(scenario)
    assert [each.value for each in run.history.operations][-1].endswith("00002")
    assert not run.violations


@pytest.mark.slow
def test_a_workload_keeps_registers_and_counters_apart():
    async def scenario(world):
        mix = {**ALL_KINDS, "add": 1, "replace": 3, "incr": 3}
        levels = ("LINEARIZABLE", "QUORUM")
        async with world.workload(clients=4, keys=2, rate=200, mix=mix, levels=levels) as load:
            await world.sleep(6)
        assert load.failed == 0
        await world.settle(idle_s=0)

    run = play(scenario)
    levels = {}
    for each in run.history.operations:
        if not each.final and not each.key.startswith("probe"):
            levels.setdefault(each.key, set()).add(each.level)
    assert levels == {
        "k1": {"QUORUM"}, "k2": {"QUORUM"},
        "register-k1": {"LINEARIZABLE"}, "register-k2": {"LINEARIZABLE"},
        "counter-k1": {"LINEARIZABLE"}, "counter-k2": {"LINEARIZABLE"},
    }  # fmt: skip
    applied = [each.applied for each in run.history.operations if each.action is Action.REPLACE]
    assert min(applied.count(True), applied.count(False)) > 20
    final = {each.key for each in run.history.operations if each.final and each.level == ATOMIC}
    assert final == {key for key in levels if "-" in key}, "the registers and the counters"
    assert not run.violations


@pytest.mark.slow
def test_a_mixed_workload_has_all_levels_on_the_same_keys_and_goes_on_to_new_ones():
    """Two new keys come every 2 s, so 4.5 s use six."""

    async def scenario(world):
        mix = {**ALL_KINDS, "add": 1, "replace": 3, "incr": 3, "expire": 1}
        levels = ("LINEARIZABLE", "QUORUM", "ONE+ALL")
        load = {"mix": mix, "levels": levels, "mixed": True, "fresh_s": 2.0}
        async with world.workload(clients=4, keys=2, rate=200, **load) as clients:
            await world.sleep(4.5)
        assert clients.failed == 0
        await world.settle(idle_s=0)

    run = play(scenario)
    levels = {}
    for each in run.history.operations:
        if not each.final and not each.key.startswith("probe"):
            levels.setdefault(each.key, set()).add(each.level)
    assert levels.keys() == {f"k{number}" for number in range(1, 7)}
    assert levels["k1"] == {"ONE", "QUORUM", "ALL", "LINEARIZABLE"}
    assert not run.violations


@pytest.mark.slow
def test_chains_lead_to_the_trace_of_the_nodes():
    async def scenario(world):
        async with world.client() as client:
            await client.set("key", "value")
        [operation] = world.history.operations
        notes = [
            record.type
            for life in world.cluster.lives.values()
            for record in life.node.system.trace.chain(operation.chain)
        ]
        assert "ClientRequest" in notes
        assert notes.count("ReplicaWrite") >= 2

    play(scenario)


@pytest.mark.slow
def test_an_error_is_recorded_as_failed_only_if_it_certainly_had_no_effect():
    async def scenario(world):
        async with AsyncExitStack() as stack:
            # One for each call: a client that waited in vain lets the next calls fail at once.
            clients = [
                await stack.enter_async_context(world.client(timeout_s=0.5)) for _ in range(6)
            ]
            client = clients[0]
            await client.set("key", "before")
            world.partition("c*", "n*")
            for call in (
                client.set("key", "lost"),
                clients[1].delete("key"),
                clients[2].touch("key", 5),
                clients[3].get("key"),
                clients[4].set_many({"a": "x", "b": "y"}),
                clients[5].get_many(["a", "b"]),
            ):
                with pytest.raises(ClusterError):
                    await call
            world.heal()
            await world.sleep(5)
            await world.crash("n2")
            await world.crash("n3")
            await world.sleep(5)
            with pytest.raises(Unavailable):
                await client.set("key", "refused", timeout_s=5)

    run = play(scenario)
    outcomes = [(each.action, each.outcome) for each in run.history.operations[1:]]
    assert outcomes[:8] == [
        (Action.SET, OperationOutcome.UNKNOWN),
        (Action.DELETE, OperationOutcome.UNKNOWN),
        (Action.TOUCH, OperationOutcome.UNKNOWN),
        (Action.GET, OperationOutcome.FAILED),
        (Action.SET, OperationOutcome.UNKNOWN),
        (Action.SET, OperationOutcome.UNKNOWN),
        (Action.GET, OperationOutcome.FAILED),
        (Action.GET, OperationOutcome.FAILED),
    ]
    last = run.history.operations[-1]
    assert last.outcome is OperationOutcome.FAILED
    assert last.error.startswith("Unavailable: ")


@pytest.mark.slow
def test_a_batch_has_an_outcome_for_each_of_its_keys():
    """Exactly those keys fail that have both crashed nodes among their owners."""

    async def scenario(world):
        owners = {key: (await world.ask("n1", "ring", key=key))["owners"] for key in "abcdefghijkl"}
        await world.crash("n4")
        await world.crash("n5")
        await world.sleep(1)
        async with world.client(timeout_s=1) as client:
            with pytest.raises(BatchError):
                await client.set_many({key: f"value of {key}" for key in owners})
        lost = {key for key, names in owners.items() if {"n4", "n5"} <= set(names)}
        outcomes = {each.key: each.outcome for each in world.history.operations}
        assert 0 < len(lost) < len(owners)
        assert {
            key for key, outcome in outcomes.items() if outcome is not OperationOutcome.OK
        } == lost

    play(scenario, nodes=5)


@pytest.mark.slow
def test_an_operation_that_is_cancelled_is_unknown():
    async def scenario(world):
        async with world.client(timeout_s=5) as client:
            world.partition("c1", "n*")
            with trio.move_on_after(0.5):
                await client.set("key", "value")

    [operation] = play(scenario).history.operations
    assert operation.outcome is OperationOutcome.UNKNOWN
    assert operation.error == "Cancelled: the caller stopped waiting"


@pytest.mark.slow
def test_values_are_text_and_never_written_twice():
    async def scenario(world):
        async with world.client() as client:
            await client.set("key", "value")
            with pytest.raises(ScenarioError, match="written twice"):
                await client.set("other", "value")
            with pytest.raises(ScenarioError, match="strings"):
                await client.set("other", 7)
            with pytest.raises(ScenarioError, match="MOST"):
                await client.get("key", level="MOST")

    assert len(play(scenario).history.operations) == 1


@pytest.mark.slow
def test_a_client_may_draw_a_level_for_each_operation():
    async def scenario(world):
        async with world.workload(clients=2, rate=100, levels=("ONE+QUORUM+ALL", "ALL")):
            await world.sleep(3)

    operations = play(scenario).history.operations
    assert {(each.client, each.level) for each in operations} == {
        ("c1", "ONE"), ("c1", "QUORUM"), ("c1", "ALL"), ("c2", "ALL"),
    }  # fmt: skip


@pytest.mark.swarm
def test_a_workload_has_its_rate_its_mix_and_values_of_its_own():
    async def scenario(world):
        async with world.workload(
            clients=4, keys=7, rate=200, mix=ALL_KINDS, levels=("QUORUM", "ONE"), ttl_s=(1, 2)
        ) as load:
            await world.sleep(10)
        assert load.clients == ("c1", "c2", "c3", "c4")
        assert load.failed == 0
        assert 1800 < load.done < 2200
        async with world.workload(clients=1, keys=3, rate=20, key_prefix="other-"):
            await world.sleep(2)

    run = play(scenario)
    operations = run.history.operations
    assert {each.key for each in operations} == {f"k{number}" for number in range(1, 8)} | {
        f"other-{number}" for number in range(1, 4)
    }
    assert {(each.client, each.level) for each in operations} == {
        ("c1", "QUORUM"), ("c2", "ONE"), ("c3", "QUORUM"), ("c4", "ONE"), ("c5", "QUORUM"),
    }  # fmt: skip
    actions = {each.action for each in operations}
    assert actions == {Action.GET, Action.SET, Action.DELETE, Action.TOUCH}
    ttls = [each.ttl_s for each in operations if each.ttl_s is not None]
    assert all(1 <= ttl_s <= 2 for ttl_s in ttls)
    assert len(ttls) > 200
    written = [each.value for each in operations if each.action is Action.SET]
    assert len(set(written)) == len(written)
    assert not run.violations


@pytest.mark.slow
def test_a_workload_that_begins_behind_a_cut_connects_later_or_gives_up():
    async def scenario(world):
        fault = world.partition("c*", "n*")
        async with world.workload(clients=2, rate=50) as load:
            await world.sleep(5)
            assert load.done + load.failed == 0
            fault.stop()
            await world.sleep(5)
            assert load.done > 50
        world.partition("c*", "n*")
        before = world.now_s()
        async with world.workload(clients=2, rate=50) as load:
            await world.sleep(3)
        assert world.now_s() < before + 3.1
        assert load.done + load.failed == 0

    play(scenario)


@pytest.mark.slow
def test_a_client_waits_its_turn_and_makes_nothing_up():
    """A client does not catch up on the calls that it could not make during a partition."""

    async def scenario(world):
        async with world.workload(clients=1, rate=100, timeout_s=1) as load:
            await world.sleep(1)
            world.partition("c*", "n*")
            await world.sleep(5)
            world.heal()
            await world.sleep(4)
        assert 2 <= load.failed < 500, "calls that fail at once are not made more often"
        assert 250 < load.done < 600

    play(scenario)
