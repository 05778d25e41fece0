"""HyperLogLogs have the bytes and the counts of Redis; `tests/redis` compares random ones."""

import random
import zlib

import pytest

from cluster.redis.core.commands.hyperloglog.encoding import DAMAGED, NO_SKETCH, sketch_in, text_of
from cluster.redis.core.commands.hyperloglog.sketch import BUCKETS, estimate, union
from tests.redis.core.commands.run import Key
from tests.redis.core.ordered.commands.run import Store


def elements(count):
    return [b"%d" % number * (number % 7 + 1) for number in range(count)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("added", "counted", "length", "checksum"),
    [
        (0, 0, 18, 0x1EABEE9C),
        (3, 3, 27, 0x8F5A7F9B),
        (1000, 1006, 1911, 0xFFBF7DD5),
        (2000, 2008, 12304, 0x6106979D),
        (30000, 29649, 12304, 0x7E62240B),
    ],
)
def test_value_and_count_are_those_of_redis_7_2(added, counted, length, checksum):
    key = Key()
    assert key("PFADD", *elements(added // 2)) == 1
    assert key("PFADD", *elements(added)) == (added > 0)
    assert (key("PFCOUNT"), key("STRLEN"), zlib.crc32(key("GET"))) == (counted, length, checksum)


@pytest.mark.parametrize("highest", [1, 32, 33, 63])
@pytest.mark.parametrize("empty_weight", [0, 20, 3000])
def test_any_ranks_can_be_stored_joined_and_counted(highest, empty_weight):
    rng = random.Random(highest)
    ranks = [0, 1, highest // 2, highest]
    one, other = (bytes(rng.choices(ranks, [empty_weight, 1, 0.1, 0.1], k=BUCKETS)) for _ in "ab")
    for may_be_sparse in (False, True):
        assert sketch_in(text_of(one, may_be_sparse=may_be_sparse)) == one
    assert union(one, other) == bytes(map(max, one, other))
    assert estimate(union(one, other)) > estimate(one)
    assert 0 < estimate(bytes([highest]) * BUCKETS) < 1 << 63


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (b"", NO_SKETCH),
        (b"HYLL\1", NO_SKETCH),
        (b"HYLL\0" + bytes(99), NO_SKETCH),
        (b"HYLL\1" + bytes(11), DAMAGED),
        (b"HYLL\1" + bytes(11) + b"\x7f\xbe\x40", DAMAGED),
        (b"HYLL\1" + bytes(11) + b"\x7f\xff" * 9, DAMAGED),
    ],
)
def test_another_text_is_refused_and_stays(text, error):
    store = Store()
    store("SET k", text)
    before = store.dump()
    for line in ("PFADD k a", "PFCOUNT k", "PFMERGE k", "PFMERGE new k"):
        assert store(line) == f"-{error}"
    assert store.dump() == before


def test_a_merge_keeps_the_elements_and_the_expiry_of_its_destination():
    store = Store()
    for line in ("PFADD a 1 2", "PFADD b 2 3", "EXPIRE a 9", "PFMERGE a b absent"):
        store(line)
    assert (store("PFCOUNT a"), store("PFCOUNT b"), store("TTL a")) == (3, 2, 9)
