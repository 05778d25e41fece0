"""Patterns select the same keys in every interface, and `clear` spares neighbouring prefixes."""

from urllib.parse import quote

import pytest

from actors.testing import virtual
from cluster.cli.main import parse_line
from cluster.client.methods.listing import check_clearable
from cluster.errors import ConfigError, InvalidKey, InvalidValue
from tests.cli.backups.test_backup import run
from tests.cli.kit.fake_shell import World
from tests.cluster.kit.memory_cluster import ALL, memory_cluster
from tests.cluster.requests.test_listing import listed
from tests.cluster.storage.test_listings_on_disks import redis
from tests.management.http.browsing.test_endpoints import found
from tests.management.http.test_batch_endpoints import asked

KEYS = ["!x", "^x", "a*", "a\\b", "ab", "keep"]
SELECTED = {
    "[^k]*": KEYS[:-1],
    r"[\!k]*": ["!x", "keep"],
    r"a\*": ["a*"],
    "a[*]": ["a*"],
    r"a\\*": ["a\\b"],
    "": [],
}


@pytest.mark.slow
@virtual()
async def test_every_interface_has_redis_syntax():
    async with asked() as (cluster, cache, ask):
        await cache.set_many(dict.fromkeys(KEYS, 1), consistency=ALL)
        for pattern, keys in SELECTED.items():
            assert await listed(cache, match=pattern) == keys
            ran = await run(cluster, "keys", "--match", pattern)
            assert sorted(ran.out.decode().split()) == keys
            for path in ("/v1/cache", "/internal/keys"):
                _, page = await ask(f"{path}?match={quote(pattern)}")
                assert sorted(page["keys"]) == keys
            if pattern:
                assert (await found(ask, f"search={quote(pattern)}"))[0] == {"0": keys}
        assert (await found(ask, "search=a%5C"))[0] == {"0": ["a\\b"]}, "a prefix is literal"

        with pytest.raises(InvalidKey, match=r"write \[\^k\]"):
            cache.keys(match="[!k]*")
        for path in ("/v1/cache?match", "/internal/keys?match", "/v1/browse/keys?search"):
            assert (await ask(f"{path}=[!k]*"))[0] == 400


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["", "shop:"])
@virtual()
async def test_an_empty_pattern_matches_no_key(prefix):
    async with memory_cluster(1, resp="0.0.0.0:6379") as cluster:
        async with cluster.client(prefix=prefix) as cache:
            await cache.set("kept", 1)
            await cache.clear("", match="")
            assert await listed(cache) == ["kept"]
        assert (await cluster.ask("n1", "keys", match=""))["keys"] == []
        assert await redis(cluster, "KEYS", "") == []
        assert (await redis(cluster, "SCAN", 0, "MATCH", "", "COUNT", 1000))[1] == []


@pytest.mark.slow
@virtual()
async def test_a_client_prefix_is_literal_in_a_pattern():
    async with memory_cluster(1) as cluster, cluster.client(prefix="[!a]*\\") as cache:
        await cache.set_many(dict.fromkeys(KEYS, 1))
        for pattern, keys in (SELECTED | {"*": KEYS}).items():
            assert await listed(cache, match=pattern) == keys


@pytest.mark.slow
@virtual()
async def test_a_node_rejects_patterns_that_releases_read_differently():
    async with memory_cluster(1) as cluster:
        for pattern in ("[!k]*", "[^k]*", "a\\*", "a["):
            with pytest.raises(InvalidValue, match="upgrade"):
                await cluster.ask("n1", "keys", match=pattern)


async def test_a_command_rejects_an_ambiguous_selection():
    ran = await World().run("keys", "--match", "[!k]*")
    assert (ran.code, ran.out) == (2, b"")
    assert "write [^k]" in ran.err
    for command in (["keys"], ["export", "out"]):
        with pytest.raises(ConfigError, match="not a pattern"):
            parse_line([*command, "--prefix", "user:*:"])
    assert parse_line(["keys", "--prefix", "$'a*'"]).prefix == b"a*"


@pytest.mark.parametrize("prefix", ["shop1", "user:1", "re", "café", "redis-", "redis-db1"])
def test_a_prefix_that_reaches_a_neighbour_is_not_clearable(prefix):
    with pytest.raises(InvalidKey, match="with a pattern"):
        check_clearable(prefix.encode(), "a pattern")


@pytest.mark.parametrize("prefix", ["", "shop1:", "a/", "café_", "redis-db1:", "redis-script:"])
def test_a_whole_namespace_is_clearable(prefix):
    check_clearable(prefix.encode(), "a pattern")


@pytest.mark.slow
@virtual()
async def test_clear_takes_a_pattern_within_its_prefix():
    async with memory_cluster(1) as cluster, cluster.client(prefix="[a]:") as cache:
        await cache.set_many(dict.fromkeys(["user:1", "user:12", "user:2", "x:1", "y:1"], 1))
        with pytest.raises(InvalidKey, match=r'clear\("", match='):
            await cache.clear("user:1")
        with pytest.raises(InvalidKey, match="separator"):
            await cache.clear("user", match="*:1")
        await cache.clear("", match="user:1*")
        await cache.clear("x:", match="*:1")
        assert await listed(cache) == ["user:2", "y:1"]
