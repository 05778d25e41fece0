"""Commands on bits do what they would do to a text of zeros and ones."""

import random
import tracemalloc

import pytest

from cluster.redis.core.commands.cell import TOO_LONG
from tests.redis.core.commands.run import Key
from tests.redis.core.ordered.commands.run import Store


def digits_of(text):
    return "".join(f"{byte:08b}" for byte in text)


def key_with(text):
    key = Key()
    key("SET", text)
    return key


@pytest.mark.parametrize("seed", range(5))
def test_bits_are_counted_found_and_set(seed):
    rng = random.Random(seed)
    for _ in range(40):
        text = bytes(rng.choices(b"\0\xff\x10\xef", k=rng.randint(1, 5)))
        key, digits = key_with(text), digits_of(text)
        first, last = sorted(rng.choices(range(len(digits)), k=2))
        from_end = last - len(digits)
        assert key(f"BITCOUNT {first} {from_end} BIT") == digits.count("1", first, last + 1)
        for bit in "01":
            assert key(f"BITPOS {bit} {first} {last} BIT") == digits.find(bit, first, last + 1)
        assert key("BITPOS 0") == (digits + "0").find("0")
        at, bit = rng.randrange(60), rng.choice("01")
        longer = digits.ljust((at // 8 + 1) * 8, "0")
        assert key(f"GETBIT {at}") == key(f"SETBIT {at} {bit}") == int(longer[at])
        assert digits_of(key("GET")) == longer[:at] + bit + longer[at + 1 :]


@pytest.mark.parametrize("seed", range(5))
def test_a_field_changes_only_its_own_bits(seed):
    rng = random.Random(seed)
    for _ in range(40):
        text, at, width = rng.randbytes(12), rng.randrange(32), rng.randint(1, 63)
        key, digits, number = key_with(text), digits_of(text), rng.getrandbits(width)
        assert key(f"BITFIELD SET u{width} {at} {number}") == [int(digits[at : at + width], 2)]
        assert digits_of(key("GET")) == f"{digits[:at]}{number:0{width}b}{digits[at + width :]}"


@pytest.mark.parametrize(
    ("operations", "answers"),
    [
        ("INCRBY i8 #1 127 INCRBY i8 #1 1", [127, -128]),
        ("OVERFLOW SAT INCRBY u16 #3 70000 INCRBY i4 0 -99", [65535, -8]),
        ("OVERFLOW SAT SET u8 0 -1 GET u8 0", [0, 255]),
        ("OVERFLOW FAIL INCRBY u2 0 3 INCRBY u2 0 1 GET u2 0", [3, None, 3]),
        ("SET i64 3 -1 GET u63 3 GET i64 3", [0, 2**63 - 1, -1]),
    ],
)
def test_overflows(operations, answers):
    assert Key()(f"BITFIELD {operations}") == answers
    assert Store()(f"BITFIELD k {operations}") == answers


@pytest.mark.parametrize("line", ["SETBIT 4294967295 1", "BITFIELD SET u8 0 1 SET u8 #9999999 1"])
def test_a_write_far_out_is_refused_before_it_takes_memory(line):
    key = Key()
    tracemalloc.start()
    try:
        assert key(line) == f"-{TOO_LONG}"
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()
    assert key("GETBIT 4294967295") == 0
    assert key("BITFIELD GET u8 4294967295") == [0]
    assert key("GET") is None


def test_bitop_pads_short_texts_and_deletes_an_empty_result():
    store = Store()
    store("MSET a", b"\xf0\x0f", b"b", b"\x3c")
    for operation, result in (
        ("AND to a b", b"\x30\0"),
        ("OR to a b", b"\xfc\x0f"),
        ("XOR to a b absent", b"\xcc\x0f"),
        ("NOT to a", b"\x0f\xf0"),
        ("AND to absent", None),
    ):
        assert store(f"BITOP {operation}") == len(result or b"")
        assert store("GET to") == result
