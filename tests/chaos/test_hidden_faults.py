"""Runs with one hidden cause each: the two commands of the manual name it, and no other."""

import json
import re

import pytest

from actors.tracing import explain_calls, write_ring
from cluster.core.telemetry.calls import Call
from cluster.services.call_records import trace_of_calls
from tests.kit.walk_through import output_of

SCENARIO = """
import contextlib, trio
from cluster.errors import ClusterError

NODES = 3
OPTIONS = {{"data_dir": "disk", "fsync_interval_s": 0.0}} if "disk" in {fault!r} else {{}}

async def work(world, name):
    async with world.cache(direct={direct}) as cache:
        for number in range(12):
            with contextlib.suppress(ClusterError):
                await {call}
            await trio.sleep_until(trio.current_time() // 0.05 * 0.05 + 0.051)

async def scenario(world):
    async with trio.open_nursery() as nursery:
        for name in range({clients}):
            nursery.start_soon(work, world, name)
        await world.sleep(0.2)
        fault = {fault}
        await world.sleep(0.4)
        fault and fault.stop()
"""
SET = "cache.set(f'{name}-{number}', 1, consistency='ALL')"
# By cause: the fault, the call, the number of clients, and a pattern of the expected explanation.
HIDDEN = {
    "dropped": (
        "world.drop('n2', '*', 0.8)",
        SET,
        2,
        r"n\d( and n\d)?: \d frames? dropped \(fault: drop",
    ),
    "delayed": ("world.delay('*', 'n2', 150, 150)", SET, 2, r"n2: delayed \(fault: delay"),
    "paused": ("world.pause('n2')", SET, 2, "n2: paused"),
    "disk": ("world.slow_disk('n2', 60)", SET, 2, "the disk of n2"),
    "contention": (
        "None",
        "cache.update('hot', lambda n: (n or 0) + 1)",
        4,
        "other changes of the same key",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("direct", [True, pytest.param(False, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("cause", HIDDEN)
def test_the_cause_is_named(cause, direct, tmp_path, monkeypatch):
    fault, call, clients, pattern = HIDDEN[cause]
    monkeypatch.chdir(tmp_path)
    (tmp_path / "hidden.py").write_text(
        SCENARIO.format(fault=fault, call=call, clients=clients, direct=direct)
    )
    assert "HELD" in output_of("python -m chaos run hidden.py --trace traces --report run.html")

    slow = output_of("python -m actors traces/*.trace --slow")
    took_ms, *_, chain, _key, why = slow.splitlines()[1].split(maxsplit=7)
    assert re.match(rf"waited [\d.]+ ms for {pattern}", why), slow
    assert [each for each in HIDDEN if each in slow] == [cause]
    parts_ms = sum(map(float, re.findall(r"(?:waited|;) ([\d.]+) ms", why)))
    assert 0.85 * float(took_ms) < parts_ms < float(took_ms) + 2

    tree = output_of(f"python -m actors traces/*.trace --chain {chain} --tree").splitlines()
    assert tree[-1] == why
    assert any(cause in line for line in tree[:-1])

    data = re.search(r'id="data">(.*?)</script>', (tmp_path / "run.html").read_text())
    causes = [each for kind in json.loads(data[1])["causes"].values() for each in kind["causes"]]
    [reported] = [call for each in causes for call in each["examples"] if call["chain"] == chain]
    assert (reported["why"], reported["tree"][:100]) == (why, tree[:100])


def test_no_node_is_blamed_for_the_steps_that_a_long_call_leaves_out(tmp_path):
    steps = [
        [
            (at, "attempt", "Atomic", "n1", at, 0.0),
            (at + 0.01, "answer", "ok", "n1", at, 0.0),
            (at + 1, "wait", "contention", "", 0, 0.99),
        ]
        for at in range(1, 101)
    ]
    call = Call("lock", 1, 101, steps=steps, chain=1, outcome="timeout")
    write_ring(trace_of_calls("c1", [call], 0.0), tmp_path / "c1")
    why = explain_calls([tmp_path / "c1"], [1])[1]
    assert re.fullmatch(r"waited \d+ ms for further attempts; \d+ ms for .*\(contention\)", why)
