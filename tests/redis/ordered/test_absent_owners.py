"""A database needs only a majority of its own owners, whatever else is unavailable."""

from contextlib import AsyncExitStack, asynccontextmanager
from itertools import combinations, count

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.link import RedisLink
from chaos.clients.redis.stream import RESP_PORTS
from chaos.simulated.watch import behaviour_of
from cluster.cli.backups import retrying
from cluster.config.redis_ports import PortKind
from cluster.core.log.owners import owners_in
from cluster.core.reserved_keys import DATABASES, EVENT_SETTING_KEY, register_key
from cluster.errors import Unavailable
from cluster.management.exports.export_file import parts_of
from cluster.redis.port.actor import RedisActor
from cluster.services.replicator.replicator import Replicator
from tests.cli.backups.test_backup import run
from tests.cluster.kit.memory_cluster import generator
from tests.cluster.kit.ring_changes import ring_of
from tests.cluster.ring.test_ordered_rows import RESP
from tests.redis.port.ordered.kit import ask, ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

LAGGING_DISK = {"data_dir": "disk", "fsync_interval_s": 60.0, "virtual_nodes": 256}


@asynccontextmanager
async def crashed_beside_an_absent_owner(*, keeps_disk):
    """Only n1 and n3 have the last register and commit. Then n3 is down, and n1 has crashed."""
    async with ordered(**LAGGING_DISK, boots_max=3) as (cluster, connect):
        await trio.sleep(1)
        cuts = cluster.network.faults.partition("n2", ["n1", "n3"])
        await cluster.wait_reachable("n1", "n3")
        assert await say(await connect("n1"), "INCR count") == 1
        cluster.kill("n1")
        cluster.kill("n3")
        for each in cuts:
            each.stop()
        if not keeps_disk:
            del cluster.disks["n1"]
        await cluster.start("n1", seeds=("n2", "n3"), **RESP, **LAGGING_DISK)
        await trio.sleep(15)
        yield cluster, connect


@virtual()
async def test_a_whole_replica_votes_on_the_register_but_not_on_its_neighbours():
    async with crashed_beside_an_absent_owner(keeps_disk=True) as (cluster, connect):
        assert await say(await connect("n2"), "INCR count") == 2
        assert await say(await connect("n1"), "INCR count") == 3
        view = await ring_of(cluster, "n2")
        partition = view.partition_of(register_key(16))
        neighbour = next(x for x in map(str, count()) if view.partition_of(x.encode()) == partition)
        async with cluster.only("n2", timeout=2.0) as cache:
            with pytest.raises(Unavailable, match="recovering: n1"):
                await cache.get(neighbour)
        acceptor = behaviour_of(cluster["n1"], "replicator", Replicator)._coordinator.acceptor
        assert partition in acceptor._floors, "it has forgotten its promises"


@virtual()
async def test_an_empty_replica_does_not_vote_on_the_register():
    async with crashed_beside_an_absent_owner(keeps_disk=False) as (_, connect):
        assert "recovering: n1" in (await say(await connect("n2"), "INCR count")).text


@asynccontextmanager
async def five_nodes():
    """Also yield a node that stays, a function that stops two others, and two databases.

    The first database keeps its majority. The second loses it, as does the setting of events.
    """
    options = {
        "resp_ordered": f"0.0.0.0:{RESP_PORTS[PortKind.ORDERED]}",
        "notify_keyspace_events": "KEA",
    }
    async with ordered(5, virtual_nodes=256, **options) as (cluster, connect):
        view = await ring_of(cluster, "n1")
        down, kept, lost = next(
            (down, kept, lost)
            for down in map(set, combinations(view.owners_of(EVENT_SETTING_KEY), 2))
            for kept in DATABASES
            for lost in DATABASES
            if not down <= {*owners_in(view, kept).current}
            and down <= {*owners_in(view, lost).current}
        )

        async def stop_two():
            for name in sorted(down):
                await cluster.stop(name)
            await trio.sleep(1)

        yield cluster, connect, min({*cluster.names} - down), stop_two, kept, lost


@virtual()
async def test_a_database_is_created_listed_and_exported_while_others_lack_a_majority(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(retrying, "PATIENCE_S", 1.0)
    async with five_nodes() as (cluster, connect, node, stop_two, kept, lost):
        await stop_two()
        link = await connect(node, kept)
        assert await say(link, "RPUSH tasks one") == 1
        rows = {x["database"]: x for x in (await cluster.ask(node, "databases"))["databases"]}
        assert rows[kept]["keys"] == 1
        assert "no quorum" in rows[lost]["error"]
        queues = [await cluster.ask(name, "queues") for name in cluster.names]
        assert [row["length"] for each in queues for row in each["queues"]] == [1]
        assert all(each["gaps"] for each in queues)
        file = tmp_path / "backup"
        ran = await run(cluster, "export", "--prefix", f"redis-db{kept}:", str(file))
        assert (ran.code, ran.out) == (0, b"1 keys\n"), ran.err
        assert "only the ordered database" in ran.err
        assert [x.key for part in parts_of(file.read_bytes()) for x in part.pieces] == [b"tasks"]
        for more in (("--prefix", f"redis-db{lost}:"), ("--prefix", "redis-db"), ()):
            assert (await run(cluster, "export", *more, str(tmp_path / "other"))).code == 3
        assert not (tmp_path / "other").exists()


@virtual()
async def test_info_names_the_databases_that_it_cannot_count():
    async with five_nodes() as (cluster, connect, node, stop_two, kept, lost):
        for database in (kept, lost):
            assert await say(await connect(node, database), "SET key value") == "OK"
        await stop_two()
        link = RedisLink(cluster.network.transport("c2"), tuple, generator(1))
        async with AsyncExitStack() as stack:
            stack.push_async_callback(link.close)
            await link.open(node, [PortKind.ORDERED])
            for command in ("INFO keyspace", "INFO"):
                lines = (await say(link, command)).splitlines()
                fields = dict(line.split(":", 1) for line in lines if ":" in line)
                assert fields[f"db{DATABASES.index(kept)}"].startswith("keys=1,")
                unreadable = fields["hypercache_unreadable_databases"].split()
                assert str(DATABASES.index(lost)) in unreadable


@virtual()
async def test_only_the_subscribers_of_an_unreadable_database_are_cut_off():
    async with five_nodes() as (cluster, connect, node, stop_two, kept, lost):
        writer = await connect(node, kept)
        assert await say(writer, "SET key old") == "OK"
        patterns = (f"__keyspace@{kept}__:*", f"__keyspace@{lost}__:*", "__key*")
        for pattern in patterns:
            await ask(await connect(node, kept), "PSUBSCRIBE", pattern)
        await stop_two()
        await trio.sleep(10)
        events = behaviour_of(cluster[node], "resp", RedisActor)._services.publisher.events
        assert [[*each.patterns] for each in events.subscribers] == [[patterns[0].encode()]]
