"""The in-memory Redis of a test without nodes, and its faults. Nothing listens at the addresses."""

import time
from contextlib import suppress
from functools import partial

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from chaos.errors import NotPossible
from chaos.history.result import Verdict
from chaos.simulated.workers.redis.addresses import checked_redis, default_nodes, server_of
from cluster.client.blocking import connect
from tests.chaos.kit import applications
from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

holds = partial(applications.holds, redis=True, nodes=0)
attempt = partial(applications.attempt, redis=True, nodes=0)


def client(port=1, **options):
    return redis.Redis("127.0.0.1", port, **{"retry": Retry(NoBackoff(), 0)} | options)


store = client(socket_timeout=None)


def outcome_of(function, *arguments):
    try:
        return function(*arguments)
    except redis.RedisError as error:
        return type(error).__name__


def listen(pattern, count):
    channels = store.pubsub(ignore_subscribe_messages=True)
    channels.psubscribe(pattern)
    messages = channels.listen()
    return [(each["channel"], each["data"]) for each in (next(messages) for _ in range(count))]


def test_a_key_expires_on_time_without_a_reader_or_a_ticking_timer():
    async def scenario(world):
        await world.run_worker(store.config_set, "notify-keyspace-events", "Ex")
        await world.run_worker(partial(store.set, "late", 1, ex=3000))
        await world.run_worker(partial(store.set, "early", 1, ex=1000))
        listener = world.start_worker(listen, "__keyevent@0__:*", 2)
        await world.sleep(1)
        jumps = world.cluster.clock.jumps
        assert [key for _, key in await listener.wait()] == [b"early", b"late"]
        assert 3000 < world.now_s() < 3000.1
        assert world.cluster.clock.jumps - jumps < 20

    holds(scenario)


def test_blocked_clients_are_served_in_order_right_after_each_push():
    def push():
        pipeline = store.pipeline(transaction=False)
        return pipeline.rpush("jobs", "a").llen("jobs").rpush("jobs", "b", "c").execute()

    async def scenario(world):
        workers = []
        for _ in range(3):
            workers.append(world.start_worker(store.blpop, "jobs", 0))
            await world.sleep(10)
        await world.crash(workers[1].name)
        await world.sleep(1)
        assert (await world.run_worker(store.info))["blocked_clients"] == 2
        assert await world.run_worker(push) == [1, 0, 2]
        assert [await each.wait() for each in workers] == [(b"jobs", b"a"), None, (b"jobs", b"b")]
        assert await world.run_worker(store.lrange, "jobs", 0, -1) == [b"c"]
        began_s = world.now_s()
        assert await world.run_worker(store.blpop, "none", 7) is None
        assert 7 < world.now_s() - began_s < 7.1

    holds(scenario)


def test_a_blocked_stream_reader_gets_the_next_entry():
    async def scenario(world):
        reader = world.start_worker(lambda: store.xread({"log": "$"}, block=0))
        await world.sleep(20)
        await world.run_worker(store.xadd, "log", {"a": "first"})
        assert "first" in str(await reader.wait())

    holds(scenario)


def test_commands_about_the_server():
    def work():
        sha = store.script_load("return 1")
        store.script_flush()
        assert store.script_exists(sha) == [False]
        store.set("a", 1, ex=100)
        (other := client(db=3)).mset({"b": 1, "c": 2})
        info = store.info()
        assert (info["role"], info["db0"]["expires"], info["db3"]["keys"]) == ("master", 1, 2)
        assert (store.wait(1, 0), store.wait(2, 10)) == (1, 1)
        assert len(store.client_list()) == info["connected_clients"] == 2
        assert store.pubsub_numsub("news") == [(b"news", 0)]
        store.flushall()
        assert other.dbsize() == 0

    async def scenario(world):
        await world.run_worker(work)

    holds(scenario)


def test_a_script_learns_how_many_clients_hear_its_message():
    async def scenario(world):
        listener = world.start_worker(listen, "n*", 1)
        await world.sleep(1)
        assert await world.run_worker(store.eval, "return redis.call('publish', 'news', 7)", 0) == 1
        assert await listener.wait() == [(b"news", b"7")]

    holds(scenario)


def test_a_stalled_server_executes_a_command_after_its_client_has_given_up():
    def increment():
        hasty = client(socket_timeout=1)
        hasty.ping()
        time.sleep(1)
        return outcome_of(hasty.incr, "n")

    async def scenario(world):
        worker = world.start_worker(increment)
        await world.sleep(0.5)
        world.pause("redis1")
        assert await worker.wait() == "TimeoutError"
        world.resume("redis1")
        await world.sleep(0.1)
        assert await world.run_worker(store.get, "n") == b"1"

    holds(scenario)


@pytest.mark.parametrize(
    ("error", "read", "write"),
    [("READONLY", b"1", "ReadOnlyError"), ("LOADING", "BusyLoadingError", "BusyLoadingError")],
)
def test_a_failover_resets_connections_refuses_commands_and_forgets_scripts(error, read, write):
    async def scenario(world):
        run = partial(world.run_worker, outcome_of)
        await run(store.set, "a", 1)
        sha = await run(store.script_load, "return 1")
        blocked = world.start_worker(outcome_of, store.blpop, "jobs", 0)
        await world.sleep(1)
        with world.fail_over(error=error):
            assert await blocked.wait() == "ConnectionError"
            assert (await run(store.get, "a"), await run(store.set, "a", 2)) == (read, write)
        assert await run(store.evalsha, sha, 0) == "NoScriptError"
        assert await run(store.incr, "a") == 2

    assert not holds(scenario).tally.mistakes


def test_a_failover_loses_recent_writes_unless_wait_has_confirmed_them():
    def state():
        return store.mget("old", "new", "safe"), store.lrange("jobs", 0, -1), store.ttl("old")

    async def scenario(world):
        await world.run_worker(lambda: (store.set("old", 1, ex=200), store.rpush("jobs", "a")))
        await world.sleep(100)
        await world.run_worker(lambda: (store.set("safe", 1), store.wait(1, 0)))
        await world.run_worker(lambda: (store.lpop("jobs"), store.flushdb(), store.set("new", 1)))
        await world.run_worker(store.wait, 1, 0)  # this connection has written nothing
        with world.fail_over(lose_s=5) as failover:
            assert failover.text == "fail over redis1 (READONLY, lost writes to jobs, *, new)"
        assert await world.run_worker(state) == ([b"1", None, b"1"], [b"a"], 100)
        await world.sleep(101)
        assert await world.run_worker(store.keys, "o*") == []

    holds(scenario)


def test_wait_covers_a_pop_that_was_blocked():
    async def scenario(world):
        worker = world.start_worker(lambda: (store.blpop("jobs", 0), store.wait(1, 0)))
        await world.sleep(1)
        await world.run_worker(store.rpush, "jobs", "a", "b")
        await worker.wait()
        world.fail_over(lose_s=5).stop()
        assert await world.run_worker(store.lrange, "jobs", 0, -1) == [b"b"]

    holds(scenario)


def test_eviction_has_its_own_event_and_can_spare_keys_without_a_ttl():
    async def scenario(world):
        await world.run_worker(lambda: (store.set("lock", 1, ex=9), store.mset({"a": 1, "b": 2})))
        await world.run_worker(store.config_set, "notify-keyspace-events", "KA")
        listener = world.start_worker(listen, "__keyspace@0__:*", 2)
        await world.sleep(1)
        assert (world.evict(volatile=True), world.evict("a*")) == ([b"lock"], [b"a"])
        assert await listener.wait() == [
            (b"__keyspace@0__:lock", b"evicted"), (b"__keyspace@0__:a", b"evicted"),
        ]  # fmt: skip
        assert await world.run_worker(store.keys) == [b"b"]
        assert (await world.run_worker(store.info))["evicted_keys"] == 2

    holds(scenario)


def test_a_full_server_refuses_only_what_needs_memory():
    async def scenario(world):
        run = partial(world.run_worker, outcome_of)
        await run(store.set, "a", 1)
        with world.fill_memory():
            assert await run(store.set, "b", 1) == "OutOfMemoryError"
            assert await run(store.pipeline().incr("b").execute) == "OutOfMemoryError"
            assert await run(store.delete, "a") == 1
        assert await run(store.incr, "b") == 1

    assert not holds(scenario).tally.mistakes


def test_a_crashed_server_refuses_connections_and_restarts_empty():
    async def scenario(world):
        await world.run_worker(partial(store.set, "a", 1, ex=5))
        await world.crash("redis1")
        assert await world.run_worker(outcome_of, store.ping) == "ConnectionError"
        await world.restart("redis1")
        assert await world.run_worker(store.get, "a") is None
        await world.sleep(10)

    holds(scenario)


def finds(scenario, *kinds):
    """Return whether some seed fails, and check that its replay is the same."""
    for seed in range(1, 16):
        if not (result := attempt(scenario, seed, kinds=kinds)).has_held:
            assert "AssertionError" in result.run.error
            assert attempt(scenario, seed, kinds=kinds).faults == result.faults
            return True
    return False


def test_a_failover_is_a_default_fault():
    async def scenario(world, kinds):
        sha = await world.run_worker(store.script_load, "return redis.call('incr', KEYS[1])")
        async with world.random_faults(*kinds, without=("crash", "pause", "lose_replies")):
            await world.run_workers(lambda: [outcome_of(store.incr, "n") for _ in range(3)])
        assert await world.run_worker(outcome_of, store.evalsha, sha, 1, "n") != "NoScriptError"

    assert finds(scenario)
    assert not finds(scenario, "nodes", "network", "oom")


@pytest.mark.parametrize(
    ("kinds", "ttl_s", "waits", "is_found"),
    [
        ((), None, False, False),
        (("lose_writes",), None, False, True),
        (("lose_writes",), None, True, False),
        (("evict",), None, False, True),
        (("evict_volatile",), None, False, False),
        (("evict_volatile",), 500, False, True),
    ],
)
def test_only_chosen_faults_lose_data(kinds, ttl_s, waits, is_found):
    async def scenario(world, kinds):
        confirmed = []

        def order():
            with suppress(redis.RedisError):
                if store.set("order", 1, ex=ttl_s) and (not waits or store.wait(1, 0)):
                    confirmed.append(1)
                store.get("order")

        async with world.random_faults(*kinds):
            await world.run_worker(order)
        assert not confirmed or await world.run_worker(store.get, "order")

    assert finds(scenario, *kinds) is is_found


def test_random_losses_spare_what_was_written_before_the_block():
    async def scenario(world):
        await world.run_worker(store.set, "stock", 5)
        async with world.random_faults("lose_writes"):
            await world.run_worker(lambda: [outcome_of(store.incr, "n") for _ in range(3)])
        assert await world.run_worker(store.get, "stock") == b"5"

    assert any([holds(scenario, seed).faults for seed in (3, 4, 5)])  # noqa: C419 - run them all


def use_client():
    with suppress(Exception), connect("127.0.0.1:1") as cache:
        cache.get("a")


async def use_own_client(world):
    async with world.client():
        pass


@pytest.mark.parametrize(
    "use",
    [
        lambda world: world.run_worker(use_client),
        use_own_client,
        lambda world: world.crash("n1"),
        lambda world: world.pause("n2"),
        lambda world: world.partition("n1", "c*"),
        lambda world: world.lag("redis1", 5),
        lambda world: world.nodes[0],
        lambda world: world.status("n1"),
        lambda world: world.power_cut(),
        lambda world: world.add_node(),
        lambda world: world.workload(),
        lambda world: world.clocks_apart(5),
        lambda world: world.limit_cpu("n*", 0.5),
    ],
)
def test_whatever_needs_nodes_says_how_to_get_them(use):
    async def scenario(world):
        await use(world)

    run = attempt(scenario).run
    assert (run.verdict, "`nodes=3`" in run.error) == (Verdict.USAGE, True), run.error


def test_the_pattern_for_all_nodes_matches_the_server():
    async def scenario(world):
        with world.partition("c*", "n*"):
            hasty = client(socket_connect_timeout=1)
            assert await world.run_worker(outcome_of, hasty.ping) == "TimeoutError"
        assert await world.run_worker(store.ping)
        await world.settle()

    holds(scenario)


@pytest.mark.parametrize(
    "use", [lambda world: world.fail_over(), lambda world: world.random_faults("evict")]
)
def test_a_cluster_has_no_redis_faults(use):
    async def scenario(world):
        use(world)

    assert "without `nodes`" in attempt(scenario, nodes=1).run.error


def test_two_addresses_are_two_servers():
    cache, sessions = client(1), client(2)

    async def scenario(world):
        await world.run_worker(lambda: (cache.set("a", 1), sessions.set("a", 2), cache.flushall()))
        with world.fail_over("redis1"):
            assert await world.run_worker(sessions.incr, "a") == 3
            assert await world.run_worker(outcome_of, cache.incr, "a") == "ReadOnlyError"
        assert (world.evict(), world.evict(server="redis2")) == ([], [b"a"])

    async def stray(world):
        await world.run_worker(outcome_of, client(3).ping)

    addresses = checked_redis(["127.0.0.1:1", "redis://127.0.0.1:2/0"])
    holds(scenario, redis=addresses)
    assert "no simulated Redis at 127.0.0.1:3" in attempt(stray, redis=addresses).run.error
    assert "a single Redis server" in attempt(scenario, redis=addresses, nodes=1).run.error


PROJECT = """
import pytest, redis, chaos

URLS = ["redis://127.0.0.1:1", "redis://127.0.0.1:2/5"]
cache, sessions = map(redis.from_url, URLS)

@pytest.fixture
def filled():
    sessions.set("a", "kept")
    cache.set("a", "flushed")
    cache.flushall()
    cache.set("b", 1)

@chaos.test(redis=URLS, seeds=2, intended=["no_faults", "no_writes"])
async def test_fixtures_reach_their_servers(world, filled):
    assert not world.nodes
    assert await world.run_worker(sessions.mget, "a", "b") == [b"kept", None]
    assert await world.run_worker(cache.mget, "a", "b") == [None, b"1"]
"""


def test_fixtures_write_to_their_own_servers(tmp_path):
    (tmp_path / "test_app.py").write_text(PROJECT)
    assert "1 passed" in (output := run_pytest(tmp_path)), output


def test_addresses_are_compared_without_scheme_credentials_and_database():
    addresses = checked_redis(["redis://:pw@Cache/2", "[::1]:7000", "unix:///run/r.sock?db=1"])
    dialled = "cache:6379", "::1:7000", "/run/r.sock"
    assert [server_of(addresses, each) for each in dialled] == [0, 1, 2]
    with pytest.raises(NotPossible, match="no simulated Redis at cache:6380"):
        server_of(addresses, "cache:6380")
    for bad in ("cache", [], [""], [1], ["a:port"], ["redis://a/0", "redis://a:6379/1"]):
        with pytest.raises(ValueError, match=r"(?i)redis|port"):
            checked_redis(bad)


def test_node_options_ask_for_nodes():
    asked = (True, {}), (True, {"value_max": "1MiB"}), (False, None)
    assert [default_nodes(*each, 3) for each in asked] == [0, 3, 3]
