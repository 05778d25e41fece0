"""`hypercache import redis://...`, from a fake server.

Exit codes besides 0: 1 (some keys are missing or left out), 2 (usage error).
"""

import ssl

import hiredis
import pytest
import trio
import trio.testing

from actors.testing import virtual
from cluster.cli.backups.redis_link import TOO_LARGE, RedisSource, parse_url, tls_context
from cluster.errors import ConfigError, Unavailable
from tests.cli.backups.test_backup import execute, run
from tests.cli.backups.test_ordered import FAR_MS, SMALL, call
from tests.cli.kit.fake_shell import World
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.redis.port.talk import redis_cluster, talker

URL = "redis://127.0.0.1"
FIELD_TIMES = {(b"fading", b"f"): FAR_MS, (b"fading", b"gone"): -2, (b"faded", b"gone"): -2}


def encoded(answer):
    if isinstance(answer, list):
        return b"*%d\r\n" % len(answer) + b"".join(map(encoded, answer))
    if isinstance(answer, bytes):
        return b"$%d\r\n%b\r\n" % (len(answer), answer)
    if isinstance(answer, str):
        return f"-{answer}\r\n".encode()
    return b"$-1\r\n" if answer is None else b":%d\r\n" % answer


class Redis:
    """A server with databases of `key: (type, answer to the read, ms to live)`.

    As in PTTL, -1 ms means no expiry, and -2 that the key is gone. `answers` fixes the answers to
    some commands; a `str` among them is an error.
    """

    def __init__(self, monkeypatch, databases, **answers):
        self.databases, self.answers, self.asked = databases, answers, []
        self.keys = {}
        monkeypatch.setattr(trio, "open_tcp_stream", self.connect)
        monkeypatch.delenv("REDISCLI_AUTH", raising=False)

    async def connect(self, *_):
        self.keys = self.databases.get(0, {})
        reader, back = hiredis.Reader(), trio.testing.MemoryReceiveStream()

        async def serve():
            reader.feed(there.get_data_nowait())
            while command := reader.gets():
                self.asked.append(command)
                back.put_data(encoded(self.answer(command[0].decode(), *command[1:])))

        there = trio.testing.MemorySendStream(send_all_hook=serve)
        return trio.StapledStream(there, back)

    def answer(self, name, first=b"", *more):
        if name in self.answers:
            return self.answers[name]
        first = more[0] if name == "XINFO" else first
        kind, value, left_ms = self.keys.get(first, (b"none", None, -2))
        if name == "INFO":
            lines = (b"db%d:keys=%d\r\n" % (n, len(x)) for n, x in self.databases.items())
            return b"# Keyspace\r\n" + b"".join(lines) if first == b"keyspace" else b""
        if name == "SELECT":
            self.keys = self.databases.get(int(first), {})
            return b"OK" if int(first) < 40 else "ERR DB index is out of range"
        if name == "SCAN":
            end = int(first) + 3
            return [b"%d" % end if end < len(self.keys) else b"0", [*self.keys][end - 3 : end]]
        size = len(value or ()) // (2 if kind in {b"hash", b"zset"} else 1)
        return {
            **dict.fromkeys(("STRLEN", "LLEN", "HLEN", "SCARD", "ZCARD", "XLEN"), size),
            **dict.fromkeys(("GET", "LRANGE", "HGETALL", "SMEMBERS", "ZRANGE"), value),
            "TYPE": kind, "PTTL": left_ms, "DBSIZE": len(self.keys), "AUTH": b"OK",
            "XINFO": value, "PEXPIRETIME": "ERR unknown command", "TIME": "NOPERM no",
            "HPEXPIRETIME": [FIELD_TIMES.get((first, field), -1) for field in more[2:]],
        }[name]  # fmt: skip


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(
    "answers", [{}, {"INFO": "NOPERM no permissions"}], ids=["info", "no-info"]
)
async def test_all_databases_and_types_are_copied_and_the_rest_is_named(monkeypatch, answers):
    text = (b"string", b"v", -1)
    first = {
        b"stream": (b"stream", None, -1),
        b"huge": (b"set", [b"m"] * 10_001, -1),
        b"long": (b"string", bytes(5000), -1),
        b"fading": (b"hash", [b"f", b"v"], -1),
        b"": text,
        b"redis-db2:k": text,
        b"gone": (b"string", b"v", -2),
        b"count": (b"string", b"41", 60_000),
        b"list": (b"list", [b"a", b"\r\n", b"a"], -1),
        b"hash": (b"hash", [b"f", b""], -1),
        b"set": (b"set", [b"m"], -1),
        b"zset": (b"zset", [b"a", b"-inf", b"b", b"1.5"], -1),
    }
    redis = Redis(
        monkeypatch, {0: first, 2: {b"k": (b"string", b"", -1)}, 32: {b"k": text}}, **answers
    )
    async with memory_cluster(3, value_max_bytes=4096) as cluster, cluster.client() as cache:
        ran = await run(cluster, "import", URL)
        assert (ran.code, ran.out) == (1, b"6 written, 1 expired, 7 left out\n")
        for name in ("stream", "huge", "long", "fading", "redis-db2:k"):
            assert f": {name} of database 0 is skipped: " in ran.err
        assert "database 32 with 1 keys is skipped" in ran.err
        assert [b"GET", b"long"] not in redis.asked
        assert [b"SMEMBERS", b"huge"] not in redis.asked
        assert await cache.get_many(["list", "hash", "set", "zset", "redis-db2:k"]) == {
            "list": [b"a", b"\r\n", b"a"], "hash": {b"f": b""}, "set": {b"m": None},
            "zset": {b"a": float("-inf"), b"b": 1.5}, "redis-db2:k": b"",
        }  # fmt: skip
        assert await execute(cache, b"count", b"incr") == 42
        assert 55 < await execute(cache, b"count", b"ttl") <= 60
        assert (await cache.get_entry("list")).expires_at is None
        ran = await run(cluster, "import", URL, "--prefix", "count", "--skip-existing")
        assert ran.out.startswith(b"1 existing")
        ran = await run(cluster, "import", f"{URL}/2")
        assert (ran.code, "database 2 already has keys" in ran.err) == (2, True)
        await cache.delete("redis-db2:k")
        ran = await run(cluster, "import", f"{URL}/2")
        assert (ran.code, ran.out, ran.err) == (0, b"1 written\n", "")


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(
    ("answers", "code", "text"),
    [
        ({"AUTH": "WRONGPASS not sesame"}, 4, "WRONGPASS"),
        (dict.fromkeys(("INFO", "DBSIZE"), "NOAUTH required"), 4, "set REDISCLI_AUTH"),
        (dict.fromkeys(("INFO", "SELECT"), "NOPERM no"), 4, "end the URL with /0"),
        ({"INFO": b"redis_mode:sentinel"}, 2, "its master"),
        ({"INFO": b"cluster_enabled:1"}, 2, "import each master with --skip-existing"),
        ({"PEXPIRETIME": "LOADING wait", "INFO": b"# Keyspace"}, 3, "still loading"),
        ({"INFO": b"master_link_status:down"}, 1, "replica has no link"),
        ({"SCAN": "LOADING wait"}, 3, "LOADING"),
        ({"GET": "WRONGTYPE changed"}, 1, "k of database 0 is skipped"),
    ],
)
async def test_what_redis_refuses_is_told_in_one_line(monkeypatch, answers, code, text):
    Redis(monkeypatch, {0: {b"k": (b"string", b"v", -1)}}, **answers)
    async with memory_cluster(1) as cluster:
        ran = await run(cluster, "import", "redis://:sesame@127.0.0.1")
    assert (ran.code, ran.err.count("\n")) == (code, 1)
    assert text in ran.err
    assert "sesame" not in ran.err


CONSUMER = [b"name", b"ada", b"seen-time", 7, b"pending", [[b"1-1", 5, 2]]]
GROUP = [
    *(b"name", b"g", b"last-delivered-id", b"1-1"),
    *(b"pending", [[b"1-1", b"ada", 5, 2]], b"consumers", [CONSUMER]),
]
ENTRIES = [[b"1-1", [b"f", b"a"]], [b"2-1", [b"f", b"b"]]]
STREAM = [b"length", 2, b"last-generated-id", b"3-1", b"entries", ENTRIES, b"groups", [GROUP]]


@pytest.mark.slow
@pytest.mark.parametrize(
    "answers", [{"PEXPIRETIME": FAR_MS}, {"TIME": [b"%d" % (FAR_MS // 1000 - 1), b"995000"]}]
)
@virtual()
async def test_a_queue_moves_into_an_ordered_database(monkeypatch, answers):
    monkeypatch.setattr("cluster.cli.backups.from_redis.MEMBERS_MAX", 100)
    keys = {
        b"celery": (b"list", [b"%d" % number for number in range(400)], 5),
        b"_kombu.binding.celery": (b"set", [b"m"], -1),
        b"unacked": (b"hash", [b"f", b"v"], -1),
        b"due": (b"zset", [b"a", b"1.5"], -1),
        b"log": (b"stream", STREAM, -1),
    }
    Redis(monkeypatch, {0: keys, 17: {b"": (b"string", b"v", -1)}}, **answers)
    async with memory_cluster(1, **SMALL) as cluster:
        ran = await run(cluster, "import", URL)
        assert (ran.out, ran.err.count("import with --ordered")) == (b"4 written, 2 left out\n", 3)
        assert await call(cluster, ["get", ""], database=17) == [b"v"]
        ran = await run(cluster, "import", URL, "--database", "16")
        assert (ran.code, "/0, /17" in ran.err) == (2, True)
        ran = await run(cluster, "import", f"{URL}/0", "--database", "ordered 0", "--ordered")
        assert (ran.code, ran.out, ran.err) == (0, b"5 written\n", "")
        looks = {
            "rpop celery": b"399", "llen celery": 399, "pexpiretime celery": FAR_MS,
            "hget unacked f": b"v", "zscore due a": b"1.5", "xack log g 1-1 2-1": 1,
            "xreadgroup group g ada streams log >": encoded([[b"log", ENTRIES[1:]]]),
            "xadd log 3-* f c": b"3-2",
        }  # fmt: skip
        assert await call(cluster, *map(str.split, looks)) == [*looks.values()]


@pytest.mark.slow
def test_the_url_says_how_a_certificate_is_checked():
    def checks(query):
        url = parse_url(f"rediss://old?{query}")
        context = tls_context(url.tls, url.query)
        return context.verify_mode, context.check_hostname

    assert checks("") == (ssl.CERT_REQUIRED, True)
    assert checks("ssl_check_hostname=False") == (ssl.CERT_REQUIRED, False)
    assert checks("ssl_cert_reqs=CERT_NONE") == (ssl.CERT_NONE, False)
    for wrong in ("ssl_cert_reqs=no", "ssl_ca_data=x"):
        with pytest.raises(ConfigError):
            checks(wrong)


class Trickle:
    """A stream that gives one byte at a time, and then ends or stays silent."""

    def __init__(self, data, *, ends=True):
        self.data, self.ends = data, ends

    async def receive_some(self, _):
        if not (self.data or self.ends):
            await trio.sleep_forever()
        first, self.data = self.data[:1], self.data[1:]
        return first


async def test_answers_may_come_in_pieces_and_large_ones_are_dropped():
    answers = [[b"0", [b"a\r\n", b""]], None, -2]
    link = RedisSource(Trickle(b"".join(map(encoded, [[bytes(60)] * 2, *answers]))), "a:1")
    assert await link.answer(100) is TOO_LARGE
    assert [await link.answer(100) for _ in answers] == answers


@pytest.mark.parametrize(
    ("stream", "text"),
    [
        (Trickle(b"$5\r\nab"), "has closed"),
        (Trickle(b"$5\r\nab", ends=False), "not responded for 30 s"),
        (Trickle(b"HTTP/1.1 400\r\n"), "does not look like a Redis"),
    ],
)
async def test_a_broken_connection_is_an_error(stream, text, autojump_clock):
    with pytest.raises(Unavailable, match=text):
        await RedisSource(stream, "a:1").answer()


@pytest.mark.parametrize(
    "text",
    [
        *(f"redis://default:57{rest}@old" for rest in ("#x", "?x", "/x", "/1", "?x=y", "#", "?")),
        "redis://:p@57#x@old",
        "redis://57#x@old",
        "redis://default:57/x@old?db=1",
        "redis://old?password=57#x",
    ],
)
def test_a_password_that_has_to_be_quoted_is_not_taken_for_an_address(text):
    with pytest.raises(ConfigError, match="write # as %23") as refused:
        parse_url(text)
    assert "57" not in str(refused.value)


@pytest.mark.parametrize(
    "text",
    ["redis://:5@7%23x@old", "redis://old?password=5@7%23x", "redis://:5%407%23x@old/1#remark"],
)
def test_a_password_may_have_an_at_sign_and_quoted_characters(text):
    url = parse_url(text)
    assert (url.address, url.password) == ("old:6379", "5@7#x")


def test_urls_are_read_as_by_the_clients_of_redis(monkeypatch):
    monkeypatch.delenv("REDISCLI_AUTH", raising=False)
    url = parse_url("rediss://ada:a%2Fb@[::1]:7000/3?ssl_ca_certs=ca.pem&retry_on_timeout=yes")
    assert (url.address, url.database, url.user, url.password) == ("[::1]:7000", 3, "ada", "a/b")
    assert url.tls.ca == "ca.pem"
    url = parse_url("redis://sesame@old/")
    assert (url.address, url.database, url.user, url.password) == ("old:6379", None, "", "sesame")
    monkeypatch.setenv("REDISCLI_AUTH", "other")
    assert parse_url("redis://ada@old").password == "other"
    for wrong in (
        "redis://:sesame/x@old",
        "http://:sesame@old",
        "redis://:sesame@old/x",
        "redis://",
    ):
        with pytest.raises(ConfigError) as refused:
            parse_url(wrong)
        assert "sesame" not in str(refused.value)
        assert "***" not in str(refused.value), "the advice is not taken for a password"


@pytest.mark.parametrize(
    "line",
    [
        ["export", "redis://:sesame@old"],
        ["import", "redis:/:sesame@old"],
        ["import", "file", "rediss://:a/sesame@old"],
    ],
)
async def test_a_url_in_the_wrong_place_does_not_show_its_password(line):
    try:
        said = (await World().run(*line)).err
    except ConfigError as error:
        said = str(error)
    assert "@old" in said
    assert "sesame" not in said


@pytest.mark.slow
@virtual()
async def test_an_import_says_how_django_can_find_the_keys_of_a_numbered_database(monkeypatch):
    Redis(monkeypatch, {1: {b":1:k": (b"string", b"value", -1)}})
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        ran = await run(cluster, "import", f"{URL}/1")
        assert (ran.code, "--database 0" in ran.err) == (0, True)
        assert not await cache.exists(":1:k")
        ran = await run(cluster, "import", f"{URL}/1", "--database", "0")
        assert (ran.code, ran.err) == (0, "")
        assert await cache.exists(":1:k")


@pytest.mark.slow
@virtual()
async def test_a_hash_is_left_out_if_the_expiry_of_its_fields_may_not_be_read(monkeypatch):
    Redis(monkeypatch, {0: {b"h": (b"hash", [b"f", b"v"], -1)}}, HPEXPIRETIME="NOPERM no")
    async with memory_cluster(1) as cluster:
        ran = await run(cluster, "import", URL)
    assert (ran.code, ran.out) == (1, b"1 left out\n")


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("answers", [{}, {"INFO": "NOPERM no"}], ids=["info", "no-info"])
async def test_fields_keep_their_expiries_in_an_ordered_database(monkeypatch, answers):
    keys = {
        b"fading": (b"hash", [b"f", b"1", b"kept", b"2", b"gone", b"3"], -1),
        b"faded": (b"hash", [b"gone", b"3"], -1),
        b"plain": (b"hash", [b"f", b"1"], -1),
    }
    Redis(monkeypatch, {0: keys}, **answers)
    async with memory_cluster(1, **SMALL) as cluster:
        ran = await run(cluster, "import", f"{URL}/0", "--database", "ordered 0", "--ordered")
        assert (ran.code, ran.out, ran.err) == (0, b"2 written, 1 expired\n", "")
        times = ["hpexpiretime", "fading", "fields", 3, "f", "kept", "gone"]
        assert await call(cluster, times) == [encoded([FAR_MS, -1, -2])]
        assert await call(cluster, ["hget", "fading", "f"], ["hget", "plain", "f"]) == [b"1", b"1"]


@pytest.mark.slow
@virtual()
async def test_a_field_that_expires_while_it_is_read_is_not_cached_for_ever(monkeypatch):
    keys = {
        b"fading": (b"hash", [b"kept", b"2", b"gone", b"3"], -1),
        b"faded": (b"hash", [b"gone", b"3"], -1),
    }
    Redis(monkeypatch, {0: keys})
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        ran = await run(cluster, "import", URL)
        assert await cache.get_many(["fading", "faded"]) == {"fading": {b"kept": b"2"}}
    assert (ran.code, ran.out) == (0, b"1 written, 1 expired\n")


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("database", ["0", "16"])
async def test_hashes_are_copied_from_a_server_without_field_expiry(monkeypatch, database):
    async with redis_cluster(1, **SMALL) as cluster:
        say = await talker(cluster)
        of_the_cache_port = str(await say("HPEXPIRETIME h FIELDS 1 f")).removeprefix("-")
        for refusal in ("ERR unknown command", of_the_cache_port):
            keys = {b"h": (b"hash", [b"f", b"v"], -1)}
            redis = Redis(monkeypatch, {0: keys}, HPEXPIRETIME=refusal)
            ran = await run(cluster, "import", f"{URL}/0", "--database", database, "--overwrite")
            assert (ran.code, ran.out) == (0, b"1 written\n")
            asked_about = [words[1] for words in redis.asked if words[0] == b"HPEXPIRETIME"]
            assert asked_about == [b""], "Redis 6 disconnects if a command has a million fields"


@pytest.mark.slow
@virtual()
async def test_a_stream_keeps_its_counts_and_is_left_out_if_pending_entries_have_no_consumer(
    monkeypatch,
):
    trimmed = [*STREAM[:-1], [], b"entries-added", 9, b"max-deleted-entry-id", b"0-7"]
    nacked = [*STREAM[:-1], [[*GROUP[:-1], []]]]
    Redis(monkeypatch, {0: {b"a": (b"stream", trimmed, -1), b"b": (b"stream", nacked, -1)}})
    async with memory_cluster(1, **SMALL) as cluster:
        ran = await run(cluster, "import", f"{URL}/0", "--database", "ordered 0", "--ordered")
        assert (ran.code, ran.out, "XNACK" in ran.err) == (1, b"1 written, 1 left out\n", True)
        info, count = await call(cluster, ["xinfo", "stream", "a"], ["dbsize"])
    assert count == 1
    assert b"entries-added\r\n:9\r\n" in info
    assert b"max-deleted-entry-id\r\n" + encoded(b"0-7") in info
