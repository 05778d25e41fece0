"""An owner that has neither a disk nor `--memory-only` never counts for a commit."""

import pytest
import trio

from actors.testing import virtual
from tests.cli.backups.test_backup import run
from tests.cluster.kit.ring_changes import add_guest
from tests.cluster.ring.test_ordered_rows import DISKS, RESP, finished, restart
from tests.management.test_ordered_logs import finding
from tests.redis.port.ordered.kit import ask, members, ordered

pytestmark = pytest.mark.slow

NO_CHOICE = {"refuses_ordered": True}


def assert_names(text, nodes):
    assert nodes in text
    assert "--data-dir" in text
    assert "--memory-only" in text


@pytest.mark.parametrize("size", [1, 3])
@virtual()
async def test_no_database_is_created_through_a_node_that_only_forwards(size, tmp_path):
    backup = tmp_path / "backup"
    async with ordered(1) as (cluster, connect):
        await ask(await connect("n1"), "RPUSH", "tasks", "a")
        await run(cluster, "export", backup)
    async with ordered(size, **NO_CHOICE) as (cluster, connect):
        owners = ", ".join(sorted(cluster.names))
        await add_guest(cluster, "front", **RESP, **DISKS)
        refusal = str(await ask(await connect("front"), "RPUSH", "tasks", "a"))
        assert_names(refusal, owners)
        assert "ERR " in refusal
        await trio.sleep(3)
        assert_names((await finding(cluster))["advice"], owners)
        imported = await run(cluster, "import", backup)
        assert imported.code
        assert_names(imported.err, owners)
        assert (await cluster.ask("n1", "databases"))["databases"] == []
        assert (await cluster.ask("n1", "status"))["ready"]


@virtual()
async def test_a_rolling_restart_stops_at_the_first_such_owner():
    async with ordered() as (cluster, connect):
        link = await connect("n3")
        assert await ask(link, "RPUSH", "tasks", "a") == 1
        await restart(cluster, "n1", **NO_CHOICE)
        await trio.sleep(10)
        assert await ask(link, "RPUSH", "tasks", "b") == 2
        assert members(cluster) == ("n2", "n3")
        assert not (await cluster.ask("n1", "status"))["ready"]
        assert not (await cluster.ask("n2", "status"))["safe_to_restart"]
        assert_names((await finding(cluster))["advice"], "n1")
        await restart(cluster, "n1")
        await cluster.serving()
        await trio.sleep(3)
        assert (await finding(cluster))["word"] == "ok"


@virtual()
async def test_a_queue_outlasts_a_rolling_restart_that_continues_anyway():
    async with ordered() as (cluster, connect):
        await add_guest(cluster, "front", **RESP)
        link = await connect("front")
        assert await ask(link, "RPUSH", "tasks", "a") == 1
        for name in ("n1", "n2", "n3"):
            await restart(cluster, name, **NO_CHOICE)
            await trio.sleep(15)
        assert_names(str(await ask(link, "RPUSH", "tasks", "b")), "n1, n2, n3")
        for name in ("n1", "n2", "n3"):
            await restart(cluster, name)
            await trio.sleep(15)
        assert await ask(link, "LRANGE", "tasks", 0, -1) == ["a"]


@virtual()
async def test_a_ring_change_does_not_move_a_database_to_such_an_owner():
    async with ordered(1, **DISKS, replication_factor=1) as (cluster, connect):
        link = await connect("n1")
        assert await ask(link, "RPUSH", "tasks", "a") == 1
        await add_guest(cluster, "n2", **NO_CHOICE, replication_factor=1)
        await cluster.ask("n1", "change", replace="n1=n2")
        await trio.sleep(20)
        assert (await cluster.ask("n1", "ring"))["change"]["waits_for_rows"] == ["n2"]
        assert await ask(link, "RPUSH", "tasks", "b") == 2
        assert_names((await finding(cluster))["advice"], "n2")
        await restart(cluster, "n2", **DISKS, replication_factor=1)
        assert await finished(cluster) == ["n2"]
        assert await ask(await connect("n2"), "LLEN", "tasks") == 2
