"""Programs of the last release and of this one share the keys of a cached function."""

import pytest
import trio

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
    function = cached(cache, 600, key=str, timeout=20)(result)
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
