"""Gauges and counters of real nodes, under the names of the simulated world; options as
arguments.
"""

import attrs
import pytest
import trio

from chaos.checkers.nodes import bounds
from chaos.errors import ScenarioError
from chaos.history import violation
from chaos.history.result import Verdict
from chaos.processes.watch import counters, crashes, gauges, lasting, traffic
from chaos.processes.world import ProcessWorld
from chaos.runner.on_processes import _ProcessStage, flags_of, run_processes
from chaos.runner.scenario import Scenario
from chaos.world.gauges import (
    BASELINE,
    COMPARING,
    FRAMES,
    INSIDE_ONLY,
    LIMITS,
    LOG_ROUNDS,
    PURGED,
    REPAIR_COUNTERS,
    REPAIRED,
)
from cluster.config import load


def actor(path, **fields):
    plain = {"queue_len": 0, "queue_weight": 0, "control_len": 0, "helpers": 0, "timers": 0}
    return {"path": path, "crashes": 0, "last_error": "", "children": [], **plain, **fields}


def series(value, **labels):
    return {"labels": labels, "value": value}


TREE = {
    "path": "/n1",
    "children": [
        actor("/n1/a", queue_len=3, queue_weight=10, crashes=2, last_error="Boom()"),
        actor("/n1/b", timers=1, children=[actor("/n1/b/c", queue_len=5, control_len=2)]),
    ],
}
STATS = {
    "replicator": dict.fromkeys(REPAIR_COUNTERS, 7)
    | {"requests_pending": 4, "rounds_write": 2, "rounds_read": 1, "sessions": 6}
    | {"digests_answered": 8, "tombstones_purged": 1, "gone_purged": 2},
    "metrics": {
        "hypercache_dist_connections": {
            "kind": "gauge",
            "series": [series(2, kind="client"), series(3, kind="peer")],
        },
        "hypercache_dist_heartbeat_frames_total": {
            "kind": "counter",
            "series": [series(5, kind="peer", direction="out")],
        },
        "hypercache_dist_frames_total": {
            "kind": "counter",
            "series": [
                series(100, kind="client", direction="out"),
                series(20, kind="peer", direction="out"),
                series(30, kind="peer", direction="in"),
            ],
        },
    },
}


@attrs.define(eq=False)
class FakeProcess:
    """The parts of a running node process that a world uses."""

    id: str = "n1"
    pid: int = 7
    ws: str = "127.0.0.1:1"
    running: bool = True

    async def wait(self):
        await trio.sleep_forever()


@attrs.define(eq=False)
class FakeCluster:
    """A cluster of one node."""

    nodes: list = attrs.field(factory=lambda: [FakeProcess()])

    def node(self, name):
        (found,) = [each for each in self.nodes if each.id == name]
        return found


class AskedWorld(ProcessWorld):
    """A world whose node reports the mailbox lengths in `depths`, one after the other."""

    depths = (0,)
    crashes = 0

    async def _ask(self, node, topic, *_):
        if topic == "stats":
            return STATS
        depth, *self.depths = self.depths
        self.depths = self.depths or [depth]  # the last one repeats
        held = actor(f"/{node}/a", queue_len=depth, crashes=self.crashes, last_error="Boom()")
        return {"path": f"/{node}", "children": [held]}


async def at_rest(depths, nursery, tmp_path):
    """Return the violations of a node at rest with these mailbox lengths, sample by sample."""
    world = AskedWorld(1, FakeCluster(), nursery, tmp_path)
    world.depths = depths
    await world.take_samples(quiet=True)
    nursery.cancel_scope.cancel("looked at")
    return bounds.check(world.samples, {"mailbox messages": 10}, {"mailbox messages": 0})


@pytest.mark.parametrize("depths", [(1, 0), (0, 1, 2, 1, 1), (1, 1, 1, 1, 0)])
async def test_a_mailbox_that_is_empty_in_one_sample_is_no_violation(
    depths, nursery, tmp_path, autojump_clock
):
    assert await at_rest(depths, nursery, tmp_path) == []


async def test_a_mailbox_with_messages_in_every_sample_is_a_violation(
    nursery, tmp_path, autojump_clock
):
    (found,) = await at_rest((3, 1, 2), nursery, tmp_path)
    assert found.property == violation.BOUNDED_QUEUES
    assert "mailbox messages of n1 is 1 at rest" in found.text


async def test_a_single_look_above_its_limit_is_enough(nursery, tmp_path, autojump_clock):
    (found,) = await at_rest((0, 11, 0), nursery, tmp_path)
    assert "was 11, above its limit of 10" in found.text


async def test_a_crash_is_reported_at_the_next_sample(nursery, tmp_path, autojump_clock):
    world = AskedWorld(1, FakeCluster(), nursery, tmp_path)
    world.crashes = 1
    await world.take_samples()
    await world.take_samples()
    nursery.cancel_scope.cancel("looked at")
    (found,) = world.violations
    assert (found.property, found.nodes) == (violation.NO_CRASH, ("n1",))


@pytest.mark.parametrize("fails", [False, True])
async def test_a_crash_in_the_last_second_is_seen(fails, nursery, tmp_path, autojump_clock):
    world = AskedWorld(1, FakeCluster(), nursery, tmp_path)

    async def scenario(world):
        world.crashes = 1
        if fails:
            raise ValueError("it ends early")

    stage = _ProcessStage(Scenario("short", scenario), 1, 1, {})
    if fails:
        with pytest.raises(ValueError, match="it ends early"):
            await stage._played(world)
    else:
        await stage._played(world)
    nursery.cancel_scope.cancel("looked at")
    assert [each.property for each in world.violations] == [violation.NO_CRASH]


def test_the_lasting_value_of_a_gauge_is_the_minimum_of_its_samples():
    assert lasting([{"a": 3, "b": 1}, {"a": 2, "c": 0}, {"a": 5}]) == {"a": 2, "b": 1, "c": 0}


def test_gauges_are_all_that_have_a_limit():
    found = gauges(TREE, STATS)
    assert found.keys() == {*LIMITS, *BASELINE} - INSIDE_ONLY
    assert found["mailbox messages"] == 5
    assert found["mailbox bytes"] == 10
    assert found["control messages"] == 2
    assert found["actors"] == 3
    assert found["rounds"] == 3
    assert found["connections"] == 5


def test_mailboxes_are_seen_though_the_replicator_does_not_answer():
    found, waiting = gauges(TREE, STATS), gauges(TREE, None)
    assert waiting.items() < found.items()
    assert found.keys() - waiting.keys() == {
        "requests pending", "rounds", "sessions", "connections",
    }  # fmt: skip


def test_crashes_by_actor():
    assert crashes(TREE) == {"/n1/a": (2, "Boom()")}


def test_only_what_nodes_send_each_other_counts_as_traffic():
    expected = {
        FRAMES: 15,  # 20 sent to peers, less 5 heartbeats
        REPAIRED: 0.0,
        LOG_ROUNDS: 0.0,
        COMPARING: 8,
        PURGED: 3,
        **dict.fromkeys(REPAIR_COUNTERS, 7),
    }
    assert traffic(STATS) == expected
    moved = {"kind": "counter", "series": [{"labels": {"direction": "in"}, "value": 3}]}
    assert traffic({**STATS, "metrics": {**STATS["metrics"], REPAIRED: moved}})[REPAIRED] == 3


def test_all_counters():
    found = counters(STATS)
    assert found["hypercache_dist_frames_total"] == 150
    assert "hypercache_dist_connections" not in found
    assert found["resends"] == 7


def test_a_run_that_never_had_a_node_leaves_nothing(tmp_path):
    async def scenario(world):
        raise AssertionError("there is no world to play it in")

    played = Scenario("short", scenario)
    run = run_processes(played, seed=1, options={"typo": 1}, trace_dir=tmp_path / "kept")
    assert run.verdict is Verdict.USAGE
    assert "'typo'" in run.error
    assert run.command.endswith("--option typo=1 --processes"), "what repeats it holds its options"
    assert list(tmp_path.iterdir()) == []


def test_options_of_a_scenario_are_arguments_of_a_node():
    flags = flags_of(
        {"clock_offset_max_ms": 250, "value_max_bytes": 1000, "replication_factor": 2}
        | {"request_timeout_s": 1.5, "watch_steps": True}
    )
    config = load(flags, {})
    assert config.clock_offset_max_ms == 250
    assert config.value_max_bytes == 1000
    assert config.replication_factor == 2
    assert config.request_timeout_s == 1.5
    assert config.watch_steps
    assert flags_of({"watch_steps": False}) == []


@pytest.mark.parametrize("name", ["no_such_option", "node_id", "seeds"])
def test_an_option_that_there_is_not_is_refused_by_name(name):
    with pytest.raises(ScenarioError, match=name):
        flags_of({name: "x"})
