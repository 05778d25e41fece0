"""redis-py in simulated workers. Nothing listens at the configured addresses."""

import asyncio
import gc
import inspect
import os
import re
import socket
import subprocess
import sys
import time
from contextlib import suppress
from functools import partial
from itertools import count, cycle
from unittest.mock import Mock

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

from chaos.__main__ import main
from chaos.history.result import Verdict
from chaos.runner.scenario import load
from chaos.search.findings import SearchFinding
from chaos.search.trials import SeedTrial, play_trial
from chaos.simulated.workers.boundary import USE_SIMULATED_REDIS
from cluster.redis.core.ordered.leading import execution
from tests.chaos.kit import applications

pytestmark = pytest.mark.slow

holds = partial(applications.holds, redis=True)
attempt = partial(applications.attempt, redis=True)

URLS = (
    "redis://127.0.0.1:1",
    "redis://:secret@127.0.0.1:1/3",
    "rediss://ada:secret@127.0.0.1:1/15",
    "unix://:secret@/nonexistent/redis.sock?db=2",
)


def client(**options):
    return redis.Redis("127.0.0.1", 1, **{"retry": Retry(NoBackoff(), 0)} | options)


class FakeConnection(redis.Connection):
    def _connect(self):
        return Mock(socket.socket)


class FakeAsyncConnection(redis.asyncio.Connection):
    async def _connect(self):
        self._reader, self._writer = asyncio.StreamReader(), Mock(["close", "writelines"])


def client_with(library, kind):
    return library.Redis(connection_pool=library.ConnectionPool(connection_class=kind))


async def done(value):
    return await value if inspect.isawaitable(value) else value


async def tour(store):
    """Use every kind of command, with either client."""
    await done(store.flushall())
    assert await done(store.set("large", b"\r\n" * 600_000))
    assert await done(store.get("large")) == b"\r\n" * 600_000
    assert await done(store.pipeline(transaction=False).incr("n").incr("n").execute()) == [1, 2]
    pipeline = store.pipeline()
    await done(pipeline.watch("n"))
    await done(store.incr("n"))
    pipeline.multi()
    with pytest.raises(redis.WatchError):
        await done(pipeline.incr("n").execute())
    assert await done(pipeline.hset("h", "a", 1).hgetall("h").execute()) == [1, {b"a": b"1"}]
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        await done(store.incr("h"))
    assert await done(store.register_script("return redis.call('incr', KEYS[1])")(["n"])) == 4
    lock = store.lock("lock", timeout=5)
    assert await done(lock.acquire())
    assert not await done(store.lock("lock").acquire(blocking=False))
    await done(lock.release())
    assert await done(store.blpop("jobs", 0.1)) is None
    listener = store.pubsub()
    await done(listener.subscribe("news"))
    assert (await done(listener.get_message(timeout=1)))["type"] == "subscribe"
    assert await done(listener.get_message(timeout=0.1)) is None
    assert await done(store.publish("news", "hello")) == 1
    assert (await done(listener.get_message(timeout=1)))["data"] == b"hello"


@pytest.mark.parametrize("has_hiredis", [True, False])
@pytest.mark.parametrize("library", [redis, redis.asyncio], ids=["blocking", "asyncio"])
def test_commands_at_any_address(library, has_hiredis, monkeypatch):
    if has_hiredis and not redis.connection.HIREDIS_AVAILABLE:
        pytest.skip("this release of redis-py needs a newer hiredis")
    parsers, prefix = redis._parsers, "_Async" if library is redis.asyncio else "_"
    if not has_hiredis:
        monkeypatch.setitem(sys.modules, "hiredis", None)

    def connect(url, protocol):
        parser = getattr(parsers, prefix + ("Hiredis" if has_hiredis else "RESP2") + "Parser")
        return library.from_url(url, protocol=protocol, parser_class=parser)

    if not has_hiredis:
        monkeypatch.setattr(redis.connection, "HIREDIS_AVAILABLE", False)
    drops_messages = prefix == "_Async" and not has_hiredis and redis.VERSION < (7,)  # in RESP3
    protocols = cycle((2,) if drops_messages else (2, 3, 3, 2))
    stores = [*map(connect, URLS, protocols), connect(URLS[1], next(protocols))]

    async def scenario(world):
        for store in stores:
            await world.run_worker(lambda store=store: asyncio.run(tour(store)))

    assert not holds(scenario).tally.escapes
    gc.collect()  # an unclosed connection would warn


def test_commands_are_described_with_their_ttls():
    store = client()

    def work():
        store.set("a", "two words", px=1500, nx=True)
        store.set("a", 2, ex=9, nx=True)
        store.pipeline().incr("n").expire("n", 30).execute()
        store.eval("return redis.call('set', KEYS[1], 1, 'ex', 7)", 1, "b")
        store.delete("a")

    async def scenario(world):
        await world.run_worker(work)

    result = holds(scenario)
    ended = [point for _, point in result.points if point.result]
    assert [(each.key, each.result, each.ttl_s and round(each.ttl_s, 1)) for each in ended] == [
        (b"a", "OK", 1.5), (b"a", "nil", None), (b"", "OK", None), (b"n", "1", None),
        (b"n", "1", 30), (b"", "[1, 1]", None), (b"b", "OK", 7), (b"a", "1", 0),
    ]  # fmt: skip
    assert ended[0].call.replace(" NX", "") == "SET a 'two words' PX 1500"
    assert {each.place.partition(":")[0] for each in ended} == {
        "tests/chaos/search/test_redis_py.py"
    }
    assert (result.tally.calls, len(result.points)) == (8, 16)


@pytest.mark.parametrize("kind", [redis.ConnectionPool, redis.BlockingConnectionPool])
def test_each_worker_has_its_own_connections(kind):
    pool = kind(host="127.0.0.1", port=1, max_connections=1)
    store = redis.Redis(connection_pool=pool)

    async def scenario(world):
        victim = world.start_worker(store.blpop, "jobs", 4)
        await world.sleep(1)
        await world.crash(victim.name)
        waiting = world.start_worker(store.blpop, "jobs", 4)
        ids = await world.run_workers(lambda: {store.client_id(), store.client_id()}, count=3)
        assert ([*map(len, ids)], len(set().union(*ids))) == ([1, 1, 1], 3)
        await world.run_worker(store.rpush, "jobs", 7)
        assert await waiting.wait() == (b"jobs", b"7")

    assert holds(scenario).run.digest == holds(scenario).run.digest
    with pytest.raises(redis.ConnectionError, match="refused"):  # the pool is real again, and free
        store.ping()


@pytest.mark.parametrize("is_single", [False, True])
def test_each_worker_has_its_own_asyncio_connections(is_single):
    pool = redis.asyncio.BlockingConnectionPool(host="127.0.0.1", port=1, max_connections=1)
    store = redis.asyncio.Redis(connection_pool=pool, single_connection_client=is_single)

    async def ask():
        return {*await asyncio.gather(store.client_id(), store.client_id())}

    async def scenario(world):
        async with world.random_faults("crash"):
            ids = await world.run_workers(lambda: asyncio.run(ask()), count=3)
        assert ([*map(len, ids)], len(set().union(*ids))) == ([1, 1, 1], 3)

    assert holds(scenario, 4).run.digest == holds(scenario, 4).run.digest


def test_a_worker_changes_only_its_own_settings():
    pool = client(socket_timeout=1).connection_pool

    def change():
        before = pool.connection_kwargs["socket_timeout"]
        pool.connection_kwargs["socket_timeout"] = 400
        return before, pool.make_connection().socket_timeout

    async def scenario(world):
        pool.connection_kwargs["socket_timeout"] = 2
        assert await world.run_workers(change) == [(2, 400)] * 2
        await world.run_worker(client().ping)

    holds(scenario)
    assert pool.connection_kwargs["socket_timeout"] == 2


def test_sentinels_name_the_simulated_redis():
    async def read():
        sentinel = redis.asyncio.Sentinel([("127.0.0.1", 1)])
        return await sentinel.slave_for("shop").get("a")

    async def scenario(world):
        await world.run_worker(redis.Sentinel([("127.0.0.1", 1)]).master_for("shop").set, "a", 1)
        assert await world.run_worker(lambda: asyncio.run(read())) == b"1"

    holds(scenario)


@pytest.mark.parametrize(
    ("use", "named"),
    [
        (lambda: client().geoadd("places", (1, 2, "here")), "GEOADD"),
        (lambda: client().eval("return redis.pcall('sort', 'a')", 0), "SORT"),
        (lambda: client(db=16).ping(), "SELECT"),
        (lambda: client().set("a", bytes(17 << 20)), "value_max"),
        (lambda: os.fork() or os._exit(0), "SimpleWorker"),
        (lambda: redis.RedisCluster("127.0.0.1", 1), "Redis Cluster"),
        (lambda: asyncio.run(redis.asyncio.RedisCluster("127.0.0.1", 1).get("a")), "Redis Cluster"),
        (lambda: client_with(redis, FakeConnection).get("a"), "FakeConnection"),
        (
            lambda: asyncio.run(client_with(redis.asyncio, FakeAsyncConnection).get("a")),
            "FakeAsyncConnection",
        ),
    ],
)
def test_what_is_unsupported_fails_even_if_the_error_is_caught(use, named):
    def work():
        with suppress(Exception):
            use()

    async def scenario(world):
        await world.run_worker(work)

    run = attempt(scenario).run
    assert (run.verdict, named in run.error) == (Verdict.USAGE, True), run.error


def test_a_connection_class_can_extend_the_real_one():
    class Tuned(redis.Connection):
        def _connect(self):
            (connected := super()._connect()).settimeout(3)
            return connected

    async def scenario(world):
        assert await world.run_worker(client_with(redis, Tuned).incr, "n") == 1

    holds(scenario)


def mistakes_of(*uses):
    def work():
        store = client()
        store.set("text", "a")
        store.xgroup_create("stream", "group", mkstream=True)
        for use in uses:
            with pytest.raises((redis.ResponseError, redis.DataError)):
                use(store)

    async def scenario(world):
        await world.run_worker(work)

    return holds(scenario).tally.mistakes


def test_caught_error_replies_are_mistakes():
    uses = (
        lambda store: store.hget("text", "a"),
        lambda store: store.incr("text"),
        lambda store: store.set("a", 1, ex=-1),
        lambda store: store.pipeline().get("a").lpush("text", 1).execute(),
        lambda store: store.pipeline().execute_command("GET", "a", "b").execute(),
        lambda store: store.eval("return redis.call('lpush', KEYS[1], 1)", 1, "text"),
        lambda store: store.eval("return (", 0),
        lambda _: asyncio.run(redis.asyncio.Redis(host="127.0.0.1", port=1).llen("text")),
    )
    mistakes = mistakes_of(*uses)
    assert [*mistakes.values()] == [1] * len(uses)
    first = next(iter(mistakes))
    assert first.place.endswith(f"test_redis_py.py:{uses[0].__code__.co_firstlineno}")
    assert (first.error, first.message.split()[0]) == ("ResponseError", "WRONGTYPE")


def test_a_caught_data_error_is_a_mistake():
    [mistake] = mistakes_of(lambda store: store.set("a", {"not": "encoded"}))
    assert mistake.error == "DataError"


def test_errors_that_are_provoked_on_purpose_are_no_mistakes():
    assert not mistakes_of(
        lambda store: store.evalsha("0" * 40, 0),
        lambda store: store.xgroup_create("stream", "group"),
        lambda store: store.xreadgroup("other", "me", {"stream": ">"}),
        lambda store: store.xinfo_groups("missing"),
        lambda store: store.rename("missing", "b"),
        lambda store: store.eval("return redis.error_reply('WRONGTYPE of coupon')", 0),
        lambda store: store.eval("error('sold out')", 0),
        lambda store: store.eval("return redis.call('incrby', KEYS[1], 1)", 1, "text"),
    )


def test_an_error_reply_that_fails_the_run_is_reported_once():
    async def scenario(world):
        await world.run_worker(client().pipeline().set("a", "b").incr("a").execute)

    result = attempt(scenario)
    assert (result.run.verdict, result.tally.mistakes) == (Verdict.FAILED, {})


def test_a_watch_token_is_not_taken_for_an_error(monkeypatch):
    async def scenario(world):
        await world.run_worker(client().transaction, lambda pipeline: pipeline.get("n"), "n")

    monkeypatch.setattr(execution, "count", lambda _: count(ord("-") << 120))
    holds(scenario)


def test_a_missing_lua_extra_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "lupa", None)

    def work():
        with suppress(Exception), client().lock("a"):
            pass

    async def scenario(world):
        await world.run_worker(work)

    assert "`lua` extra" in attempt(scenario).run.error


def test_the_scenario_cannot_use_redis():
    async def scenario(world):
        with suppress(Exception):
            client().flushall()

    assert "run_worker" in attempt(scenario).run.error


def test_a_real_redis_gets_advice():
    def work():
        with suppress(redis.ConnectionError):
            client().ping()

    async def scenario(world):
        await world.run_worker(work)

    assert USE_SIMULATED_REDIS in attempt(scenario, redis=False).run.error


def test_a_scenario_file_has_the_setting(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "counts.py").write_text(
        "import redis\nNODES = 1\nREDIS = True\nstore = redis.Redis('127.0.0.1', 1)\n"
        "async def scenario(world):\n    assert await world.run_worker(store.incr, 'n') == 1\n"
    )
    result, _ = play_trial(
        load(tmp_path / "counts.py"), SeedTrial(1), trace=True, trace_dir=tmp_path
    )
    assert result.has_held, result.run.error
    assert [each.method for each in result.run.own_calls] == ["incrby"]


def test_a_failed_command_gets_no_explanation_from_traces(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sys, "path", [*sys.path])
    (file := tmp_path / "fails.py").write_text(
        "import redis\nNODES = 1\nREDIS = True\nstore = redis.Redis('127.0.0.1', 1)\n"
        "async def scenario(world):\n    await world.run_worker(store.rename, 'a', 'b')\n"
    )
    assert main(["run", str(file), "--trace", str(tmp_path / "kept")])
    out = capsys.readouterr().out
    assert "c1 rename a: ERR" in out
    assert not re.search("look:|nothing was sent", out)
    assert [each.name for each in tmp_path.glob("kept/*.trace")] == ["n1-life1.trace"]


def test_isolation_delays_a_command_or_times_it_out():
    def increment(timeout_s):
        store = client(socket_timeout=timeout_s)
        store.ping()
        time.sleep(1)
        try:
            return store.incr("n")
        except redis.TimeoutError:
            return "timeout"

    async def scenario(world):
        for timeout_s, expected in ((None, 1), (5, 2), (1, "timeout")):
            worker = world.start_worker(increment, timeout_s)
            await world.sleep(0.5)
            fault = world.isolate(worker.name)
            await world.sleep(3)
            fault.stop()
            assert await worker.wait() == expected

    assert holds(scenario).tally.faults.total() == 3


def test_an_outage_of_the_cluster_is_a_reset_and_loses_nothing():
    store, errors, totals = client(socket_timeout=None, socket_connect_timeout=5), set(), []
    uses = (
        lambda: totals.append(store.incr("n")),
        lambda: store.pipeline().incr("m").get("m").execute(),
        lambda: store.pipeline(transaction=False).incr("m").publish("news", 1).execute(),
        lambda: store.register_script("return redis.call('incr', KEYS[1])")(["m"]),
        lambda: store.publish("news", 1),
        lambda: store.blpop("jobs", 1),
        lambda: store.pubsub().subscribe("news"),
        store.dbsize,
        store.info,
    )

    def work(use):
        end_s = time.monotonic() + 20
        while time.monotonic() < end_s:
            try:
                use()
            except redis.RedisError as error:
                errors.add(type(error))
            time.sleep(0.7)

    async def scenario(world):
        workers = [world.start_worker(work, use) for use in uses]
        await world.sleep(1)
        fault = world.isolate("n1")
        await world.sleep(12)
        fault.stop()
        await world.sleep(4)
        await world.crash("n1")
        for worker in workers:
            await worker.wait()
        assert int(await world.run_worker(store.get, "n")) >= totals[-1] >= len(set(totals)) > 5

    holds(scenario, nodes=3)
    assert errors == {redis.ConnectionError, redis.TimeoutError}


@pytest.mark.parametrize("ttl_s", [5, 3600])
def test_a_pause_outlasts_a_lock(ttl_s):
    store = client()

    async def scenario(world):
        holders = []

        def work():
            with suppress(redis.exceptions.LockError), store.lock("account", ttl_s, sleep=1):
                holders.append(1)
                time.sleep(0.1)
                assert len(holders) == 1
                holders.pop()

        async with world.random_faults("pause"):
            await world.run_workers(work)

    runs = (attempt(scenario, seed, nodes=3).run for seed in range(1, 16))
    assert "AssertionError" in next(run.error for run in runs if run.error)


def test_a_lock_that_is_never_released_is_explained():
    lock = partial(client().lock, "account", sleep=1)

    async def scenario(world):
        await world.run_worker(lambda: lock().acquire())
        await world.run_workers(lambda: lock().acquire())

    result = attempt(scenario, horizon_s=10)
    assert (result.run.verdict, result.tally.workers_at_once) == (Verdict.NOT_LIVE, 2)
    assert re.findall(r"(c\d) (?:had not finished|waits at)", result.run.error) == ["c2", "c3"]
    assert sum("SET account" in line for line in SearchFinding(result, 0).lines()) == 3


@pytest.mark.nightly
def test_the_oldest_release_with_resp3(tmp_path):
    release = "redis==5.0.0"
    install = [sys.executable, "-m", "pip", "install", "--no-deps", "--target", tmp_path, release]
    subprocess.run(install, check=True, timeout=600)
    files = __file__, __file__.replace("redis_py", "redis_over_tcp")
    line = [sys.executable, "-m", "pytest", "-m", "not nightly", *files]
    subprocess.run(line, env=os.environ | {"PYTHONPATH": str(tmp_path)}, check=True, timeout=1200)


def test_settle_waits_for_the_upkeep_of_a_database_that_no_checked_client_uses():
    async def scenario(world):
        await world.run_worker(partial(client(db=3).set, "a", 1, ex=15))
        await world.settle()

    holds(scenario)


def test_nothing_remains_after_a_run():
    owners = (redis.Redis, redis.ConnectionPool, redis.Connection, redis.asyncio.Connection, socket)
    before = [dict(vars(each)) for each in owners]

    async def scenario(world):
        await world.run_worker(client().ping)

    holds(scenario)
    assert [dict(vars(each)) for each in owners] == before
