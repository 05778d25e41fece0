"""Lists of keys and batches by HTTP, over a simulated cluster."""

import json
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from actors.testing import virtual
from cluster.client import Cache
from cluster.client.control.owner_poll import HUNG_S
from cluster.client.values import PassOn
from cluster.gateway.access.access_control import Principal
from cluster.management.http import batch_endpoints
from cluster.management.http.app import make_app
from cluster.management.http.data_endpoints import DataEndpoints
from cluster.management.http.server.http_exchange import scope_of
from cluster.net.simulation.fault_rules import FaultRule
from tests.cluster.kit.memory_cluster import ALL, QUIET, memory_cluster
from tests.gateway.kit.identities import known

N4, OTHERS = frozenset(("n4",)), frozenset(("n1", "n2", "n3", "client-1", "client-2"))


@asynccontextmanager
async def asked(nodes=3, identities=None, **options):
    """Run a cluster; yields it, a client, and a function that sends a request to the first node."""
    async with memory_cluster(nodes, **options) as cluster, AsyncExitStack() as clients:
        control = cluster["n1"].node.control
        if identities is not None:
            control.access_control.authority.put_in_force(identities.authority.rules)
        own_token = None if control.access_control.authority.is_open else "all"
        own = await clients.enter_async_context(
            cluster.client(serializer=PassOn(), token=own_token, timeout=2)
        )
        cache = await clients.enter_async_context(cluster.client(token=own_token))

        async def client():
            return own

        app = make_app(control, DataEndpoints(client, 1 << 20))

        async def ask(path, body=None, token="", method="", headers=()):
            """Return the status and the body of the answer: parsed if it is JSON, None if empty."""
            sent = []
            data = body or b"" if isinstance(body, bytes | None) else json.dumps(body).encode()

            async def receive():
                return {"type": "http.request", "body": data, "more_body": False}

            async def send(message):
                sent.append(message)

            access = [(b"authorization", f"Bearer {token}".encode())] if token else []
            method = method or ("GET" if body is None else "POST")
            scope = scope_of("1.1", method.encode(), path.encode(), [*access, *headers])
            scope |= {"client": ("10.0.0.9", 1), "scheme": "http", "state": {}}
            await app(scope, receive, send)
            answer = b"".join(each.get("body", b"") for each in sent)
            if (b"content-type", b"application/json") in sent[0]["headers"]:
                answer = json.loads(answer)
            return sent[0]["status"], answer or None

        yield cluster, cache, ask


async def listed(ask, query="", **options):
    """Return all keys of a listing, the nodes that did not answer, and the number of pages."""
    keys, silent, cursor, pages = [], set(), "", 0
    while cursor is not None:
        status, page = await ask(f"/v1/cache?cursor={cursor}&{query}", **options)
        assert status == 200, page
        keys += page["keys"]
        silent |= set(page["silent"])
        cursor, pages = page["cursor"], pages + 1
    return keys, silent, pages


# ------------------------------------------------------------------------ lists of keys


@pytest.mark.slow
@virtual()
async def test_a_list_has_the_keys_of_the_whole_cluster():
    async with asked(5) as (_, cache, ask):
        names = [f"user:{number}" for number in range(60)]
        await cache.set_many(dict.fromkeys([*names, "other", b"\xff"], 1))
        keys, silent, _ = await listed(ask)
        assert sorted(map(str, keys)) == sorted([*names, "other", "{'b64': '/w=='}"])
        assert not silent
        keys, _, pages = await listed(ask, "prefix=user:&limit=7")
        assert sorted(keys) == sorted(names)
        assert pages >= 9
        assert sorted((await listed(ask, "match=user:?&limit=3"))[0]) == names[:10]


@pytest.mark.slow
@virtual()
async def test_a_list_names_silent_nodes_and_has_no_deleted_key():
    async with asked(4, **QUIET) as (cluster, cache, ask):
        names = [f"k{number}" for number in range(40)]
        await cache.set_many(dict.fromkeys(names, 1), consistency=ALL)
        cluster.kill("n4")
        await cache.delete_many(names[:20])
        keys, silent, _ = await listed(ask)
        assert sorted(keys) == sorted(names[20:])
        assert silent == {"n4"}
        cluster.kill("n3")
        status, refused = await ask("/v1/cache")
        assert (status, refused["error"]) == (503, "Unavailable")
        assert "n3: " in refused["message"]
        assert "n4: " in refused["message"]


@pytest.mark.slow
@virtual()
async def test_only_the_first_page_waits_for_an_owner_that_hangs():
    async with asked(4, **QUIET) as (cluster, cache, ask):
        names = [f"k{number}" for number in range(40)]
        await cache.set_many(dict.fromkeys(names, 1), consistency=ALL)
        await listed(ask)  # now the node is connected to all others
        clogs = [
            cluster.network.faults.add(FaultRule(kind="clog", sources=a, targets=b))
            for a, b in ((OTHERS, N4), (N4, OTHERS))
        ]
        began = trio.current_time()
        keys, silent, pages = await listed(ask, "limit=5")
        assert sorted(keys) == sorted(names)
        assert silent == {"n4"}
        assert pages >= 8
        assert 1 <= trio.current_time() - began < 1.5
        for clog in clogs:
            clog.stop()
        await trio.sleep(HUNG_S)
        assert (await listed(ask))[1] == set()


@pytest.mark.slow
@virtual()
async def test_an_identity_lists_only_its_own_keys():
    async with asked(1, known("some", "all")) as (_, cache, ask):
        await cache.set_many(dict.fromkeys(["own:1", "own:2", "own:3", "other"], 1))
        for query in ("", "prefix=own:&limit=1", "prefix=o"):
            keys, _, _ = await listed(ask, query, token="some")
            assert sorted(keys) == ["own:1", "own:2", "own:3"]
        assert await listed(ask, "prefix=other", token="some") == ([], set(), 1)
        assert (await ask("/v1/cache", token="none"))[0] == 401


@pytest.mark.slow
@pytest.mark.parametrize("query", ["cursor=x", "cursor=fffff.", "cursor=9/0.", "limit=0", "a=b"])
@virtual()
async def test_a_bad_argument_of_a_list_is_refused(query):
    async with asked(1) as (_, _, ask):
        status, refused = await ask(f"/v1/cache?{query}")
        assert (status, refused["error"]) == (400, "InvalidValue")


# ------------------------------------------------------------------------ batches


@pytest.mark.slow
@virtual()
async def test_rows_from_get_many_can_be_stored_with_set_many():
    stored = {"text": "é", "bytes": b"\x00\xff", "list": [1, None, "a"], "odd": {b"\xff": 1}}
    async with asked(3) as (_, cache, ask):
        await cache.set_many(stored)
        keys = [*stored, "absent", "text"]
        status, answer = await ask("/v1/get_many", {"keys": keys})
        assert status == 200
        rows = answer["results"]
        assert rows == [
            {"key": "text", "text": "é"},
            {"key": "bytes", "b64": "AP8="},
            {"key": "list", "json": [1, None, "a"]},
            {"key": "odd", "msgpack_b64": "gcQB/wE="},
            {"key": "absent", "error": "NotFound", "message": "no such key"},
            {"key": "text", "text": "é"},
        ]
        await cache.delete_many(stored)
        status, answer = await ask("/v1/set_many", {"items": rows[:4], "ttl": 60})
        assert status == 200
        assert await cache.get_many(stored) == stored
        entry = await cache.get_entry("list")
        assert answer["results"][2] == {"key": "list", "stamp": str(entry.stamp)}
        assert entry.expires_at is not None
        status, answer = await ask("/v1/delete_many", {"keys": ["text", {"b64": "/w=="}]})
        assert [each["key"] for each in answer["results"]] == ["text", {"b64": "/w=="}]
        assert await cache.get("text") is None


@pytest.mark.slow
@virtual()
async def test_an_answer_has_room_for_so_many_bytes_of_values(monkeypatch):
    """Eleven values of 90 bytes fit into 1000."""
    monkeypatch.setattr(batch_endpoints, "ANSWER_BYTES_MAX", 1000)
    async with asked(1) as (_, cache, ask):
        keys = [f"k{number}" for number in range(20)]
        await cache.set_many(dict.fromkeys(keys, "v" * 90))
        _, answer = await ask("/v1/get_many", {"keys": keys})
        assert [row.get("error") for row in answer["results"]] == [None] * 11 + [
            "ValueTooLarge"
        ] * 9


@pytest.mark.slow
@virtual()
async def test_few_values_are_read_together_until_they_prove_small(monkeypatch):
    """A read has 8 keys at first. After small values that doubles, up to 32."""
    counts, read = [], Cache.get_many

    async def get_many(cache, keys, **options):
        counts.append(len(keys))
        return await read(cache, keys, **options)

    monkeypatch.setattr(Cache, "get_many", get_many)
    async with asked(1) as (_, cache, ask):
        await cache.set_many({f"large{number}": "v" * 2000 for number in range(20)})
        await ask("/v1/get_many", {"keys": [f"large{number}" for number in range(20)]})
        assert counts == [8, 8, 4]
        await ask("/v1/get_many", {"keys": [f"absent{number}" for number in range(100)]})
        assert counts == [8, 8, 4, 8, 16, 32, 32, 12]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "body", "said"),
    [
        ("get_many", {}, "needs keys"),
        ("get_many", {"keys": "k"}, "a list"),
        ("get_many", {"keys": ["k"] * 1001}, "up to 1000"),
        ("get_many", {"keys": [""]}, "empty"),
        ("get_many", {"keys": [{"b64": "%"}]}, "a key must be"),
        ("get_many", {"keys": ["a", 7]}, "keys[1]: a key must be"),
        ("delete_many", {"keys": ["k"], "consistency": "SOME"}, "consistency must be one of"),
        ("set_many", {"items": [{"key": "k"}]}, "one of: text"),
        ("set_many", {"items": [{"key": "k", "text": 5}]}, "one of: text"),
        ("set_many", {"items": [{"key": "k", "text": "", "b64": ""}]}, "one of: text"),
        ("set_many", {"items": [{"key": "k", "json": 1 << 70}]}, "not valid json"),
        ("set_many", {"items": [{"key": "k", "msgpack_b64": "kw=="}]}, "not valid msgpack_b64"),
        ("set_many", {"items": [{"key": "k", "text": "a"}] * 2}, "items[1]"),
        ("set_many", {"items": [], "ttl": -1}, "ttl must be a number"),
    ],
)
@virtual()
async def test_a_bad_batch_is_refused_as_a_whole(path, body, said):
    async with asked(1) as (_, cache, ask):
        status, refused = await ask(f"/v1/{path}", body)
        assert (status, refused["error"]) in ((400, "InvalidValue"), (400, "InvalidKey"))
        assert said in refused["message"]
        assert await cache.get("k") is None


@virtual()
async def test_only_the_other_keys_of_a_batch_fail_for_an_identity():
    async with asked(1, known("some", "all")) as (_, _, ask):
        for path, body in (
            ("get_many", {"keys": ["own:k", "k"]}),
            ("delete_many", {"keys": ["own:k", "k"]}),
            ("set_many", {"items": [{"key": "own:k", "text": "v"}, {"key": "k", "text": "v"}]}),
        ):
            status, answer = await ask(f"/v1/{path}", body, token="some")
            assert status == 200
            own, other = answer["results"]
            assert own.get("error") in (None, "NotFound")
            assert other["error"] == "Forbidden"


@pytest.mark.slow
@pytest.mark.parametrize("count", [10, 200])
@virtual()
async def test_a_batch_has_one_permission_check_and_pauses_only_for_large_values(
    monkeypatch, count
):
    checks, pauses, check = [], [], Principal.check

    async def pause():
        pauses.append(None)

    values = {"large": "x" * 5_000} | {f"k{number}": "v" for number in range(count)}
    async with asked(1) as (_, cache, ask):
        await cache.set_many(values)
        counting = SimpleNamespace(lowlevel=SimpleNamespace(checkpoint=pause))
        monkeypatch.setattr(batch_endpoints, "trio", counting)
        monkeypatch.setattr(Principal, "check", lambda *given: checks.append(check(*given)))
        _, answer = await ask("/v1/get_many", {"keys": [*values]})
    assert answer["results"] == [{"key": key, "text": text} for key, text in values.items()]
    assert len(pauses) == 1
    assert len(checks) < 10
