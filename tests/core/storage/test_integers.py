"""The store encodes integers as msgpack does, byte for byte.

The first byte of a body is its encoding: 1 bytes, 2 text, 3 msgpack, 4 a custom serializer.
"""

import msgpack
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.core.storage.integers import (
    INTEGER_MAX,
    INTEGER_MIN,
    body_of_integer,
    count_of_body,
    integer_of_body,
)

EDGES = [sign * (1 << bits) + by for bits in (5, 7, 8, 15, 16, 31, 32) for sign in (1, -1)
         for by in (-1, 0, 1)]  # fmt: skip


@pytest.mark.slow
@given(st.integers(INTEGER_MIN, INTEGER_MAX))
@example(INTEGER_MIN)
@example(INTEGER_MAX)
def test_written_as_msgpack_writes_them(value):
    assert body_of_integer(value) == b"\x03" + msgpack.packb(value)
    assert integer_of_body(body_of_integer(value)) == value


@pytest.mark.parametrize("value", EDGES)
def test_at_the_edges_of_each_form(value):
    test_written_as_msgpack_writes_them.hypothesis.inner_test(value)


@pytest.mark.parametrize("value", [1.5, None, True, "1", [1], {"n": 1}])
def test_a_body_of_another_type_is_not_read_as_an_integer(value):
    assert integer_of_body(b"\x03" + msgpack.packb(value)) is None


@pytest.mark.parametrize("body", [b"", b"\x03", b"\x02" + b"1", b"\x01\x01", b"\x03\xd3\x00"])
def test_bodies_that_hold_none(body):
    assert integer_of_body(body) is None


@pytest.mark.slow
@given(st.integers(INTEGER_MIN, INTEGER_MAX))
@example(INTEGER_MIN)
@example(INTEGER_MAX)
def test_counters_count_on_from_digits_as_from_integers(value):
    digits = b"%d" % value
    for body in (
        b"\x02" + digits,
        b"\x01" + digits,
        b"\x02" + digits + b"\n",
        body_of_integer(value),
    ):
        assert count_of_body(body) == value


@pytest.mark.parametrize(
    "text",
    ["", "v", "1.5", "1e3", "-0", "+1", "01067", " 1", "1 ", "1\n\n", "\n", "1_000", "\u0661",
     str(INTEGER_MAX + 1), str(INTEGER_MIN - 1), "9" * 5000],
)  # fmt: skip
def test_texts_that_are_no_counter(text):
    for encoding in (b"\x01", b"\x02"):
        assert count_of_body(encoding + text.encode()) is None


def test_a_body_from_a_custom_serializer_is_not_a_counter():
    assert count_of_body(b"\x04" + b"7") is None
