"""Programs that earlier releases cached correctly run their functions no more often today."""

import json
from pathlib import Path

import pytest
import trio

from cluster.launch import launch_cluster
from tests.client.caching.keys.test_keys_of_programs import RELEASE_0_5, RELEASE_0_6
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT, lay_out, python_with

pytestmark = [pytest.mark.process, pytest.mark.nightly]

IMPORTED = ("-c", "import sys; sys.path.append('.'); import programs; programs.main()")
EXCEPTIONS = {
    RELEASE_0_5: {"a_connection by_call", "result: stored hash"},
    RELEASE_0_6: set(),
    LAST_RELEASE: set(),
}
"""docs/operating/upgrading.md lists these, with the wrong results that they prevent."""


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
        worse = {}
        for release in EXCEPTIONS:
            (tmp_path / release).mkdir()
            lay_out(tmp_path / release, release)
            earlier = await outcomes_of(tmp_path / release / "earlier", start, address, release)
            assert earlier["none above"] == [2, 0]
            if release != LAST_RELEASE:
                assert earlier["result: named offset"] == ["wrong result"] * 2
            correct = {name: sum(each) for name, each in earlier.items() if is_correct(each)}
            worse[release] = {name for name, runs in correct.items() if sum(present[name]) > runs}
    assert worse == EXCEPTIONS
