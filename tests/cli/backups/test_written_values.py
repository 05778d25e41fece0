"""Typed values of JSON Lines are read as they were meant, or refused with the right form."""

import json

import msgpack
import pytest

from tests.cli.backups.test_json_lines import read


def read_value(name, content):
    return read(json.dumps({"key": "k", "type": "python", "value": {f"${name}": content}}).encode())


@pytest.mark.parametrize(
    ("name", "written", "stored"),
    [
        ("timedelta", "PT1H", "PT3600S"),
        ("timedelta", "P1D", "PT86400S"),
        ("timedelta", "-P1W1DT1H1M1,5S", "-PT694861.5S"),
        ("timedelta", "PT1.5M", "PT90S"),
        ("time", "09:30", "09:30:00"),
        ("time", "T093015,5Z", "09:30:15.500000+00:00"),
        ("date", "2030-W05-4", "2030-01-31"),
        ("datetime", "2030-01-31", "2030-01-31T00:00:00"),
        ("datetime", "2030-01-31 09:30:00+01", "2030-01-31T09:30:00+01:00"),
        ("datetime", "20300131T0930[Europe/Berlin]", "2030-01-31T09:30:00+01:00[Europe/Berlin]"),
    ],
)
def test_forms_of_iso_8601_are_read(name, written, stored):
    body = b"\3" + msgpack.packb({(name,): stored})
    assert read_value(name, written) == ([(b"k", body, 0)], {})


REFUSED = {
    "time": ["09.30", "09:30.5", "09:30:15:20", "09301520", "09:30+01.30", "25:00", 930],
    "datetime": [
        "2030-01-31+01:00", "2030-01-31-05:00", "2030-01-31T09.30", "2030013109300",
        "2030-01-31T09:30[Europe/Berln]",
    ],
    "date": ["2030013109", "31.01.2030", "2030-02-30"],
    "timedelta": ["P1M", "P1Y", "P", "PT", "P1DT", "1:00:00", 60, "P9999999999D"],
    "decimal": ["9,90", 9.9],
    "uuid": ["1"],
    "set": ["ab", [[]]],
}  # fmt: skip


@pytest.mark.parametrize(("name", "written"), [(a, b) for a in REFUSED for b in REFUSED[a]])
def test_other_forms_are_refused_with_an_example_that_is_read(name, written):
    good, bad = read_value(name, written)
    assert not good
    example, _ = json.JSONDecoder().raw_decode(bad["line 1"].partition("write it like ")[2])
    assert read_value(name, example)[0]


def test_an_expiry_is_not_guessed():
    good, bad = read(b'{"key": "k", "value": 1, "expires_at": "2030-01-31T09.30Z"}')
    assert not good
    assert "2030-01-31T12:00:00Z" in bad["line 1"]
