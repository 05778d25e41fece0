"""Every listing has all keys though a node is silent and the ring changes in a page."""

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.link import RedisLink
from cluster.client.control.key_listing import KeyListing
from tests.cli.backups.test_backup import run
from tests.cluster.kit.memory_cluster import ALL, generator
from tests.cluster.kit.ring_changes import add_guest
from tests.management.http.test_batch_endpoints import asked, listed
from tests.redis.port.ports import say

NAMES = sorted(f"k{number}" for number in range(40))


async def by_http(cluster, cache, ask, tmp_path):
    return (await listed(ask))[0]


async def by_scan(cluster, cache, ask, tmp_path):
    link = RedisLink(cluster.network.transport("scanner"), tuple, generator(1))
    await link.open("n1")
    try:
        return await say(link, "KEYS *")
    finally:
        await link.close()


async def by_export(cluster, cache, ask, tmp_path):
    exported = await run(cluster, "export", str(tmp_path / "backup"))
    assert exported.code == 0, exported
    return [name for name in NAMES if name.encode() in (tmp_path / "backup").read_bytes()]


async def by_client(cluster, cache, ask, tmp_path):
    return [key async for key in cache.keys("k")]


async def by_clearing(cluster, cache, ask, tmp_path):
    await cache.clear("")
    return set(NAMES) - (await cache.get_many(NAMES)).keys()


@pytest.mark.slow
@pytest.mark.parametrize("way", [by_http, by_scan, by_export, by_client, by_clearing])
@virtual()
async def test_all_keys_are_listed_though_their_owners_leave_meanwhile(way, tmp_path, monkeypatch):
    async with asked(3, request_timeout_s=20, resp="0.0.0.0:6379") as (cluster, cache, ask):
        await cache.set_many(dict.fromkeys(NAMES, 1), consistency=ALL)
        for name in ("n4", "n5"):
            await add_guest(cluster, name)
        changes = [{"join": "n4,n5", "leave": "n1,n2"}]
        ask_owner = KeyListing._ask

        async def changed_first(*arguments):
            """Before the first question to an owner, complete the ring change and kill n3."""
            with trio.CancelScope(shield=True):
                async with once:
                    if changes:
                        await cluster.ask("n1", "change", **changes.pop())
                        while (await cluster.ask("n1", "ring"))["change"]:  # noqa: ASYNC110
                            await trio.sleep(0.1)
                        await trio.sleep(1.0)
                        cluster.kill("n3")
            return await ask_owner(*arguments)

        once = trio.Lock()
        monkeypatch.setattr(KeyListing, "_ask", changed_first)
        assert sorted(await way(cluster, cache, ask, tmp_path)) == NAMES
        assert not changes
