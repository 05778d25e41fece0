"""Dates, times, decimals, UUIDs and sets: their stored form, and where they are shown."""

import copy
import datetime as dt
import json
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgpack
import pytest

from cluster.cli.backups.importing import record_of
from cluster.cli.backups.json_lines import line_of
from cluster.cli.terminal.output import json_text
from cluster.client.typed_values import typed
from cluster.client.values import ValueCodec
from cluster.errors import InvalidValue
from cluster.management.http.browsing.readable import content_of
from cluster.management.http.value_bodies import as_json, checked
from tests.cli.backups.test_json_lines import read

CODEC = ValueCodec()
BERLIN = ZoneInfo("Europe/Berlin")
AMBIGUOUS_TIME = dt.datetime(2020, 10, 25, 2, 30, tzinfo=BERLIN)
STORED = [
    (AMBIGUOUS_TIME, "2020-10-25T02:30:00+02:00[Europe/Berlin]"),
    (AMBIGUOUS_TIME.replace(fold=1), "2020-10-25T02:30:00+01:00[Europe/Berlin][fold=1]"),
    (AMBIGUOUS_TIME.replace(month=3, day=29), "2020-03-29T02:30:00+01:00[Europe/Berlin]"),
    (AMBIGUOUS_TIME.replace(tzinfo=None, microsecond=7), "2020-10-25T02:30:00.000007"),
    (dt.datetime.min.replace(tzinfo=dt.UTC), "0001-01-01T00:00:00+00:00"),
    (dt.date.max, "9999-12-31"),
    (dt.time(0), "00:00:00"),
    (dt.time(9, tzinfo=BERLIN), "09:00:00[Europe/Berlin]"),
    (dt.timedelta(0), "PT0S"),
    (dt.timedelta(seconds=-0.05), "-PT0.05S"),
    (dt.timedelta.max, "PT86399999999999.999999S"),
    (dt.timedelta.min, "-PT86399999913600S"),
    (Decimal("9.90"), "9.90"),
    (Decimal("1" * 50), "1" * 50),
    (Decimal("-Infinity"), "-Infinity"),
    (UUID(int=5), "00000000-0000-0000-0000-000000000005"),
    (set(), []),
    (frozenset((8, 1)), [1, 8]),
]


def assert_imports_as(line, stored):
    """Check that a line of a backup gives the key `k` this body, without expiry."""
    imported, bad_lines = read(line)
    assert imported == [(b"k", stored, 0)]
    assert bad_lines == {}


def body(name, content):
    """Return the stored form of a typed value: the byte for msgpack, then its type and content."""
    return b"\3" + msgpack.packb({(name,): content})


@pytest.mark.parametrize(("value", "content"), STORED)
async def test_a_value_has_its_stored_form_and_is_shown_everywhere(value, content):
    name = type(value).__name__.lower()
    assert CODEC.encode(value) == body(name, content)
    row = {"field": [value]}
    stored = CODEC.encode(row)
    record = record_of(stored, 0)
    back = CODEC.decode(record)
    assert (back, repr(back)) == (row, repr(row))
    shown = {"text": repr(row), "is_cut": False, "source": None, "is_structured": True}
    assert content_of(record) == shown
    packed = stored[1:]  # without the byte that names the encoding
    assert json.loads(as_json(await checked(packed))) == {"field": [content]}
    assert json.loads(json_text(row)) == {"field": [content]}
    line = line_of(b"k", record)
    assert json.loads(line)["value"] == {"field": [{f"${name}": content}]}
    assert_imports_as(line, stored)
    with pytest.raises(TypeError):  # as release 0.2.0 reads it
        msgpack.unpackb(packed, strict_map_key=False)


@pytest.mark.parametrize(
    "value",
    [
        {dt.date.min: {frozenset((UUID(int=1), b"\xff")), None, "a"}},
        [{"$date": "2030-01-31"}, {"$other": 1}, Decimal(1)],
        [{"$date": "2030-01-31"}, Decimal(1)],
        {"$date": "2030-01-31"},
        [msgpack.ExtType(1, b"own"), msgpack.Timestamp(5), {1}],
    ],
)
def test_nested_values_and_lookalikes_stay_as_they_are(value):
    record = record_of(stored := CODEC.encode(value), 0)
    assert CODEC.decode(record) == value
    assert_imports_as(line_of(b"k", record), stored)
    assert json.loads(json_text(value))


def test_a_moment_stays_the_same_under_other_rules_for_its_zone():
    moment = typed("datetime", "2020-01-01T12:00:00+00:00[Europe/Berlin]")
    assert (moment.hour, moment.tzinfo) == (13, BERLIN)


@pytest.mark.parametrize(
    ("name", "content"),
    [("later", ""), ("set", "ab"), ("set", [[]]), ("decimal", "x"), ("uuid", 1),
     ("timedelta", "5"), ("datetime", "2030-01-31T09:00[Nowhere]")],
)  # fmt: skip
def test_a_damaged_value_is_an_error_and_is_kept_by_backups(name, content):
    record = record_of(body(name, content), 0)
    with pytest.raises(InvalidValue):
        CODEC.decode(record)
    assert_imports_as(line_of(b"k", record), body(name, content))


def test_a_subclass_is_refused():
    with pytest.raises(InvalidValue):
        CODEC.encode(type("Money", (Decimal,), {})(1))


@pytest.mark.parametrize(
    ("kind", "written"), [(dt.datetime, "2030-07-01T12:00:00+05:30"), (dt.time, "09:00:00")]
)
def test_a_zone_that_this_machine_lacks_has_the_stored_offset_and_keeps_its_name(kind, written):
    stored = body(kind.__name__, f"{written}[Asia/Nowhere]")
    value = CODEC.decode(record_of(stored, 0))
    assert value == kind.fromisoformat(written)
    assert value.isoformat() == written
    assert CODEC.encode(copy.deepcopy(value)) == stored
    line = line_of(b"k", record_of(stored, 0))
    assert json.loads(line)["type"] == "python"
    assert_imports_as(line, stored)


def test_other_times_can_be_converted_to_a_zone_that_this_machine_lacks():
    moment = typed("datetime", "2030-07-01T12:00:00+05:30[Asia/Nowhere]")
    assert moment.astimezone(dt.UTC).astimezone(moment.tzinfo).hour == 12
