"""The unreported runs of a search take shortcuts, which must not change its result."""

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

TESTS = """
import time
from datetime import datetime

import pytest

import chaos
import app
import library

now = datetime.now

simulated = chaos.test(seeds=3, nodes=1, intended=["no_faults", "no_writes"])
@simulated
async def test_stored_clock(world):
    await world.run_worker(time.sleep, 1)
    assert abs(await world.run_worker(lambda: now().timestamp() - time.time())) < 1

@pytest.mark.parametrize("culprit", ["test", "app", "library"])
@simulated
async def test_missing_await(world, culprit):
    await world.run_worker(time.sleep, 1)
    if world.seed == 2 and culprit == "test":
        stored = world.sleep(1)
    elif world.seed == 2:
        globals()[culprit].forget(world)
"""


def test_stored_clocks_and_missing_awaits_are_still_found(tmp_path):
    (tmp_path / "site-packages").mkdir()
    for name in ("app.py", "site-packages/library.py"):
        (tmp_path / name).write_text("def forget(world): world.sleep(1)\n")
    (tmp_path / "test_app.py").write_text(TESTS)
    output = run_pytest(
        tmp_path, "--assert=plain", "--tb=short", "-rA", "-opythonpath=site-packages"
    )
    assert "PASSED test_app.py::test_stored_clock" in output
    assert "PASSED test_app.py::test_missing_await[library]" in output
    assert "FAILED test_app.py::test_missing_await[test]" in output
    assert "/app.py:1: sleep(...) was never awaited" in output
    assert "test_app.py:24: sleep(...) was never awaited" in output
