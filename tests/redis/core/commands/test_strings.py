"""Commands on texts and counters. Each expected answer is that of Redis 8.8.

`Key` runs commands on one key, so the lines leave the key out. An error begins with "-".
"""

import pytest

from cluster.core.storage.integers import body_of_integer
from cluster.redis.core.commands.strings import added
from cluster.redis.core.commands.table import REPLACE, kind_of
from tests.redis.core.commands.run import WALL_MS, Key

NOT_INTEGER = "-ERR value is not an integer or out of range"
SYNTAX = "-ERR syntax error"


def test_set_and_its_options():
    key = Key()
    assert key("SET v xx") is None
    assert key("SET v nx") == "OK"
    assert key("SET w NX") is None
    assert key("SET w NX GET") == b"v"
    assert key("SET w XX GET") == b"v"
    assert key("GET") == b"w"
    assert key("SET x EX 10") == "OK"
    assert key("TTL") == 10
    assert key("SET y KEEPTTL") == "OK"
    assert (key("TTL"), key("SET z"), key("TTL")) == (10, "OK", -1)
    assert key("SET a PXAT", b"%d" % (WALL_MS + 5)) == "OK"
    assert key("PTTL") == 5
    assert key("SET a EXAT 1") == "OK"
    assert key("GET") is None, "that time has passed"


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        ("SET v NX XX", SYNTAX),
        ("SET v EX", SYNTAX),
        ("SET v EX 1 PX 1", SYNTAX),
        ("SET v EX 1 KEEPTTL", SYNTAX),
        ("SET v foo", SYNTAX),
        ("SET v EX a", NOT_INTEGER),
        ("SET v EX 0", "-ERR invalid expire time in 'set' command"),
        ("SET v EX 9223372036854775807", "-ERR invalid expire time in 'set' command"),
        ("SETEX -1 v", "-ERR invalid expire time in 'setex' command"),
        ("INCRBY 1.5", NOT_INTEGER),
        ("DECRBY -9223372036854775808", "-ERR decrement would overflow"),
        ("INCRBYFLOAT a", "-ERR value is not a valid float"),
        ("SETRANGE -1 a", "-ERR offset is out of range"),
        ("GETEX EX", SYNTAX),
    ],
)
def test_a_refused_command_leaves_the_key_unchanged(line, answer):
    key = Key()
    key("SET 7 EX 100")
    before = (key.cell.body, key.cell.expiry_ms)
    assert key(line) == answer
    assert (key.cell.body, key.cell.expiry_ms) == before


def test_numbers_are_text():
    key = Key()
    assert (key("SET 10"), key("INCR"), key("GET")) == ("OK", 11, b"11")
    assert (key("DECRBY 20"), key("APPEND 0"), key("INCRBY 5")) == (-9, 3, -85)
    key("SET 9223372036854775807")
    assert key("INCR") == "-ERR increment or decrement would overflow"
    for text in (b"010", b"+1", b" 1", b"1.0", b"", b"9223372036854775808"):
        key("SET", text)
        assert key("INCR") == NOT_INTEGER, text


def test_a_value_keeps_the_type_that_clients_of_the_sdk_read():
    """The first byte of a body is its type: 1 for bytes, 2 for a str."""
    key = Key(body_of_integer(41), WALL_MS + 1000)
    assert (key("GET"), key("INCR"), key.cell.body) == (b"41", 42, body_of_integer(42))
    assert key("PTTL") == 1000
    key = Key(b"\x02" + "é".encode())
    assert (key("APPEND a"), key.cell.body) == (3, b"\x02" + "éa".encode())
    assert (key("SETRANGE 0", b"\xff"), key.cell.body[0]) == (3, 1), "no text any more"
    new = Key()
    assert (new("INCR"), new.cell.body) == (1, body_of_integer(1))


def test_a_value_of_a_non_redis_type_gives_wrongtype():
    key = Key(b"\x03\x80")  # an empty dict
    wrong = "-WRONGTYPE Operation against a key holding the wrong kind of value"
    assert {key(line) for line in ("GET", "APPEND a", "INCR", "GETDEL", "SET a GET")} == {wrong}
    assert key("TYPE") == "msgpack"
    assert (key("SET a"), key("GET")) == ("OK", b"a")


@pytest.mark.parametrize(
    ("text", "amount", "total"),
    [
        (b"10.5", b"0.1", b"10.6"),
        (b"5.0e3", b"2.0e2", b"5200"),
        (b"0", b"-5", b"-5"),
        (b"-1", b"1", b"0"),
    ],
)
def test_sums_with_a_fraction(text, amount, total):
    assert added(text, amount) == total


def test_ranges():
    key = Key()
    key("SET", b"This is a string")
    ranges = {"0 3": b"This", "-3 -1": b"ing", "0 -1": b"This is a string", "10 100": b"string"}
    for places, part in ranges.items():
        assert key(f"GETRANGE {places}") == part
    assert key("GETRANGE -1 -3") == key("GETRANGE 5 3") == b""
    assert (key("SETRANGE 18 x"), key("GET")) == (19, b"This is a string\0\0x")
    assert (Key()("SETRANGE 0", b""), Key()("STRLEN")) == (0, 0)


def test_a_value_has_a_largest_size():
    key = Key(value_max=4)
    too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)"
    assert (key("APPEND abc"), key("APPEND de"), key("SETRANGE 4 a")) == (3, too_long, too_long)
    assert key("GET") == b"abc"


def test_getdel_getset_getex():
    key = Key()
    assert (key("GETSET a"), key("GETSET b"), key("GETDEL"), key("GETDEL")) == (
        None,
        b"a",
        b"b",
        None,
    )
    key("SET v")
    assert (key("GETEX PX 50"), key("PTTL"), key("GETEX PERSIST"), key("TTL")) == (
        b"v",
        50,
        b"v",
        -1,
    )
    assert (key("GETEX EXAT 1"), key("EXISTS")) == (b"v", 0)


def test_which_commands_do_not_depend_on_the_old_value():
    def replaces(word, arguments):
        return kind_of(word, [word, *arguments]) is REPLACE

    assert replaces(b"set", [b"NX"]), "this is the value"
    assert replaces(b"set", [b"v", b"EX", b"1"])
    assert not any(replaces(b"set", [b"v", word]) for word in (b"nx", b"XX", b"GET", b"keepttl"))
    assert not replaces(b"setnx", [b"v"])
