"""Clients and commands that reach only one node of a cluster."""

import json
from base64 import b64encode

import pytest
import trio

from actors.testing import virtual
from cluster.errors import Forbidden, InvalidValue, Unavailable
from tests.cli.backups.test_backup import digest_of
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster

pytestmark = pytest.mark.slow

KEYS = sorted(f"{prefix}:{number}" for prefix in "abc" for number in range(10))


def tunnel(cluster):
    """Return a function that runs commands on a host which reaches only n1."""
    cluster.network.faults.partition("shell", cluster.names[1:])
    shell = SimulatedShell(cluster, relays=True)
    return lambda *arguments: shell.run(*arguments, "--target", cluster.lives["n1"].address)


@virtual()
async def test_a_client_lists_and_clears_keys():
    async with memory_cluster(5) as cluster, cluster.only("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, 1))
        assert sorted([key async for key in cache.keys("")]) == KEYS
        for named in ("n4", cluster.lives["n4"].address):
            assert (await cache.control("status", node=named))["node"] == "n4"
        await cache.clear("a:")
        assert sorted(await cache.get_many(KEYS)) == KEYS[10:]
        cluster.network.faults.partition("n1", "n4")
        await trio.sleep(8)
        with pytest.raises(Unavailable):
            await cache.control("status", node="n4")
        assert sorted([key async for key in cache.keys("")]) == KEYS[10:]


@virtual()
async def test_a_relay_keeps_an_identity_within_its_prefixes(tmp_path):
    auth = tmp_path / "auth.toml"
    auth.write_text(
        "".join(
            f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\n'
            f'scopes = ["read", "write"]\n{limit}\n'
            for name, limit in (("all", ""), ("some", 'key_prefixes = ["a:", "b:"]'))
        )
        + '[peer]\nsecret_file = "secret"\n'
    )
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    async with memory_cluster(3, auth_file=str(auth)) as cluster:
        async with cluster.client(token="all") as cache:
            await cache.set_many(dict.fromkeys(KEYS, 1), consistency="ALL")
        async with cluster.only("n1", token="some") as cache:
            assert sorted([key async for key in cache.keys("")]) == KEYS[:20]
            wider = {"within_b64": b64encode(b"c:").decode()}
            assert sorted((await cache.control("keys", node="n2", **wider))["keys"]) == KEYS[:20]
            with pytest.raises(InvalidValue):
                await cache.control("keys", node="n1", **wider)
            with pytest.raises(Forbidden):
                await cache.control("record", node="n2", key="c:1")


@virtual()
async def test_commands_see_every_node(tmp_path):
    async with memory_cluster(5) as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, 1))
        run = tunnel(cluster)
        assert sorted((await run("keys")).out.decode().split()) == KEYS
        assert (await run("export", tmp_path / "backup")).out == b"30 keys\n"
        nodes = json.loads((await run("status", "--json")).out)["nodes"]
        assert [each.get("seen_by_others") for each in nodes] == [None] * 5
        for command in ("doctor", "sync", "story --all", "ring"):
            ran = await run(*command.split())
            assert (ran.code, ran.err) == (0, ""), command


@virtual()
async def test_drain_learns_from_the_relay_that_its_node_has_stopped():
    async def stop_soon():  # a simulated node has no process that would do so
        await trio.sleep(2)
        await cluster.stop("n3")

    async with memory_cluster(3) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(stop_soon)
        began = trio.current_time()
        ran = await tunnel(cluster)("drain", "n3", "--json")
        assert trio.current_time() > began + 2
        assert (ran.code, json.loads(ran.out)) == (0, {"node": "n3", "ended": True})


@virtual()
async def test_a_question_waits_for_a_member_that_is_restarting():
    async def restart():
        await trio.sleep(3)
        await cluster.start("n3", seeds=("n1",))

    async with (
        memory_cluster(3) as cluster,
        cluster.client() as cache,
        trio.open_nursery() as tasks,
    ):
        await cluster.stop("n3")
        await trio.sleep(1)
        tasks.start_soon(restart)
        assert (await cache.control("status", node="n3", timeout=20))["node"] == "n3"


@virtual()
@pytest.mark.parametrize("is_owner", [True, False])
async def test_watches_and_the_near_cache_see_changes(is_owner):
    """Only an owner sends invalidations. Without one, `every` and the lease bound the delay."""
    async with (
        memory_cluster(5) as cluster,
        cluster.client() as writer,
        cluster.only("n1", near=5) as near,
        cluster.only("n1") as watcher,
    ):
        await writer.set_many(dict.fromkeys(KEYS, 1), consistency="ALL")
        owned = (await cluster.ask("n1", "keys"))["keys"]
        key = next(each for each in KEYS if (each in owned) == is_owner)
        states = watcher.watch(key, every=5)
        assert (await anext(states)).value == await near.get(key) == 1
        cached_at = trio.current_time()
        assert await near.get(key) == 1
        assert trio.current_time() == cached_at
        await writer.set(key, 2)
        deadline = cached_at + (0.5 if is_owner else 5.5)
        with trio.fail_at(deadline):
            assert (await anext(states)).value == 2
        await trio.sleep_until(deadline)
        assert await near.get(key) == 2
