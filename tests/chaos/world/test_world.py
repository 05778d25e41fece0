"""The world of a scenario: names, handles, every fault, starts and ends of nodes, and samples."""

import pytest
import trio

from chaos.history.result import Verdict
from chaos.history.violation import CONVERGENCE, LIVENESS, NO_CRASH
from chaos.runner.scenario import Scenario, run_simulated
from chaos.world import NotPossible, ScenarioError, UnknownName
from cluster.errors import ClusterError, Overloaded, Timeout, Unavailable
from tests.chaos.kit.playing import NO_IDLING, play, texts


def rules(world):
    """Return the active rules of the network: kind, sources, targets."""
    return [
        (rule.kind, ",".join(sorted(rule.sources)), ",".join(sorted(rule.targets)))
        for rule in world.cluster.network.faults.rules()
    ]


async def reaches(world, node):
    body = await world.ask(node, "members")
    return [each["id"] for each in body["members"] if each["state"] == "alive"]


# --------------------------------------------------------------------------- names and handles


@pytest.mark.slow
@pytest.mark.parametrize(
    "call",
    [
        lambda world: world.drop("n9", "n1", 0.1),
        lambda world: world.drop("n1", {"n2", "x*"}, 0.1),
        lambda world: world.delay("c1", "n1", 1, 2),
        lambda world: world.partition("n1", []),
        lambda world: world.partition("n1", 7 * [3]),
        lambda world: world.bridge("n4", "n1", "n2"),
        lambda world: world.isolate("n"),
        lambda world: world.pause("n4"),
        lambda world: world.skew("c1", 5),
        lambda world: world.freeze_actor("n0", "peers"),
    ],
)
def test_a_name_that_nobody_has_is_refused_and_named(call):
    async def scenario(world):
        with pytest.raises(UnknownName) as caught:
            call(world)
        assert any(words in str(caught.value) for words in ("n1, n2, n3", "no name", "not 3"))
        assert not rules(world)
        assert not world.events
        await trio.lowlevel.checkpoint()

    play(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda world: world.drop("n1", "n2", 1.5), "rate must be 0 to 1"),
        (lambda world: world.drop("n1", "n2", 0.5, message="Nonsense"), "Nonsense"),
        (lambda world: world.delay("n1", "n2", 5, 2), "low to high"),
        (lambda world: world.delay("n1", "n2", 1, 2, distribution="odd"), "odd"),
        (lambda world: world.slow_link("n1", "n2", 0), "1 byte"),
        (lambda world: world.lag("n1", 0), "above 0"),
        (lambda world: world.slow_actor("n1", "peers", -1), "above 0"),
        (lambda world: world.freeze_actor("n1", "nobody"), "no actor 'nobody'"),
        (lambda world: world.fill_mailbox("n1", "nobody"), "no actor 'nobody'"),
        (lambda world: world.workload(speed=3), "speed"),
        (lambda world: world.workload(rate=0), "rate must be above 0"),
        (lambda world: world.workload(mix={"eat": 1}), "eat"),
        (lambda world: world.workload(levels=("MOST",)), "MOST"),
    ],
)
def test_invalid_fault_and_workload_arguments_are_refused_with_a_reason(call, words):
    async def scenario(world):
        with pytest.raises(ScenarioError, match=words):
            call(world)
        assert not rules(world)
        await trio.lowlevel.checkpoint()

    play(scenario)


@pytest.mark.slow
def test_faults_add_up_and_each_ends_by_its_own_handle():
    async def scenario(world):
        one = world.drop("n1", "n*", 0.5)
        two = world.cut("n1", "n2", both=True)
        assert rules(world) == [
            ("drop", "n1", "n1,n2,n3"), ("cut", "n1", "n2"), ("cut", "n2", "n1"),
        ]  # fmt: skip
        await world.sleep(1)
        two.stop()
        two.stop()
        assert rules(world) == [("drop", "n1", "n1,n2,n3")]
        assert one.is_active
        assert not two.is_active
        world.heal()
        one.stop()
        assert not rules(world)

    run = play(scenario)
    assert texts(run) == ["drop 0.5 of frames n1 -> n*", "cut n1 <-> n2", "heal the network"]
    first, second, _ = run.events
    assert first.end_s == second.end_s == pytest.approx(second.at_s + 1)


@pytest.mark.slow
def test_patterns_hold_for_those_who_join_later():
    async def scenario(world):
        world.cut("c*", "n1")
        world.isolate("n2")
        assert rules(world) == [("cut", "n2", "n1,n3"), ("cut", "n1,n3", "n2")]
        async with world.client() as client:
            assert client.name == "c1"
            assert rules(world)[2:] == [
                ("cut", "c1", "n1"), ("cut", "n2", "c1"), ("cut", "c1", "n2"),
            ]  # fmt: skip
            await client.set("key", "value", level="ONE")
        assert await world.add_node() == "n4"
        assert ("cut", "n4", "n2") in rules(world)
        assert ("cut", "c1", "n4") not in rules(world)
        world.heal()
        assert not rules(world)

    play(scenario)


@pytest.mark.slow
def test_a_bridge_is_reached_by_both_sides_that_do_not_reach_each_other():
    async def scenario(world):
        world.bridge("n2", {"n1"}, {"n3"})
        assert rules(world) == [("cut", "n1", "n3"), ("cut", "n3", "n1")]
        await trio.lowlevel.checkpoint()

    assert texts(play(scenario)) == ["bridge n1 <-> n2 <-> n3"]


# --------------------------------------------------------------------------- faults of nodes


@pytest.mark.slow
def test_a_paused_node_answers_nothing_and_afterwards_what_was_held():
    async def scenario(world):
        async with world.client(timeout_s=10) as client:
            pause, second_pause = world.pause("n1"), world.pause("n1")
            assert world.states["n1"] == "paused"
            assert world.up() == ["n2", "n3"]
            with pytest.raises((Timeout, Unavailable)):
                await client.set("early", "a", level="ALL", timeout_s=0.5)
            answered_s = []

            async def write():
                await client.set("late", "b", level="ALL")
                answered_s.append(world.now_s())

            async with trio.open_nursery() as nursery:
                nursery.start_soon(write)
                await world.sleep(1)
                pause.stop()
                await world.sleep(1)
                assert not answered_s
                second_pause.stop()
            assert world.states["n1"] == "up"
            assert not rules(world)

    run = play(scenario)
    assert [state for _, node, state in run.members if node == "n1"] == ["up", "paused", "up"]


@pytest.mark.slow
def test_resume_ends_every_pause_and_a_crash_leaves_nothing_of_it():
    async def scenario(world):
        world.pause("n1")
        world.pause("n1")
        world.resume("n1")
        assert world.states["n1"] == "up"
        world.pause("n2")
        world.lag("n2", 20)
        world.freeze_actor("n2", "peers")
        await world.crash("n2")
        assert world.states["n2"] == "crashed"
        assert not rules(world)
        await world.restart("n2")
        await world.settle(**NO_IDLING)

    run = play(scenario)
    assert not run.violations
    assert all(event.end_s is not None for event in run.events)


@pytest.mark.slow
def test_a_lagging_node_is_slow_until_the_fault_ends():
    async def scenario(world):
        async def took_s():
            before = world.now_s()
            await client.get("key", level="ALL")
            return world.now_s() - before

        async with world.client() as client:
            await client.get("key")
            assert await took_s() < 0.02
            lag = world.lag("n1", 200)
            await world.sleep(0.05)
            assert 0.05 < await took_s() < 1
            lag.stop()
            await world.sleep(0.5)
            assert await took_s() < 0.02

    play(scenario)


@pytest.mark.slow
def test_frozen_slow_and_full_actors():
    async def scenario(world):
        async with world.client(timeout_s=0.5) as client:
            for begin, more in (
                (world.freeze_actor, ()),
                (world.fill_mailbox, ()),
                (world.slow_actor, (900,)),
            ):
                fault = begin("n1", "replicator", *more)
                await world.sleep(0.01)
                with pytest.raises((Overloaded, Timeout, Unavailable)):
                    await client.get("key", level="ALL")
                fault.stop()
                await world.sleep(2)
                assert await client.get("key", level="ALL") is None

    play(scenario)


@pytest.mark.slow
def test_clocks_are_set_moved_and_set_back_also_over_lives():
    async def scenario(world):
        async def offset_ms(node):
            status = await world.status(node)
            return status["wall_ms"] - round(1_700_000_000_000 + world.now_s() * 1000)

        skew = world.skew("n1", 200)
        jump = world.jump("n1", -50)
        assert abs(await offset_ms("n1") - 150) <= 1
        await world.crash("n1")
        await world.restart("n1")
        assert abs(await offset_ms("n1") - 150) <= 1
        skew.stop()
        assert abs(await offset_ms("n1") + 50) <= 1
        jump.stop()
        assert abs(await offset_ms("n1")) <= 1
        assert world.clock_error_ms == 200

    play(scenario)


# --------------------------------------------------------------------------- lives


@pytest.mark.slow
def test_a_restarted_node_is_empty_and_has_its_name_and_address():
    async def scenario(world):
        async with world.client() as client:
            await client.set("key", "value", level="ALL")
        before = await world.status("n2")
        await world.crash("n2")
        with pytest.raises(NotPossible, match="n2 is crashed"):
            await world.crash("n2")
        with pytest.raises(ClusterError):
            await world.status("n2")
        await world.restart("n2")
        after = await world.status("n2")
        assert after["boot"] > before["boot"]
        assert (after["address"], after["records"]) == (before["address"], 0)
        with pytest.raises(NotPossible, match="n1 is up"):
            await world.restart("n1")
        await world.stop_node("n3")
        assert world.states["n3"] == "stopped"
        await world.restart("n3")
        await world.settle(**NO_IDLING)

    run = play(scenario)
    assert {each.property for each in run.violations} <= {CONVERGENCE}
    assert [state for _, node, state in run.members if node == "n2"] == [
        "up", "crashed", "starting", "up",
    ]  # fmt: skip


@pytest.mark.slow
def test_losing_unreplicated_writes_in_a_restart_is_no_violation():
    async def scenario(world):
        async with world.client(level="ONE") as client:
            cut = world.partition("n1", ("n2", "n3"))
            await world.sleep(1)
            for number in range(12):
                await client.set(f"key{number}", client.new_value())
            await world.crash("n1")
            cut.stop()
            await world.restart("n1")
        await world.settle(**NO_IDLING)
        world.check_all()

    run = play(scenario)
    assert run.verdict is Verdict.HELD, run.violations
    assert any(each.final and each.value is None for each in run.history.operations)


@pytest.mark.slow
def test_a_node_that_is_added_joins_without_owning_anything():
    async def scenario(world):
        name = await world.add_node()
        await world.settle(**NO_IDLING)
        assert world.nodes == ("n1", "n2", "n3", name)
        assert await reaches(world, name) == ["n1", "n2", "n3", "n4"]

    assert not play(scenario).violations


@pytest.mark.slow
def test_an_actor_that_crashes_without_a_fault_is_noticed():
    async def scenario(world):
        world.cluster["n1"].crash("peers")
        await world.settle(**NO_IDLING)

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert run.verdict is Verdict.CRASHED
    assert [each.property for each in run.violations] == [NO_CRASH]
    assert "/n1/peers crashed: RuntimeError: planted" in run.violations[0].text


@pytest.mark.slow
def test_a_node_that_ends_by_itself_is_noticed_and_can_be_restarted():
    async def scenario(world):
        world.cluster["n1"].crash("replicator")
        await world.sleep(1)
        assert world.states["n1"] == "failed"
        await world.restart("n1")
        await world.settle(**NO_IDLING)

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert run.verdict is Verdict.CRASHED
    assert any("node n1 exited unexpectedly" in each.text for each in run.violations)
    assert not [each for each in run.violations if each.property == LIVENESS]


@pytest.mark.slow
def test_a_node_whose_clock_was_ahead_comes_back_as_the_real_one_does():
    async def scenario(world):
        jump = world.jump("n1", 5_000)
        await world.crash("n1")
        await world.restart("n1")
        await world.sleep(1)
        jump.stop()
        await world.crash("n1")
        await world.restart("n1")
        await world.settle(**NO_IDLING)

    assert not play(scenario).violations


@pytest.mark.slow
def test_a_power_cut_ends_a_node_that_is_still_shutting_down():
    """Seed 2000777 of `+only_ordered`: the node ran on without power, and left seconds later."""

    async def scenario(world):
        hanging = world.hang_disk("n3")
        world.spawn(world.stop_node, "n3")
        await world.sleep(0.2)
        life = world.cluster.past[-1]
        assert not life.ended.is_set()
        assert await world.power_cut() == ["n1", "n2", "n3"]
        assert life.is_killed
        assert world.states["n3"] == "crashed"
        hanging.stop()
        for node in world.nodes:
            await world.restart(node)
        await world.settle(idle_s=0)
        world.check_all()

    run = play(scenario, options={"data_dir": "disk", "fsync_interval_s": 1.0})
    assert run.verdict is Verdict.HELD, run.violations


@pytest.mark.slow
def test_of_two_power_cuts_that_wait_for_evictions_only_one_ends_a_node():
    async def scenario(world):
        async def cut():
            ended.extend(await world.power_cut())

        async with trio.open_nursery() as nursery:
            nursery.start_soon(cut)
            nursery.start_soon(cut)

    ended = []
    run = play(scenario, options={"memory_max_bytes": 10_000_000})
    assert not run.error
    assert sorted(ended) == ["n1", "n2", "n3"]
