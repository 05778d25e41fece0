"""plan and cancel: the requests to nodes, the output, and how a change is followed.

Exit codes besides 0: 2 (usage error), 3 (not done, or not in time).
"""

import json

import pytest

from cluster.errors import ConnectionLost, InvalidValue, Unavailable
from tests.cli.kit.fake_shell import World

BUSY = "another change is under way"


def load(name, replicas, after):
    return {
        "id": name,
        "copies": replicas,
        "copies_after": after,
        "primaries": replicas // 3,
        "primaries_after": after // 3,
        "receives": max(0, after - replicas),
        "bytes": replicas << 12,
        "bytes_after": after << 12,
    }


MADE = {
    "epoch": 1,
    "text": "n2 joins",
    "leave": ["n0"],
    "moves": 256,
    "bytes": 1 << 20,
    "lost_partitions": 0,
    "costs": [],
    "nodes": [load("n1", 256, 256), load("n2", 0, 256)],
}


class Node:
    """A node that refuses a ring change a few times, and then takes a few steps for it."""

    def __init__(self, refusals=0, ends_as=(256, 256)):
        self.refusals, self.asked, self.looks = refusals, [], 0
        self.ends_as = ends_as

    def plan(self, **wish):
        self.asked.append(wish)
        if self.refusals:
            self.refusals -= 1
            raise Unavailable(BUSY)
        return MADE | {"committed": False}

    def change(self, **wish):
        return self.plan(**wish) | {"committed": True}

    def ring(self):
        """Answer the next poll: the 3rd fails, the 5th and 6th wait for n4, the 8th is the end."""
        self.looks += 1
        if self.looks == 3:
            raise Unavailable("n1 is away for a moment") from ConnectionLost("reset")
        nodes = [{"id": f"n{at}", "copies": held} for at, held in enumerate(self.ends_as, 1)]
        change = {"partitions": 512, "to_go": 512 - 64 * self.looks}
        if self.looks in (5, 6):
            change["waits_for"] = ["n4"]
        if self.looks < 8:
            return {"epoch": 2, "change": change, "nodes": nodes[:1]}
        return {"epoch": 3, "change": None, "nodes": nodes}


def world(node):
    topics = {
        "members": {"members": [{"id": "n1", "address": "n1:1", "state": "alive"}]},
        "plan": node.plan,
        "change": node.change,
        "ring": node.ring,
        "cancel": {"epoch": 3, "cancelled": True},
    }
    return World(nodes={"n1:1": topics}, environment={"HYPERCACHE_TARGET": "gone:1,n1:1"})


@pytest.mark.parametrize(
    ("line", "wish"),
    [
        ("join n2 n3", {"join": "n2,n3"}),
        ("leave n2", {"leave": "n2"}),
        ("remove n2 --accept-data-loss", {"remove": "n2", "accept_data_loss": True}),
        ("replace n1 n2 --with n4 --with n5", {"replace": "n1=n4,n2=n5"}),
        ("replace n1 --with n4 --force", {"replace": "n1=n4", "force": True}),
        ("weight n1=2.0 n2", {"weights": "n1=2.0,n2"}),
    ],
)
async def test_a_plan_is_shown_and_nothing_is_done(line, wish):
    node = Node()
    ran = await world(node).run("plan", *line.split())
    assert (ran.code, node.asked, node.looks) == (0, [wish], 0)
    assert ran.out.splitlines()[1:] == [
        b"n1\t256\t256\t0\t1048576\t1048576",
        b"n2\t0\t256\t256\t0\t1048576",
    ]
    assert ran.err == (
        "hypercache: n2 joins: 256 replicas move, about 1.0 MiB\n"
        "hypercache: nothing has changed yet; begin the change with --commit\n"
    )


@pytest.mark.parametrize("line", ["replace n1", "replace n1 n2 --with n3", "join n1 --with n2"])
async def test_replace_needs_one_old_node_and_only_replace_takes_the_with_option(line):
    ran = await world(Node()).run("plan", *line.split())
    assert (ran.code, "replace OLD --with NEW" in ran.err) == (2, True)


async def test_a_change_is_followed_to_its_end(autojump_clock):
    node = Node()
    ran = await world(node).run("plan", "join", "n2", "--commit")
    assert (ran.code, node.looks) == (0, 8)
    assert ran.out.endswith(b"\ndone: n2 joins\n")
    told = [line.rpartition(" joins: ")[2] for line in ran.err.splitlines()[1:]]
    waiting = [line for line in told if line.startswith("waits for n4, which cannot be reached: ")]
    assert len(waiting) == 1, "it is said once"
    assert "start it again, or cancel the ring change (hypercache cancel)" in waiting[0]
    assert told[:-1] == ["12 %", "25 %", "50 %", *waiting, "75 %"]
    assert ran.err.endswith("n0 owns no keys any more; stop it with hypercache drain n0\n")


async def test_a_change_that_was_cancelled_is_none(autojump_clock):
    ran = await world(Node(ends_as=(256, 0))).run("plan", "join", "n2", "--commit", "--json")
    assert (ran.code, ran.out) == (3, b"")
    assert "it was cancelled (n2 joins)" in json.loads(ran.err.splitlines()[-1])["message"]


async def test_only_who_waits_is_patient(autojump_clock):
    node = Node(refusals=5)
    ran = await world(node).run("plan", "join", "n2")
    assert (ran.code, ran.err) == (3, f"hypercache: Unavailable: {BUSY}\n")
    ran = await world(node).run("plan", "join", "n2", "--wait", "--json")
    assert (ran.code, len(node.asked), ran.err) == (0, 6, f"hypercache: waiting: {BUSY}\n")
    assert json.loads(ran.out)["moves"] == 256


async def test_plan_with_wait_exits_3_when_no_node_answers():
    ran = await World(environment={"HYPERCACHE_TARGET": "gone:1"}).run(
        "plan", "join", "n2", "--wait"
    )
    assert (ran.code, "cannot connect to gone:1" in ran.err) == (3, True)


async def test_cancel():
    ran = await world(Node()).run("cancel")
    assert (ran.code, ran.out) == (0, b"cancelled: the ring is as it was before the change\n")
    refuses = world(Node())
    refuses.nodes["n1:1"]["cancel"] = InvalidValue("cancel: there is no ring change")
    assert (await refuses.run("cancel")).code == 2
