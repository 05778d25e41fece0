"""Projects that use `chaos.test(redis=True)`, run by pytest in processes of their own."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

import cluster.local
from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

FIXTURES = """
import asyncio, pytest, redis, redis.asyncio, chaos

store = redis.from_url(URL)
store.set("precious", 1)
single = redis.from_url(URL, single_connection_client=True)
simulated = chaos.test(redis=True, seeds=2, nodes=1, intended="no_faults")

@pytest.fixture
def clean():
    single.flushall()
    store.set("old", 1)
    store.flushdb()
    assert store.pipeline().mset({"a": 1, "b": 2}).sadd("other", 1).execute() == [True, 1]
    assert store.delete(*store.scan_iter("[^ab]*")) == len(store.keys("b")) == 1
    assert (store.incr("a"), store.delete("b", "c"), store.mget("a", "b")) == (2, 1, [b"2", None])
    asyncio.run(redis.asyncio.from_url(URL).hset("h", "field", 3))
    yield
    store.flushall()

@simulated
async def test_values_reach_the_workers(world, clean):
    assert sorted(await world.run_worker(single.keys)) == [b"a", b"h"]
    assert await world.run_workers(single.incr, "a") in ([3, 4], [4, 3])

@pytest.fixture
def scripted():
    store.eval("return redis.call('flushall')", 0)

@simulated
async def test_script(world, scripted): ...

@pytest.fixture(scope="module")
def shared():
    store.flushall()
    store.set("a", 1)

@simulated
async def test_shared(world, shared): ...

@pytest.fixture
def checked():
    yield
    assert store.get("a") is None

@simulated
async def test_checked(world, checked):
    await world.run_worker(store.set, "a", 1)

def test_the_real_server_is_untouched():
    assert store.keys() == single.keys() == [b"precious"]
"""


@pytest.fixture
def project(tmp_path):
    shutil.copy(Path(__file__).with_name("redis_tests.py"), tmp_path / "test_shop.py")
    return tmp_path


def test_fixtures_never_reach_the_real_server(tmp_path):
    with cluster.local.node(resp_ordered=True) as node:
        (tmp_path / "test_it.py").write_text(f"URL = {node.ordered_redis_url!r}\n{FIXTURES}")
        out = run_pytest(tmp_path, "-rA", "--tb=line")
    outcomes = re.findall(r"^(PASSED|FAILED|ERROR) \S+::test_(\w+)", out, re.MULTILINE)
    assert {name: outcome for outcome, name in outcomes} == {
        "values_reach_the_workers": "PASSED", "the_real_server_is_untouched": "PASSED",
        "script": "ERROR", "shared": "ERROR", "checked": "FAILED",
    }, out  # fmt: skip
    for advice in ("cannot send Redis EVAL", "function-scoped", "cannot be read after the run"):
        assert advice in out


def test_a_failure_replays_in_a_new_process(project):
    out = run_pytest(project, "-k", "lock_expires and bug")
    assert ("1 failed" in out, "replay passed" in out) == (True, False), out
    again = run_pytest(project, *shlex.split(re.search(r"replay: .*?pytest (.*)", out)[1]))
    first, second = (re.findall(r"^E +[\d.]+ s .*", each, re.MULTILINE) for each in (out, again))
    assert first == second != []


@pytest.mark.nightly
def test_each_bug_is_found_with_default_settings(project):
    out = run_pytest(project, "-k", "bug", "-W", "error")
    assert ("6 failed," in out, "passed" in out) == (True, False), out
    assert len(re.findall(r"^E +(AssertionError: )?assert ", out, re.MULTILINE)) == 6, out


@pytest.mark.nightly
@pytest.mark.parametrize(
    "name", ["retry", "lock_expires", "in_asyncio", "fastapi", "async_view", "thread_pool"]
)
def test_each_fix_holds(project, name):
    out = run_pytest(project, "-k", f"fixed and {name}", "-W", "error", "--hypercache-seeds=200")
    assert re.search(r"^1 passed", out, re.MULTILINE), out


@pytest.mark.parametrize("seeds", [1, pytest.param(50, marks=pytest.mark.nightly)])
def test_packages_run_unchanged(project, seeds):
    out = run_pytest(project, "-k", "package", "-W", "error", f"--hypercache-seeds={seeds}")
    assert re.search(r"^5 passed", out, re.MULTILINE), out
