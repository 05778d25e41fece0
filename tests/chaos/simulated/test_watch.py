"""What a world notices of its nodes: full queues, crashes at any time, ends of nodes."""

import pytest
import trio

from actors.tracing import TraceReader
from chaos import world as worlds
from chaos.checkers.key_history import CLOCK_ERROR_S
from chaos.history.operations import OperationOutcome
from chaos.history.result import Verdict
from chaos.history.violation import BOUNDED_QUEUES, NO_CRASH
from chaos.runner.scenario import Scenario, run_simulated
from chaos.world.gauges import BASELINE, LIMITS
from chaos.world.settling import NOT_LOOKED_AT
from cluster.client.machine.core import ClientCore
from cluster.services.peers.peers import Peers
from cluster.services.replicator.replicator import Replicator
from tests.chaos.kit.playing import NO_IDLING, play, texts


def run(scenario, **options):
    return run_simulated(Scenario("test", scenario), seed=1, nodes=3, **options)


async def work(world, seconds=2):
    async with world.workload(clients=3, keys=10, rate=300, timeout_s=0.4):
        await world.sleep(seconds)


# --------------------------------------------------------------------------- full queues


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize(
    ("fault", "waiting"),
    [
        (lambda world: world.freeze_actor("n1", "replicator"), 100),
        (lambda world: world.fill_mailbox("n1", "replicator"), 0),
        (lambda world: world.lag("n1", 400), 5),
        (lambda world: world.pause("n1"), 0),  # messages to it wait in the network
    ],
    ids=["frozen", "squeezed", "lagging", "paused"],
)
def test_a_node_that_does_not_answer_has_samples_like_any_other(fault, waiting):
    async def scenario(world):
        async with world.workload(clients=5, keys=20, rate=300, timeout_s=0.3):
            await world.sleep(1)
            begun_s, ill = world.now_s(), fault(world)
            await world.sleep(5)
            seen = [each for each in world.samples if each.node == "n1" and each.at_s > begun_s]
            ill.stop()
        assert len(seen) >= 3
        assert all(each.gauges.keys() == {*LIMITS, *BASELINE} for each in seen)
        assert max(each.gauges["mailbox messages"] for each in seen) >= waiting

    play(scenario)


@pytest.mark.slow
def test_a_queue_behind_a_frozen_actor_is_held_against_its_limit(monkeypatch):
    monkeypatch.setattr(worlds, "LIMITS", {**LIMITS, "mailbox messages": 40})

    async def scenario(world):
        async with world.workload(clients=5, keys=20, rate=300, timeout_s=0.3):
            frozen = world.freeze_actor("n1", "replicator")
            await world.sleep(3)
            frozen.stop()

    [violation] = play(scenario).violations
    assert violation.property == BOUNDED_QUEUES
    assert violation.text.startswith("mailbox messages of n1 was ")


@pytest.mark.slow
def test_gauges_count_unsettled_outcomes_and_undelivered_rounds():
    async def scenario(world):
        world.clog("n1", "n3")
        world.clog("n2", "n3")
        await work(world)

    samples = []

    async def spied(world):
        await scenario(world)
        samples.extend(world.samples)

    # With a detector nothing is left to deliver as soon as n3 does not answer.
    unprobed = Scenario("test", spied, options={"membership": "static"})
    assert not run_simulated(unprobed, seed=1, nodes=3).error
    for gauge in ("rounds to deliver", "outcomes of a session"):
        assert max(each.gauges[gauge] for each in samples) > 0, gauge


@pytest.mark.slow
def test_gauges_that_no_node_tells_are_named(monkeypatch):
    monkeypatch.setattr(worlds, "LIMITS", {**LIMITS, "ghosts": 1})
    ended = run(work)
    assert ended.verdict is Verdict.HELD
    assert texts(ended) == [f"{NOT_LOOKED_AT}ghosts: not reported by any node"]


# --------------------------------------------------------------------------- looking meanwhile


@pytest.mark.slow
def test_looking_at_a_run_that_goes_on_changes_nothing_about_it():
    async def looked_at(world):
        async with world.workload(clients=5, keys=20, rate=300):
            for _ in range(20):
                await world.sleep(0.05)
                world.check_all()

    async def left_alone(world):
        async with world.workload(clients=5, keys=20, rate=300):
            for _ in range(20):
                await world.sleep(0.05)

    one, other = play(looked_at), play(left_alone)
    assert one.digest == other.digest
    assert set(one.outcomes) == {OperationOutcome.OK}
    assert not one.violations


@pytest.mark.slow
def test_a_look_meanwhile_counts_what_is_under_way_as_unknown():
    async def scenario(world):
        async with world.client() as writer, world.client(level="ONE") as reader:
            world.clog("n*", writer.name)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(writer.set, "key", "under way")
                await world.sleep(0.5)
                assert await reader.get("key") == "under way"
                world.check_all()
                assert not world.violations, "it was invoked, so it may be read"
                world.heal()

    assert play(scenario).outcomes == {"ok": 2}


@pytest.mark.slow
def test_clocks_are_as_far_apart_as_the_scenario_ever_moved_them(monkeypatch):
    """Clocks at +200 ms and -500 ms add 0.7 s, also for the check at the end of the run."""
    errors_s = []

    def note(_history, *, clock_error_s, evictions, restarts_s, doubts):
        assert not evictions
        assert not doubts
        assert not restarts_s
        errors_s.append(clock_error_s)
        return []

    monkeypatch.setattr(worlds, "check_history", note)

    async def scenario(world):
        world.check_all()
        world.skew("n1", 200).stop()
        world.jump("n2", -500).stop()
        world.check_all()
        await trio.lowlevel.checkpoint()

    play(scenario)
    assert errors_s == pytest.approx([CLOCK_ERROR_S, CLOCK_ERROR_S + 0.7, CLOCK_ERROR_S + 0.7])


# --------------------------------------------------------------------------- crashes


def failing(cls, method, at):
    """Return a replacement for the method that raises at its call number `at`, counted from 1."""
    was, calls = getattr(cls, method), iter(range(1, 1_000_000))

    def fail(self, *arguments, **options):
        if next(calls) == at:
            raise KeyError("planted")
        return was(self, *arguments, **options)

    return fail


@pytest.mark.slow
def test_an_actor_that_crashes_while_the_cluster_is_founded_is_noticed(monkeypatch):
    monkeypatch.setattr(Peers, "receive", failing(Peers, "receive", at=3))
    ended = run(work)
    assert ended.verdict is Verdict.CRASHED
    [violation] = ended.violations
    assert violation.property == NO_CRASH
    assert "peers crashed while it handled" in violation.text
    assert ended.outcomes["ok"] > 100, "the cluster was founded all the same"


def test_a_cluster_that_cannot_be_founded_says_which_node_ended_of_what(monkeypatch):
    monkeypatch.setattr(Replicator, "receive", failing(Replicator, "receive", at=1))
    ended = run(work)
    assert ended.verdict is Verdict.CRASHED
    assert ended.error.startswith(
        "the cluster could not be bootstrapped: node n1 exited unexpectedly: "
    )
    assert "KeyError: 'planted'" in ended.error
    assert {each.property for each in ended.violations} == {NO_CRASH}


@pytest.mark.slow
@pytest.mark.parametrize("method", ["received", "flush", "connected"])
@pytest.mark.parametrize("at", [1, 3])
def test_code_of_a_client_that_fails_ends_the_run(monkeypatch, method, at):
    monkeypatch.setattr(ClientCore, method, failing(ClientCore, method, at))
    ended = run(work)
    assert ended.verdict is Verdict.CRASHED
    assert "KeyError: 'planted'" in ended.error


# --------------------------------------------------------------------------- ends of lives


async def crash_and_stop(world):
    async with world.workload(clients=3, keys=5, rate=100):
        await world.sleep(1)
        await world.crash("n1")
        await world.sleep(1)
        await world.restart("n1")
        await world.sleep(1)
        await world.stop_node("n1")
    await world.settle(**NO_IDLING)


@pytest.mark.slow
@pytest.mark.parametrize("trace", [True, False])
def test_the_trace_of_a_crash_ends_there_and_that_of_a_stop_is_whole(tmp_path, trace):
    async def scenario(world):
        await crash_and_stop(world)
        world.cluster["n2"].crash("peers")  # so that the run is kept

    ended = run(scenario, trace_dir=tmp_path, trace=trace)
    crash_s = next(event.at_s for event in ended.events if event.text == "crash n1")
    with TraceReader(tmp_path / "n1-life1.trace") as reader:
        crashed = list(reader)
    assert crash_s - 0.5 < crashed[-1].at <= crash_s
    assert "stop" not in {record.kind for record in crashed}
    with TraceReader(tmp_path / "n1-life2.trace") as reader:
        stopped = [record.actor for record in reader if record.kind == "stop"]
    assert "/n1/replicator" in stopped


@pytest.mark.slow
def test_a_life_that_was_killed_logs_nothing_more(tmp_path):
    ended = run(crash_and_stop, trace_dir=tmp_path, trace=True)
    lines = (tmp_path / "nodes.log").read_text().splitlines()
    crash, restart = (
        next(each.at_s for each in ended.events if each.text.startswith(begins))
        for begins in ("crash n1", "restart n1")
    )
    of_n1 = [float(line.split()[0]) for line in lines if line.split()[1] == "n1"]
    assert of_n1
    assert not [at_s for at_s in of_n1 if crash <= at_s < restart]
