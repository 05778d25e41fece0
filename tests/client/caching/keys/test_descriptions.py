"""Values that a function can tell apart have different texts, and plain ones keep theirs."""

import datetime as dt
import enum
import os
import subprocess
import sys
import time
from collections import Counter, OrderedDict, defaultdict
from decimal import Decimal
from fractions import Fraction
from ipaddress import ip_address, ip_interface
from pathlib import Path, PurePosixPath, PureWindowsPath
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from pydantic import TypeAdapter

from cluster.client.caching.keys.descriptions import text_of

WINTER = dt.datetime.fromisoformat("2030-01-10T09:00")
LONDON = ZoneInfo("Europe/London")
AS_IN_0_3 = [
    ([None, True, 1, 0.0, -0.0, "a", b"a"], "list[None, True, 1, 0.0, -0.0, 'a', b'a']"),
    (({2, 1}, {}, {"a": 1}), "tuple[set[1, 2], dict[], dict['a': 1]]"),
    (float("nan"), "nan"),
    (WINTER, "datetime[2030-01-10 09:00:00]"),
    (WINTER.date(), "date[2030-01-10]"),
    (WINTER.time(), "time[09:00:00]"),
    (dt.timedelta(1), "timedelta[1 day, 0:00:00]"),
    (Decimal("-0.0"), "Decimal[-0.0]"),
    (Fraction(1, 2), "Fraction[1/2]"),
    (UUID(int=1), "UUID[00000000-0000-0000-0000-000000000001]"),
    (ip_address("127.0.0.1"), "IPv4Address[127.0.0.1]"),
    (Path("a"), "Path['a']"),
    (int, "type[builtins.int]"),
]


class Money(Decimal):
    def __new__(cls, amount, currency):
        money = super().__new__(cls, amount)
        money.currency = currency
        return money

    def __str__(self):
        return "some money"


class UserId(UUID):
    pass


class Rights(enum.IntFlag):
    READ = 1


def lookalikes():
    """Return values that release 0.3.0 took for another one, or for a plain one."""
    moved = OrderedDict(a=1, b=2)
    moved.move_to_end("a")
    zones = [dt.UTC, dt.timezone(dt.timedelta(0), "GMT"), ZoneInfo("UTC"), LONDON]
    return [
        {"a": 1, "b": 2}, {"b": 2, "a": 1}, OrderedDict(a=1, b=2), moved, Counter("abb"),
        defaultdict(int), defaultdict(list), defaultdict(lambda: 1), frozenset("abcd"),
        *(WINTER.replace(tzinfo=zone, fold=fold) for zone in zones for fold in (0, 1)),
        WINTER.replace(fold=1), dt.time(9, tzinfo=LONDON), dt.time(9, fold=1),
        TypeAdapter(dt.datetime).validate_python("2030-01-10T09:00Z"),
        *(time.struct_time((*time.gmtime(0), zone, 0)) for zone in ("UTC", "GMT")),
        Money(1, "EUR"), Money(1, "USD"), Money(2, "USD"), UserId(int=1), -float("nan"),
        PurePosixPath("a"), PureWindowsPath("a"), Rights(0), Rights.READ, Rights(8), Rights(16),
    ]  # fmt: skip


@pytest.mark.parametrize(("value", "text"), AS_IN_0_3)
def test_plain_values_keep_their_texts(value, text):
    assert text_of(value) == text


def test_lookalikes_have_texts_of_their_own():
    texts = list(map(text_of, lookalikes()))
    assert [text for text, count in Counter(texts).items() if count > 1] == []
    assert texts == list(map(text_of, lookalikes()))
    assert all(text.endswith("}") for text in texts), "no text of release 0.3.0 does"


def test_using_a_value_leaves_its_text():
    for value in (PurePosixPath("a/b"), ip_interface("127.0.0.1/8"), 10**5000):
        before = text_of(value)
        hash(value)
        assert text_of(value) == before


@pytest.mark.slow
def test_another_process_has_the_same_texts():
    environment = os.environ | {"PYTHONHASHSEED": "7", "PYTHONPATH": os.pathsep.join(sys.path)}
    script = f"from {__name__} import *; print(text_of(lookalikes()))"
    said = subprocess.check_output([sys.executable, "-c", script], env=environment, text=True)
    assert said.strip() == text_of(lookalikes())
