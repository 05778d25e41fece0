"""Large values of an ordered database cross each slow link once."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.storage.test_large_values import MIB, total
from tests.redis.port.ordered.kit import ask, counted, ordered
from tests.redis.port.ports import say

BYTES_PER_MBIT = 125_000
NIGHTLY = [(1, 10), (15, 10), (15, 30), (1, 100), (15, 100)]


def sent_bytes(cluster):
    return sum(total(cluster, "frame_bytes_total", "out", node) for node in cluster.names)


@pytest.mark.slow
@pytest.mark.parametrize("slow", [["n2"], ["n1", "n2", "n3"]], ids=["one", "all"])
@pytest.mark.parametrize(
    ("mib", "mbit"), [(4, 10), *(pytest.param(*x, marks=pytest.mark.nightly) for x in NIGHTLY)]
)
@virtual()
async def test_a_value_crosses_each_link_once(mib, mbit, slow):
    value = "x" * (mib * MIB)
    wire_s = len(value) / (mbit * BYTES_PER_MBIT)
    async with ordered(value_max_bytes=16 * MIB, no_anti_entropy=True) as (cluster, connect):
        await say(await connect("n1"), "INCR n")
        link = await connect("n2")
        await say(link, "INCR n")
        others = [each for each in cluster.names if each not in slow]
        cluster.network.faults.slow_link(slow, cluster.names, mbit * BYTES_PER_MBIT)
        if others:
            cluster.network.faults.slow_link(others, slow, mbit * BYTES_PER_MBIT)

        async def run(*words, answer):
            """Return the copies of the value between nodes, and the duration in wire times."""
            before, began = sent_bytes(cluster), trio.current_time()
            got = await ask(link, *words)
            is_right = got == answer  # a diff of such values would take minutes
            assert is_right, f"{got!r:.200}"
            took_s = trio.current_time() - began
            await trio.sleep(wire_s + 1)
            copies = (sent_bytes(cluster) - before) / len(value)
            return round(copies, 1), took_s / wire_s

        copies, _ = await run("RPUSH", "q", value, answer=1)
        assert copies == 3, "to the leader, and from there to two replicas"
        for words in ["LINDEX", "q", 0], ["LPOP", "q"]:
            copies, wire_times = await run(*words, answer=value)
            assert copies == 1
            assert wire_times <= 1.3
        assert counted(cluster, "takeovers_total") == 1
