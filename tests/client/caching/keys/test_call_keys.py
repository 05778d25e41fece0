"""The key of a function call: one for each set of arguments, and the same in every process."""

import datetime as dt
import enum
import logging
import os
import pickle
import subprocess
import sys
from collections import OrderedDict, deque
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from functools import Placeholder, cache, cached_property, partial, partialmethod, wraps
from ipaddress import ip_address
from itertools import product
from pathlib import Path
from random import Random
from types import ModuleType, SimpleNamespace
from typing import NamedTuple

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel, create_model

from cluster.client.caching import cached
from cluster.client.caching.keys.call_keys import CallKeys
from cluster.client.caching.keys.definitions import PARTS_MAX
from cluster.client.caching.keys.descriptions import text_of
from cluster.errors import InvalidKey

UTC = dt.UTC


class Colour(enum.Enum):
    RED = 1


def report(user, full=False, *more, **options):
    """A function with a cache."""


KEYS = CallKeys(report)
NAME = f"{__name__}.report"


def test_calls_that_are_one_have_one_key():
    assert KEYS.key_of(7) == KEYS.key_of(user=7) == KEYS.key_of(7, False)
    assert KEYS.key_of(7) == f"{NAME}(7, False, tuple[], dict[])"
    assert KEYS.key_of(user=7, full=True) == KEYS.key_of(full=True, user=7)
    assert KEYS.key_of({3, 1, 2}) == KEYS.key_of({1, 2, 3})


def test_calls_that_differ_have_other_keys():
    values = [
        1, True, 1.0, "1", b"1", None, (1,), [1], {1}, {1: 1}, ("1, 1",), ("1", "1"), Colour.RED,
        Decimal(1), dt.date(2024, 1, 1), "2024-01-01", dt.datetime(2024, 1, 1, tzinfo=UTC),
        "x" * 500, "x" * 501,
    ]  # fmt: skip
    assert len({KEYS.key_of(value) for value in values}) == len(values)


simple = st.none() | st.booleans() | st.integers() | st.text() | st.binary()
values = st.recursive(
    simple,
    lambda inner: st.lists(inner) | st.tuples(inner, inner) | st.dictionaries(simple, inner),
    max_leaves=10,
)


@pytest.mark.slow
@given(values, values)
def test_texts_are_the_same_if_and_only_if_the_values_are(one, other):
    assert (text_of(one) == text_of(other)) == (repr(one) == repr(other))


def test_long_arguments_make_no_long_key():
    assert len(KEYS.key_of("x" * 100_000)) < 200


def test_an_argument_without_a_stable_text_is_refused():
    for value in (object(), report, [object()], CallKeys(report)):
        with pytest.raises(InvalidKey, match=r'ignore=\("user",\)'):
            KEYS.key_of(value)


SCRIPT = """
import functools
import sys
from cluster.client.caching.keys.call_keys import CallKeys

def load(wanted):
    pass

class Shop:
    pass

print(CallKeys(load).key_of({"a", "b", "c", "d"}), CallKeys(functools.cache(load)).key_of(Shop))

def made(by):
    return lambda x: x * by if x in {"a", "b", "c", "d"} else load

class Name(str):
    pass

print(CallKeys(made(2)).key_of(Name("a")), file=sys.stderr)
"""


@pytest.mark.slow
def test_every_process_makes_the_same_key_for_a_module(tmp_path):
    (tmp_path / "shop.py").write_text(SCRIPT)
    path = os.pathsep.join(["", *sys.path])
    said, made = set(), set()
    for seed, command in (
        ("1", ["-m", "shop"]),
        ("2", ["-m", "shop"]),
        ("3", ["-c", "import shop"]),
    ):
        done = subprocess.run(
            [sys.executable, *command], cwd=tmp_path, capture_output=True, text=True, check=True,
            env=os.environ | {"PYTHONHASHSEED": seed, "PYTHONPATH": path},
        )  # fmt: skip
        said.add(done.stdout)
        made.add(done.stderr)
    assert said == {"shop.load(set['a', 'b', 'c', 'd']) shop.load(type[shop.Shop])\n"}
    assert len(made) == 1
    assert made.pop().startswith("shop.made.<locals>.<lambda><")


class Safe(str):
    """A text type like that of templates."""

    __slots__ = ()

    def __html__(self):
        return self


class Plain(str):  # noqa: SLOT000 - as people write them
    """A text type like that of forms."""


class Marked(str):  # noqa: SLOT000 - as above
    role = ""


class Celsius(NamedTuple):
    degrees: int


class Fahrenheit(NamedTuple):
    degrees: int


class Number:
    """A number type like the scalars of numpy."""

    def __init__(self, value):
        self.value = value

    def item(self):
        return self.value


Number.__module__, Number.__qualname__ = "numpy", "generic"


def test_the_order_of_further_keywords_counts():
    assert KEYS.key_of(7, a=1, b=2) != KEYS.key_of(7, b=2, a=1)


def test_values_of_derived_types_have_keys_of_their_own(monkeypatch):
    monkeypatch.setitem(sys.modules, "numpy", SimpleNamespace(generic=Number))
    values = [
        "a", Safe("a"), Path("a"), 20, (20,), Celsius(20), Fahrenheit(20), {"a": 1},
        Plain("a"), Number(20), Number(21),
        OrderedDict(a=1), ip_address("127.0.0.1"), ip_address("::1"), int, float,
    ]  # fmt: skip
    assert len({KEYS.key_of(value) for value in values}) == len(values)


def test_the_attributes_of_a_text_count():
    marked = Marked("a")
    marked.role = "admin"
    assert KEYS.key_of(marked) != KEYS.key_of(Marked("a"))
    marked.role = object()
    with pytest.raises(InvalidKey, match="type object"):
        KEYS.key_of(marked)


def test_an_argument_that_contains_itself_is_refused():
    endless = []
    endless.append(endless)
    with pytest.raises(InvalidKey, match="contains itself"):
        KEYS.key_of(endless)


@dataclass
class Page:
    number: object


@attrs.frozen
class Range:
    start: int


@dataclass
class Rows(list):
    """An object whose fields do not identify its rows."""

    table: str


class Filter(BaseModel):
    colour: str = "red"


def test_objects_that_are_declared_by_their_fields_have_the_key_of_these():
    for make in (Page, Range, lambda number: Filter(colour=str(number))):
        assert KEYS.key_of(make(1)) == KEYS.key_of(make(1))
    values = [Page(1), Page(2), Page("1"), Range(1), Range(2), Filter(), Filter(colour="blue"), 1]
    assert len({KEYS.key_of(value) for value in values}) == len(values)
    with pytest.raises(InvalidKey, match="type object"):
        KEYS.key_of(Page(object()))
    filled = Rows("users")
    filled.append(1)
    assert len({KEYS.key_of(rows) for rows in (filled, Rows("users"), Rows("shops"))}) == 3


# ---------------------------------------------------------------- functions


def scaled(by):
    def scale(price):
        return price * by

    return scale


def twice(function):
    def wrapper(price):
        return function(function(price))

    return wrapper


def listed(kind):
    if kind == "net":

        def price(item):
            return item
    else:

        def price(item):
            return item + 1

    return price


def remembered(by):
    return cache(scaled(by))


def countdown():
    def count(number):
        return [number, *count(number - 1)] if number else []

    return count


def key_of(function):
    """Return the key of the call `function(1)`; the function must be fit for caching."""
    key, _ = CallKeys(function).keys_to_load(1)
    return key


def flaw_of(function):
    """Return why a function is not cached."""
    with pytest.raises(InvalidKey, match='name="') as refused:
        key_of(function)
    return str(refused.value)


def is_deleted(loaded, deleted):
    """Whether the result of `keys_to_delete` invalidates that of `keys_to_load`."""
    return not set(loaded).isdisjoint(deleted)


def test_functions_of_one_name_are_told_apart():
    functions = [
        lambda price: price, lambda price: price * 2, lambda price: {price in {"a", "b"}},
        scaled(2), scaled(3), scaled("2"), twice(scaled(2)), twice(scaled(3)), twice(report),
        listed("net"), listed("gross"), countdown(),
        partial(report, 7), partial(report, 8), partial(report, full=True),
    ]  # fmt: skip
    assert len({key_of(function) for function in functions}) == len(functions)


def test_functions_with_a_cache_of_their_own_are_told_apart():
    for make in (remembered, lambda by: twice(remembered(by))):
        assert key_of(make(2)) == key_of(make(2)) != key_of(make(3))


def test_the_defaults_of_a_function_that_is_used_count():
    functions = [twice(lambda price, by=by: price * by) for by in (2, 2, 3)]
    assert key_of(functions[0]) == key_of(functions[1]) != key_of(functions[2])


def test_a_function_may_use_a_log():
    log = logging.getLogger(__name__)
    assert key_of(lambda price: log.info("%s", price))


def test_a_function_may_use_one_that_is_made_after_it():
    def made(by):
        keys = CallKeys(twice(lambda price: later(price) + 1))

        def later(price):
            return price * by

        return keys

    assert made(2).key_of(1) == made(2).key_of(1) != made(3).key_of(1)
    keys = made(Shop())
    assert not keys.identity.flaw
    keys.key_of(1)
    assert "'by', which it uses, of type Shop" in keys.identity.flaw


def test_a_method_may_use_its_class():
    class Local:
        def price(self, item):
            return super().__eq__(item)

        keys = CallKeys(price)

    assert not Local.keys.identity.flaw


def test_a_function_that_is_made_again_is_the_same():
    for make in (partial(scaled, 2), partial(listed, "net"), countdown, lambda: twice(scaled(2))):
        assert key_of(make()) == key_of(make())


def test_a_function_with_arguments_given_is_that_function():
    assert CallKeys(partial(report, 7)).key_of(full=True) == KEYS.key_of(7, True)
    assert CallKeys(partial(partial(report, 7), full=True)).key_of() == KEYS.key_of(7, True)
    assert CallKeys(partial(report, full=True)).key_of(7, full=False) == KEYS.key_of(7)


def quote(db, product, currency, day=1):
    """Not called."""


@dataclass
class Prices:
    quote_in_euros = partialmethod(quote, Placeholder, "EUR")


def test_arguments_fill_the_placeholders_of_a_partial():
    inner = partial(quote, Placeholder, Placeholder, "EUR")
    inner.note = "a partial with attributes is not flattened"
    for function in (partial(inner, None), partial(inner, None, Placeholder, 1)):
        assert CallKeys(function).key_of(7) == CallKeys(quote).key_of(None, 7, "EUR")
    for function in (partial(inner, None), Prices().quote_in_euros):
        assert CallKeys(function, "euros", ["day"]).key_of(7, 2) == "euros(7)"
    keys = CallKeys(inner, "euros", ["db"])
    assert keys.key_of(object(), 7) == "euros(7, 1)"
    assert "euros(7, 1)" in keys.keys_to_delete(7)
    assert "euros(7, 1)" in keys.keys_to_delete(object(), 7)


def test_a_partial_that_leaves_self_open_tells_classes_apart():
    keys = CallKeys(partial(Shop.price, Placeholder, "tea"), "tea", ["self"])
    assert keys.key_of(Shop()) != keys.key_of(Prices())


class Shop:
    def __init__(self, *items):
        if items:
            self.items = items

    def price(self, item):
        """Not called."""

    __call__ = price

    @classmethod
    def owner(cls, name):
        """Not called."""


class Branch(Shop):
    pass


def test_objects_that_can_be_called_are_told_apart_by_what_is_in_them():
    functions = [Shop(), Branch(), Shop(1), Shop(2), Shop.owner, Branch.owner]
    assert len({key_of(function) for function in functions}) == len(functions)
    assert key_of(Shop(1)) == key_of(Shop(1))


def test_methods_that_are_not_written_in_python_are_told_apart_by_their_objects():
    assert key_of({1: "a"}.get) == key_of({1: "a"}.get) != key_of({1: "b"}.get)
    assert "of type Random" in flaw_of(Random(1).getrandbits)
    assert key_of(len) == "builtins.len(1)"


def test_a_function_may_use_another_one_with_a_cache():
    def made(inner):
        other = cached(None, 60)(inner)
        return lambda price: other(price) + 1

    functions = [made(scaled(2)), made(scaled(3)), made(report)]
    assert len({key_of(function) for function in functions}) == len(functions)
    assert "of type partial" in flaw_of(made(partial(scaled(2), 1)))


def test_an_object_without_a_stable_text_is_reported_by_name():
    assert "'by', which it uses, of type Shop" in flaw_of(scaled(Shop()))
    assert "of type Shop" in flaw_of(Shop(Shop()))
    with pytest.raises(InvalidKey, match=r'ignore=\("self",\)'):
        CallKeys(Shop().price).key_of(1)
    CallKeys(scaled(Shop())).key_of(1)  # deleting an absent key does no harm


class Proxy:
    """An object like `flask.current_app` outside of an application."""

    def __getattribute__(self, name):
        raise RuntimeError("working outside of an application")


def test_proxies_are_not_asked_what_they_stand_for():
    with pytest.raises(InvalidKey, match="type Proxy"):
        KEYS.key_of(Proxy())
    assert "type Proxy" in flaw_of(scaled(Proxy()))


@dataclass
class Query:
    number: int

    @cached_property
    def double(self):
        return 2 * self.number


def test_a_filled_cached_property_counts_for_loading_but_not_for_invalidating():
    fresh, used, assigned = queries = Query(1), Query(1), Query(1)
    assert used.double == 2
    assigned.double = 3
    assert len({KEYS.keys_to_load([query]) for query in queries}) == 3
    assert len({key_of(scaled(query)) for query in queries}) == 3
    assert KEYS.keys_to_load([fresh, used]) != KEYS.keys_to_load([used, fresh])
    for one, other in product(queries, repeat=2):
        assert is_deleted(KEYS.keys_to_load([one]), KEYS.keys_to_delete([other]))


class Lazy:
    """Works like `cached_property`, as the descriptors of several frameworks do."""

    def __get__(self, instance, owner):
        return self if instance is None else vars(instance).setdefault("total", 2)


@dataclass
class Order:
    total = Lazy()
    paid: object = Lazy()


def test_any_descriptor_that_fills_an_attribute_counts_as_a_cached_property():
    order = Order(paid=1)
    key = KEYS.keys_to_load(order)
    assert key != KEYS.keys_to_load(Order(paid=0))
    assert order.total == 2
    assert is_deleted(key, KEYS.keys_to_delete(order))
    assert KEYS.keys_to_load(order) != key


@attrs.frozen(cache_hash=True)
class Tag:
    name: str


def test_a_hash_that_attrs_remembers_changes_no_key():
    (hashed,) = {Tag("a")}
    assert KEYS.keys_to_load(hashed) == KEYS.keys_to_load(Tag("a"))


@dataclass
class Backlog(deque):
    name: str = ""

    def __call__(self, item):
        """Not called."""


@dataclass
class Buffer(bytearray):
    name: str = ""


def test_an_object_with_data_outside_of_its_attributes_is_refused():
    for value in (Backlog(), Buffer()):
        with pytest.raises(InvalidKey, match="of type"):
            KEYS.key_of(value)
    assert "of type" in flaw_of(Backlog())


@pytest.mark.parametrize(
    "make",
    [
        lambda text: make_dataclass("Row", [text]),
        lambda text: make_dataclass("Row", [("a", str, text)]),
        lambda text: attrs.make_class("Row", {"a": attrs.field(converter=lambda _: text)}),
        lambda text: create_model("Row", a=(str, text)),
        lambda text: Listing[create_model("Row", a=(str, text))],
        lambda text: enum.Enum("Row", {"A": text}).A,
        lambda text: type("Row", (), {"__tablename__": text}),
        lambda text: type("Row", (), {"rate": property(lambda _: text)}),
    ],
)
def test_classes_that_are_made_at_run_time_are_told_apart_by_their_definitions(make):
    assert KEYS.key_of(make("x")) == KEYS.key_of(make("x")) != KEYS.key_of(make("y"))


@pytest.mark.slow
def test_a_class_that_is_made_at_run_time_is_refused_if_it_has_hidden_state():
    for hidden in (object(), (each for each in "a"), [0] * PARTS_MAX):
        made = type("Row", (), {"hidden": hidden, "__call__": report})
        with pytest.raises(InvalidKey):
            KEYS.key_of(made)
        assert flaw_of(made())


class Listing[T](BaseModel):
    pass


def test_a_generic_model_has_a_key_wherever_it_was_first_used():
    assert text_of(Listing[int]) == f"type[{__name__}.Listing[int]]"
    assert text_of(Listing[Decimal]).endswith("Listing[Decimal]<type[decimal.Decimal]>]")


# ---------------------------------------------------------------- wrappers


def passing(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def connected(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function("database", *args, **kwargs)

    return wrapper


def checking(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args[1:], **kwargs)

    return wrapper


def times(rate, function):
    @wraps(function)
    def wrapper(*args, by=rate):
        return function(*args) * by

    return wrapper


@passing
def passed(user, full=False):
    """Not called."""


@connected
def rows(database, user, limit=10, offset=0):
    """Not called."""


@cached(None, 60)
@passing
@cached(None, 60)
def stacked(user):
    """Not called."""


def test_a_wrapper_that_passes_its_arguments_on_has_the_keys_of_its_function():
    keys = CallKeys(passed)
    assert keys.key_of(7) == keys.key_of(user=7) == f"{__name__}.passed(7, False)"
    assert keys.keys_to_load(7, full=False) == (keys.key_of(7), None)


@checking
def span(start=0, end=0, *, step=0):
    """Not called."""


def test_each_spelling_of_a_call_has_its_own_key_below_a_wrapper_that_may_change_it():
    """Each argument is left out (None), the default or 5, and given by position or by name.

    Invalidating one spelling deletes the keys of all that bind the same values.
    """
    keys = CallKeys(span)
    calls = []
    for values in product((None, 0, 5), repeat=3):
        pairs = zip(("start", "end", "step"), values, strict=True)
        given = [(name, value) for name, value in pairs if value is not None]
        bound = [value or 0 for value in values]
        counts = [count for count in range(3) if None not in values[:count]]
        calls += [(bound, values[:count], dict(given[count:])) for count in counts]
    assert len({keys.key_of(*args, **kwargs) for _, args, kwargs in calls}) == len(calls)
    for values, args, kwargs in calls:
        alike = [keys.keys_to_load(*each[1], **each[2]) for each in calls if each[0] == values]
        assert all(is_deleted(loaded, keys.keys_to_delete(*args, **kwargs)) for loaded in alike)
    assert keys.key_of(5, 5) == f"{__name__}.span(5, 5, 0)"


def test_a_wrapper_that_names_a_parameter_takes_it_either_way():
    @wraps(rows.__wrapped__)
    def wrapper(user):
        """Not called."""

    keys = CallKeys(wrapper)
    assert keys.key_of(user=7) == keys.key_of(7)


def test_a_wrapper_may_add_an_argument():
    keys = CallKeys(rows)
    found = [keys.key_of(7), keys.key_of(user=8), keys.key_of(7, 5), keys.key_of(7, 5, 10)]
    assert len(set(found)) == len(found)
    assert keys.key_of(7, limit=1, offset=2) == keys.key_of(7, offset=2, limit=1)


def test_the_wrappers_of_one_function_are_told_apart():
    functions = [report, times(1, report), times(170, report), passing(report), connected(report)]
    functions += [passed, passed.__wrapped__, passing(passed), passing(cached(None, 60)(passed))]
    functions += [twice(times(rate, cached(None, 60)(report))) for rate in (1, 170)]
    keys = [CallKeys(function).key_of(1) for function in functions]
    without_cache, with_cache = keys[7:9]  # the two of `passing` around `passed`
    assert without_cache == with_cache, "a cache changes no result"
    assert len(set(keys)) == len(keys) - 1
    assert key_of(times(170, report)) == key_of(times(170, report))


def test_two_caches_around_one_function_have_keys_of_their_own():
    inner = stacked.__wrapped__.__wrapped__
    assert stacked.key_of(7) == f"{__name__}.stacked(7)" != inner.key_of(7)


def test_the_objects_of_wrapped_methods_count():
    for wrap in (passing, cache):
        assert "type Shop" in flaw_of(wrap(Shop(1).price))


class Repository:
    def get_or_load(self):
        """Has the name of a method of the client."""


def test_only_a_client_is_left_out_of_the_variables_of_a_function():
    assert "type Repository" in flaw_of(scaled(Repository()))


# ---------------------------------------------------------------- names that are bound again


def new_module(monkeypatch, **variables):
    """Return a function that runs source in a module, as a loop or a notebook does."""
    module = ModuleType("rebound")
    vars(module).update(variables, dataclass=dataclass)
    monkeypatch.setitem(sys.modules, "rebound", module)

    def run(source, name):
        exec(source, vars(module))
        return getattr(module, name)

    return run


def test_a_class_that_takes_over_a_name_has_its_own_keys(monkeypatch):
    source = "@dataclass\nclass Tax: rate = {}"
    run = new_module(monkeypatch)
    key = KEYS.keys_to_load(run(source.format(7), "Tax")())
    later = run(source.format(19), "Tax")
    assert KEYS.keys_to_load(later()) != key
    assert is_deleted(key, KEYS.keys_to_delete(later()))
    assert KEYS.keys_to_load(new_module(monkeypatch)(source.format(7), "Tax")()) == key


@pytest.mark.parametrize("use", [lambda function: function, twice])
@pytest.mark.parametrize(
    "source",
    ["def price(item): return {}", "@partial(times, {})\ndef price(item): return 1"],
)
def test_a_function_that_takes_over_a_name_has_its_own_keys(monkeypatch, source, use):
    run = new_module(monkeypatch, partial=partial, times=times)
    keys = [key_of(use(run(source.format(rate), "price"))) for rate in (1, 2, 3, 1, 2)]
    assert len(set(keys)) == 3
    assert keys[3:] == keys[:2]


# ---------------------------------------------------------------- methods


@dataclass
class Till:
    @cached(None, 60)
    def price(this, item=0):  # noqa: N805 - the name must not matter
        """Not called."""

    @staticmethod
    @cached(None, 60)
    def rate(item):
        """Not called."""

    @classmethod
    @cached(None, 60)
    def owner(cls, item):
        """Not called."""


def test_invalidate_knows_the_object_of_a_method_whatever_its_parameter_is_called(monkeypatch):
    calls = []
    monkeypatch.setattr(
        "cluster.client.caching._Results.invalidate", lambda _, args, _kwargs: calls.append(args)
    )
    till = Till()
    till.price.invalidate(7)
    till.price.invalidate(till)
    till.rate.invalidate(7)
    till.owner.invalidate(Till, 7)
    assert calls == [(till, 7), (till, till), (7,), (Till, 7)]


def test_all_kinds_of_methods_can_be_pickled():
    for method in (Till.price, Till.rate, Till.owner):
        assert pickle.loads(pickle.dumps(method)) == method


def test_a_name_that_is_bound_again_has_the_same_keys_in_any_order_of_calls(monkeypatch):
    def key_in_new_worker(called):
        run = new_module(monkeypatch, cached=cached)
        for rate in range(called + 1):
            price = run(f"@cached(None, 60)\ndef price(item): return {rate}", "price")
        return price.key_of(1)

    assert key_in_new_worker(0) != key_in_new_worker(1)


def test_attributes_that_a_closure_reads_from_a_function_or_logger_count():
    def reading(held):
        return lambda _: held.name

    one, other = scaled(1), scaled(1)
    one.name, other.name = "ab"
    held = [one, other, *map(logging.getLogger, "ab")]
    assert len({key_of(reading(each)) for each in held}) == len(held)


def test_a_number_invalidates_its_text_below_a_decorator_that_may_convert_it():
    keys = CallKeys(span)
    assert is_deleted(keys.keys_to_load("7"), keys.keys_to_delete(7))
