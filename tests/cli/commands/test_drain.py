"""drain: the command retries until the member may stop, and waits until it has stopped.

Exit codes besides 0: 2 (usage error), 3 (not done, or not in time).
"""

import json

import pytest
import trio

from cluster.core.membership.restart import LASTING, TWO_REPLICAS
from cluster.core.messages.operations import FailureCode, FailureDetail
from cluster.errors import ConnectionLost, Unavailable, error_for
from cluster.net.dial_causes import NoAnswer, NotListening
from tests.cli.kit.fake_shell import World

NEEDED = "n1 is needed: n2 cannot be reached"


class Node:
    """A node that refuses to stop `refusals` times, and is gone after `looks` further questions.

    It runs in boot 5. With a `next_boot` other than 0, it is back at once in that boot.
    """

    def __init__(self, refusals=0, looks=2, next_boot=0, reason="n2 cannot be reached"):
        self.refusals, self.looks, self.next_boot = refusals, looks, next_boot
        self.reason = reason
        self.forced = []

    def drain(self, force):
        self.forced.append(force)
        if self.refusals and not force:
            self.refusals -= 1
            detail = FailureDetail.LASTING if self.reason in LASTING else FailureDetail.OTHER
            raise error_for(FailureCode.UNAVAILABLE, f"n1 is needed: {self.reason}", detail=detail)
        return {"node": "n1", "ending": True}

    def status(self, **_):
        if not self.forced:
            return {"boot": 5}
        self.looks -= 1
        if self.looks > 0:
            raise Unavailable("the connection was closed")  # it parts from its clients
        if self.next_boot:
            return {"boot": self.next_boot}
        lost = ConnectionLost("cannot connect")
        lost.__cause__ = ConnectionRefusedError()
        raise Unavailable("cannot connect") from lost


def world(node):
    topics = {
        "members": {"members": [{"id": "n1", "address": "n1:1", "state": "alive"}]},
        "status": node.status,
        "drain": node.drain,
    }
    return World(nodes={"n1:1": topics}, environment={"HYPERCACHE_TARGET": "n1:1"})


@pytest.mark.parametrize("next_boot", [0, 6])
async def test_it_returns_when_this_life_of_the_node_is_over(autojump_clock, next_boot):
    node = Node(next_boot=next_boot)
    ran = await world(node).run("drain", "n1")
    assert (ran.code, ran.out, ran.err) == (0, b"n1 has stopped\n", "")
    assert (node.looks, node.forced) == (0, [False])


async def test_it_waits_until_the_node_may_end_and_says_for_what(autojump_clock):
    node = Node(refusals=20)
    ran = await world(node).run("drain", "n1", "--timeout", "1m", "--json")
    assert (ran.code, json.loads(ran.out)) == (0, {"node": "n1", "ended": True})
    assert ran.err == f"hypercache: waiting: {NEEDED}\n"
    assert trio.current_time() < 15


async def test_it_gives_up_after_the_timeout_and_says_why(autojump_clock):
    node = Node(refusals=1000)
    ran = await world(node).run("drain", "n1", "--timeout", "10s")
    assert (ran.code, ran.out) == (3, b"")
    assert ran.err.endswith(f"hypercache: Unavailable: {NEEDED}\n")
    assert 9 < trio.current_time() < 11


@pytest.mark.parametrize("reason", LASTING)
async def test_it_does_not_wait_in_vain(autojump_clock, reason):
    ran = await world(Node(refusals=1000, reason=reason)).run("drain", "n1", "--timeout", "10m")
    assert (ran.code, ran.err) == (3, f"hypercache: Unavailable: n1 is needed: {reason}\n")
    assert trio.current_time() < 1


async def test_it_waits_for_reasons_that_pass(autojump_clock):
    node = Node(refusals=20, reason=f"{TWO_REPLICAS}; replicas are being recovered at n2")
    assert (await world(node).run("drain", "n1", "--timeout", "1m")).code == 0


async def test_force_asks_once(autojump_clock):
    node = Node(refusals=1000)
    assert (await world(node).run("drain", "n1", "--force")).code == 0
    assert node.forced == [True]


async def test_an_unconfirmed_exit_fails_with_the_last_error(autojump_clock):
    ran = await world(Node(looks=10**6)).run("drain", "n1")
    assert (ran.code, round(trio.current_time())) == (3, 45)
    assert "the connection was closed" in ran.err


async def test_a_silent_target_does_not_use_up_the_timeout(autojump_clock):
    made = world(Node())
    made.delays["n2:1"] = 3600
    made.environment["HYPERCACHE_TARGET"] = "n2:1,n1:1"
    assert (await made.run("drain", "n1", "--timeout", "10m")).code == 0
    assert trio.current_time() < 2


async def test_a_slow_target_is_awaited_if_only_it_knows_the_member(autojump_clock):
    made = world(Node())
    made.delays["n1:1"] = 3
    made.nodes["n2:1"] = {"members": {"members": []}, "status": {"node": "n2"}}
    made.environment["HYPERCACHE_TARGET"] = "n2:1,n1:1"
    assert (await made.run("drain", "n1", "--timeout", "10s")).code == 0


async def test_a_target_that_knows_nobody_yet_is_no_obstacle(autojump_clock):
    made = world(Node())
    alone = {"members": [{"id": "n2", "address": "n2:1", "state": "alive"}]}
    made.nodes["n2:1"] = {"members": alone}
    made.environment["HYPERCACHE_TARGET"] = "n3:1,n2:1,n1:1"
    assert (await made.run("drain", "n1")).code == 0


def dial_error(address, reason):
    error = Unavailable(f"cannot connect to {address}")
    error.__cause__ = reason(str(error))
    return error


@pytest.mark.parametrize(
    ("state", "reason", "code"),
    [
        ("left", NotListening, 0),
        ("dead", NotListening, 0),
        ("alive", NotListening, 3),  # others may still reach it
        ("dead", NoAnswer, 3),  # it may still run behind a broken network
    ],
)
async def test_a_node_that_had_ended_before_is_no_failure(state, reason, code):
    made = world(Node())
    rows = [{"id": "n1", "address": "n1:1", "state": state}]
    made.nodes["n2:1"] = {"members": {"members": rows}, "status": {"node": "n2"}}
    made.nodes["n1:1"] = {"status": dial_error("n1:1", reason)}
    made.environment["HYPERCACHE_TARGET"] = "n2:1"
    ran = await made.run("drain", "n1")
    assert ran.code == code
    assert ran.out == (b"" if code else b"n1 had already stopped\n")


async def test_drain_exits_3_when_no_node_answers():
    ran = await World(environment={"HYPERCACHE_TARGET": "a:1"}).run("drain", "n1")
    assert ran.code == 3
    assert (
        "unknown whether n1 still runs: cannot connect to a:1: connection refused; name another"
        in ran.err
    )


async def test_an_unknown_member_is_a_mistake():
    ran = await world(Node()).run("drain", "n7")
    assert (ran.code, "known: n1" in ran.err) == (2, True)
