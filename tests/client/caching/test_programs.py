"""Small programs get correct results, and run their functions no more often than before."""

import json
from pathlib import Path

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT, lay_out, python_with

pytestmark = [pytest.mark.process, pytest.mark.nightly]

IMPORTED = ("-c", "import sys; sys.path.append('.'); import programs; programs.main()")


async def outcomes_of(source, start, address, prefix):
    """Run all programs in two processes; return both outcomes of each."""
    found = []
    for seed, process in enumerate(("first", "last")):
        python = ["env", f"PYTHONHASHSEED={seed}", *python_with(source)]
        ended = await trio.run_process(
            [*python, *start, address, prefix, process],
            cwd=Path(__file__).parent,
            capture_stdout=True,
        )
        found.append(json.loads(ended.stdout))
    return {name: [each[name] for each in found] for name in found[0]}


def is_correct(outcomes):
    return all(type(runs) is int for runs in outcomes)


@pytest.mark.parametrize("start", [IMPORTED, ("programs.py",)])
async def test_programs_that_cached_correctly_still_do(tmp_path, start):
    async with launch_cluster(1) as cluster:
        address = cluster.nodes[0].ws
        present = await outcomes_of(ROOT, start, address, "present:")
        assert {name: each for name, each in present.items() if not is_correct(each)} == {}
        lay_out(tmp_path, LAST_RELEASE)
        earlier = await outcomes_of(tmp_path / "earlier", start, address, "earlier:")
    assert earlier["none above"] == [2, 0]
    correct = {name: sum(each) for name, each in earlier.items() if is_correct(each)}
    assert {name for name, runs in correct.items() if sum(present[name]) > runs} == set()
