"""Calls with equal causes become one entry of the report."""

from contextlib import suppress

import pytest

from actors.calls import Cause
from chaos.report.causes import EXAMPLES_MAX, causes_of, grouped
from cluster.errors import ClusterError
from tests.chaos.kit.playing import play

DELAY = "delay frames by 20 to 40 ms (uniform) n* -> c*"
NO_QUORUM = "at ALL needs 3 of 3 owners and 2 can be reached (not {})"


def call(text="", *, outcome="ok", reason="", method="get", seconds=0.1, faults=()):
    return {
        "why": "any wording", "outcome": outcome, "reason": reason, "type": method,
        "seconds": seconds, "caller": "c1", "key": "cart", "chain_id": "1", "faults": faults,
        "cause": Cause.FAULT if faults else Cause.NETWORK, "cause_text": text,
    }  # fmt: skip


def refused(method, node):
    reason = f"{method} {NO_QUORUM.format(node)}"
    return call(outcome="unavailable", reason=reason, method=method, faults=[f"crash {node}"])


def counts(causes):
    return [(cause["count"], cause["text"]) for cause in causes]


def test_failures_are_grouped_by_their_reason_whatever_the_operation():
    causes = grouped([refused("get", "n2"), refused("get", "n1"), refused("set", "n1")])
    assert counts(causes) == [
        (2, f"a call {NO_QUORUM.format('n1')}"),
        (1, f"a call {NO_QUORUM.format('n2')}"),
    ]
    assert (causes[0]["methods"], causes[0]["faults"]) == (["get", "set"], ["crash n1"])


def test_measurements_that_differ_become_ranges_and_names_of_nodes_stay_apart():
    seconds = {"95.5 ms for n1": 0.1, "1,200 ms for n1": 1.2, "95.5 ms for n2": 2.0}
    assert counts(grouped([call(text, seconds=each) for text, each in seconds.items()])) == [
        (1, "waited 95.5 ms for n2"),
        (2, "waited 95.5 to 1,200 ms for n1"),
    ]


def test_calls_that_one_fault_has_held_up_are_one_cause_at_whichever_node():
    [cause] = grouped([call(f"30 ms for n{node}", faults=[DELAY]) for node in range(1, 6)])
    assert (cause["count"], cause["text"]) == (5, f"delayed by a fault: {DELAY}")
    assert len(cause["examples"]) == EXAMPLES_MAX


@pytest.mark.slow
def test_the_failures_of_a_run_are_grouped_without_their_keys(tmp_path):
    async def scenario(world):
        async with world.cache(timeout=0.2) as cache:
            await cache.set("secret-0", "tea")
            world.cut("n1", "c1")
            for number in range(3):
                with suppress(ClusterError):
                    await cache.get(f"secret-{number}")

    causes = causes_of(play(scenario, nodes=1, trace_dir=tmp_path, trace=True))
    assert (causes["failed"]["calls"], causes["slow"]["calls"]) == (3, 1), "3 gets, 1 set"
    [cause] = causes["failed"]["causes"]
    assert cause["text"].startswith("a call at QUORUM: the deadline passed")
    assert cause["faults"] == ["cut n1 -> c1"]
    assert "secret" not in cause["text"]
    last = cause["examples"][0]
    assert (last["key"], last["tree"][-1]) == ("secret-2", last["why"])
