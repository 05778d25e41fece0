"""Lists, hashes, sets and sorted sets. Each expected answer is that of Redis 8.8.

`Key` runs commands on one key, so the lines leave the key out. An error begins with "-".
"""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.storage.record import MSGPACK
from cluster.redis.core.commands.answers import NO_LIST, encoded
from cluster.redis.core.commands.calls import calls_that_store, execute
from cluster.redis.core.commands.cell import KeyCell
from cluster.redis.core.commands.packed import (
    Hash,
    List,
    NoCollectionError,
    Set,
    SortedSet,
    body_of_collection,
    collection_of,
)
from tests.redis.core.commands.run import Key

NAMES = st.one_of(st.binary(max_size=3), st.integers(250, 70_000).map(bytes))
FLOATS = st.floats(allow_nan=False)
COLLECTIONS = st.one_of(
    st.lists(NAMES, min_size=1, max_size=20).map(List),
    st.dictionaries(NAMES, NAMES, min_size=1, max_size=20).map(Hash),
    st.dictionaries(NAMES, st.none(), min_size=1, max_size=20).map(Set),
    st.dictionaries(NAMES, FLOATS, min_size=1, max_size=20).map(SortedSet),
)


def packed(value):
    return bytes((MSGPACK,)) + msgpack.packb(value)


@pytest.mark.slow
@given(COLLECTIONS)
def test_clients_of_the_sdk_read_collections_as_lists_and_dicts(collection):
    body = body_of_collection(collection)
    assert body == packed(collection)
    again = collection_of(body)
    assert (type(again), again) == (type(collection), collection)


@pytest.mark.parametrize(
    "value",
    [1, None, {}, [], "a", {"a": b"b"}, {b"a": 1}, [b"a", None], {b"a": 1.0, b"b": None}, [[b"a"]]],
)
def test_other_values_are_no_collections(value):
    with pytest.raises(NoCollectionError):
        collection_of(packed(value))
    assert Key(packed(value))("TYPE") in ("msgpack", "string")


@pytest.mark.slow
@given(COLLECTIONS, st.data())
def test_a_truncated_body_is_not_a_collection(collection, data):
    body = body_of_collection(collection)
    with pytest.raises(NoCollectionError):
        collection_of(body[: data.draw(st.integers(1, len(body) - 1))])


@pytest.mark.parametrize(
    "rest",
    [b"\xc4\x00\xc4", b"\xc1", b"\xa1\xff", b"\xd4\xff\x00", b"\xdc\x01\x00" * 2000],
    ids=len,
)
def test_damaged_msgpack_is_no_collection(rest):
    with pytest.raises(NoCollectionError):
        collection_of(b"\x03\x91" + rest)  # the type MSGPACK, and a list of one item


def all_of(key, *lines):
    return [key(line) for line in lines]


def test_lists():
    key = Key()
    assert all_of(key, "RPUSH b c", "LPUSH a z", "TYPE", "LLEN") == [2, 4, "list", 4]
    assert key("LRANGE 0 -1") == [b"z", b"a", b"b", b"c"]
    assert all_of(key, "LINDEX -1", "LINDEX 9", "LPOS c", "LPOS q") == [b"c", None, 3, None]
    assert all_of(key, "LINSERT BEFORE b x", "LINSERT AFTER q x", "LSET 0 y") == [5, -1, "OK"]
    assert all_of(key, "LPOP", "RPOP 2", "LREM 0 x", "LRANGE 0 -1") == [
        b"y",
        [b"c", b"b"],
        1,
        [b"a"],
    ]
    assert all_of(key, "LTRIM 5 9", "EXISTS", "LPOP", "LPUSHX a") == ["OK", 0, None, 0]
    assert key("LPOP 2") is NO_LIST
    assert key("LSET 0 a") == "-ERR no such key"


def test_hashes():
    key = Key()
    assert all_of(key, "HSET a 1 b 2", "HSET a 3 c 4", "HSETNX a 9", "HLEN") == [2, 1, 0, 3]
    assert key("HGETALL") == {b"a": b"3", b"b": b"2", b"c": b"4"}
    assert all_of(key, "HGET a", "HMGET a q", "HEXISTS q", "TYPE") == [
        b"3",
        [b"3", None],
        0,
        "hash",
    ]
    assert all_of(key, "HINCRBY a 4", "HINCRBYFLOAT b 0.5", "HSTRLEN b") == [7, b"2.5", 3]
    assert key("HINCRBY b 1") == "-ERR hash value is not an integer"
    assert key("HSCAN 0 MATCH [ab]") == [b"0", [b"a", b"7", b"b", b"2.5"]]
    assert all_of(key, "HDEL a b c q", "EXISTS") == [3, 0], "an empty one does not exist"
    assert key("HSET a") == "-ERR wrong number of arguments for 'hset' command"


def test_sets():
    key = Key()
    assert all_of(key, "SADD a b a", "SADD b c", "SCARD", "TYPE") == [2, 1, 3, "set"]
    assert key("SMEMBERS") == {b"a", b"b", b"c"}
    assert all_of(key, "SISMEMBER a", "SMISMEMBER a q", "SREM a q") == [1, [1, 0], 1]
    taken = key("SPOP")
    assert {taken, *key("SPOP 5")} == {b"b", b"c"}
    assert all_of(key, "SPOP", "SRANDMEMBER", "SMEMBERS") == [None, None, frozenset()]


def test_sorted_sets():
    key = Key()
    assert all_of(key, "ZADD 2 b 1 a 3 c", "ZADD XX CH 5 a 1 q", "ZADD NX 9 a") == [3, 1, 0]
    assert key("ZRANGE 0 -1 WITHSCORES") == [[b"b", 2.0], [b"c", 3.0], [b"a", 5.0]]
    assert encoded(key("ZRANGE 0 0 WITHSCORES"), 2) == b"*2\r\n$1\r\nb\r\n$1\r\n2\r\n"
    assert all_of(key, "ZRANK a", "ZREVRANK a", "ZSCORE a", "ZSCORE q") == [2, 0, 5.0, None]
    assert all_of(key, "ZRANGEBYSCORE (2 +inf", "ZCOUNT -inf 3") == [[b"c", b"a"], 2]
    assert key("ZRANGE 5 2 BYSCORE REV LIMIT 1 1") == [b"c"]
    assert key("ZRANGE [b + BYLEX") == [b"b", b"c"]
    assert all_of(key, "ZINCRBY 1.5 b", "ZADD GT INCR -1 b", "ZPOPMIN") == [3.5, None, [b"c", 3.0]]
    assert all_of(key, "ZREMRANGEBYSCORE 5 5", "ZCARD", "TYPE") == [1, 1, "zset"]
    assert all_of(key, "ZREM b", "EXISTS") == [1, 0]
    assert key("ZADD x a") == "-ERR value is not a valid float"
    assert key("ZADD 1 a NX") == "-ERR syntax error"


@pytest.mark.parametrize("number", ["1e999", "-1.8e308", "9" * 400, "2e-324", "-0.01e-999"])
def test_a_number_beyond_a_double_is_no_score_but_a_bound(number):
    key = Key()
    assert key("ZADD 0e999 a 5e-324 b inf c -Infinity d") == 4
    for line in f"ZADD {number} a", f"ZADD INCR {number} a", f"ZINCRBY {number} a":
        assert key(line) == "-ERR value is not a valid float"
    assert key(f"ZCOUNT {number} {number}") == 1


def test_an_increment_beyond_a_long_double_is_no_float():
    for number in "1.2e4932", "-1e-4952":
        assert Key()(f"INCRBYFLOAT {number}") == "-ERR value is not a valid float"
        assert Key()(f"HINCRBYFLOAT a {number}") == "-ERR value is not a valid float"


def test_infinity_cannot_be_incremented():
    error = "-ERR increment would produce NaN or Infinity"
    assert all_of(Key(), "HSET a inf", "HINCRBYFLOAT a 1") == [1, error]
    assert all_of(Key(), "SET inf", "INCRBYFLOAT -inf") == ["OK", error]


def test_numbers_are_judged_as_redis_does():
    assert Key()("SRANDMEMBER -9223372036854775808") == "-ERR value is out of range"
    for command in (
        "HRANDFIELD -5000000000000000000 WITHVALUES",
        "ZRANDMEMBER -9223372036854775808",
    ):
        assert Key()(command) == "-ERR value is out of range"
    key = Key()
    assert all_of(key, f"ZADD {10**308}.0 a", "ZSCORE a") == [1, 1e308]
    text = Key(b"\x01text")
    assert text("ZPOPMIN -1") == "-ERR value is out of range, must be positive", "before the type"
    assert text("ZPOPMIN 1").startswith("-WRONGTYPE")


def test_types_do_not_mix():
    key = Key()
    key("SADD a")
    wrong = "-WRONGTYPE Operation against a key holding the wrong kind of value"
    assert {key(line) for line in ("GET", "HGET a", "LPUSH a", "ZADD 1 a", "INCR")} == {wrong}
    assert all_of(key, "EXPIRE 5", "TTL", "SADD b", "TTL") == [1, 5, 1, 5]


def test_a_collection_has_the_largest_size_of_a_value():
    key = Key(value_max=20)
    assert key("RPUSH 0123456789") == 1
    assert key("RPUSH 0123456789") == (
        "-ERR the value would exceed the maximum value size (--value-max)"
    )
    assert key("LLEN") == 1


@pytest.mark.parametrize(
    ("filling", "shrinking", "growing"),
    [
        ("RPUSH a b c d", "LPOP", "RPUSH e"),
        ("HSET a 1 b 2 c 3", "HDEL a", "HSET b 22"),
        ("SADD a b c d", "SREM a", "SADD e"),
        ("ZADD 1 a 2 b", "ZPOPMIN", "ZADD 3 c"),
    ],
)
def test_a_collection_above_a_lowered_limit_shrinks_and_does_not_grow(filling, shrinking, growing):
    key = Key()
    key(filling)
    full, key = key.cell.body, Key(key.cell.body, value_max=5)
    key(shrinking)
    assert 5 < len(key.cell.body) < len(full)
    assert key(growing).endswith("(--value-max)")


def test_arguments_and_types_are_judged_in_the_order_of_redis():
    key = Key()
    assert key("ZSCAN 0 x") == [b"0", []]
    key("SET a")
    assert key("ZSCAN 0 x").startswith("-WRONGTYPE")
    assert key(f"LPOS a RANK {-(2**63)}").startswith("-ERR value is out of range")
    assert key("ZREVRANK a x") == "-ERR syntax error"
    lines = "LRANGE 0 x", "LTRIM x 0", "HINCRBYFLOAT a x", "LPOS a COUNT -1", "LPOS a MAXLEN x"
    assert [key(line) for line in lines] == [
        *["-ERR value is not an integer or out of range"] * 2,
        "-ERR value is not a valid float",
        "-ERR COUNT can't be negative",
        "-ERR MAXLEN can't be negative",
    ]


@pytest.mark.parametrize(
    "lines",
    [
        ["DEL"],
        ["SET b PX 500"],
        ["PERSIST"],
        ["PEXPIRE 7"],
        ["DEL", "DECRBY 7"],
        ["DEL", "RPUSH b a b"],
        ["DEL", "HSET b 1 a 2", "PEXPIRE 7"],
        ["DEL", "SADD b a"],
        ["DEL", "ZADD 0.1 b -inf a 1e300 c"],
    ],
)
def test_a_few_calls_store_the_outcome_of_any(lines):
    key = Key()
    key("SET a PX 100")
    before = key.cell.copy()
    all_of(key, *lines)
    outcome = execute(calls_that_store(key.cell, before), before)
    assert (outcome.body, outcome.expiry_ms) == (key.cell.body, key.cell.expiry_ms)


def test_rare_forms_of_commands_on_sorted_sets():
    key = Key()
    key("ZADD 0.00001 a")
    assert key("ZSCAN 0") == [b"0", [b"a", b"0.00001"]], "a text in RESP 3, too"
    assert key("ZRANK nobody WITHSCORE") is key("ZREVRANK nobody WITHSCORE") is NO_LIST
    assert key("ZRANGE 0 -1 LIMIT 0 -1") == [b"a"]
    assert "LIMIT is only supported" in key("ZRANGE 0 -1 LIMIT 0 1")
    for line in ("ZRANGE 0 1 REV REV", "ZRANGE 0 1 BYSCORE BYLEX", "ZPOPMIN 1 2"):
        assert key(line) == "-ERR syntax error"


@pytest.mark.parametrize(
    ("adding", "picking"),
    [(b"sadd %d", b"srandmember"), (b"hset %d v", b"hrandfield"), (b"zadd 1 %d", b"zrandmember")],
)
def test_each_command_picks_by_itself(adding, picking):
    """20 picks among 1,000 members mostly differ, within one step and between seeds."""
    body = execute([(adding % at).split() for at in range(1000)], Key().cell).body
    cells = [KeyCell(body, 0, 1, 1 << 20, seed=seed) for seed in range(21)]
    assert len(set(execute([[picking]] * 20, cells.pop()).answers)) > 15
    assert len({execute([[picking]], cell).answers[0] for cell in cells}) > 15
    assert "at most 10000" in execute([[picking, b"-10001"]], cells[0]).answers[0]


def test_a_member_that_is_put_back_is_not_taken_again_and_again():
    key = Key()
    key("SADD", *(b"%d" % at for at in range(1000)))
    refill = [b"sadd", *(b"%d" % at for at in range(1000))]
    calls = [[b"del"], refill, [b"spop"]] * 10
    popped = execute(calls, key.cell).answers[2::3]
    assert len(set(popped)) > 7
