"""The commands about clients and hot keys: the answers of all nodes, combined.

Exit codes besides 0: 3 (not done, or not in time).
"""

import json

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.operations import FailureCode, FailureDetail
from cluster.errors import Forbidden, InvalidValue, Timeout, error_for
from tests.cli.commands.test_survey import three_nodes
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster


def hot(key, reads, writes):
    return {"key": key, "reads_per_s": reads, "writes_per_s": writes}


def slow(took_s, *keys):
    return {
        "took_s": took_s,
        "at_ms": 0,
        "op": "get",
        "level": "QUORUM",
        "outcome": "ok",
        "keys": keys,
        "key_count": len(keys),
        "chain": keys[0],
    }


def why(chain):
    return {"why": f"waited for {chain}"}


async def run(answers, *command, sequence=why):
    """Run a command against these answers by node; the others fail."""
    world = three_nodes()
    world.environment = {"HYPERCACHE_TARGET": "n1:1"}
    topic = command[0].replace("-", "_")
    for node in ("n1", "n2", "n3"):
        answer = answers.get(node)
        world.nodes[f"{node}:1"][topic] = (
            InvalidValue("bad request") if answer is None else {"node": node, **answer}
        )
        world.nodes[f"{node}:1"]["sequence"] = sequence
    ran = await world.run(*command)
    return ran, [line.split("\t") for line in ran.out.decode().splitlines()[1:]]


async def test_the_rates_of_a_hot_key_are_added_up():
    answers = {
        "n1": {"keys": [hot("a", 5, 1), hot("b", 9, 0)]},
        "n2": {"keys": [hot("a", 20, 1), hot({"b64": "/w=="}, 1, 0)]},
        "n3": {"keys": []},
    }
    _, rows = await run(answers, "hot-keys")
    assert rows == [["a", "25", "2"], ["b", "9", "0"], [r"$'\xff'", "1", "0"]]
    _, rows = await run(answers, "hot-keys", "--limit", "1")
    assert rows == [["a", "25", "2"]]


async def test_large_keys_are_listed_once():
    answers = {
        "n1": {"keys": [{"key": "a", "bytes": 7}]},
        "n2": {"keys": [{"key": "b", "bytes": 9}, {"key": "a", "bytes": 8}]},
        "n3": {"keys": [{"key": "a", "bytes": 8}]},
    }
    _, rows = await run(answers, "large-keys")
    assert rows == [["b", "9"], ["a", "8"]]


@pytest.mark.parametrize(
    ("nodes", "gaps", "code"), [("n1 n2", [], 0), ("n1", [], 3), ("n1 n2 n3", ["no leader"], 3)]
)
async def test_large_keys_fails_if_keys_may_be_missing(nodes, gaps, code):
    answer = {"keys": [{"key": "a", "bytes": 7}], "gaps": gaps}
    ran, rows = await run(dict.fromkeys(nodes.split(), answer), "large-keys")
    assert (ran.code, rows) == (code, [["a", "7"]])


async def test_a_node_that_has_searched_only_some_keys_is_asked_again():
    world = three_nodes()
    left = dict.fromkeys(("n1", "n2", "n3"), 2)

    def searching(node):
        def answer(limit):
            left[node] -= 1
            if left[node] >= 0:
                raise error_for(
                    FailureCode.TIMEOUT, "large_keys: 63 % of the keys are searched: ask again"
                ).with_detail(FailureDetail.UNFINISHED)
            return {"node": node, "keys": [{"key": node, "bytes": limit}]}

        return answer

    for node in left:
        world.nodes[f"{node}:1"]["large_keys"] = searching(node)
    ran = await world.run("large-keys")
    assert (ran.code, ran.err) == (0, "")
    assert ran.out.count(b"\t20\n") == 3


async def test_slow_requests_name_their_node_and_keys():
    answers = {"n1": {"requests": [slow(0.5, "a")]}, "n2": {"requests": [slow(2.5, "b", "c\n")]}}
    ran, rows = await run(answers | {"n3": {"requests": [slow(0.1, "a")]}}, "slow-requests")
    assert [(row[0], row[2], row[8]) for row in rows] == [
        ("2.5", "n2", r"$'b c\n'"),
        ("0.5", "n1", "a"),
    ]
    assert ran.code == 0


async def test_slow_requests_have_their_reason_and_the_slowest_others_their_cause():
    failed = slow(0.001, "f") | {"outcome": "full", "reason": "n1 is full\x1b"}
    requests = [*(slow(9 - at, name) for at, name in enumerate("abcdeg")), slow(0.002, "q"), failed]
    answers = {name: {"requests": requests} for name in ("n1", "n2", "n3")}
    _, rows = await run(answers, "slow-requests")
    *causes, reason = (row[-1] for row in rows)
    assert causes == [*(f"waited for 0x{name}" for name in "abcde"), "", ""]
    assert reason.startswith("n1 is full")
    assert reason.isprintable()
    ran, rows = await run(answers, "slow-requests", sequence=Forbidden("no scope admin"))
    assert ran.err == "hypercache: the causes of slow requests are missing: no scope admin\n"
    assert (ran.code, rows[-1][-1]) == (0, reason)


async def test_a_cause_that_comes_too_late_does_not_cancel_the_others():
    def slow_for_a(chain):
        if chain == "0xa":
            raise Timeout("not in time")
        return why(chain)

    answers = {"n1": {"requests": [slow(2, "a"), slow(1, "b")]}}
    ran, rows = await run(answers, "slow-requests", sequence=slow_for_a)
    assert (ran.code, [row[-1] for row in rows]) == (0, ["", "waited for 0xb"])
    assert "--timeout" in ran.err


async def test_clients_are_listed_by_node_and_silent_nodes_are_named():
    client = {"address": "10.0.0.7:4711", "identity": "web", "connected_s": 61.2, "in_flight": 2}
    client["protocol"] = "redis"
    answers = {"n1": {"count": 1, "clients": [client]}, "n2": {"count": 0, "clients": []}}
    ran, rows = await run(answers, "clients")
    assert rows == [["n1", "10.0.0.7:4711", "web", "61.2", "2", "redis"]]
    assert "node n3 is silent" in ran.err
    assert ran.code == 0
    ran, rows = await run({}, "clients")
    assert (ran.code, rows) == (3, [])


@pytest.mark.slow
@virtual()
async def test_nodes_answer_these_commands():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("large", "x" * 5000)
        await trio.sleep(1)
        shell = SimulatedShell(cluster)
        [large] = json.loads((await shell.run("large-keys", "--json")).out)["rows"]
        assert large["key"] == "large"
        for command in ("clients", "hot-keys", "slow-requests"):
            ran = await shell.run(command)
            assert (ran.code, ran.err) == (0, "")
