"""Client programs that use exit handlers, subinterpreters and cloudpickle, or lack descriptors."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.process


@pytest.fixture
def run(shared_cluster, tmp_path):
    """A function that runs a script, whose client finds the cluster, and returns its output."""
    url = f"hypercache://{','.join(shared_cluster.addresses)}"

    def run_script(text, *options):
        (script := tmp_path / "script.py").write_text(f"PREFIX = {f'{tmp_path}:'!r}\n{text}")
        done = subprocess.run(
            [sys.executable, "-W", "error", *options, script],
            env={**os.environ, "HYPERCACHE_URL": url},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert not done.returncode, done.stderr
        assert not done.stderr
        return done.stdout.split()

    return run_script


AT_EXIT = """
import atexit, os, pathlib, sys

@atexit.register
def sign_off():
    with cache.lock("lock", timeout=60):
        print(cache.pop("alive"))

from cluster.client.blocking import Near, connect
from cluster.client.near import shared_file

shared_file.DIRECTORY = pathlib.Path(__file__).parent
cache = connect(prefix=PREFIX, timeout=60, near=Near(shared=True, bytes=1 << 20))
cache.set("alive", 1)
print(len(list(shared_file.DIRECTORY.glob("hypercache-*/*"))))
"""


@pytest.mark.skipif(sys.platform != "linux", reason="a shared near cache needs Linux")
def test_a_client_closes_after_exit_handlers_that_were_registered_earlier(run, tmp_path):
    assert run(AT_EXIT) == ["1", "1"]
    assert list(tmp_path.glob("hypercache-*/*")) == []


SUBINTERPRETER = """
from concurrent.futures import InterpreterPoolExecutor

JOB = '''
import os
from cluster.client.blocking import connect

cache = connect(os.environ["HYPERCACHE_URL"].replace("127.0.0.1", "localhost"), timeout=60)
with cache.lock(key + "lock", timeout=60):
    cache.set(key, [frozendict(a=cache.incr(key + "count"))])
print(cache.get(key) == [{"a": 1}], type(cache.get(key)[0]).__name__, flush=True)
'''
with InterpreterPoolExecutor(1) as pool:
    pool.submit(exec, JOB, {"key": PREFIX}).result()
"""


def test_a_client_works_in_a_subinterpreter_and_lets_it_end(run):
    assert run(SUBINTERPRETER) == ["True", "frozendict"]


PICKLED = """
import dataclasses, pickle, subprocess, sys
import cloudpickle
from cluster.client.blocking import connect
from cluster.client.caching import cached

WORKER = "import pickle, sys; print(*[call(*a) for call, a in pickle.load(sys.stdin.buffer)])"
cache = connect(prefix=PREFIX, timeout=60)
PRICE = 3

@dataclasses.dataclass
class Item:
    price: int

@cached(cache, 600)
def price(item: str) -> int:
    return PRICE

@cached(cache, 600)
def item() -> Item:
    return Item(PRICE)

class Shop:
    @cached(cache, 600, ignore="self")
    def price(self, item):
        return PRICE

@cached(lambda: None, 600)
async def later(): ...

def in_worker(*calls):
    sys.stdout.flush()
    subprocess.run([sys.executable, "-c", WORKER], input=cloudpickle.dumps(calls), check=True)

shop = Shop()
print(price("tea"), item(), shop.price("tea"))
assert pickle.loads(pickle.dumps(price)) is price
assert pickle.loads(pickle.dumps(shop.price))("tea") == 3
assert callable(cloudpickle.loads(cloudpickle.dumps(later)).invalidate)
PRICE = 4
in_worker((price, ["tea"]), (price, ["rum"]), (price.invalidate, ["tea"]))
shop.price.invalidate("tea"), item.invalidate()
in_worker((item, []), (shop.price, ["tea"]))
PRICE = 5
print(price("tea"), price("rum"))
try:
    cloudpickle.dumps(cached(connect(token="s3cret" * 6, required=False), 600)(lambda: 1))
except TypeError:
    print("refused")
"""


def test_workers_share_the_results_of_a_function_that_cloudpickle_sends(run):
    pytest.importorskip("cloudpickle")
    assert " ".join(run(PICKLED)) == "3 Item(price=3) 3 3 4 None Item(price=4) 4 5 4 refused"


WITHOUT_DESCRIPTORS = """
import contextlib, dataclasses, datetime, decimal, inspect, os, resource, sys, uuid
from cluster.client.caching import cached
from cluster.errors import ClusterError, InvalidValue, WrongValue

@dataclasses.dataclass
class Item:
    number: int

VALUE = [datetime.date.today(), decimal.Decimal(1), uuid.UUID(int=1), {1}, frozendict()]
VALUE += ["x" * 20_000]

async def done(result):
    return await result if inspect.isawaitable(result) else result

async def first(items):
    return await anext(aiter(items)) if hasattr(items, "__aiter__") else next(items)

async def use(cache, is_async):
    def plain(number=0) -> Item: return Item(number)
    async def coroutine(number=0) -> Item: return Item(number)
    function = cached(cache, 60, name="item")(coroutine if is_async else plain)
    errors = ClusterError, InvalidValue, WrongValue
    sys.addaudithook(lambda event, given: event == "import" and print(given[0]))
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))

    await done(cache.set("value", VALUE))
    for _ in range(80):
        assert await done(cache.get("value")) == VALUE
    assert await done(cache.incr("count")) == 1
    for call in lambda: cache.incr("value"), lambda: cache.set("a", ()), lambda: cache.control("?"):
        with contextlib.suppress(errors):
            await done(call())
            raise AssertionError
    assert [await done(function(1)) for _ in range(2)] == [Item(1)] * 2
    await done(function.invalidate(1))
    assert (await first(cache.watch("count"))).value == 1
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context if is_async else stack.enter_context
        await done(enter(cache.lock("lock", timeout=60)))
    await first(cache.keys(""))
    await done(cache.clear(""))
    cache.statistics()
    print("finished", flush=True)
    os._exit(0)

async def main():
    async with connect(prefix=PREFIX, timeout=60) as cache:
        await use(cache, True)
"""
STARTS = {
    "blocking": "use(connect(prefix=PREFIX, timeout=60), False).send(None)",
    "asyncio": "import asyncio; asyncio.run(main())",
    "trio": "import trio; trio.run(main)",
}


@pytest.mark.parametrize("world", STARTS)
def test_a_connected_client_imports_nothing_and_needs_no_descriptor(run, world):
    start = f"from cluster.client.{world} import connect\n{STARTS[world]}"
    assert run(WITHOUT_DESCRIPTORS + start) == ["finished"]


def test_that_also_holds_if_all_imports_are_lazy(run):
    start = f"from cluster.client.blocking import connect\n{STARTS['blocking']}"
    eager = "import sys; sys.set_lazy_imports_filter(lambda by, *_: by != '__main__')\n"
    assert run(eager + WITHOUT_DESCRIPTORS + start, "-X", "lazy_imports=all") == ["finished"]
