"""The requests of the console's page of keys, over a simulated cluster.

`ask` returns the status and the body of an answer.
"""

import pytest
import trio

from actors.testing import virtual
from cluster.client import Cache
from cluster.management.http.browsing import databases
from tests.cli.backups.test_ordered import EVERY_KIND, call
from tests.gateway.kit.identities import known
from tests.management.http.test_batch_endpoints import asked

CHANGE, DESCRIBE = "/v1/browse/change", "/v1/browse/describe"


async def found(ask, query="", **options):
    """Return the sorted keys of all pages by database, and how far each page has come."""
    keys, cursor, done = {}, "", []
    while cursor is not None:
        status, page = await ask(f"/v1/browse/keys?cursor={cursor}&{query}", **options)
        assert status == 200, page
        for database, some in page["keys"].items():
            keys[database] = sorted([*keys.get(database, ()), *some], key=str)
        cursor = page["cursor"]
        done.append(page["done"])
    return keys, done


async def stamp_of(ask, key, **options):
    return (await ask(f"/v1/browse/value?key={key}", **options))[1]["stamp"]


@pytest.mark.slow
@virtual()
async def test_a_search_finds_keys_in_every_database():
    async with asked() as (_, cache, ask):
        script = "redis-script:" + "a" * 40
        names = ["dj:1", "x:dj:1", b"\xff", "redis-db1:dj:1", "redis-db12:dj:22", script]
        await cache.set_many(dict.fromkeys(names, 1))
        first = ["dj:1", "x:dj:1", {"b64": "/w=="}]
        for query, expected in {
            "": {"0": first, "1": ["dj:1"], "12": ["dj:22"]},
            "search=dj:1": {"0": ["dj:1"], "1": ["dj:1"]},
            "search=dj:??": {"12": ["dj:22"]},
            "search=redis-": {},
            "database=0": {"0": first},
            "database=1&search=dj": {"1": ["dj:1"]},
            "database=12&search=*2": {"12": ["dj:22"]},
            "database=2": {},
        }.items():
            assert (await found(ask, query))[0] == expected, query


@pytest.mark.slow
@virtual()
async def test_pages_tell_how_far_the_listing_has_come(monkeypatch):
    monkeypatch.setattr(databases, "PAGE_KEYS_MAX", 100)
    async with asked(5) as (_, cache, ask):
        names = sorted(f"k{number}" for number in range(400))
        await cache.set_many(dict.fromkeys(names, 1))
        keys, done = await found(ask)
        assert keys == {"0": names}
        assert done[:3] == pytest.approx([0.25, 0.5, 0.75], abs=0.1)
        assert done[-1] == 1


@pytest.mark.slow
@virtual()
async def test_keys_are_described_until_their_values_are_too_many_bytes():
    async with asked() as (_, cache, ask):
        await cache.set("redis-db1:h", {b"a": b"b"}, 60)
        status, answer = await ask(DESCRIBE, {"database": 1, "keys": ["h", "absent"]})
        described = {"type": "hash", "bytes": 43, "members": 1, "ttl": pytest.approx(60, abs=1)}
        assert (status, answer) == (200, {"results": [described, None]})
        large = [f"large{number}" for number in range(10)]
        for key in large:
            await cache.set(key, bytes(200_000))
        assert len((await ask(DESCRIBE, {"keys": large}))[1]["results"]) == 8, "of 10"


@pytest.mark.slow
@virtual()
async def test_an_edit_keeps_the_latest_expiry():
    async with asked() as (_, cache, ask):
        await cache.set_many({"ends": "a"}, 60)
        await cache.set("stays", {"a": 1})
        stamps = {key: await stamp_of(ask, key) for key in ("ends", "stays")}
        await cache.touch("ends", 600)
        before = await cache.get_entry("ends")
        await trio.sleep(5)
        for key, stamp in stamps.items():
            assert await ask(CHANGE, {"key": key, "stamp": stamp, "source": "{}"}) == (204, None)
        ends, stays = await cache.get_entry("ends"), await cache.get_entry("stays")
        assert (ends.value, ends.expires_at) == ("{}", pytest.approx(before.expires_at, abs=0.1))
        assert (stays.value, stays.expires_at) == ({}, None)


@pytest.mark.slow
@pytest.mark.parametrize("change", [{"source": "mine"}, {"delete": True}])
@virtual()
async def test_a_change_leaves_a_value_that_the_user_has_not_seen(change):
    async with asked() as (_, cache, ask):
        await cache.set("k", "first")
        wish = {"key": "k", "stamp": await stamp_of(ask, "k"), **change}
        await cache.set("k", 2)
        assert (await ask(CHANGE, wish))[0] == 412
        assert await cache.get("k") == 2
        await cache.delete("k")
        assert (await ask(CHANGE, wish))[0] == 404
        assert await cache.get("k") is None


@pytest.mark.slow
@virtual()
async def test_an_edit_leaves_a_write_that_comes_in_the_last_moment(monkeypatch):
    async with asked() as (_, cache, ask):
        replace = Cache.replace

        async def late(*arguments, **options):
            await cache.set("k", "theirs")
            return await replace(*arguments, **options)

        monkeypatch.setattr(Cache, "replace", late)
        await cache.set("k", "first")
        wish = {"key": "k", "stamp": await stamp_of(ask, "k"), "source": "mine"}
        assert (await ask(CHANGE, wish))[0] == 412
        assert await cache.get("k") == "theirs"


@pytest.mark.slow
@virtual()
async def test_expiry_and_delete_in_a_database():
    async with asked() as (_, cache, ask):
        await cache.set_many({b"\xff": 0, b"redis-db3:\xff": 3})
        key = {"database": 3, "key_b64": "/w=="}
        assert (await ask(CHANGE, {**key, "ttl": 60}))[0] == 204
        assert await cache.ttl(b"redis-db3:\xff") == pytest.approx(60, abs=1)
        assert (await ask(CHANGE, {**key, "ttl": None}))[0] == 204
        _, value = await ask("/v1/browse/value?database=3&key=%FF")
        assert (value["text"], value["ttl"]) == ("3", None)
        assert (await ask(CHANGE, {**key, "delete": True, "stamp": value["stamp"]}))[0] == 204
        assert await cache.get_many([b"\xff", b"redis-db3:\xff"]) == {b"\xff": 0}
        assert (await ask(CHANGE, {**key, "ttl": 1}))[0] == 404


@pytest.mark.slow
@virtual()
async def test_bad_requests_change_nothing():
    async with asked() as (_, cache, ask):
        stamp = str(await cache.set("k", "v"))
        for path, body in [
            (CHANGE, {"key": "k"}),
            (CHANGE, {"key": "k", "delete": False}),
            (CHANGE, {"key": "k", "source": "no stamp"}),
            (CHANGE, {"key": "k", "source": 5, "stamp": stamp}),
            (CHANGE, {"key": "k", "source": "a", "ttl": 5, "stamp": stamp}),
            (CHANGE, {"key": "k", "ttl": 5, "stamp": stamp}),
            (CHANGE, {"key": "k", "delete": True, "stamp": "none"}),
            (CHANGE, {"key": "k", "delete": True, "database": 99}),
            (CHANGE, {"delete": True}),
            (DESCRIBE, {"keys": ["k", "k"]}),
            (DESCRIBE, {"keys": [5]}),
            (DESCRIBE, {"keys": [str(number) for number in range(101)]}),
            ("/v1/browse/keys?cursor=none", None),
        ]:
            assert (await ask(path, body))[0] == 400, body
        assert str((await cache.get_entry("k")).stamp) == stamp


@virtual()
async def test_an_identity_sees_and_changes_only_its_own_keys():
    """The token "some" may use only keys that begin with `own:`."""
    async with asked(1, identities=known()) as (cluster, cache, ask):
        await call(cluster, ["set", "own:a", "v"])
        await cache.set_many(dict.fromkeys(["own:a", "other", "redis-db1:own:a"], "v"))
        assert (await found(ask, token="some"))[0] == {"0": ["own:a"]}
        assert (await found(ask, "database=1", token="some"))[0] == {}
        for key in ({"key": "other"}, *({"key": "own:a", "database": at} for at in (1, 16))):
            query = "&".join(f"{name}={each}" for name, each in key.items())
            assert (await ask(f"/v1/browse/value?{query}", token="some"))[0] == 403
            assert (await ask(CHANGE, {**key, "delete": True}, token="some"))[0] == 403
        assert (await ask(DESCRIBE, {"keys": ["own:a", "other"]}, token="some"))[0] == 403
        assert (await ask(DESCRIBE, {"database": 16, "keys": ["own:a"]}, token="some"))[0] == 403
        for token, may in (("reader", False), ("some", True)):
            assert (await ask("/v1/browse/value?key=own:a", token=token))[1]["may_change"] is may
            status, _ = await ask(CHANGE, {"key": "own:a", "delete": True}, token=token)
            assert status == (204 if may else 403)


@pytest.mark.slow
@virtual()
async def test_keys_of_ordered_databases_are_listed_and_shown_but_not_changed():
    async with asked() as (cluster, cache, ask):
        names = sorted(f"k{number}" for number in range(600))
        await cache.set("key", 1)
        await call(cluster, *EVERY_KIND)
        await call(cluster, *(["set", each, 1] for each in names), database=20)
        assert (await found(ask, "search=k"))[0] == {"0": ["key"], "20": names}
        assert (await found(ask, "database=16&search=*ue"))[0] == {"16": ["due", "queue"]}
        assert (await found(ask, "database=20"))[1] == pytest.approx([5 / 6, 1], abs=0.1)

        async def value(key):
            return (await ask(f"/v1/browse/value?database=16&key={key}"))[1]

        queue = await value("queue")
        assert (queue["members"], queue["rows"][7]) == (999, ["7", "task-8"])
        for key in ("queue", "job", "due", "log"):
            page = await value(key)
            rows = page["rows"]
            while len(rows) < page["members"]:
                rows += (await value(f"{key}&start={len(rows)}"))["rows"]
            assert len({str(row) for row in rows}) == page["members"]
            assert len((await value(f"{key}&start={len(rows) - 2}"))["rows"]) == 2
        assert (await value("queue&start=5000"))["rows"][-1] == ["998", "task-999"]
        assert (await value("due&start=1"))["rows"][0] == ["b", "0.1"]
        assert (await value("short"))["text"] == "1"
        assert (await value("due"))["rows"][:2] == [["a", "-inf"], ["b", "0.1"]]
        assert (await value("log"))["rows"][9] == ["10-1", "n", "10", "m", ""]
        assert (await value("emptied"))["rows"] == []
        assert (await value("workers"))["rows"] == [[""], ["a"]]
        _, body = await ask(DESCRIBE, {"database": 16, "keys": ["job", "none"]})
        assert [each and (each["type"], each["members"]) for each in body["results"]] == [
            ("hash", 300),
            None,
        ]
        assert (await ask(CHANGE, {"database": 16, "key": "job", "delete": True}))[0] == 400
        assert (await ask("/v1/browse/value?database=16&key=none"))[0] == 404


@pytest.mark.slow
@virtual()
async def test_cursors_lead_to_each_remaining_member_once():
    names = [f"{at:04}" if at % 2 else f"{at:0300}" for at in range(500)]
    pairs = [word for name in names for word in (1, name)]
    async with asked(1) as (cluster, _, ask):

        async def page(key, query=""):
            status, body = await ask(f"/v1/browse/value?database=16&key={key}&{query}")
            assert status == 200, body
            return body, [row[key == "list"] for row in body["rows"]]

        await call(
            cluster,
            ["zadd", "zset", *pairs],
            ["rpush", "list", *names],
            ["hset", "hash", *pairs[::-1]],
        )
        for key in ("zset", "list", "hash"):
            first, seen = await page(key)
            gone, kept = seen[:200], seen[200:]
            removal = {
                "zset": ["zrem", key, *gone],
                "list": ["lpop", key, 200],
                "hash": ["hpexpire", key, 1, "fields", 200, *gone],
            }
            await call(cluster, removal[key])
            await trio.sleep(2)
            second, rest = await page(key, f"cursor={first['following']}")
            assert (sorted(seen + rest), second["following"]) == (sorted(names), "")
            assert second["start"] == len(kept)
            assert (await page(key, f"before={second['cursor']}"))[1] == kept
            assert {*(await page(key, "cursor=ffff"))[1]} >= {*rest}
            assert {*(await page(key, "before=0000"))[1]} >= {*kept}
        assert (await ask("/v1/browse/value?database=16&key=list&cursor=x"))[0] == 400


@pytest.mark.slow
@virtual()
async def test_a_key_has_the_same_size_as_among_the_large_keys():
    async with asked(1) as (cluster, cache, ask):
        await cache.set("cached", "value")
        await call(
            cluster,
            ["set", "string", "value"],
            ["rpush", "list", "a", "bc"],
            ["hset", "hash", "field", "value"],
            ["sadd", "set", "a", "bc"],
            ["zadd", "zset", 1, "a", 2.5, "bc"],
            ["xadd", "stream", "*", "field", "value"],
            ["hset", "expiring", "a", 1, "b", 2],
            ["hexpire", "expiring", 600, "fields", 1, "a"],
            ["xadd", "grouped", "*", "field", "value"],
            ["xgroup", "create", "grouped", "workers", 0],
            ["xreadgroup", "group", "workers", "first", "streams", "grouped", ">"],
            ["rpush", "uneven", *["a"] * 900, "b" * 100_000],
        )
        rows = (await cluster.ask("n1", "large_keys"))["keys"]
        assert len(rows) == 10
        for row in rows:
            prefix, _, key = row["key"].rpartition(":")
            _, value = await ask(f"/v1/browse/value?database={16 if prefix else 0}&key={key}")
            _, body = await ask(DESCRIBE, {"database": 16 if prefix else 0, "keys": [key]})
            assert value["bytes"] == row["bytes"], key
            (listed,) = body["results"]
            assert listed.get("is_estimate") or listed["bytes"] == row["bytes"], key
