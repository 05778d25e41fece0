"""sync: the members' reports about comparisons of replicas, combined.

Exit codes besides 0: 2 (usage error), 3 (not done, or not in time).
"""

import json

import pytest

from cluster.errors import Timeout
from tests.cli.commands.test_survey import RING
from tests.cli.kit.fake_shell import World


def row(node, outcome="clean", **changes):
    return {
        "node": node, "outcome": outcome, "reason": "", "divergent": 0, "pulled": 0, "pushed": 0,
        "took_s": 0.01,
    } | changes  # fmt: skip


def world(**answers):
    ids = ("n1", "n2")
    members = {"members": [{"id": i, "address": f"{i}:1", "state": "alive"} for i in ids]}
    nodes = {}
    for node_id, other in (("n1", "n2"), ("n2", "n1")):
        body = answers.get(node_id, {"node": node_id, "peers": [row(other)]})
        nodes[f"{node_id}:1"] = {"members": members, "sync": body, "ring": RING}
    return World(nodes=nodes, environment={"HYPERCACHE_TARGET": "n1:1"})


async def test_every_member_compares():
    ran = await world(
        n1={"node": "n1", "peers": [row("n2", "repaired", divergent=3, pulled=1, pushed=2)]}
    ).run("sync")
    assert ran.code == 0
    lines = [line.split("\t") for line in ran.out.decode().splitlines()]
    assert lines[0][:4] == ["node", "with", "outcome", "divergent"]
    assert lines[1] == ["n1", "n2", "repaired", "3", "1", "2", "0.01", ""]
    assert lines[2][:3] == ["n2", "n1", "clean"]


async def test_one_member_in_json():
    ran = await world().run("sync", "n2", "--json")
    assert ran.code == 0
    assert json.loads(ran.out) == {"comparisons": [{"of": "n2", **row("n1")}]}


@pytest.mark.parametrize("outcome", ["partial", "under way", "unreachable", "timeout"])
async def test_sync_exits_3_when_a_comparison_is_incomplete(outcome):
    ran = await world(n1={"node": "n1", "peers": [row("n2", outcome)]}).run("sync")
    assert ran.code == 3


async def test_a_member_that_does_not_answer_is_named():
    ran = await world(n2=Timeout("too slow")).run("sync")
    assert ran.code == 3
    assert "n2\t-\tsilent: too slow" in ran.out.decode()


async def test_a_replaced_or_removed_node_is_skipped_unless_it_is_named():
    after = world()
    rows = after.nodes["n1:1"]["members"]["members"]
    rows.append({"id": "n3", "address": "n3:1", "state": "dead", "role": "coordinator"})
    ran = await after.run("sync")
    assert (ran.code, b"n3" in ran.out) == (0, False)
    assert (await after.run("sync", "n3")).code == 3
    rows[-1]["role"] = "owner"
    ran = await after.run("sync")
    assert (ran.code, b"n3\t-\tsilent: cannot connect" in ran.out) == (3, True)


async def test_an_unknown_member_is_a_mistake():
    ran = await world().run("sync", "n7")
    assert ran.code == 2
    assert "known: n1, n2" in ran.err
