"""Clients that share a near cache, on a simulated cluster."""

from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency, Near
from cluster.client.drivers.on_trio import TrioDriver
from cluster.client.near import near_cache, shared_cache, shared_file
from cluster.client.near.shared_store import SharedStore
from cluster.client.near.shared_table import PlainMemory
from cluster.core.identity.proofs import digest_of
from cluster.core.ring_automation import absence
from cluster.core.storage.change_log import REPORT
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.types import hash_of
from cluster.errors import ConfigError, InvalidValue, Timeout, Unavailable
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.cluster.ring import test_absence

pytestmark = pytest.mark.slow

AGE = 0.1
ITEMS = {f"k{number}": bytes(30 * number) for number in range(20)}


def shared():
    return Near(shared=PlainMemory(1 << 20), age=AGE)


@asynccontextmanager
async def host(nodes=3, **options):
    """Yield a cluster, two clients with one shared cache, and a client without it."""
    near = shared()
    async with (
        memory_cluster(nodes, **QUIET, **options) as cluster,
        cluster.client(near=near) as reader,
        cluster.client(near=near) as local,
        cluster.client() as remote,
    ):
        await remote.set_many(ITEMS)
        assert await misses_within(reader, 1) == len(ITEMS)
        yield cluster, reader, local, remote


async def misses_within(cache, seconds):
    before, until = cache.statistics().near.misses, trio.current_time() + seconds
    while trio.current_time() < until:
        assert await cache.get_many(ITEMS) == ITEMS
        await trio.sleep(AGE / 3)
    return cache.statistics().near.misses - before


async def longest_hit_s(cache, pause_s, items=ITEMS):
    """Read a page ten times, and return the longest virtual time that it took."""
    misses, times = cache.statistics().near.misses, []
    for _ in range(10):
        await trio.sleep(pause_s)
        began = trio.current_time()
        assert {key: await cache.get(key) for key in items} == items
        times.append(trio.current_time() - began)
    assert cache.statistics().near.misses == misses
    return max(times)


async def expire_soon(cache, key):
    await cache.expire(key, 0.01)
    await trio.sleep(0.02)


CHANGES = [
    (lambda cache, key: cache.set(key, 2), 2),
    (lambda cache, key: cache.set(key, 2, consistency="LINEARIZABLE"), 2),
    (lambda cache, key: cache.incr(key), 2),
    (lambda cache, key: cache.update(key, lambda old: old + 1), 2),
    (lambda cache, key: cache.delete(key), None),
    (lambda cache, key: cache.clear(key), None),
    (expire_soon, None),
]


@pytest.mark.parametrize("is_local", [True, False])
@pytest.mark.parametrize("create", ["set", "add"])
@virtual()
async def test_local_changes_show_at_once_and_others_within_the_age(is_local, create):
    async with host(5) as (_, reader, local, remote):

        async def check(key, expected):
            await trio.sleep(0 if is_local else AGE)
            assert await reader.get(key) == expected
            await trio.sleep(3 * AGE)
            hits = reader.statistics().near.hits
            assert await reader.get(key) == expected
            assert reader.statistics().near.hits == hits + 1, key

        writer = local if is_local else remote
        for number, (change, expected) in enumerate(CHANGES):
            key = f"changed:{number}:"
            await check(key, None)
            await getattr(writer, create)(key, 1)
            await check(key, 1)
            await change(writer, key)
            await check(key, expected)


@virtual()
async def test_clients_share_entries_writes_and_polls():
    async with host() as (_, reader, local, _remote):
        await reader.set_many(ITEMS, ttl=60)
        before = reader.statistics().near.polls
        async with trio.open_nursery() as nursery:
            for cache in (reader, local) * 3:
                nursery.start_soon(misses_within, cache, 1)
        counters = local.statistics().near
        assert (counters.hit_rate, counters.failed_polls) == (1, 0)
        assert counters.age_max_s < AGE
        assert 10 <= counters.polls + reader.statistics().near.polls - before <= 21
        assert (await local.get_entry("k1", consistency="ONE")).level is Consistency.QUORUM


@virtual()
async def test_a_value_in_its_stale_period_is_reloaded():
    async with host(1) as (_, reader, _local, _remote):
        values = iter((1, 2))

        async def load():
            return next(values)

        for pause_s, expected in ((0, 1), (1, 1), (2, 2)):
            await trio.sleep(pause_s)
            assert await reader.get_or_load("page", load, ttl=2, stale=60) == expected


@virtual()
async def test_a_read_waits_only_for_a_poll_that_it_needs():
    async with host() as (cluster, reader, _local, _remote):
        cluster.network.faults.delay(cluster.names, "client-1", 0.02, 0.02)
        assert await longest_hit_s(reader, AGE / 4) == 0
        assert 0.02 <= await longest_hit_s(reader, 2 * AGE) < 0.03
        await trio.sleep(2 * AGE)
        with trio.fail_after(0.03):
            assert await reader.get("never read") is None


@pytest.mark.parametrize("nodes", [3, 5])
@virtual()
async def test_a_distant_node_delays_no_read_but_still_confirms(nodes):
    async with host(nodes) as (cluster, reader, _local, _remote):
        cluster.network.faults.delay("n3", "client-1", 0.08, 0.08)
        assert await longest_hit_s(reader, AGE / 4) == 0
        assert await longest_hit_s(reader, 0.7) < 0.005  # the client learns the distance meanwhile
        failed = reader.statistics().near.failed_polls
        assert await longest_hit_s(reader, 2 * AGE) < 0.005
        assert reader.statistics().near.failed_polls == failed


@virtual()
async def test_keys_that_need_a_distant_node_do_not_delay_the_others():
    async with host(5) as (cluster, reader, _local, _remote):
        distant, view = {"n4", "n5"}, reader._driver.core.view
        cluster.network.faults.delay(sorted(distant), "client-1", 0.04, 0.04)
        await longest_hit_s(reader, 0.7, {"k0": b""})  # the client learns the distances
        nearby = {
            key: value
            for key, value in ITEMS.items()
            if not distant.issubset(view.rows[view.partition_of(key.encode())])
        }
        assert 0 < len(nearby) < len(ITEMS)
        assert await longest_hit_s(reader, 2 * AGE, nearby) < 0.005


@virtual()
async def test_with_a_void_member_a_poll_needs_both_other_owners(monkeypatch):
    monkeypatch.setattr(absence, "LONG_AWAY_S", absence.AWAY_S)
    monkeypatch.setattr(absence, "SYNC_INTERVALS_MIN", 1)
    async with test_absence.filled() as cluster:
        test_absence.cut_off(cluster, "n3")  # clients still reach it
        await test_absence.delete_without(cluster, "n3")
        await test_absence.ring_becomes(cluster, "n3")
        async with (
            cluster.client("n1", host="web", near=shared()) as reader,
            cluster.client("n1") as remote,
        ):
            cluster.network.faults.delay("n2", "web", 0.03, 0.03)
            assert await reader.get("kept:1") == 1
            assert 0.03 <= await longest_hit_s(reader, 2 * AGE, {"kept:1": 1}) < 0.04
            await remote.set("kept:1", 2)
            await trio.sleep(AGE)
            assert await reader.get("kept:1") == 2


@virtual()
async def test_no_read_waits_for_a_poll_that_cannot_reach_a_majority():
    async with (
        memory_cluster(3, **QUIET) as cluster,
        cluster.only("n1", near=shared()) as reader,
    ):
        await reader.set("page", 1)
        cluster.network.faults.delay("n1", "client-1", 0.02, 0.02)
        await trio.sleep(2 * AGE)
        with trio.fail_after(0.03):
            assert await reader.get("page") == 1
        assert reader.statistics().near.hits == 0


@virtual()
async def test_a_reader_that_cannot_start_a_thread_polls_by_itself(monkeypatch):
    def refuse(*_):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(TrioDriver, "start_soon", refuse)
    async with host() as (_, reader, _local, _remote):
        assert await longest_hit_s(reader, AGE / 4) > 0


@virtual()
async def test_a_cancelled_poll_with_lost_replies_is_dropped():
    async with host() as (cluster, reader, _local, _remote):
        await trio.sleep(2 * AGE)
        cluster.network.faults.blackhole(cluster.names, "client-1")
        with trio.move_on_after(0.01) as scope:
            await reader.get("k1")
        assert scope.cancelled_caught
        await trio.sleep(4 * AGE)
        assert [link.outstanding for link in reader.statistics().links] == [0, 0, 0]


@virtual()
async def test_a_rolling_restart_causes_no_misses():
    async with host() as (cluster, reader, _local, _remote):
        for name in cluster.names:
            cluster.kill(name)
            assert await misses_within(reader, 0.5) == 0
            await cluster.start(name, seeds=tuple(cluster.names), **QUIET)
            assert await misses_within(reader, 5) == 0


@virtual()
async def test_entries_survive_a_ring_change():
    async with host(4) as (cluster, reader, _local, remote):
        await cluster.ask("n1", "change", leave="n4")
        assert await misses_within(reader, 5) <= 2 * len(ITEMS)
        assert reader.statistics().ring_epoch == 3
        assert await misses_within(reader, 1) == 0
        await remote.delete_many(ITEMS)
        await trio.sleep(AGE)
        assert await reader.get_many(ITEMS) == {}


@virtual()
async def test_hits_need_a_majority_of_the_owners():
    async with host() as (cluster, reader, _local, remote):
        cluster.kill("n1")
        await trio.sleep(AGE)
        await remote.set_many(ITEMS)
        await trio.sleep(AGE)
        assert await misses_within(reader, 1) == len(ITEMS)
        assert reader.statistics().near.failed_polls > 0
        cluster.kill("n2")
        await trio.sleep(AGE)
        with pytest.raises((Unavailable, Timeout)):
            await reader.get("k1")


@virtual()
async def test_silent_nodes_delay_no_hit_and_extend_no_timeout():
    async with host() as (cluster, reader, _local, _remote):
        cluster.network.faults.blackhole("n1", "client-1")
        for _ in range(20):
            with trio.fail_after(AGE / 2):
                assert await misses_within(reader, AGE / 10) == 0
        cluster.network.faults.blackhole(["n2", "n3"], "client-1")
        await trio.sleep(AGE)
        with trio.fail_after(0.32), pytest.raises(Timeout):
            await reader.get("k1", timeout=0.3)


@virtual()
async def test_hits_count_as_uses_for_eviction(monkeypatch):
    async with host(memory_max_bytes=64 << 20) as (_, reader, _local, _remote):
        used = []
        monkeypatch.setattr(Popularity, "note", lambda _, keys: used.extend(keys))
        assert await misses_within(reader, 1) == 0
        assert used.count(b"k7") > 3 * 20


@virtual()
async def test_a_poll_reports_only_keys_that_the_token_may_read(tmp_path, monkeypatch):
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    rules = '[peer]\nsecret_file = "secret"\n'
    for token, rest in (("web", ""), ("job", 'key_prefixes = ["job:"]\n')):
        rules += f'[[token]]\nid = "{token}"\nsha256 = "{digest_of(token).hex()}"\n'
        rules += f'scopes = ["read", "write"]\n{rest}'
    (tmp_path / "auth.toml").write_text(rules)
    reported, apply = set(), SharedStore.apply

    def record(store, plan, replies):
        reported.update(dict(REPORT.iter_unpack(replies["n1"].reports)))
        return apply(store, plan, replies)

    monkeypatch.setattr(SharedStore, "apply", record)
    async with (
        memory_cluster(1, auth_file=str(tmp_path / "auth.toml")) as cluster,
        cluster.client(token="web") as web,
        cluster.client(token="job", near=shared()) as job,
    ):
        for value in range(3):
            await web.set_many({"job:1": value, "user:1": value})
            await trio.sleep(AGE)
            assert await job.get("job:1") == value
    assert reported == {hash_of(b"job:1")}


@virtual()
async def test_the_client_falls_back_with_one_warning(monkeypatch, tmp_path, caplog):
    monkeypatch.setattr(shared_file, "DIRECTORY", tmp_path / "missing")
    near = Near(shared=True)
    async with memory_cluster(1) as cluster, cluster.client(near=near) as cache:
        await cache.set_many(ITEMS)
        await misses_within(cache, 0.5)
        assert (cache.statistics().near.hits, cache.statistics().near.polls) == (0, 0)
    assert [each.levelname for each in caplog.records] == ["WARNING"]


@virtual()
async def test_a_token_function_needs_a_named_cache():
    async with memory_cluster(1) as cluster:
        with pytest.raises(ConfigError):
            async with cluster.client(token=lambda: "web", near=Near(shared=True)):
                pass


@pytest.mark.parametrize(
    "options",
    [{"age": 1}, {"shared": ""}, {"shared": 1}]
    + [{"shared": True} | each for each in ({"age": 0}, {"lease": 60}, {"follow": False})],
)
def test_invalid_options_are_refused(options):
    with pytest.raises(InvalidValue):
        Near(**options)


@pytest.mark.parametrize("is_shared", [True, False])
@virtual()
async def test_clear_also_ends_entries_that_another_client_has_just_deleted(is_shared):
    near = Near(shared=PlainMemory(1 << 20), age=5) if is_shared else Near(5, follow=False)
    async with (
        memory_cluster(3, **QUIET) as cluster,
        cluster.client(near=near, prefix="app:") as reader,
        cluster.client(near=near, prefix="app:") as local,
        cluster.client(prefix="app:") as remote,
    ):
        await remote.set("page:1", 1)
        assert await reader.get("page:1") == 1
        await remote.delete("page:1")
        assert await reader.get("page:1") == 1
        await (local if is_shared else reader).clear("page:")
        assert await reader.get("page:1") is None


@pytest.mark.parametrize("is_shared", [True, False])
@virtual()
async def test_a_read_in_flight_during_clear_is_not_served_later(is_shared, monkeypatch):
    near = Near(shared=PlainMemory(1 << 20), age=5) if is_shared else Near(5, follow=False)
    answered, cleared = trio.Event(), trio.Event()

    async def delay_result(*_):
        answered.set()
        await cleared.wait()

    monkeypatch.setattr(shared_cache if is_shared else near_cache, "check_time", delay_result)
    async with (
        memory_cluster(1) as cluster,
        cluster.client(near=near) as reader,
        cluster.client() as remote,
    ):
        await remote.set("page:1", 1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reader.get, "page:1")
            await answered.wait()
            await remote.delete("page:1")
            await reader.clear("page:")
            cleared.set()
        assert await reader.get("page:1") is None


@pytest.mark.parametrize("call", ["get", "delete"])
@pytest.mark.parametrize(("absent", "expected"), [(0, [0, 0, 0]), (0.5, [1, 0, 1])])
@virtual()
async def test_each_client_applies_its_own_limit_to_absent_keys(call, absent, expected):
    async def hits(cache):
        before = cache.statistics().near.hits
        assert await cache.get_many(["present", "missing"]) == {"present": 1}
        return cache.statistics().near.hits - before - 1

    near = shared()
    async with (
        memory_cluster(1) as cluster,
        cluster.client(near=near) as lenient,
        cluster.client(near=Near(shared=near.shared, absent=absent)) as strict,
    ):
        await lenient.set("present", 1)
        await getattr(lenient, call)("missing")
        found = [await hits(strict)]
        await trio.sleep(1)
        assert await hits(lenient) == 1
        found += [await hits(strict), await hits(strict)]
        assert found == expected
