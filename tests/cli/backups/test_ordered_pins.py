"""An export reads a copy of the rows that is pinned on the node of the database's leader."""

import weakref

import attrs
import pytest
import trio

from actors.testing import virtual
from chaos.simulated.watch import behaviour_of
from cluster.cli.backups import ordered_keys, retrying
from cluster.core.identity.identity import UNRESTRICTED
from cluster.errors import InvalidValue
from cluster.management.exports.export_file import parts_of
from cluster.redis.core.ordered.inspecting import KEEP_S, PINS_MAX
from cluster.redis.core.ordered.pieces import piece_in
from cluster.redis.ordered.actor import OrderedActor
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import TASKS, call, with_queue
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.redis.core.ordered.migration.test_conversion import OldDatabase

RESP = {"resp": "0.0.0.0:6379"}


def actor_of(cluster, node):
    return behaviour_of(cluster[node], "ordered", OrderedActor)


def pins_of(cluster, node):
    return actor_of(cluster, node)._core.inspections._pins


async def next_page(cluster, node, page=None):
    place = {"export": page["export"], "cursor": page["cursor"]} if page else {}
    return await cluster.ask(node, "ordered_export", database=16, **place)


async def leader_of(cluster, node="n2"):
    return (await cluster.ask(node, "databases"))["databases"][0]["leader"]


def tasks_in(pieces):
    return [member[0].decode() for each in pieces for member in each.members]


@virtual()
async def test_an_export_continues_through_any_node_after_a_failover_and_a_flush():
    async with with_queue(3, **RESP) as cluster:
        pages = [await next_page(cluster, "n2")]
        assert pages[0]["node"] == "n1"
        actor_of(cluster, "n1")._used[16].leader._successor = "n3"
        await call(cluster, ["flushdb"])
        await trio.sleep(1)
        assert await leader_of(cluster) == "n3"
        while pages[-1]["cursor"]:
            pages.append(await next_page(cluster, cluster.names[len(pages) % 3], pages[-1]))
        assert len(pages) > 3
        assert tasks_in(piece_in(each) for page in pages for each in page["pieces"]) == TASKS
        assert await next_page(cluster, "n1", pages[-2]) == pages[-1]
        with pytest.raises(InvalidValue, match="n1 no longer has this export"):
            await next_page(cluster, "n1", pages[0])  # the last page has released the rows


@virtual(horizon_s=100)
async def test_pins_are_limited_in_number_and_time():
    async with with_queue() as cluster:
        oldest, kept, *_ = [await next_page(cluster, "n1") for _ in range(PINS_MAX + 1)]
        with pytest.raises(InvalidValue, match="no longer has this export"):
            await next_page(cluster, "n1", oldest)
        await trio.sleep(KEEP_S - 1)
        await next_page(cluster, "n1", kept)
        await trio.sleep(2)
        assert len(pins_of(cluster, "n1")) == 1
        await trio.sleep(KEEP_S)
        assert not pins_of(cluster, "n1")


@virtual(horizon_s=100)
async def test_the_rows_of_an_abandoned_export_are_freed():
    async with with_queue() as cluster:
        await next_page(cluster, "n1")
        (rows,) = [weakref.ref(x.content._rows.table) for x in pins_of(cluster, "n1").values()]
        await call(cluster, ["flushdb"])
        assert rows().row_count > len(TASKS)
        await trio.sleep(KEEP_S + 1)
        assert rows() is None


@virtual()
async def test_a_forwarded_request_shows_only_permitted_keys():
    limited = attrs.evolve(UNRESTRICTED, key_prefixes=(b"redis-db16:job:",))
    async with with_queue(3) as cluster:
        await call(cluster, ["rpush", "job:1", *TASKS], ["mset", "job:2", 1, "other", 1])
        keys, place = set(), {}
        while place.get("cursor", "") is not None:
            arguments = {"database": 16, **place}
            page = await cluster["n2"].node.control.answer("ordered_export", arguments, 5, limited)
            keys.update(piece_in(each).key for each in page["pieces"])
            place = {"export": page["export"], "cursor": page["cursor"]}
        assert keys == {b"job:1", b"job:2"}


@virtual()
async def test_invalid_places_do_not_crash_the_actor():
    async with with_queue() as cluster:
        page = await next_page(cluster, "n1")
        digest, member = page["cursor"][:32], page["cursor"][48:]
        for cursor in "ff", digest + "ff" * 8 + member, digest + "ff" * 40:
            await next_page(cluster, "n1", {"export": "", "cursor": cursor})
        for name in "nobody/1", "n1/1", "1":
            with pytest.raises(InvalidValue):
                await next_page(cluster, "n1", page | {"export": name})
        assert (await next_page(cluster, "n1", page))["pieces"]


@virtual()
async def test_reading_does_not_create_a_database():
    async with memory_cluster(1) as cluster:
        page = await next_page(cluster, "n1")
        assert (page["pieces"], page["cursor"]) == ([], None)
        assert (await cluster.ask("n1", "databases"))["databases"] == []


@pytest.mark.slow
@virtual()
async def test_an_unconverted_database_with_a_lost_page_does_not_end_the_export():
    async with with_queue(3, **RESP) as cluster:
        old = OldDatabase(cluster, number=17)
        await old.store(lost=[min(old.pages)])
        ran = await run(cluster, "export", "-")
    assert (ran.code, "some pages of database ordered 1 cannot be read" in ran.err) == (1, True)
    assert [part.incomplete for part in parts_of(ran.out) if part.incomplete] == [17]
    assert tasks_in(each for part in parts_of(ran.out) for each in part.pieces) == TASKS


@pytest.mark.slow
@pytest.mark.parametrize("is_piped", [False, True])
@virtual(horizon_s=300)
async def test_the_node_with_the_copy_stops(tmp_path, monkeypatch, is_piped):
    """A file is written again, without the keys that were deleted meanwhile. A pipe cannot be."""
    monkeypatch.setattr(retrying, "PATIENCE_S", 5.0)
    piece_parts, file = ordered_keys.piece_parts, tmp_path / "backup.hc"

    def stop_the_leader(*arguments):
        monkeypatch.setattr(ordered_keys, "piece_parts", piece_parts)
        cluster.kill(leader)
        nursery.start_soon(lambda: call(cluster, ["rename", "queue", "renamed"]))
        return piece_parts(*arguments)

    async with with_queue(3, **RESP) as cluster, trio.open_nursery() as nursery:
        actor_of(cluster, "n1")._used[16].leader._successor = leader = "n3"
        await call(cluster, ["ping"])
        await trio.sleep(1)
        assert await leader_of(cluster) == leader
        monkeypatch.setattr(ordered_keys, "piece_parts", stop_the_leader)
        ran = await run(cluster, "export", "-" if is_piped else file)
    assert "the snapshot of database ordered 0 on n3 is gone" in ran.err
    if is_piped:
        assert (ran.code, "run it again" in ran.err) == (3, True)
        return
    assert (ran.code, ran.out) == (0, b"1 keys\n")
    pieces = [each for part in parts_of(file.read_bytes()) for each in part.pieces]
    assert ({each.key for each in pieces}, tasks_in(pieces)) == ({b"renamed"}, TASKS)


@pytest.mark.slow
@pytest.mark.parametrize(("refills", "is_complete"), [(False, True), (True, False)])
@virtual()
async def test_stalled_exports_fail_before_their_old_rows_fill_the_node(refills, is_complete):
    options = {"memory_max_bytes": 4 << 20, "client_memory_max_bytes": 2 << 20}
    async with memory_cluster(1, value_max_bytes=60_000, **options) as cluster:
        push = ["rpush", "q", *["x" * 10_000] * 10]
        for _ in range(30):
            await call(cluster, push)
        pages = [await next_page(cluster, "n1") for _ in range(3)]
        for _ in range(30):
            await call(cluster, ["ltrim", "q", 10, -1])
            if refills:
                assert await call(cluster, push) == [300]
            await trio.sleep(0.3)
        if is_complete:  # all three share the same old rows
            for page in pages:
                assert (await next_page(cluster, "n1", page))["pieces"]
        else:
            with pytest.raises(InvalidValue, match="lacks memory"):
                await next_page(cluster, "n1", pages[0])
            assert not pins_of(cluster, "n1")
