"""Doctor, overview and metrics name a stuck, slow or crashed actor, and no other."""

import json
import re

import pytest
import trio

from actors import introspection
from cluster.core.identity.identity import UNRESTRICTED
from cluster.core.messages.operations import FailureDetail
from cluster.errors import Timeout
from cluster.management.diagnosis.findings import Check
from cluster.services.hint_queue.hint_queue import HintQueue
from tests.chaos.kit.playing import play
from tests.cli.kit.simulated_shell import SimulatedShell

pytestmark = pytest.mark.slow

OPTIONS = {"data_dir": "data", "resp": "0.0.0.0:6379", "remove_dead_after_s": 3600.0}
FATAL = ("failure_detector", "replicator")
ACTORS = (
    *("ring_keeper", "peers", "peers/link", "journal", *FATAL),
    *("rebalancer", "anti_entropy", "hint_queue"),
    *("ordered", "control", "front_door", "resp", "absence_tender", "ring_tender"),
)
QUICK = {("replicator", "stuck"), ("control", "stuck"), ("journal", "slow"), ("peers", "crashed")}


def paths_of(world):
    tree = introspection.actors(world.cluster["n2"].node.system.introspect())
    return {re.sub(r"^/n2/|-\d+$", "", each.path): each.path for each in tree}


async def keep_messages_coming(world, path):
    """Send messages that any actor discards, since they are for another incarnation."""
    while True:
        world.cluster["n2"].node.system.cell(path).post_control(None, 0, 0, -1)
        await trio.sleep(0.1)


async def doctor(shell, target):
    ran = await shell.run("doctor", "--json", f"--target={target}:7946")
    return json.loads(ran.out)["findings"]


def root_causes(findings):
    roots = (each for each in findings if each["advice"] and not each["caused_by"])
    return [each["headline"] for each in roots]


def problems(world):
    nodes = (life.node for life in world.cluster.lives.values())
    return [row for each in nodes for row in each.control.actor_health.problems()]


@pytest.mark.parametrize(
    ("actor", "problem"),
    [
        pytest.param(actor, each, marks=() if (actor, each) in QUICK else pytest.mark.nightly)
        for actor in ACTORS
        for each in ("stuck", "slow", "crashed")
    ],
)
def test_the_actor_is_the_only_root_cause(actor, problem):
    async def scenario(world):
        paths, shell = paths_of(world), SimulatedShell(world.cluster)
        assert {*paths} >= {*ACTORS}
        if problem == "crashed":
            world.crash_actor("n2", paths[actor])
        else:
            world.spawn(keep_messages_coming, world, paths[actor])
            if problem == "stuck":
                world.freeze_actor("n2", paths[actor])
            else:
                world.slow_actor("n2", paths[actor], 700)
        await world.sleep(10)
        if problem == "crashed" and actor in FATAL:
            assert f"/n2/{actor} " in str(world.cluster.past[-1].failure)
            assert root_causes(await doctor(shell, "n1")) == ["Node n2 is down"]
            return
        expected = [f"Actor {actor} of n2 {'has' if problem == 'crashed' else 'is'} {problem}"]
        for node in ("n1", "n2"):
            found = root_causes(await doctor(shell, node))
            assert found == expected
            if (node, actor, problem) == ("n2", "peers", "stuck"):
                with pytest.raises(Timeout, match="peers is stuck"):
                    await world.ask(node, "overview")
            elif (node, actor, problem) != ("n2", "peers", "slow"):  # that may end either way
                found = root_causes((await world.ask(node, "overview"))["findings"])
                assert found == expected
        metrics = await world.cluster["n2"].node.control.scrape(UNRESTRICTED)
        crash = "InjectedCrash" if problem == "crashed" else "none"
        assert f'{{actor="{actor}",problem="{problem}",last_crash="{crash}"}}' in metrics

    play(scenario, options=OPTIONS)


def test_the_overview_names_a_stuck_failure_detector_in_another_region():
    async def scenario(world):
        world.delay("n2", ["n1", "n3"], 60, 60, both=True)
        await world.ask("n1", "overview")
        world.freeze_actor("n2", paths_of(world)["failure_detector"])
        await world.sleep(10)
        overview = await world.ask("n1", "overview")
        assert overview["nodes"][1]["state"] != "alive"
        assert "Actor failure_detector of n2 is stuck" in root_causes(overview["findings"])

    play(scenario, options=OPTIONS)


@pytest.mark.parametrize(("takes_s", "problem"), [(0.1, None), (0.6, "slow"), (60, "stuck")])
def test_a_handler_that_takes_long_is_named(monkeypatch, takes_s, problem):
    async def receive(*_):
        await trio.sleep(takes_s)

    async def scenario(world):
        with monkeypatch.context() as patch:
            patch.setattr(HintQueue, "receive", receive)
            for _ in range(100):
                world.cluster["n1"].node.system.ref("hint_queue").tell(None)
            await world.sleep(3.05)
            found = problems(world)
            await world.crash("n1")
        row = {"actor": "hint_queue", "problem": problem, "oldest_s": 3.05, "last_crash": None}
        assert found == ([row | {"mailbox": 99 - 3.05 // takes_s}] if problem else [])

    play(scenario, nodes=1)


def test_status_is_partial_only_on_request_and_recovers():
    async def scenario(world):
        whole = await world.ask("n1", "status")
        with world.freeze_actor("n1", "replicator"):
            with pytest.raises(Timeout) as caught:
                await world.ask("n1", "status")
            assert caught.value.detail == FailureDetail.ACTOR_STALLED
            part = await world.ask("n1", "status", partial=1)
        assert (part["unanswered"], part["ring"]) == (["replicator"], whole["ring"])
        assert (part["ready"], part["safe_to_restart"], "keys" in part) == (False, False, False)
        assert (await world.ask("n1", "status", partial=1)).keys() == whole.keys()
        assert problems(world) == []

    play(scenario, nodes=1)


HARMLESS = {
    "idle": lambda _: None,
    "saturated": lambda world: world.limit_cpu("n*", 0.01),
    "lagging": lambda world: world.lag("n2", 2500),
    "slow link": lambda world: world.slow_link("n2", "*", 100),
    "hanging disk": lambda world: world.hang_disk("n2"),
}


@pytest.mark.parametrize(
    "name", [pytest.param(x, marks=() if x == "idle" else pytest.mark.nightly) for x in HARMLESS]
)
def test_no_actor_is_blamed_for_load_or_for_the_machine(name):
    async def scenario(world):
        async with world.workload(clients=20, rate=0.01 if name == "idle" else 100):
            HARMLESS[name](world)
            for _ in range(60):
                await world.sleep(0.2)
                assert problems(world) == []
            findings = await doctor(SimulatedShell(world.cluster), "n1")
            assert Check.ACTORS not in {each["check"] for each in findings}

    play(scenario, options=OPTIONS | {"sync_interval_s": 1.0})
