"""Programs of the last release and of this one share the keys of a cached function."""

import pytest
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT, lay_out, python_with

pytestmark = pytest.mark.process

PROGRAM = """
import dataclasses, enum, sys
from cluster.client.blocking import connect
from cluster.client.caching import cached

State = enum.StrEnum("State", "PAID")

@dataclasses.dataclass
class Price:
    cents: int

RESULTS = {"model": Price(3), "rows": [(1, "tea")], "state": State.PAID, "plain": {"a": [1]}}
runs = []

def result(name) -> Price | State | list | dict:
    runs.append(name)
    return RESULTS[name]

with connect(sys.argv[1], timeout=20, near=30) as cache:
    function = cached(cache, 600, name="result", key=str, timeout=20)(result)
    for name in [*RESULTS] * 2:
        assert repr(function(name)) == repr(RESULTS[name])
    for name in sys.argv[2:]:
        cache.delete(function.key_of(name))
print(*runs)
"""


async def test_both_releases_read_and_invalidate_the_results_of_the_other(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    earlier = tmp_path / "earlier"
    node = (*python_with(earlier), "-m", "cluster.node")
    async with launch_cluster(1, command=node) as cluster:

        async def runs_of(source, *deleted):
            """Run the program with a release; return the names of the results that it computed.

            At its end, the program deletes the results that `deleted` names.
            """
            command = [*python_with(source), "-c", PROGRAM, cluster.nodes[0].ws, *deleted]
            ended = await trio.run_process(command, capture_stdout=True, capture_stderr=True)
            return ended.stdout.decode().split()

        assert await runs_of(ROOT) == ["model", "rows", "state", "plain"]
        assert await runs_of(earlier, "rows") == []
        assert await runs_of(earlier) == ["rows"]
        assert await runs_of(ROOT, "model") == []
        assert await runs_of(earlier) == ["model"]


STAMPEDE = """
import sys, time
from cluster.client.blocking import connect
from cluster.client.caching import cached

with connect(sys.argv[1], timeout=20) as cache:
    @cached(cache, 600, name="report")
    def report(item):
        cache.incr("runs")
        time.sleep(0.2)

    for item in (2, 3.0, 4, 5.0):
        cache.incr(f"ready:{item}")
        while cache.get(f"ready:{item}") < 4:
            time.sleep(0.005)
        report(item)
"""


async def test_a_stampede_of_both_releases_runs_the_function_once(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    async with launch_cluster(1) as cluster, connect(*cluster.addresses, timeout=20) as cache:
        async with trio.open_nursery() as nursery:
            for source in (ROOT, tmp_path / "earlier") * 2:
                command = [*python_with(source), "-c", STAMPEDE, cluster.nodes[0].ws]
                nursery.start_soon(trio.run_process, command)
        assert await cache.get("runs") == 4
