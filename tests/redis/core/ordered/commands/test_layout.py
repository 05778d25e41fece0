"""The rows are a stored format: a change here needs a way to read the old one."""

from itertools import pairwise
from math import inf

from cluster.redis.core.ordered.commands.layout import digest_of, scores_in, sortable
from tests.redis.core.ordered.commands.run import Store

LONG = b"x" * 1100


def number(*values):
    return b"".join(value.to_bytes(8) for value in values)


def test_a_digest_is_blake2b_of_16_bytes():
    assert digest_of(b"abc").hex() == "cf4ab791c62b8d2b2109c90275287816"


def test_each_type_has_the_rows_that_the_docstring_describes():
    """The docstring of `cluster.redis.core.ordered.commands.layout` explains each row."""
    store, middle, at = Store(), 1 << 63, 1_800_000_000_000
    store(f"SET s v PXAT {at}")
    store("SET t", LONG)
    store("RPUSH l b")
    store("LPUSH l a")
    store("HSET h f v")
    store("SADD u m")
    store("ZADD z -2 m 1", LONG)
    store("XADD x 5-7 f v")
    store("RPUSH gone", *[b"e"] * 17)
    store("DEL gone")
    one, minus_two = bytes.fromhex("3ff0000000000000"), bytes.fromhex("c000000000000000")
    d, never = digest_of, number(0)
    assert store.dump() == {
        b"k" + d(b"s"): b"s" + number(at) + b"\0\1sv",
        b"e" + number(at) + d(b"s"): b"",
        b"k" + d(b"t"): b"t" + never + b"\0\1t",
        b"t" + d(b"t"): LONG,
        b"k" + d(b"l"): b"l" + never + b"\0\1l" + number(1, 2, middle - 1, middle + 1),
        b"m" + number(1, middle - 1): b"a",
        b"m" + number(1, middle): b"b",
        b"k" + d(b"h"): b"h" + never + b"\0\1h" + number(2, 1, 0, 0),
        b"m" + number(2) + b"n" + d(b"f"): b"\0\0\0\1fv",
        b"k" + d(b"u"): b"u" + never + b"\0\1u" + number(3, 1, 0, 0),
        b"m" + number(3) + b"n" + d(b"m"): b"\0\0\0\1m",
        b"k" + d(b"z"): b"z" + never + b"\0\1z" + number(4, 2, 0, 0),
        b"m" + number(4) + b"n" + d(b"m"): b"\0\0\0\1m" + minus_two,
        b"m" + number(4) + b"n" + d(LONG): (1100).to_bytes(4) + LONG + one,
        b"m" + number(4) + b"s" + bytes.fromhex("3fffffffffffffff") + b"m": b"",
        b"m" + number(4) + b"s" + bytes.fromhex("bff0000000000000") + LONG[:256] + d(LONG): b"",
        b"k" + d(b"x"): b"x" + never + b"\0\1x" + number(5, 1, 5, 7),
        b"m" + number(5, 5, 7): b"\0\0\0\1f\0\0\0\1v",
        **{b"m" + number(6, middle + place): b"e" for place in range(17)},
        b"g" + number(6): b"",
        b"n": number(7),
        b"i": number(6),
    }


def test_scores_keep_their_order():
    scores = [-inf, -1e308, -1.5, -5e-324, 0.0, 5e-324, 1.0, 1e308, inf]
    assert all(sortable(low) < sortable(high) for low, high in pairwise(scores))
    assert [*scores_in(b"".join(map(sortable, scores)))] == scores
    assert sortable(-0.0) == sortable(0.0)
