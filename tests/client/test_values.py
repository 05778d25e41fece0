"""Keys, values, times and stamps."""

import enum
import json
import numbers
import pickle
import re
import signal
import tracemalloc
from collections import OrderedDict
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from fractions import Fraction
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel

from cluster.client import Consistency, Near, Stamp
from cluster.client.adapters.objects import Objects
from cluster.client.values import (
    Packed,
    PassOn,
    ValueCodec,
    amount_of,
    body_of_amount,
    check_level,
    check_timeout,
    encode_key,
    encode_keys,
    expires_at,
    keys_of_batch,
    pairs_of_batch,
    ttl_to_ms,
)
from cluster.core.storage import record as rec
from cluster.core.storage.record import has_value
from cluster.core.types import KEY_BYTES_MAX
from cluster.errors import InvalidKey, InvalidValue, ProtocolError
from tests.client.kit.fakes import stamp_at
from tests.kit.transports import Unprintable

STAMP = stamp_at(7)
PLAIN = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False)
    | st.text()
    | st.binary(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=4),
)


class Pickler:
    """A serializer for tests."""

    def dumps(self, value):
        return pickle.dumps(value)

    def loads(self, data):
        return pickle.loads(data)


def outcome_of(function, *arguments):
    try:
        return function(*arguments)
    except (InvalidKey, InvalidValue) as error:
        return type(error), str(error)


KEYS = st.one_of(
    st.text(max_size=4),
    st.text(st.characters(), max_size=4),  # surrogates too
    st.binary(max_size=4),
    st.sampled_from(["k" * 1024, "k" * 1025, "é" * 512, "é" * 513, b"k" * 1025, 5, None]),
)


class Colour(enum.StrEnum):
    RED = "red"


def test_a_member_of_an_enumeration_is_stored_as_the_text_or_number_that_it_equals():
    state = enum.Enum("State", {"PAID": "paid"}, type=str).PAID
    level = enum.IntEnum("Level", "LOW").LOW
    encode = ValueCodec().encode
    assert encode(state) == encode("paid")
    assert encode({Colour.RED: [state, level]}) == encode({"red": ["paid", 1]})
    with pytest.raises(InvalidValue, match=r"\.Plain"):
        encode(enum.Enum("Plain", "A").A)


@dataclass
class Point:
    x: int


class Model(BaseModel):
    x: int


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        (Point(1), "dataclasses.asdict"),
        (Model(x=1), "model_dump()"),
        (type("Name", (str,), {})("a"), "plain str"),
        (OrderedDict(a=1), "plain dict"),
        ((1, 2), "list"),
        ({"a": (1, 2)}, "list"),
    ],
)
def test_a_value_of_another_type_is_refused_with_advice(value, advice):
    with pytest.raises(InvalidValue, match=re.escape(advice)):
        ValueCodec().encode(value)


@pytest.mark.slow
@given(st.lists(KEYS, max_size=5) | st.lists(st.text(max_size=4), max_size=5))
def test_a_batch_of_keys_is_each_key_by_itself(keys):
    expected = outcome_of(lambda: [encode_key(key) for key in keys])
    assert outcome_of(encode_keys, keys) == expected
    assert outcome_of(encode_keys, iter(keys)) == expected


@pytest.mark.slow
@given(st.lists(PLAIN | st.just((1,)), max_size=5) | st.lists(st.binary(), max_size=5))
def test_a_batch_of_values_is_each_value_by_itself(values):
    codec = ValueCodec()
    expected = outcome_of(lambda: [codec.encode(value) for value in values])
    assert outcome_of(codec.encode_all, values) == expected


def round_trip(codec, value, expiry_ms=0):
    return codec.decode(rec.check(rec.make(STAMP, codec.encode(value), expiry_ms), 10**6))


@pytest.mark.slow
@given(PLAIN, st.sampled_from([0, 10**12]))
def test_values_come_back_as_they_were(value, expiry_ms):
    back = round_trip(ValueCodec(), value, expiry_ms)
    assert back == value
    assert type(back) is type(value)


@pytest.mark.slow
@given(PLAIN)
def test_a_serializer_takes_the_place_of_msgpack(value):
    codec = ValueCodec(Pickler())
    assert round_trip(codec, value) == value
    custom = type(value) not in (bytes, str)
    assert (codec.encode(value)[0] == rec.CUSTOM) is custom


def test_a_serializer_carries_what_msgpack_does_not():
    assert round_trip(ValueCodec(Pickler()), (1, {2})) == (1, {2})


@pytest.mark.slow
@given(PLAIN)
def test_the_pass_on_serializer_returns_packed_values_that_round_trip(value):
    passing, other = ValueCodec(PassOn()), ValueCodec()
    got = passing.decode(rec.make(STAMP, other.encode(value)))
    assert type(got) is (type(value) if type(value) in (bytes, str) else Packed)
    assert other.decode(rec.make(STAMP, passing.encode(got))) == value


def test_the_pass_on_serializer_refuses_an_unpacked_value():
    with pytest.raises(InvalidValue, match="bytes, str or Packed, not dict"):
        ValueCodec(PassOn()).encode({})


def test_a_serializer_may_make_text():
    value = {"a": ["ä", 1]}
    assert ValueCodec(json).encode(value)[1:] == json.dumps(value).encode()
    assert Objects(json).loaded(Objects(json).stored(value)) == value
    with pytest.raises(InvalidValue, match="its dumps returned int, not bytes or str"):
        ValueCodec(SimpleNamespace(dumps=len)).encode(value)
    with pytest.raises(InvalidValue, match="the serializer cannot store a value of type set"):
        ValueCodec(json).encode({1})


@pytest.mark.parametrize(
    ("error", "said"),
    [(KeyError("x"), "KeyError: 'x'"), (Unprintable(), "Unprintable .its __str__ raised Attr")],
)
def test_the_error_of_a_serializer_is_named(error, said):
    def fail(_):
        raise error

    with pytest.raises(InvalidValue, match=f"the serializer cannot store .* list: {said}"):
        ValueCodec(SimpleNamespace(dumps=fail)).encode([1])
    with pytest.raises(InvalidValue, match=f"decoded by the serializer: {said}"):
        round_trip(ValueCodec(SimpleNamespace(dumps=json.dumps, loads=fail)), [1])


def test_keys_of_mappings_may_be_numbers():
    assert round_trip(ValueCodec(), {1: "a", b"b": 2}) == {1: "a", b"b": 2}


@pytest.mark.parametrize(
    "value",
    [(1, 2), [(1,)], {(1, 2)}, object(), 2**64, "\ud800", ["\ud800"], Stamp(STAMP), True + 1j],
    ids=lambda value: type(value).__name__ if type(value) is object else repr(value),
)
def test_a_value_that_would_not_round_trip_is_refused(value):
    codec = ValueCodec()
    with pytest.raises(InvalidValue, match=type(value).__name__):
        codec.encode(value)
    assert round_trip(codec, [1]) == [1], "a refusal leaves nothing in the encoder"


def test_a_list_within_itself_is_refused():
    value = []
    value.append(value)
    with pytest.raises(InvalidValue):
        ValueCodec().encode(value)


@pytest.mark.parametrize("body", [b"\x02\xff", b"\x03\xc1", b"\x03", b"\x03\x01\x01", b"\x04x"])
def test_a_value_that_cannot_be_decoded_is_no_value(body):
    """The first byte names the encoding: 2 is text, 3 is msgpack, 4 is a custom serializer."""
    with pytest.raises(InvalidValue, match=r"decoded|serializer"):
        ValueCodec().decode(rec.make(STAMP, body))


def test_lists_that_are_only_announced_take_no_memory():
    """Another program may have written the data; five bytes can announce a huge list."""
    announced = b"\x03" + b"\xdd\x00\x01\x00\x00" * 10_000
    tracemalloc.start()
    try:
        with pytest.raises(InvalidValue, match="it is nested too deep"):
            ValueCodec().decode(rec.make(STAMP, announced))
        _, peak_bytes = tracemalloc.get_traced_memory()
        assert peak_bytes < 500_000  # less than one of these values
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("body", [b"\x03\xc1", b"\x03", b"\x02text", b"\x03\xc3", b"\x03\xa15"])
def test_a_sum_that_is_no_integer_is_a_mistake_of_the_node(body):
    """The bodies are invalid msgpack, empty msgpack, a text, True, and the string "5"."""
    assert amount_of(rec.make(STAMP, b"\x03\x05")) == 5
    with pytest.raises(ProtocolError, match="not an integer"):
        amount_of(rec.make(STAMP, body))


def test_a_serializer_that_fails_is_the_callers_error():
    class Failing:
        def dumps(self, value):
            raise KeyError(value)

        def loads(self, data):
            raise KeyError(data)

    codec = ValueCodec(Failing())
    with pytest.raises(InvalidValue):
        codec.encode(1)
    with pytest.raises(InvalidValue):
        codec.decode(rec.make(STAMP, b"\x04x"))
    assert codec.encode("s") == b"\x02s"


@pytest.mark.parametrize(
    "record",
    [None, rec.tombstone(STAMP), rec.expiry_marker(rec.make(STAMP, b"\x01v", 5))],
    ids=["absent", "deleted", "expired"],
)
def test_records_without_a_value(record):
    assert not has_value(record)


def test_expiry_is_in_seconds():
    assert expires_at(rec.make(STAMP, b"\x01v", 1500)) == 1.5
    assert expires_at(rec.make(STAMP, b"\x01v")) is None


def test_str_and_bytes_keys_are_the_same_bytes():
    assert encode_key("schlüssel") == "schlüssel".encode()
    assert encode_key(b"\xff") == b"\xff"
    assert encode_key("k" * KEY_BYTES_MAX) == b"k" * KEY_BYTES_MAX
    assert encode_keys(["a", b"b"]) == [b"a", b"b"]


@pytest.mark.parametrize(
    "key", ["", b"", "k" * 1025, "ü" * 513, 1, None, bytearray(b"k"), "\ud800"], ids=repr
)
def test_an_invalid_key_is_refused(key):
    with pytest.raises(InvalidKey):
        encode_key(key)
    with pytest.raises(InvalidKey):
        encode_keys([b"fine", key])


@pytest.mark.parametrize("keys", ["xy", b"xy", bytearray(b"xy")])
def test_a_single_key_is_not_taken_for_its_characters(keys):
    with pytest.raises(InvalidKey, match=r"delete_many .* delete$"):
        keys_of_batch("delete_many", keys)


async def test_an_argument_of_the_wrong_type_is_refused_with_a_hint():
    async def value():
        return 1

    forgotten = value()
    codec = ValueCodec()
    for refused, words in [
        (lambda: keys_of_batch("get_many", 5), "get_many takes a list of keys, not int"),
        (lambda: keys_of_batch("get_many", forgotten), "not coroutine .await it first"),
        (lambda: pairs_of_batch("set_many", [("a", 1)]), r"not list; .* dict.pairs"),
        (lambda: pairs_of_batch("set_many", "ab"), "takes a dict from keys to values, not str"),
        (lambda: encode_key(forgotten), "await it first"),
        (lambda: codec.encode(forgotten), "coroutine: await"),
        (lambda: ttl_to_ms(timedelta(0)), "positive"),
        (lambda: check_timeout(timedelta(days=2)), "up to 86400"),
        (lambda: check_level("MOST"), "Consistency.ONE, Consistency.QUORUM"),
    ]:
        with pytest.raises((InvalidKey, InvalidValue), match=words):
            refused()
    forgotten.close()


def test_a_batch_may_be_any_collection():
    keys = {"a": 1, "b": 2}
    for given_keys in (keys, list(keys), tuple(keys), iter(keys), keys.keys()):
        assert keys_of_batch("get_many", given_keys) == ["a", "b"]
    assert pairs_of_batch("set_many", keys) is keys


def test_ttl_is_whole_milliseconds():
    assert [ttl_to_ms(ttl) for ttl in (None, 60, 0.25, 0.0001)] == [0, 60_000, 250, 1]


@pytest.mark.parametrize("ttl", [0, -1, float("nan"), float("inf"), True, "60", 10**12])
def test_an_invalid_ttl_is_refused(ttl):
    with pytest.raises(InvalidValue, match="ttl"):
        ttl_to_ms(ttl)


@pytest.mark.parametrize("timeout", [0, -1.0, float("nan"), float("inf"), True, "2", None])
def test_an_invalid_timeout_is_refused(timeout):
    with pytest.raises(InvalidValue, match="timeout"):
        check_timeout(timeout)


@pytest.mark.parametrize("level", [2, "MOST", None])
def test_an_invalid_consistency_level_is_refused(level):
    with pytest.raises(InvalidValue, match="Consistency"):
        check_level(level)
    assert check_level(Consistency.ALL) is Consistency.ALL


@pytest.mark.slow
@given(st.binary(min_size=16, max_size=16), st.binary(min_size=16, max_size=16))
def test_stamps_print_compare_and_come_back(one, other):
    a, b = Stamp(one), Stamp(other)
    assert Stamp.parse(str(a)) == a
    assert eval(repr(a), {"Stamp": Stamp}) == a
    assert (str(a) < str(b)) == (a < b)
    # The properties give back both halves, apart from the top bits that tell the stamp's kind.
    notes = a[8] & 0xF8 if a[8] >> 3 in (0b10000, 0b10010, 0b10011, 0b10100) else 0  # a purpose
    notes = 0x20 if a[8] >> 5 == 0b001 else notes  # final
    assert (notes << 56 | a.boot).to_bytes(8, "big") == a[8:]
    level = a[0] & 0x80  # the top bit is that of level LINEARIZABLE
    assert (level << 56 | a.wall_ms << 16 | a.counter).to_bytes(8, "big") == a[:8]


@pytest.mark.parametrize(
    "text", ["", "x" * 33, "0" * 33, "0" * 16 + "-" + "g" * 16, "0-0", " " * 16 + "-" + "0" * 16]
)
def test_a_malformed_stamp_is_refused(text):
    with pytest.raises(InvalidValue):
        Stamp.parse(text)


class TimeIsUp(Exception):
    """An exception raised by a signal handler."""


class Interrupted:
    """A serializer that is interrupted by a signal."""

    def dumps(self, _value):
        signal.raise_signal(signal.SIGUSR1)

    def loads(self, _data):
        signal.raise_signal(signal.SIGUSR1)


def test_a_signal_handlers_exception_passes_through_the_codec():
    def handler(*_):
        raise TimeIsUp

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        codec = ValueCodec(Interrupted())
        with pytest.raises(TimeIsUp):
            codec.encode([1])
        with pytest.raises(TimeIsUp):
            codec.decode(rec.make(STAMP, b"\x04x"))
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_equal_strings_name_the_same_key():
    safe = type("Safe", (str,), {"__str__": lambda self: self})  # as in Django
    keys = [
        safe("a"),
        enum.Enum("Job", {"MAIL": "a"}, type=str).MAIL,
        enum.StrEnum("Text", "A").A,
        enum.Enum("Raw", {"A": b"a"}, type=bytes).A,
        type("Masked", (str,), {"__str__": lambda _: "***"})("a"),
        type("MaskedBytes", (bytes,), {"__bytes__": lambda _: b"***"})(b"a"),
    ]
    assert encode_keys(keys) == [b"a"] * len(keys)


def test_a_decimal_is_a_duration():
    assert ttl_to_ms(Decimal("0.5")) == 500
    assert repr(check_timeout(Decimal(2))) == "2.0"
    for invalid in (Decimal("NaN"), Decimal(-1), 1j):
        with pytest.raises(InvalidValue):
            ttl_to_ms(invalid)


@numbers.Integral.register
class Int64:
    """Like the integers of numpy, this is no subclass of int."""

    def __index__(self):
        return 60


@numbers.Integral.register
class Timedelta64:
    """As in numpy, this counts as an integer, and its number is in an unknown unit."""

    def __int__(self):
        return 60


@pytest.mark.parametrize("sixty", [enum.IntEnum("Ttl", {"MINUTE": 60}).MINUTE, Int64()])
def test_integers_of_other_classes_are_taken(sixty):
    assert ttl_to_ms(sixty) == 60_000
    assert repr(check_timeout(sixty)) == "60"
    assert body_of_amount(sixty) == body_of_amount(60)
    assert Near(sixty, sixty, sixty, sixty) == Near(60, 60, 60, 60)


@pytest.mark.parametrize("half", [type("Float64", (float,), {})(0.5), Fraction(1, 2)])
def test_fractions_of_other_classes_are_times_but_no_amounts(half):
    assert ttl_to_ms(half) == 500
    assert repr(check_timeout(half)) == "0.5"
    with pytest.raises(InvalidValue):
        body_of_amount(half)


@pytest.mark.parametrize("check", [ttl_to_ms, check_timeout, body_of_amount])
@pytest.mark.parametrize("given", [True, Timedelta64()])
def test_values_that_only_count_as_integers_are_refused(check, given):
    with pytest.raises(InvalidValue):
        check(given)


def test_a_type_that_cannot_be_stored_is_named_in_full():
    value = type("bool", (), {"__module__": "numpy", "tolist": None})()
    with pytest.raises(InvalidValue, match=r"numpy\.bool.*tolist"):
        ValueCodec().encode(value)
    with pytest.raises(InvalidValue, match=r"numpy\.bool.*tolist"):
        ValueCodec().encode([value])
