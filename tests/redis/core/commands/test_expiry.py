"""When keys expire, as Redis 8.8 answers.

`Key` runs commands on one key, so the lines leave the key out. A time of -2 means that the key is
absent, and -1 that it never expires.
"""

import pytest

from tests.redis.core.commands.run import WALL_MS, Key


def test_the_time_of_expiry_is_rounded_to_the_nearest_second():
    key = Key()
    key("SET v PXAT 4000000000499")
    assert key("EXPIRETIME") == 4_000_000_000
    key("SET v PXAT 4000000000500")
    assert key("EXPIRETIME") == 4_000_000_001


def test_times_to_live():
    key = Key()
    assert [key(word) for word in ("TTL", "PTTL", "EXPIRETIME", "EXPIRE 5", "PERSIST")] == [
        -2, -2, -2, 0, 0,
    ]  # fmt: skip
    key("SET v")
    assert [key(word) for word in ("TTL", "PTTL", "PEXPIRETIME", "PERSIST")] == [-1, -1, -1, 0]
    assert (key("EXPIRE 100"), key("TTL"), key("PTTL")) == (1, 100, 100_000)
    assert (key("PEXPIRETIME"), key("EXPIRETIME")) == (WALL_MS + 100_000, WALL_MS // 1000 + 100)
    assert (key("PEXPIRE 1499"), key("TTL"), key("PEXPIRE 1500"), key("TTL")) == (1, 1, 1, 2)
    assert (key("PERSIST"), key("TTL"), key("GET")) == (1, -1, b"v")


@pytest.mark.parametrize("line", ["EXPIRE 0", "EXPIRE -1", "PEXPIREAT 1", "EXPIREAT 1"])
def test_a_time_that_has_passed_deletes(line):
    key = Key()
    key("SET v")
    assert (key(line), key("EXISTS")) == (1, 0)


def test_conditions():
    key = Key()
    key("SET v")
    assert [key(f"EXPIRE 100 {word}") for word in ("XX", "GT", "NX", "NX")] == [0, 0, 1, 0]
    assert [key(f"EXPIRE {each}") for each in ("50 GT", "200 GT", "300 LT", "10 lt")] == [
        0,
        1,
        0,
        1,
    ]
    assert key("TTL") == 10
    assert key("EXPIRE 1 NX XX").startswith("-ERR NX and XX, GT or LT")
    assert key("EXPIRE 1 GT LT").startswith("-ERR GT and LT")
    assert key("EXPIRE 1 foo") == "-ERR Unsupported option foo"
    assert key("EXPIRE 9223372036854775807") == "-ERR invalid expire time in 'expire' command"


def test_an_expiry_beyond_the_clock_range_stays_far_in_the_future():
    key = Key()
    assert (key("SET v EX 1000000000000"), key("GET")) == ("OK", b"v")
    assert key("TTL") > 10**11
