"""Bodies, and the values that they encode."""

import json
import math

import msgpack
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from starlette.datastructures import Headers

from cluster.client.values import Packed
from cluster.errors import InvalidValue
from cluster.management.http.value_bodies import (
    ACCEPT_CHARS_MAX,
    ITEMS_AT_ONCE,
    JSON_BYTES_MAX,
    body_of_value,
    value_of_body,
    weight_of,
)


def packed(value):
    return Packed(msgpack.packb(value))


ACCEPTED = [
    (b"{}", "", "application/octet-stream"),
    (b"{}", "*/*", "application/octet-stream"),
    (b"{}", "application/json", "application/json"),
    (b"{}", "Application/JSON;q=0.9, application/*+json", "application/json"),
    (b"{}", "application/json, text/plain, */*", "application/octet-stream"),
    (b"{}", "text/html", "application/octet-stream"),
    ("{}", "application/json", "application/json"),
    ("{}", "application/json, text/*", "text/plain; charset=utf-8"),
    ("{}", "application/json, text/*;q=0.1", "application/json"),
    (packed(7), "application/json", "application/json"),
    (packed(7), "application/json, */*", "application/msgpack"),
    (packed(7), "application/json, text/javascript, */*; q=0.01", "application/json"),
    (packed(7), "application/json, */*;q=0", "application/json"),
    (packed(7), "application/json;q=0, application/msgpack;q=0.5", "application/msgpack"),
    (packed(7), "application/json;q=0", "application/msgpack"),
]

PACKED = Headers({"content-type": "application/msgpack"})

scalars = st.none() | st.booleans() | st.integers(-(1 << 63), (1 << 64) - 1) | st.text(max_size=5)
values = st.recursive(
    scalars | st.floats() | st.binary(max_size=5) | st.datetimes(),
    lambda inner: st.lists(inner, max_size=20) | st.dictionaries(scalars, inner, max_size=20),
    max_leaves=40,
)


def test_json_is_called_so_for_who_takes_nothing_else():
    for value, accept, content_type in ACCEPTED:
        assert body_of_value(value, accept)[1] == content_type, (value, accept)


def test_values_of_other_clients_are_json_if_they_can_be():
    for value in (7, None, {"name": "Grüße", "of": [1, 2.5, True]}):
        assert json.loads(body_of_value(packed(value), "application/json")[0]) == value
    announced = Packed(b"\xdd\xff\xff\xff\xff" * 1000)  # 4 G items in each list, and none is there
    for value in (packed(b"\xff"), packed(math.nan), packed([0] * JSON_BYTES_MAX), announced):
        assert body_of_value(value, "application/json") == (value, "application/msgpack")


def is_readable(body):
    """Whether msgpack can decode the body. Unlike the tested function, it builds the whole
    value.
    """
    try:
        msgpack.unpackb(body, strict_map_key=False)
    except ValueError, TypeError, msgpack.UnpackException:
        return False
    return True


def taken(body):
    """Return what is stored for a small body, which is checked in one slice; None: it is
    refused.
    """
    try:
        value_of_body(PACKED, body).send(None)
    except StopIteration as done:
        return done.value
    except InvalidValue:
        return None
    raise AssertionError("it waits")


@pytest.mark.slow
@given(values)
def test_a_valid_msgpack_body_is_accepted_and_returned_unchanged(value):
    body = msgpack.packb(value, datetime=False, default=lambda _: msgpack.Timestamp(5, 7))
    assert taken(body) == body
    assert body_of_value(Packed(body), "") == (body, "application/msgpack")


@pytest.mark.slow
@given(
    st.binary(max_size=30) | st.lists(st.sampled_from(b"\x80\x81\x90\x92\xc0\x01\xa1a")).map(bytes)
)
def test_a_msgpack_body_is_accepted_exactly_if_it_can_be_decoded(body):
    assert (taken(body) is not None) == is_readable(body)


@pytest.mark.slow
@pytest.mark.parametrize("item", [b"\x01", b"\x81\x01\x01"])
async def test_others_have_their_turn_while_a_large_value_is_looked_at(item):
    """The body is a msgpack list of integers, or of maps with one entry."""
    count = 20 * ITEMS_AT_ONCE
    turns = 0

    async def others():
        nonlocal turns
        while True:
            await trio.lowlevel.checkpoint()
            turns += 1

    async with trio.open_nursery() as nursery:
        nursery.start_soon(others)
        await value_of_body(PACKED, b"\xdd" + count.to_bytes(4, "big") + item * count)
        nursery.cancel_scope.cancel("done")
    assert turns >= 18, "one for each pause, but perhaps the first and the last"


@pytest.mark.parametrize(
    ("accept", "text", "json"),
    [
        ("", 1, 1),
        (" ", 1, 1),
        ("*/*", 1, 1),
        ("text/*;q=0.3, text/plain;q=0.7, */*;q=0.5", 0.7, 0.5),
        ("*/*, text/*;q=0", 0, 1),
        ("Application/JSON ; Q = 0.25", 0, 0.25),
        ("application/json;charset=utf-8;q=0.5, image/png", 0, 0.5),
        ("application/json;q=0.000, text/plain;q=1.000", 1, 0),
        ("application/json;q=high, text/plain;q=-1, application/*;q=nan", 1, 1),
        (",, application/json,", 0, 1),
    ],
)
def test_the_most_specific_entry_of_accept_decides(accept, text, json):
    assert weight_of("text/plain", accept) == text
    assert weight_of("application/json", accept) == json


def test_the_rest_of_a_header_without_end_is_not_looked_at():
    assert weight_of("text/plain", "text/plain, " + "a," * ACCEPT_CHARS_MAX) == 1
    assert weight_of("text/plain", "a," * ACCEPT_CHARS_MAX + "text/plain") == 0
