"""A command on a large value does not do work for each member or byte that it does not need."""

import random
from math import inf, nan

import msgpack
import pytest

from cluster.redis.core.commands import cell, packed, recent
from cluster.redis.core.commands.bits import bitmaps
from cluster.redis.core.commands.calls import body_of_calls, calls_of_body, execute
from cluster.redis.core.commands.cell import KeyCell
from cluster.redis.core.commands.packed import Hash, List, Set, SortedSet, body_of_collection
from cluster.redis.port.handlers import inspected
from tests.kit.counting import counted_events
from tests.redis.core.commands.run import WALL_MS, Key

SIZES = 300, 3_000
KINDS = {
    "list": List,
    "hash": lambda names: Hash(dict.fromkeys(names, b"1")),
    "set": lambda names: Set(dict.fromkeys(names)),
    "zset": lambda names: SortedSet((name, float(int(name) * 7 % 101)) for name in names),
}
LINES = {
    "list": "LINDEX {n}|RPUSH {n}|LPOP|LSET {n} x|LREM 1 {n}|LTRIM 1 -1|LSET 99999 x|LLEN",
    "hash": "HGET {n}|HSET {n} x|HDEL {n}|HINCRBY {n} 1|HSETNX new{n} x|HLEN|TYPE|SADD x",
    "set": "SISMEMBER {n}|SADD new{n}|SADD {n}|SREM {n}|SPOP|SCARD|EXPIRE 99",
    "zset": (
        "ZRANK {n}|ZINCRBY {n} {n}|ZADD {n} new{n} 5 new{n}|ZREM {n} {n}|ZPOPMAX|ZCOUNT 0 {n}|"
        "ZREVRANGE 0 9 WITHSCORES|ZREVRANGEBYSCORE {n} -inf LIMIT 3 2|ZREMRANGEBYRANK 5 5"
    ),
}


@pytest.fixture(autouse=True)
def nothing_is_recent(monkeypatch):
    monkeypatch.setattr(recent, "_entries", {})


def body_of(kind, size):
    return body_of_collection(KINDS[kind]([b"%d" % number for number in range(size)]))


def arguments_of_calls(monkeypatch, module, name):
    calls, real = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *given: calls.append(given) or real(*given))
    return calls


def events_in(function, *arguments):
    """Count the calls of Python functions, and the lines that they execute."""
    with counted_events() as events:
        function(*arguments)
    return events["call"], events["line"]


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("kind", KINDS)
def test_a_series_of_commands_unpacks_a_collection_once(monkeypatch, kind, size):
    key, unpacked = Key(body_of(kind, size)), arguments_of_calls(monkeypatch, cell, "collection_of")
    inspected(key.cell, b"ENCODING")
    for line in LINES[kind].format(n=50).split("|"):
        key(line)
    assert len(unpacked) == 1


@pytest.mark.parametrize("size", SIZES)
def test_a_sorted_set_is_sorted_once_and_then_searched(monkeypatch, size):
    key, compared = Key(body_of("zset", size)), []
    for _ in range(2):
        key("ZRANK 1")
    monkeypatch.setattr(packed, "_SCORE", lambda row: compared.append(row) or row[0])
    for line in LINES["zset"].format(n=50).split("|"):
        _, lines = events_in(key, line)
        assert lines < 300, line
    assert 0 < len(compared) < 100


@pytest.mark.parametrize("line", ["ZRANK 7", "ZCOUNT 5 9", "ZREVRANGE 3 9", "ZRANGEBYLEX [2 (21"])
def test_the_first_query_does_not_build_the_order(monkeypatch, line):
    key, sorts = Key(body_of("zset", 300)), arguments_of_calls(monkeypatch, SortedSet, "_sorted")
    first = key(line)
    assert not sorts
    assert key(line) == first
    assert sorts


@pytest.mark.parametrize("kind", KINDS)
def test_a_kept_collection_behaves_like_a_new_one(kind):
    rng, body = random.Random(kind), body_of(kind, recent.MEMBERS_MIN + 40)
    kept, new = (Key(body, value_max=len(body) + 20) for _ in range(2))
    too_large = {"list": "RPUSH", "hash": "HSET x", "set": "SADD", "zset": "ZADD 1"}[kind]
    lines = [*LINES[kind].split("|"), f"{too_large} {'x' * len(body)}"]
    lines = [line.format(n=rng.randrange(200)) for line in (*rng.choices(lines, k=80), "TYPE")]
    outcomes = [(kept(line), kept.cell.body) for line in lines]
    assert recent.take(kept.cell.body)
    for line, outcome in zip(lines, outcomes, strict=True):
        recent._entries.clear()
        assert (new(line), new.cell.body) == outcome, line


def test_the_order_is_right_after_a_batch():
    key = Key(body_of("zset", 300))
    for _ in range(2):
        key("ZRANK 1")
    key("ZADD", *(word for at in range(200) for word in (b"-%d" % (at + 1), b"%d" % at)))
    assert key("ZRANGE 0 1") == [b"199", b"198"]
    key("ZREM", *(b"%d" % at for at in range(2, 200)))
    assert key("ZRANGE 0 1") == [b"1", b"0"]


def test_a_score_of_the_sdk_that_is_no_number_does_not_disturb_the_others():
    key = Key(b"\3" + msgpack.packb({b"c": inf, b"x": nan, b"b": 2.0, b"y": nan, b"a": -inf}))
    calls = [b"zrank c", b"zcount -inf inf", b"zrem x b", b"zadd 1 y", b"zrangebyscore -inf inf"]
    answers = execute([*map(bytes.split, calls)], key.cell).answers
    assert answers == [2, 3, 2, 0, [b"a", b"y", b"c"]]


def test_the_first_query_of_a_sorted_set_skips_the_same_members_as_later_ones():
    key = Key(b"\3" + msgpack.packb({b"a": 0.0, b"x": nan}))
    assert execute([[b"zrangebylex", b"-", b"+"]] * 2, key.cell).answers == [[b"a"], [b"a"]]


def test_keys_with_equal_values_do_not_share_changes():
    body = body_of("set", 300)
    one, other = (KeyCell(body, 0, WALL_MS, 1 << 20) for _ in range(2))
    for each in (one, other):
        execute([[b"scard"]], each)
    execute([[b"srem", b"1"]], one)
    execute([[b"srem", b"2"]], other)
    asked = [[b"smismember", b"1", b"2"]]
    assert [execute(asked, each).answers for each in (one, other)] == [[[0, 1]], [[1, 0]]]


def test_a_colliding_hash_finds_no_other_collection(monkeypatch):
    monkeypatch.setattr(recent, "hash_of", lambda _: 0)
    assert [Key(body_of("list", size))("LLEN") for size in (300, 301)] == [300, 301]


@pytest.mark.parametrize(("body_bytes", "count"), [(1, recent.ENTRIES_MAX), (1 << 20, 7)])
def test_only_the_latest_collections_are_kept(body_bytes, count):
    bodies = [bytes([number]) * body_bytes for number in range(count + 2)]
    for body in bodies:
        assert recent.put(body, List([b""] * recent.MEMBERS_MIN))
    assert [body for body in bodies if recent.take(body)] == bodies[2:]


@pytest.mark.parametrize("size", [20_000, 1_000_000])
@pytest.mark.parametrize("wanted", [0, 1])
def test_bitpos_converts_only_the_block_with_the_bit(monkeypatch, size, wanted):
    read = arguments_of_calls(monkeypatch, bitmaps, "read_bits")
    for place in (3, 65_535, 65_536, 65_538, 65_539, 8 * size - 1):
        string = bytearray(b"\0" if wanted else b"\xff") * size
        string[place // 8] ^= 0x80 >> place % 8
        for start in (0, 3):
            read.clear()
            assert Key(b"\1" + string)(f"BITPOS {wanted} {start} -1 BIT") == place
            assert sum(len(bits) for _, bits in read) <= 2 * 65_536


def test_reading_calls_costs_no_function_call_for_each_word():
    bodies = [body_of_calls([[b"rpush", *[b"x"] * count]], 100) for count in (10, 1_000)]
    few, many = (events_in(calls_of_body, body)[0] for body in bodies)
    assert few == many
