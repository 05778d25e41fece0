"""status, ring, keys: the answers of all nodes, combined.

Exit codes besides 0: 1 (no key was found), 3 (not done, or not in time).
"""

import json

import pytest

from cluster.client.control.answers import bytes_of
from cluster.errors import Timeout
from tests.cli.kit.fake_shell import FakeCache, World


def status(node_id, **changes):
    return {
        "node": node_id, "ready": True, "reason": "", "uptime_s": 12.3,
        "keys": 3, "records": 5, "bytes": 99, "memory_bytes": 739, "memory_max": 2048,
        "partitions": 512, "partitions_without_quorum": 0,
        "release": "0.1.0", "protocol": 1, "wall_ms": 1_000_000, "clock_offset_max_ms": 500,
        "ring": {"epoch": 1, "digest": "00ff00ff00ff00ff", "phase": "stable"},
        "safe_to_restart": True, "unsafe_reason": "",
        "loss": None, "resp": "", "resp_ordered": "",
    } | changes  # fmt: skip


RING = {
    "epoch": 1, "digest": "ff", "phase": "stable", "change": None,
    "nodes": [{"id": f"n{n}", "copies": 342, "primaries": 171} for n in (1, 2, 3)],
}  # fmt: skip
"""A ring in which each key has two owners."""
THREE_REPLICAS = RING | {"nodes": [each | {"copies": 513} for each in RING["nodes"]]}


def three_nodes(**keys_of):
    """Return a world whose nodes list these keys. Its first target, n9, does not exist."""
    ids = ("n1", "n2", "n3")
    members = {"members": [{"id": i, "address": f"{i}:1", "state": "alive"} for i in ids]}
    nodes = {
        f"{node_id}:1": {
            "members": members,
            "status": status(node_id),
            "ring": RING,
            "stats": {"metrics": {}},
            "report": {"history": {"samples": []}},
            "keys": pages(keys_of.get(node_id, ())),
        }
        for node_id in ids
    }
    cache = FakeCache({bytes_of(key): (1, None) for keys in keys_of.values() for key in keys})
    return World(cache, nodes, environment={"HYPERCACHE_TARGET": "n9:1,n1:1"})


def pages(keys, *, recovering=False):
    """Return a node's answer to `keys`, two keys a page."""

    def page(cursor, limit, **wanted):
        assert limit == 1000
        assert wanted in ({"prefix": ""}, {"prefix": "u", "match": "*1"}, {"prefix_b64": "/w=="})
        start = int(cursor or 0)
        more = start + 2 < len(keys)
        body = {"keys": list(keys[start : start + 2]), "cursor": str(start + 2) if more else None}
        return body | {"epoch": 1, "recovering": recovering, "voting": "0"}

    return page


async def test_status():
    world = three_nodes()
    del world.nodes["n2:1"]
    world.nodes["n3:1"]["status"] = status("n3", ready=False, reason="no ring yet")
    ran = await world.run("status")
    lines = ran.out.decode().splitlines()
    assert ran.code == 0
    assert lines[0].startswith("node\taddress\tstate")
    assert lines[1] == "n1\tn1:1\tready\t1/00ff00ff\t5\t99\t12s\t0.1.0\tyes\t3\t739\t2048\t-\t-"
    assert lines[2].startswith("n2\tn2:1\tsilent: cannot connect")
    assert "no ring yet" in lines[3]
    world.nodes["n3:1"]["status"] = status("n3", role="coordinator")
    assert b"ready, owns nothing" in (await world.run("status")).out
    shown = json.loads((await world.run("status", "--json")).out)["nodes"]
    assert [each["node"] for each in shown] == ["n1", "n2", "n3"]
    assert "error" in shown[1]
    for_people = (await world.run("status", for_people=True)).out.decode()
    assert "n1:1" in for_people
    assert "739 B of 2.0 KiB" in " ".join(for_people.split())


async def test_status_of_nodes_with_disks():
    world = three_nodes()
    disk = {"bytes": 2048, "behind_s": 0.44, "failure": ""}
    broken = disk | {"behind_s": 90.0}
    for name, held in (("n1", disk), ("n2", broken), ("n3", broken | {"failure": "disk full"})):
        world.nodes[f"{name}:1"]["status"] = status(name, disk=held)
    rows = [row.split("\t")[-2:] for row in (await world.run("status")).out.decode().splitlines()]
    assert rows == [["disk", "unsaved for"], *([["2048", "0.4s"], *[["2048", "90.0s"]] * 2])]
    shown = (await world.run("status", for_people=True)).out.decode()
    for text in ("2.0 KiB", "2.0 KiB, 90s behind", "2.0 KiB, disk full"):
        assert text in " ".join(shown.split())


async def test_status_shows_the_room_on_disks():
    world = three_nodes()
    disk = {"bytes": 2048, "behind_s": 0.4, "failure": "", "free_bytes": 4096, "is_full": True}
    world.nodes["n1:1"]["status"] = status("n1", disk=disk)
    shown = (await world.run("status", for_people=True)).out.decode()
    assert "2.0 KiB (4.0 KiB free), no room for more data" in " ".join(shown.split())


async def test_status_says_who_may_be_restarted():
    world = three_nodes()
    unsafe = {"safe_to_restart": False, "unsafe_reason": "n3 cannot be reached"}
    world.nodes["n2:1"]["status"] = status("n2", **unsafe)
    head, *rows = (
        line.split("\t") for line in (await world.run("status")).out.decode().splitlines()
    )
    assert head[8] == "safe to restart"
    assert [row[8] for row in rows] == ["yes", "no: n3 cannot be reached", "yes"]


async def test_status_ring_and_keys_exit_3_when_no_node_answers():
    world = World(environment={"HYPERCACHE_TARGET": "a:1,b:2"})
    for command in ("status", "ring", "keys"):
        ran = await world.run(command)
        assert ran.code == 3
        refused = (
            "cannot connect to a:1: connection refused; cannot connect to b:2: connection refused"
        )
        assert f"{refused}; start one" in ran.err


async def test_the_next_target_is_asked_if_one_is_silent():
    world = three_nodes()
    world.nodes["n9:1"] = dict.fromkeys(("members", "ring", "status"), Timeout("too slow"))
    assert (await world.run("keys", "--limit", "1")).err == ""


async def test_ring():
    def ring(**arguments):
        assert arguments in ({}, {"key": "k"}, {"key_b64": "/w=="})
        nodes = [{"id": "n1", "copies": 256, "primaries": 128, "weight": 2.0}]
        body = {"epoch": 1, "digest": "ff", "phase": "stable", "nodes": nodes, "change": None}
        return body | ({"partition": 7, "owners": ["n1", "n2"]} if arguments else {})

    world = World(nodes={"127.0.0.1:7946": {"ring": ring, "databases": {"databases": []}}})
    assert (await world.run("ring")).out == b"node\tcopies\tprimaries\tweight\nn1\t256\t128\t2.0\n"
    assert (await world.run("ring", "k")).out.endswith(b"partition 7: n1, n2\n")
    assert json.loads((await world.run("ring", "\udcff", "--json")).out)["owners"] == ["n1", "n2"]
    change = {"text": "n2 joins", "partitions": 512, "to_go": 384}
    world.nodes["127.0.0.1:7946"]["ring"] = ring() | {"change": change}
    assert (await world.run("ring")).out.endswith(b"\nchanging: n2 joins; 25 % done\n")
    change["waits_for"] = []
    assert (await world.run("ring")).out.endswith(b"\nchanging: n2 joins; 25 % done\n")
    change["waits_for"] = ["n4"]
    assert (await world.run("ring")).out.endswith(
        b"% done; waits for n4, which cannot be reached: start it again, or cancel the ring "
        b"change (hypercache cancel) and then replace or remove it\n"
    )


async def test_keys_are_the_union_of_all_nodes():
    world = three_nodes(n1=["a", "b", {"b64": "/w=="}], n2=["b", "c"], n3=["c", "a", "d", "e"])
    ran = await world.run("keys")
    assert (ran.code, ran.err) == (0, "")
    assert ran.out == b"b\nc\na\n$'\\xff'\nd\ne\n"
    assert (await world.run("keys", "--limit", "2")).out == b"a\nb\n"
    shown = json.loads((await world.run("keys", "--json")).out)
    assert shown == {"keys": ["b", "c", "a", {"b64": "/w=="}, "d", "e"], "partial": []}
    assert (await world.run("keys", for_people=True)).out.splitlines()[3] == b"$'\\xff'"
    assert (await world.run("keys", "--prefix", "u", "--match", "*1")).code == 0
    assert (await world.run("keys", "--prefix", "\udcff")).code == 0


async def test_keys_with_silent_nodes():
    world = three_nodes(n1=["a"], n2=["a", "b"], n3=["b"])
    world.nodes["n2:1"]["keys"] = Timeout("too slow")
    ran = await world.run("keys")
    assert (ran.code, ran.out) == (0, b"a\nb\n")  # every key has another owner
    assert "node n2 at n2:1 is silent: too slow" in ran.err
    world.nodes["n3:1"]["keys"] = Timeout("too slow")
    ran = await world.run("keys")
    assert (ran.code, ran.out) == (3, b"a\n")
    assert "keys may be missing" in ran.err


@pytest.mark.parametrize("answer", [Timeout("too slow"), pages([], recovering=True)])
@pytest.mark.parametrize("held", [[], ["a"]])
async def test_keys_fails_without_a_quorum(held, answer):
    world = three_nodes(n1=held)
    world.nodes["n1:1"]["ring"] = THREE_REPLICAS
    world.nodes["n2:1"]["keys"] = answer
    assert (await world.run("keys")).code == (0 if held else 1)
    world.nodes["n3:1"]["keys"] = answer
    ran = await world.run("keys", "--json")
    assert (ran.code, json.loads(ran.out)) == (3, {"keys": held, "partial": ["n2", "n3"]})
    assert (await world.run("keys", "--limit", "1")).code == (0 if held else 3)


async def test_keys_succeeds_when_only_members_without_partitions_are_dead():
    world = three_nodes(n1=["a"], n2=["a"], n3=["a"])
    gone = [
        {"id": each, "address": f"{each}:1", "state": "dead", "role": "coordinator"}
        for each in ("n4", "n5")
    ]
    world.nodes["n1:1"]["members"]["members"] += gone
    ran = await world.run("keys")
    assert (ran.code, ran.out, ran.err) == (0, b"a\n", "")


async def test_no_keys():
    assert (await three_nodes().run("keys")).code == 1
