"""Commands reach members at their addresses, or through a target that leads to them.

Exit codes besides 0: 3 (not done, or not in time).
"""

import json
from itertools import cycle

import pytest
import trio

from actors.testing import virtual
from cluster.cli.asking import PATIENCE_S
from cluster.errors import Forbidden, Timeout, Unavailable
from tests.cli.commands.test_survey import THREE_REPLICAS, status, three_nodes


def forwarded(*, node="n1"):
    """Return three nodes, of which only one can be reached, through a forwarded port."""
    world = three_nodes(n1=["a", "b"])
    world.nodes = {"localhost:7000": world.nodes[f"{node}:1"]}
    world.environment = {"HYPERCACHE_TARGET": "localhost:7000"}
    return world


async def test_one_node_behind_a_forwarded_port():
    world = forwarded()
    world.nodes["localhost:7000"]["ring"] = THREE_REPLICAS
    ran = await world.run("keys")
    assert (ran.code, ran.out) == (3, b"a\nb\n")
    assert "node n1" not in ran.err
    assert (
        "n2 at n2:1 is silent: cannot connect to n2:1: connection refused; other nodes see it alive"
        in ran.err
    )
    ran = await world.run("status")
    rows = [line.split("\t")[:3] for line in ran.out.decode().splitlines()]
    assert ran.code == 0
    assert rows[1] == ["n1", "n1:1", "ready"]
    assert (
        rows[2][2] == "silent: cannot connect to n2:1: connection refused; other nodes see it alive"
    )
    shown = json.loads((await world.run("status", "--json")).out)["nodes"]
    assert [each.get("seen_by_others") for each in shown] == [None, "alive", "alive"]


async def test_keys_that_the_one_node_may_lack():
    ran = await forwarded().run("keys")  # each key has two of three nodes as owners
    assert (ran.code, ran.out) == (3, b"a\nb\n")
    assert "keys may be missing" in ran.err


async def test_the_doctor_does_not_take_nodes_for_dead_that_others_see():
    ran = await forwarded().run("doctor")
    assert ran.code == 0
    [line] = [each for each in ran.out.decode().splitlines() if each.startswith("LOOK")]
    assert "but other nodes reach it" in line


async def test_drain_through_a_forwarded_port():
    world = forwarded()
    boots = iter([5, 5, 6])
    node = world.nodes["localhost:7000"]
    node["status"] = lambda **_: status("n1", boot=next(boots))
    node["drain"] = {"node": "n1", "ending": True}
    assert (await world.run("drain", "n1")).out == b"n1 has stopped\n"


async def test_a_service_that_leads_to_another_node_each_time():
    world = three_nodes(n1=["a"], n2=["b"], n3=["c"])
    world.services = {"service:1": cycle(["n1", "n2", "n3"])}
    world.environment = {"HYPERCACHE_TARGET": "service:1"}
    for _ in range(3):  # with each of them as the first
        rows = (await world.run("status", "--json")).out
        assert [each["node"] for each in json.loads(rows)["nodes"]] == ["n1", "n2", "n3"]
        assert (await world.run("keys")).out == b"a\nb\nc\n"
        next(world.services["service:1"])


async def test_a_target_of_another_cluster_is_no_obstacle():
    world = three_nodes(n1=["a"])
    world.nodes["n9:1"] = dict.fromkeys(("members", "ring"), Timeout("too slow"))
    world.nodes["n9:1"]["status"] = Forbidden("no")
    world.environment = {"HYPERCACHE_TARGET": "n1:1,n9:1"}
    assert (await world.run("keys")).code == 0


@pytest.mark.parametrize("targets", ["n1:1,n3:1", "n3:1,n1:1", "service:1,n1:1"])
@pytest.mark.parametrize("command", ["clients", "doctor", "keys", "status"])
@virtual()
async def test_a_command_waits_once_for_a_hung_node(command, targets):
    world = three_nodes(n1=["a"])
    world.environment = {"HYPERCACHE_TARGET": targets, "HYPERCACHE_TIMEOUT": "10s"}
    world.delays = {"n3:1": 60, "service:1": 60}
    for node in world.nodes.values():
        node["clients"] = {"node": "n1", "clients": []}
    start = trio.current_time()
    ran = await world.run(command)
    assert b"did not answer within 10 s" in ran.out + ran.err.encode()
    assert trio.current_time() - start <= 10 + 2 * PATIENCE_S


@virtual()
async def test_the_doctor_hears_a_late_target_of_another_cluster():
    world = three_nodes()
    world.environment = {"HYPERCACHE_TARGET": "n1:1,x1:1"}
    world.delays = {"x1:1": 2 * PATIENCE_S}
    other = {"members": [{"id": "x1", "address": "x1:1", "state": "alive"}]}
    world.nodes["x1:1"] = world.nodes["n1:1"] | {"members": other, "status": status("x1")}
    found = json.loads((await world.run("doctor", "--json")).out)["findings"]
    [members] = [each for each in found if each["check"] == "members answer"]
    assert members["seen"] == "n1, n2, n3, x1"


@pytest.mark.parametrize("command", ["keys", "ring", "sync"])
async def test_without_a_ring_no_node_can_say(command):
    world = three_nodes()
    for node in world.nodes.values():
        node["ring"] = {"epoch": 0, "digest": "", "phase": "none", "nodes": [], "change": None}
    ran = await world.run(command)
    assert (ran.code, ran.out) == (3, b"")
    assert "Unavailable: no node serves keys; " in ran.err
    assert "n1:1 has no ring yet; hypercache status says what it waits for" in ran.err


@pytest.mark.parametrize(
    ("reason", "advice"),
    [
        (
            "connection refused",
            "; start one (hypercache dev), or specify a running one with --target",
        ),
        ("it requires a client certificate, and none was sent", ""),
    ],
)
async def test_only_where_no_node_may_run_the_advice_is_to_start_one(reason, advice):
    world = three_nodes()
    failure = Unavailable(f"cannot connect to n1:1: {reason}")
    world.nodes = {"n1:1": {"members": failure}}
    world.environment = {"HYPERCACHE_TARGET": "n1:1"}
    ran = await world.run("status")
    assert ran.err == f"hypercache: Unavailable: no node answers; {failure}{advice}\n"
