"""An idle cluster is silent: no frames, no repairs, nothing that grows."""

from collections import Counter

import pytest
import trio

from actors import introspection
from actors.testing import virtual
from actors.tracing import TraceRecord
from tests.cluster.kit.memory_cluster import ALL, QUIET, memory_cluster

QUIET_S = 600

FLAT = ("rounds", "resends", "write_backs", "read_repairs", "replica_writes", "replica_reads")


async def counted(cluster):
    """Return, for each node, its frames to peers without heartbeats, and its `FLAT` counters."""
    stats = [(await cluster.ask(name, "stats"))["replicator"] for name in cluster.names]
    frames = [
        cluster[name].counter("hypercache_dist_frames_total", kind="peer", direction="out")
        - cluster[name].counter("hypercache_dist_heartbeat_frames_total", kind="peer")
        for name in cluster.names
    ]
    return frames, [[each[name] for name in FLAT] for each in stats]


@pytest.mark.slow
@virtual()
async def test_nothing_is_sent_in_ten_minutes_without_requests_and_comparisons():
    async with memory_cluster(3, **QUIET) as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{number}": number for number in range(100)}, consistency=ALL)
        assert len(await cache.get_many([f"key-{number}" for number in range(100)])) == 100
        await trio.sleep(30)
        before, carried = await counted(cluster), cluster.frames_but_heartbeats
        await trio.sleep(QUIET_S)
        assert cluster.frames_but_heartbeats == carried
        assert await counted(cluster) == before


async def idle_work(nodes, keys):
    """Return the frames and timers of an average node in 40 idle seconds."""
    async with memory_cluster(nodes) as cluster:
        async with cluster.client() as cache:
            await cache.set_many({f"key-{n}": n for n in range(keys)}, consistency=ALL)
        await trio.sleep(30)
        work = Counter()

        def count(fields):
            record = TraceRecord(*fields)
            work["timers"] += record.kind == "timer"
            work["frames"] += record.kind == "handle" and record.type == "Outgoing"

        for name in cluster.names:
            cluster[name].node.system.trace.attach(count)
        await trio.sleep(40)
        return {kind: total / nodes for kind, total in work.items()}


@pytest.mark.slow
@pytest.mark.parametrize("keys", [0, 200])
@virtual()
async def test_an_idle_node_does_as_little_in_a_large_cluster_as_in_a_small_one(keys):
    small, large = await idle_work(3, keys), await idle_work(12, keys)
    assert 0 < large["frames"] <= 1.15 * small["frames"]
    assert 0 < large["timers"] <= 1.25 * small["timers"]


@pytest.mark.slow
@virtual()
async def test_requests_that_are_over_leave_nothing_behind():
    async with memory_cluster(3) as cluster:
        async with cluster.client() as cache:
            for number in range(50):
                await cache.set(f"key-{number}", number, ttl=5)
        cluster.network.faults.partition("n1", ["n2", "n3"])
        async with cluster.only("n1") as one:
            for number in range(5):
                await cluster.note("n1", one, "set", f"key-{number}", 1, None, timeout=0.5)
        cluster.network.faults.clear()
        await trio.sleep(10)
        async with cluster.client() as cache:
            await cache.set("last", 1)
        await trio.sleep(90)
        async with cluster.client() as cache:
            await cache.set("laster", 1)
        await trio.sleep(70)
        for name in cluster.names:
            stats = (await cluster.ask(name, "stats"))["replicator"]
            for gauge in ("requests_pending", "rounds_write", "rounds_read"):
                assert stats[gauge] == 0, (name, gauge)
            assert stats["sessions"] <= 3, "sessions that left are forgotten when others leave"
            assert cluster[name].counter("hypercache_dist_connections", kind="client") == 0
            assert cluster[name].counter("hypercache_dist_connections", kind="peer") == 2
            tree = list(introspection.actors(cluster[name].node.system.introspect()))
            assert not [each.path for each in tree if "session-" in each.path]
            assert all(each.queue_len == 0 for each in tree)
