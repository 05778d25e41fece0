"""Each form that a warning or the manual advises is cached, where the refused one is not."""

import collections
import dataclasses
import datetime as dt
import functools
import pickle
from types import MappingProxyType
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import pydantic
import pytest

from cluster.client.caching import cached
from tests.client.caching.keys.test_call_keys import Query, connected, new_module
from tests.client.caching.results.test_codec import (
    Basket,
    Box,
    Category,
    Download,
    Login,
    Nobody,
    Word,
    in_a_circle,
)
from tests.client.caching.test_caching import logged
from tests.client.kit.fake_cluster import in_time

RUNS = []
Made = dataclasses.make_dataclass("Row", ["cents"])
Hidden = dataclasses.make_dataclass("Row", ["cents"], namespace={"connection": object()})


class Price(NamedTuple):
    cents: int


class Visitor(pydantic.BaseModel):
    name: str


@dataclasses.dataclass
class PlainWord:
    text: str

    def __hash__(self):
        return hash(self.text)

    @property
    def length(self):
        return len(self.text)


class Seasons(dt.tzinfo):
    def utcoffset(self, moment):
        return moment and dt.timedelta(hours=1)

    def dst(self, _moment): ...


async def runs_of(call):
    """Call twice, and return how often the function has run, with the warnings."""
    RUNS.clear()
    with logged() as lines:
        miss = await call()
        hit = await call()
    assert repr(hit) == repr(miss)
    return len(RUNS), lines


def returning(cache, result, annotation=Any):
    """Return a cached function with this result and return annotation; it counts in `RUNS`."""

    async def function():
        RUNS.append(1)
        return result

    function.__annotations__["return"] = annotation
    return cached(cache, 60, name=f"result {id(function)}")(function)


def check_advice(refused, advice, *advised):
    """Check that `refused` is not cached and logs the advice, and that each of `advised` is."""

    @in_time
    async def check(town):
        async with town.client("a") as cache:
            functions = [returning(cache, result) for result in (refused, *advised)]
            runs, (line,) = await runs_of(functions[0])
            assert runs == 2
            assert advice in line
            for function in functions[1:]:
                assert await runs_of(function) == (1, [])

    check()


@pytest.mark.parametrize(
    ("refused", "advice", "advised"),
    [
        (MappingProxyType({"a": 1}), "return dict(value)", [dict(MappingProxyType({"a": 1}))]),
        (collections.defaultdict(lambda: 0, a=1), "return dict(value)", [{"a": 1}]),
        (object(), "return plain values, tuples", [[1], (1,), Box(1), Visitor(name="Ada")]),
        (Login(password="sesame"), "Leave it out", [Visitor(name="Ada")]),
        (Download("a"), "without `__del__`", [Box("a")]),
        (Basket(7), "without a base class like list", [Box([7])]),
        (Nobody(), "without its own `__reduce__`", [Box(None)]),
        (Word("a"), "compute it each time", [PlainWord("a")]),
        (in_a_circle(), "remove the circular reference", [Category("all", [])]),
        (Hidden(3), "at the top level of a module", [Box(3)]),
        (
            dt.datetime(2030, 1, 1, tzinfo=Seasons()),
            "would come back changed",
            [dt.datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))],
        ),
    ],
    ids=range(11),
)
def test_the_advised_result_is_kept(refused, advice, advised):
    check_advice(refused, advice, *advised)


@pytest.mark.slow
def test_deeply_nested_objects_are_kept_in_a_list():
    chain = functools.reduce(lambda inner, _: Box(inner), range(2000), None)

    @in_time
    async def check(town):
        async with town.client("a") as cache:
            function = returning(cache, chain)
            with logged() as lines:
                assert await function() is await function() is chain
            assert "return its objects in a list" in lines[0]
            assert await runs_of(returning(cache, [Box(None) for _ in range(2000)])) == (1, [])

    check()


@pytest.mark.slow
@in_time
async def test_an_endpoint_that_returns_a_dict_for_a_model_is_shared_at_once(town):
    fastapi = pytest.importorskip("fastapi")

    def app_of_new_process(cache, annotations, **options):
        async def visitor(name: str):
            RUNS.append(name)
            return {"name": name, "password": "sesame"}

        visitor.__annotations__.update(annotations)
        app = fastapi.FastAPI()
        app.get("/", **options)(cached(cache, 60)(visitor))
        return app

    async def runs_in_two_processes(cache, name, annotations, **options):
        """Ask two new apps; return how often the endpoint ran, and whether anything was logged."""
        RUNS.clear()
        scope = {"type": "http", "method": "GET", "path": "/", "headers": []}
        sent = []

        async def send(message):
            sent.append(message.get("body"))

        with logged() as lines:
            for _ in range(2):
                app = app_of_new_process(cache, annotations, **options)
                await app(scope | {"query_string": f"name={name}".encode()}, None, send)
        assert sent == 2 * [None, f'{{"name":"{name}"}}'.encode()]
        return len(RUNS), bool(lines)

    async with town.client("a") as cache:
        assert await runs_in_two_processes(cache, "Ada", {"return": Visitor}) == (1, False)
        assert await runs_in_two_processes(cache, "Bob", {}, response_model=Visitor) == (1, False)


def test_a_class_that_takes_over_a_name_gets_its_own_results(monkeypatch):
    run = new_module(monkeypatch)
    source = "@dataclass\nclass Tax: rate = {}"
    made = [run(source.format(7), "Tax")]

    async def tax():
        RUNS.append(1)
        return made[-1]()

    @in_time
    async def check(town):
        async with town.client("a") as cache:
            function = cached(cache, 60, name="tax")(tax)
            assert await runs_of(function) == (1, [])
            made.append(run(source.format(19), "Tax"))
            assert await runs_of(function) == (1, [])
            assert (await function()).rate == 19
            assert await runs_of(returning(cache, made[-1](), made[-1])) == (1, [])

    check()


@pytest.mark.slow
def test_the_advised_forms_of_sqlalchemy_are_kept():
    sql = pytest.importorskip("sqlalchemy")
    orm = pytest.importorskip("sqlalchemy.orm")

    class Base(orm.MappedAsDataclass, orm.DeclarativeBase):
        pass

    class Mapped(Base):
        __tablename__ = "prices"
        cents: orm.Mapped[int] = orm.mapped_column(primary_key=True)

    prices = Mapped.__table__
    cents = prices.c.cents
    queries = [
        sql.select(prices),
        sql.select(prices.alias()),
        sql.select(sql.func.sum(cents)),
        sql.select(cents + 1),
        sql.select(cents.label("net")),
        sql.select(sql.select(cents.label(None)).subquery()),
        sql.select(prices).set_label_style(sql.LABEL_STYLE_TABLENAME_PLUS_COL),
        sql.select(Mapped.cents),
        sql.text("SELECT cents FROM prices"),
    ]
    engine = sql.create_engine("sqlite://")
    with engine.connect() as database:
        prices.create(database)
        database.execute(prices.insert().values(cents=300))
        rows = [database.execute(query).one() for query in queries]
    engine.dispose()
    dicts = [row._asdict() for row in rows]
    check_advice(rows, "tuple(row), row._asdict(), or a named", tuple(rows[0]), dicts, Price(300))
    check_advice(rows[0]._mapping, "dict(value)", [dict(row._mapping) for row in rows])
    check_advice(Mapped(300), "copy its columns into a dataclass", Box(300))


@in_time
async def test_a_made_class_is_kept_if_the_annotation_names_it(town):
    async with town.client("a") as cache:
        assert await runs_of(returning(cache, Hidden(3), Hidden)) == (1, [])


@in_time
async def test_a_serializer_keeps_other_classes(town):
    async with town.client("a", serializer=pickle) as cache:
        assert await runs_of(returning(cache, range(3))) == (1, [])


async def echo(_value):
    RUNS.append(1)


def used_query():
    """Return a query whose cached property has been computed."""
    query = Query(1)
    assert query.double
    return query


@pytest.mark.parametrize(
    ("refused", "advice", "advised"),
    [
        (Hidden(3), "cannot be imported", Made(3)),
        (object(), 'ignore=("_value",)', used_query()),
        (object(), "key=", Word("a")),
    ],
)
def test_the_advised_argument_has_a_key(refused, advice, advised):
    @in_time
    async def check(town):
        async with town.client("a") as cache:
            function = cached(cache, 60)(echo)
            runs, (line,) = await runs_of(functools.partial(function, refused))
            assert runs == 2
            assert advice in line
            assert await runs_of(functools.partial(function, advised)) == (1, [])
            with_key = cached(cache, 60, name="echo", key=lambda _value: "echo")(echo)
            assert await runs_of(functools.partial(with_key, refused)) == (1, [])
            ignoring = cached(cache, 60, ignore=("_value",))(echo)
            assert await runs_of(functools.partial(ignoring, refused)) == (1, [])

    check()


def awaited(wrapper):
    @functools.wraps(wrapper)
    async def call(*args, **kwargs):
        return await wrapper(*args, **kwargs)

    return call


def converting(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*map(int, args), **kwargs)

    return wrapper


@awaited
@converting
async def search(a=0, b=0, c=0, d=0, e=0, f=0, g=0, h=0, i=0):
    RUNS.append((a, b, c, d, e, f, g, h, i))


@awaited
@connected
async def name_of(database, user):
    RUNS.append((database, user))


@pytest.mark.slow
@in_time
async def test_calls_below_another_decorator_are_kept_and_invalidated_as_the_manual_says(town):
    async with town.client("a") as cache:
        searched, named = (cached(cache, 60)(function) for function in (search, name_of))
        calls = [searched, lambda: searched(1, 0), lambda: searched(a=1), lambda: named(7)]
        calls += [lambda: searched(a=0), lambda: named(user=7)]
        for _ in range(2):
            assert [await runs_of(call) for call in calls] == [(1, [])] * len(calls)
            await searched.invalidate(0)
            await searched.invalidate(1)
            with pytest.raises(TypeError, match="key="):  # it looks like a missing argument
                await named.invalidate(7)
            await named.invalidate(None, 7)
