"""`hypercache fault`, against nodes that run the real topic."""

import json
import math
from types import SimpleNamespace

import pytest
import trio

from cluster.core.messages.operations import FailureDetail
from cluster.errors import ConfigError, Forbidden, InvalidValue, Timeout
from cluster.gateway.arguments import Arguments
from cluster.management.control.fault_topic import FaultsTopic, NodeFaults
from cluster.net.simulation.fault_rules import FaultTable
from tests.cli.commands.test_survey import status, three_nodes
from tests.cli.kit.fake_shell import World

MEMBERS = {name: f"{name}:1" for name in ("n1", "n2", "n3")}


class FakeSystem:
    """Every path names an actor, and faults of actors are noted."""

    def __init__(self, node):
        self.node, self.done = node, []
        self.trace = SimpleNamespace(add=lambda *_, **__: None, node=node)

    def ref(self, path):
        return SimpleNamespace(path=f"/{self.node}/{path}", tell_control=lambda _: True)

    def __getattr__(self, name):
        return lambda path: self.done.append((name, path))


class Cluster(World):
    """`failures` maps a node and an action, or None for all, to the error that it answers."""

    def __init__(self):
        nodes = {address: {} for address in MEMBERS.values()}
        super().__init__(nodes=nodes, environment={"HYPERCACHE_TARGET": "n1:1"})
        names = {address: name for name, address in MEMBERS.items()}
        self.failures, self.actions = {}, []
        self.systems = {name: FakeSystem(name) for name in MEMBERS}
        self.faults = {
            name: NodeFaults(FaultTable(), names, SimpleNamespace(skew_ms=0), MEMBERS)
            for name in MEMBERS
        }
        self.topics = {
            name: FaultsTopic(name, self.faults[name], self.systems[name], None) for name in MEMBERS
        }

    async def ask(self, address, topic, arguments, timeout_s, *, node_id=""):
        if address not in self.nodes:
            return await super().ask(address, topic, arguments, timeout_s, node_id=node_id)
        name, action = address.partition(":")[0], arguments["action"]
        self.actions.append(action)
        if error := self.failures.get((name, action)) or self.failures.get((name, None)):
            raise error
        return await self.topics[name].answer(Arguments(topic, arguments), timeout_s)

    async def fault(self, line):
        return await self.run("fault", *line.split())

    def links(self, node):
        """Return the ways on which a node has rules, such as `n1>n2`."""
        rules = self.faults[node].table.rules()
        return {f"{a}>{b}" for each in rules for a in each.sources for b in each.targets}

    def left_s(self):
        now = trio.current_time()
        return {
            name: [math.ceil(row["left_s"]) for row in each.active.report(now)]
            for name, each in self.faults.items()
            if each.active.by_id
        }


@pytest.mark.parametrize(
    ("line", "nodes", "links"),
    [
        ("drop n1 n2 0.5", "n1 n2", "n1>n2"),
        ("cut n1 n2 --both", "n1 n2", "n1>n2 n2>n1"),
        ("delay n* n2 50 200", "n1 n2 n3", "n1>n2 n2>n2 n3>n2"),
        ("partition n1 n2,n3", "n1 n2 n3", "n1>n2 n1>n3 n2>n1 n3>n1"),
        ("isolate n3", "n1 n2 n3", "n3>n1 n3>n2 n1>n3 n2>n3"),
        ("bridge n2 n1,n2 n2,n3", "n1 n3", "n1>n3 n3>n1"),
        ("slow_link n[12] n3 1000", "n1 n2 n3", "n1>n3 n2>n3"),
    ],
)
async def test_a_network_fault_reaches_the_nodes_concerned(line, nodes, links, autojump_clock):
    cluster = Cluster()
    assert (await cluster.fault(line)).code == 0
    assert cluster.left_s() == {name: [60] for name in nodes.split()}
    assert all(cluster.links(name) == set(links.split()) for name in nodes.split())


async def test_arguments_mean_what_they_do_in_a_scenario(autojump_clock):
    cluster = Cluster()
    await cluster.fault("delay n1 n2 50 200 --distribution pareto --message ReplicaWrite --for 5m")
    [rule] = cluster.faults["n2"].table.rules()
    assert (rule.low_s, rule.high_s) == (0.05, 0.2)
    assert (rule.distribution, rule.message) == ("pareto", "ReplicaWrite")
    for line in ("skew n3 -500", "freeze-actor n3 a", "fill-mailbox n3 b", "crash-actor n3 c"):
        assert (await cluster.fault(line)).code == 0
    assert cluster.faults["n3"].clock.skew_ms == -500
    assert cluster.systems["n3"].done == [
        ("suspend", "/n3/a"), ("squeeze", "/n3/b"), ("crash", "/n3/c"),
    ]  # fmt: skip
    assert cluster.left_s() == {"n1": [300, 60, 60, 60], "n2": [300, 60, 60, 60], "n3": [60] * 3}


async def test_faults_are_listed_once_and_cleared_singly_or_together(autojump_clock):
    cluster = Cluster()
    first = json.loads((await cluster.fault("partition n1 n2,n3 --json")).out)["id"]
    await cluster.fault("skew n2 100 --for 30")
    await trio.sleep(10)
    rows = [line.split("\t") for line in (await cluster.fault("list")).out.decode().splitlines()]
    assert rows[1] == [first, "50s", "partition n1 <-> n2,n3"]
    assert [row[1:] for row in rows[2:]] == [["20s", "skew n2 by +100 ms"]]
    assert (await cluster.fault(f"clear {first}")).code == 0
    assert cluster.left_s() == {name: [20] for name in MEMBERS}
    assert (await cluster.fault(f"clear {first}")).code == 1
    assert (await cluster.fault("clear")).code == 0
    assert (cluster.left_s(), cluster.faults["n2"].clock.skew_ms) == ({}, 0)


async def test_nothing_is_sent_unless_every_node_concerned_answers(autojump_clock):
    cluster = Cluster()
    del cluster.nodes["n3:1"]
    ran = await cluster.fault("partition n1 n2,n3")
    assert (ran.code, set(cluster.actions)) == (3, {"list"})
    assert "n3: cannot connect" in ran.err
    assert (await cluster.fault("cut n1 n2")).code == 0


async def test_a_fault_that_one_node_does_not_take_is_removed_from_the_others(autojump_clock):
    cluster = Cluster()
    cluster.failures["n3", "add"] = Timeout("too slow")
    ran = await cluster.fault("partition n1 n2,n3")
    assert (ran.code, cluster.left_s(), cluster.links("n1")) == (3, {}, set())
    cluster.failures["n2", "stop"] = Timeout("too slow")
    assert "may be active at n2 for 60 s" in (await cluster.fault("isolate n1")).err


async def test_clear_fails_only_for_a_node_that_may_still_have_faults(autojump_clock):
    cluster = Cluster()
    await cluster.fault("cut n1 n2")
    cluster.failures["n2", None] = Timeout("too slow")
    ran = await cluster.fault("clear")
    assert (ran.code, [*cluster.left_s()]) == (3, ["n2"])
    assert "n2 may still have faults" in ran.err
    cluster.failures["n2", None] = InvalidValue("off").with_detail(FailureDetail.UNKNOWN_TOPIC)
    assert (await cluster.fault("clear")).code == 0


@pytest.mark.parametrize("unanswered", [None, "clear"])
async def test_other_nodes_report_a_fault_until_its_node_has_ended_it(unanswered, autojump_clock):
    cluster = Cluster()
    await cluster.fault("lag n2 5000 --for 30s")
    cluster.failures["n2", unanswered] = Timeout("too slow")
    assert b"lag n2 by 5000 ms" in (await cluster.fault("list")).out
    ran = await cluster.fault("clear")
    assert (ran.code, ran.out, [*cluster.left_s()]) == (3, b"", [*MEMBERS])
    assert "not ended: lag n2 by 5000 ms" in ran.err
    assert "no active faults" not in ran.err
    cluster.failures.clear()
    assert ((await cluster.fault("clear")).code, cluster.left_s()) == (0, {})


async def test_a_fault_of_one_node_does_not_need_the_others(autojump_clock):
    cluster = Cluster()
    del cluster.nodes["n3:1"]
    assert ((await cluster.fault("lag n2 50")).code, [*cluster.left_s()]) == (0, ["n1", "n2"])


async def test_a_missing_scope_is_not_allowed(autojump_clock):
    cluster = Cluster()
    cluster.failures["n1", None] = Forbidden("needs admin")
    assert (await cluster.fault("cut n1 n2")).code == 4


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("crash n1", "'crash' is not a fault of a running cluster"),
        ("drop n1 n2", "expected drop SOURCES TARGETS RATE"),
        ("drop n1 n2 half", "RATE must be a number"),
        ("drop n1 n2 50", "rate must be 0 to 1"),
        ("drop n1 n9 1", "unknown node 'n9'; choose from n1, n2, n3"),
        ("drop c* n1 1", "only a scenario can name clients"),
        ("partition n1 n2 --both", "takes no --both"),
        ("bridge n1 n1 n2", "no node other than n1"),
        ("lag n1 0", "must not be 0"),
        ("lag n1 -5", "ms must be an integer from 0 to 10000"),
        ("cut n1 n2 --for 9999h", "for_s must be a number from 0 to 604800"),
        ("freeze-actor n1 control", "control must keep running"),
        ("crash-actor n1 replicator", "would end the node"),
        ("partition n1 n1", "both sides are n1"),
        ("partition n1 n2 n3", "with commas"),
        ("clear all", "without an ID"),
        ("delay n1 n2 200 50", "not 200 to 50 ms"),
        ("list n1", "expected `fault list`"),
    ],
)
async def test_a_mistake_is_a_usage_error_and_changes_nothing(line, reason, autojump_clock):
    cluster = Cluster()
    ran = await cluster.fault(line)
    assert (ran.code, cluster.left_s()) == (2, {})
    assert reason in ran.err


async def test_the_duration_option_of_other_tools_is_answered_with_for():
    with pytest.raises(ConfigError, match="use --for"):
        await Cluster().fault("isolate n1 --duration 2s")


async def test_status_names_each_fault_once():
    world = three_nodes()
    row = {"id": "a", "text": "cut n1 -> n2", "left_s": 11.2}
    for name in ("n1", "n2"):
        world.nodes[f"{name}:1"]["status"] = status(name, faults=[row])
    assert (await world.run("status")).err.count("injected fault: cut n1 -> n2 (12 s left)") == 1


@pytest.mark.parametrize(
    ("role", "state"), [("owner", "shut down"), ("coordinator", "has left, and owns nothing")]
)
async def test_status_does_not_call_a_node_silent_that_has_shut_down(role, state):
    world = three_nodes()
    del world.nodes["n3:1"]
    world.nodes["n1:1"]["members"]["members"][2] |= {"state": "left", "role": role}
    assert (await world.run("status")).out.decode().splitlines()[3].split("\t")[2] == state
