"""Small programs that use `cached` as released versions allow; `main` reports how each one fares.

A program returns the calls to make: a cached function with its arguments. All functions count
their runs in `RUNS`.
"""

import collections
import contextlib
import dataclasses
import datetime as dt
import enum
import functools
import json
import logging
import re
import sqlite3
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, TypedDict
from urllib.parse import urlsplit

import attrs
import backoff
import django
import pydantic
import tenacity
import wrapt
from django.conf import settings
from django.db import models, transaction
from django.db.models.utils import create_namedtuple_class
from django.utils.safestring import mark_safe

from cluster.client.blocking import connect
from cluster.client.caching import cached

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
)
django.setup()

RUNS = []
CLIENTS = []
PROGRAMS = {}
NAMED = {"name": "result"} if "name" in cached.__kwdefaults__ else {}  # 0.5.0 has no names
keep = cached(lambda: CLIENTS[0], 600)


def ran(*seen):
    RUNS.append(1)
    return repr(seen)


def holding(held):
    def decorate(function):
        @functools.wraps(function)
        def wrapper(*args, **kwargs):
            assert held is not None
            return function(*args, **kwargs)

        return wrapper

    return decorate


def without_wraps(function):
    return lambda *args, **kwargs: function(*args, **kwargs)  # noqa: PLW0108 - as people write them


class Labelled:
    def __init__(self, function, label=""):
        functools.update_wrapper(self, function)
        self.label = label

    def __call__(self, *args, **kwargs):
        return self.label + self.__wrapped__(*args, **kwargs)


@wrapt.decorator
def traced(function, _instance, args, kwargs):
    return function(*args, **kwargs)


@contextlib.contextmanager
def timed():
    yield


DECORATORS = {
    "none": lambda function: function,
    "tenacity": tenacity.retry(
        stop=tenacity.stop_after_attempt(3),
        wait=tenacity.wait_exponential(),
        retry=tenacity.retry_if_exception_type(OSError),
        before_sleep=tenacity.before_sleep_log(logging.getLogger("retry"), logging.INFO),
    ),
    "backoff": backoff.on_exception(backoff.expo, OSError, max_tries=3),
    "atomic": transaction.atomic,
    "validate_call": pydantic.validate_call,
    "wrapt": traced,
    "contextmanager": timed(),
    "singledispatch": functools.singledispatch,
    "lru_cache": functools.lru_cache(0),
    "a_class": Labelled,
    "without_wraps": without_wraps,
    "a_lock": holding(threading.Lock()),
    "a_pattern": holding(re.compile(r"\d+")),
    "a_connection": holding(sqlite3.connect(":memory:")),
}
FORMS = {
    "above": "@keep\n@{decorator}\ndef {name}({parameters}): {body}\nmade = {name}",
    "by_call": "def {name}({parameters}): {body}\nmade = keep({decorator}({name}))",
    "rebound": "def {name}({parameters}): {body}\nmade = {name} = keep({decorator}({name}))",
    "nested": "def {name}():\n @keep\n @{decorator}\n def f({parameters}): {body}\n return f\nmade = {name}()",  # noqa: E501
    "static": "class {name}:\n @staticmethod\n @keep\n @{decorator}\n def f({parameters}): {body}\nmade = {name}.f",  # noqa: E501
}
PARAMETERS = "text: str, page: int = 1, " + ", ".join(f"{name}=None" for name in "abcdefgh")


def decorated(decorator, form):
    source = FORMS[form].format(
        decorator=f"DECORATORS[{decorator!r}]",
        name=f"{decorator}_{form}",
        parameters=PARAMETERS,
        body=f"return ran({form!r}, text, page)",
    )
    exec(compile(source, __file__, "exec"), globals())
    made = globals()["made"]
    return [functools.partial(made, "tea"), functools.partial(made, "rum", page=1)]


for _decorator in DECORATORS:
    for _form in FORMS:
        PROGRAMS[f"{_decorator} {_form}"] = functools.partial(decorated, _decorator, _form)


class Size(models.TextChoices):
    SMALL = "s"


class Query(pydantic.BaseModel):
    text: str = "tea"
    offset: int = pydantic.Field(0, deprecated=True)


class Page[T](pydantic.BaseModel):
    content: T


@dataclasses.dataclass
class Order:
    count: int

    @functools.cached_property
    def total(self):
        return 3 * self.count


@dataclasses.dataclass
class Reduced:
    count: int

    def __reduce__(self):
        return Reduced, (self.count,)


@dataclasses.dataclass
class Hashed:
    count: int

    def __post_init__(self):
        self._hash = hash(self.count)

    def __hash__(self):
        return self._hash


def used_order():
    order = Order(2)
    assert order.total
    return order


def local_dataclass():
    @dataclasses.dataclass(frozen=True)
    class Local:
        count: int = 1

        def double(self):
            return 2 * self.count

    return Local()


VALUES = {
    "plain": lambda: [1, 2.0, True, None, {"b": 1, "a": {2}}],
    "standard": lambda: (Decimal("1.50"), uuid.UUID(int=1), Path("a"), dt.timedelta(1)),
    "named offset": lambda: dt.datetime(2030, 1, 1, tzinfo=dt.timezone(dt.timedelta(hours=2), "X")),
    "calendar week": lambda: dt.date(2027, 1, 4).isocalendar(),
    "struct_time": lambda: time.gmtime(0),
    "version": lambda: sys.version_info,
    "url": lambda: urlsplit("http://a/b"),
    "flags": lambda: re.IGNORECASE | re.MULTILINE,
    "NoneType": lambda: type(None),
    "counter": lambda: collections.Counter("aab"),
    "Django row": lambda: create_namedtuple_class("id", "name")(1, "tea"),
    "Django choice": lambda: Size.SMALL,
    "Django safe text": lambda: mark_safe("tea"),
    "deprecated field": Query,
    "generic list": lambda: Page[list[int]](content=[1]),
    "generic union": lambda: Page[Query | None](content=None),
    "generic literal": lambda: Page[Annotated[Literal["a"], "note"]](content="a"),
    "filled cached_property": used_order,
    "own __reduce__": lambda: Reduced(1),
    "stored hash": lambda: Hashed(1),
    "local dataclass": local_dataclass,
    "local named tuple": lambda: collections.namedtuple("Row", "id")(1),  # noqa: PYI024
    "local enum": lambda: enum.Enum("Colour", "RED").RED,
    "local attrs": lambda: attrs.make_class("Row", ["id"])(1),
    "local model": pydantic.create_model("Row", id=(int, 1)),
}


@keep
def shown(value):
    return ran(value)


def taking(make):
    return [functools.partial(shown, make())]


def returning(name, make, annotation=Any):
    value = make()

    def function():
        ran()
        return value

    function.__annotations__["return"] = annotation
    return [functools.partial(cached(CLIENTS[0], 600, key=lambda: name, **NAMED)(function))]


for _name, _make in VALUES.items():
    PROGRAMS[f"argument: {_name}"] = functools.partial(taking, _make)
    PROGRAMS[f"result: {_name}"] = functools.partial(returning, _name, _make)


class User(TypedDict):
    joined: pydantic.AwareDatetime


for _name, (_annotation, _make) in {
    "marker": (User, lambda: {"joined": dt.datetime(2030, 1, 1, tzinfo=dt.UTC)}),
    "iterator": (Iterator[str], lambda: ["Ada"]),
    "missing None": (int, lambda: None),
    "wrong items": (list[int], lambda: ["1"]),
    "dict for model": (Query, lambda: {"text": "tea"}),
}.items():
    PROGRAMS[f"annotation: {_name}"] = functools.partial(returning, _name, _make, _annotation)


def fetch(user):
    return ran(user)


def fail(user):
    raise OSError(ran(user))


def falling_back(text):
    once = tenacity.stop_after_attempt(1)
    return tenacity.retry(stop=once, retry_error_callback=lambda _: text)(fail)


PROGRAMS |= {
    "two labels": lambda: [functools.partial(keep(Labelled(fetch, each)), 7) for each in "ab"],
    "two fallbacks": lambda: [functools.partial(keep(falling_back(each)), 7) for each in "ab"],
    "equal arguments": lambda: [functools.partial(shown, each) for each in (7, 7.0, Decimal(7))],
    "many closures": lambda: [
        functools.partial(keep((lambda by: lambda: ran(by))(each)))  # noqa: PLC3002 - a factory
        for each in range(20)
    ],
}


def outcome_of(program, *, invalidates):
    """Return how often the functions run in two rounds of calls, or what goes wrong."""
    calls = program()
    expected = [repr(call.func.__wrapped__(*call.args, **call.keywords)) for call in calls]
    RUNS.clear()
    if [repr(call()) for call in calls * 2] != expected * 2:
        return "wrong result"
    runs = len(RUNS)
    for call in calls * invalidates:
        RUNS.clear()
        call.func.invalidate(*call.args, **call.keywords)
        call()
        if not RUNS:
            return "not invalidated"
    return runs


def main():
    address, prefix, process = sys.argv[1:]
    outcomes = {}
    with connect(address, prefix=prefix, timeout=60) as cache:
        CLIENTS.append(cache)
        for name, program in PROGRAMS.items():
            try:
                outcomes[name] = outcome_of(program, invalidates=process == "last")
            except Exception as error:  # noqa: BLE001 - the test reports it
                outcomes[name] = repr(error)
    json.dump(outcomes, sys.stdout)


if __name__ == "__main__":
    main()
