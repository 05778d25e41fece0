"""Which results of loaders come back as they were."""

import collections
import dataclasses
import datetime as dt
import decimal
import enum
import json
import pickle
import uuid
from zoneinfo import ZoneInfo

import pytest

from cluster.client.methods.loading.differences import difference
from cluster.client.values import ValueCodec
from cluster.core.storage import record as rec

State = enum.StrEnum("State", "PAID")
Rank = enum.IntEnum("Rank", "FIRST")


class Plain:
    def __init__(self, number=0):
        self.number = number
        self.itself = self


@dataclasses.dataclass
class Row:
    content: object


def difference_of(value, serializer=None):
    """Store and read a value; return how its copy differs, or "" if it is the same."""
    codec = ValueCodec(serializer)
    return difference(value, codec.decode(rec.make(bytes(16), codec.encode(value))))


@pytest.mark.parametrize("serializer", [None, pickle])
def test_usual_results_come_back_the_same(serializer):
    ambiguous_time = dt.datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    value = {
        "plain": [None, True, 1, -0.0, float("nan"), "a", b"b", {1: {}}],
        "typed": [
            ambiguous_time,
            dt.time(9),
            decimal.Decimal("NaN"),
            uuid.UUID(int=7),
            set(range(99)),
        ],
    }
    assert difference_of(value, serializer) == ""


def test_pickled_objects_need_no_equality():
    value = [Plain(), Row(Plain()), Row(float("nan")), State.PAID, collections.deque([Plain()])]
    assert difference_of(value, pickle) == ""
    assert difference_of({Plain(number) for number in range(99)}, pickle) == ""


def test_the_uuid_of_asyncpg_counts_as_a_uuid():
    kind = type("UUID", (uuid.UUID,), {"__module__": "asyncpg.pgproto.pgproto"})
    assert difference_of([kind(int=7)]) == ""


def test_an_error_of_the_comparison_is_a_difference():
    class Broken:
        __hash__ = None

        def __eq__(self, other):
            raise KeyError

    assert difference(Broken(), Broken()) == "it cannot be compared with its copy (KeyError)"


@pytest.mark.parametrize(
    ("value", "serializer", "text"),
    [
        (State.PAID, None, "State would come back as str"),
        ([{"rank": Rank.FIRST}], None, "Rank would come back as int"),
        ({State.PAID: 1}, None, "State would come back as str"),
        ([bytearray(b"a")], None, "bytearray would come back as bytes"),
        ([[], (1, 2)], json, "tuple would come back as list"),
        ({1: 2}, json, "int would come back as str"),
    ],
)
def test_a_changed_type_is_named(value, serializer, text):
    assert difference_of(value, serializer) == text


def test_changed_content_is_found():
    assert difference([1.25], [1.2])
    assert difference(Row(State.PAID), Row("paid"))
    assert difference(Row([1]), Row([]))
    winter = dt.datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/London"))
    assert difference(winter, winter.astimezone(dt.UTC))
