"""Which results come back from their stored form, and which stored ones a function uses."""

import collections
import dataclasses
import datetime as dt
import enum
import functools
import ipaddress
import json
import random
import sqlite3
import sys
from contextlib import closing
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from types import MappingProxyType, ModuleType
from typing import (
    Annotated,
    Any,
    Literal,
    NamedTuple,
    NewType,
    NotRequired,
    Optional,
    TypeAliasType,
    TypedDict,
    TypeVar,
)
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgpack
import pydantic
import pytest

from cluster.client.caching import cached
from cluster.client.caching.results.annotations import Expected
from cluster.client.caching.results.codec import ResultCodec
from cluster.client.methods.loading.load_codec import CopyDiffers
from cluster.client.values import ValueCodec, record_of
from cluster.errors import InvalidValue

T = TypeVar("T")
VALUES = ValueCodec()
BYTES_MAX = 10_000
State = enum.StrEnum("State", "OPEN PAID")
Rank = enum.IntEnum("Rank", "FIRST")
Right = enum.Flag("Right", "READ WRITE")


class Country(enum.Enum):
    UK = "United Kingdom"

    @property
    def name(self):
        return self.value


class Line(NamedTuple):
    item: str
    state: State = State.OPEN


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class Price:
    amount: float
    tags: tuple[Any, ...] = ()


@dataclasses.dataclass
class Doubled:
    number: int
    label: str = dataclasses.field(init=False, compare=False)

    def __post_init__(self):
        self.number *= 2
        self.label = f"#{self.number}"


@dataclasses.dataclass
class Sale(Doubled):
    rate: int = 10


@dataclasses.dataclass
class Box[T]:
    content: T


class PriceBox(Box[Price]):
    pass


@dataclasses.dataclass
class Category:
    name: str
    children: "list[Category]"
    best: "Price | None" = None


@attrs.frozen(cache_hash=True)
class Account:
    _owner: str = attrs.field(converter=lambda name: f"{name}!")
    rights: Right = Right.READ | Right.WRITE


class User(pydantic.BaseModel, extra="allow"):
    name: Annotated[str, pydantic.AfterValidator(lambda name: f"{name}!")] = pydantic.Field(
        alias="userName"
    )
    note: str = pydantic.Field("", exclude=True)
    joined: dt.datetime | None = None
    home: pydantic.HttpUrl | None = None
    price: Price | None = None
    _visits: int = 0


class Page[T](pydantic.BaseModel):
    items: list[T]


class Prices(pydantic.RootModel[list[Price]]):
    pass


class Summary(TypedDict):
    best: Price


class Profile(TypedDict):
    name: str
    email: "NotRequired[str]"


Tree = dict[str, "Tree | Price"]
TEA = Price(amount=3)
ADA = User(userName="Ada", note="n", joined="2030-01-31T09:30:00", home="http://a.b", age=3)


def codec_for(annotation=Any):
    """Return the codec of a function in a process that has not called it yet."""

    def function():
        """Never called."""

    function.__annotations__["return"] = annotation
    return ResultCodec(function)


def write(codec, result):
    return codec.encode(VALUES, result, BYTES_MAX)


def read(codec, body):
    return codec.decode(VALUES, record_of(body))


def in_another_process(annotation, result):
    return read(codec_for(annotation), write(codec_for(annotation), result))


@pytest.mark.parametrize(
    ("annotation", "result"),
    [
        (Any, [(1, "tea", Decimal("9.90"), UUID(int=7), dt.date(2030, 1, 31)), ()]),
        (Any, {(1, 2): {(3,)}, "large": (2**70, -(2**70), 2**63)}),
        (Any, (dt.datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin")), float("nan"))),
        (Any, [Path("/a"), ipaddress.ip_network("10.0.0.0/8"), Fraction(1, 3), bytearray(b"a")]),
        (Any, [collections.Counter("aab"), collections.OrderedDict(b=1, a=2)]),
        (Any, [collections.defaultdict(list, a=[1]), collections.deque([1], 5)]),
        (list[Line], [Line("tea"), Line("rum", State.PAID)]),
        (dict[State, Rank], {State.PAID: Rank.FIRST}),
        (Literal[State.PAID], State.PAID),
        (Right, Right(0)),
        (Optional[Price], Price(amount=3, tags=["a list"])),  # noqa: UP045 - programs write it
        (Price | User | None, ADA),
        (dict[Price, frozenset[Account]], {TEA: frozenset([Account("Ada")])}),
        (Doubled, Doubled(2)),
        (Box[Price], Box[Price](TEA)),
        (PriceBox, PriceBox(TEA)),
        (Category, Category("all", [Category("tea", [], TEA)])),
        (Page[User], Page[User](items=[ADA])),
        (Prices, Prices([TEA])),
        (Summary, {"best": TEA}),
        (Tree, {"a": {"b": TEA}}),
        (Annotated[NewType("Cost", Price), "sys.exit()"], TEA),
        ("Sequence[Price | OnlyForTypeCheckers]", (TEA,)),
        (list["Price"], [TEA]),
        (list[Price], (TEA,)),
        (Country, Country.UK),
        (list[Profile | dict[str, float] | None], [{"name": "Ada"}, {"tea": 1}, None]),
    ],
)
def test_a_hit_in_another_process_is_the_same_as_the_miss(annotation, result):
    copy = in_another_process(annotation, result)
    assert type(copy) is type(result)
    assert repr(copy) == repr(result)


def drawn_key(rng, depth):
    if not depth or rng.random() < 0.4:
        return rng.choice([None, True, -1, 2**64, 0.5, "a", b"a", *State, *Rank, TEA])
    return rng.choice([Line, lambda *items: items])(*(drawn_key(rng, depth - 1) for _ in range(2)))


def drawn_result(rng, depth):
    if not depth:
        return drawn_key(rng, 2)
    items = [drawn_result(rng, depth - 1) for _ in range(rng.randrange(3))]
    by_key = {drawn_key(rng, 2): item for item in items}
    return rng.choice([items, tuple(items), by_key, Box(items)])


@pytest.mark.slow
def test_any_nesting_comes_back():
    rng = random.Random(1)
    writer, reader = (codec_for(Box[Line | Price | Rank] | Any) for _ in range(2))
    for _ in range(300):
        result = drawn_result(rng, rng.randrange(4))
        copy = read(reader, write(writer, result))
        assert (copy, repr(copy)) == (result, repr(result))


def test_a_model_keeps_what_its_dump_would_lose():
    user = ADA.model_copy()
    user._visits = 7
    user.joined = pydantic.TypeAdapter(dt.datetime).validate_python("2030-01-31T09:30+01:00")
    copy = in_another_process(User, user)
    assert copy == user
    assert (copy.name, copy.note, copy._visits, copy.age) == ("Ada!", "n", 7, 3)
    assert copy.model_dump_json(exclude_unset=True) == user.model_dump_json(exclude_unset=True)


def test_a_remembered_hash_is_not_stored():
    account = Account("Ada")
    before = write(codec_for(), account)
    hash(account)
    assert write(codec_for(), account) == before


def test_rows_of_sqlite_keep_their_columns():
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        rows = database.execute('SELECT 1 AS id, 2 AS id, 1 + 1, 4 AS "a""; --"').fetchall()
    (copy,) = in_another_process(list[sqlite3.Row], rows)
    assert [copy] == rows
    assert (copy["ID"], copy["1 + 1"], copy.keys()) == (1, 2, rows[0].keys())


@pytest.mark.parametrize("result", [None, "a", b"a", [], {"a": [1.5, dt.date(2030, 1, 1), {2}]}])
def test_plain_results_are_stored_as_by_set(result):
    assert write(codec_for(list[Price] | None), result) == VALUES.encode(result)


def test_the_stored_form_stays_readable():
    """`body` pins the stored bytes of a result. A plain `get` refuses them with a reason."""
    body = (
        b"\x03\x81\x91\xadcached result\x93\xd9\x20f462ce08405303562e9b258d6cb09ca0"
        b"\x92\xa4list\xa5tuple\xc4\x07\x92\x00\x93\x01\x07\xa1a"
    )
    assert write(codec_for(), [(7, "a")]) == body
    with pytest.raises(InvalidValue, match="that a cached function has returned"):
        VALUES.decode(record_of(body))


@pytest.mark.parametrize(
    ("annotation", "result"),
    [
        (Any, TEA),
        (pydantic.BaseModel, ADA),
        (Doubled, Sale(1)),
        (Box, Box(TEA)),
        ("models.Price", TEA),
        (Price, {"amount": 3}),
    ],
)
def test_what_the_annotation_does_not_tell_is_learned_from_one_result(annotation, result):
    body = write(codec_for(annotation), result)
    reader = codec_for(annotation)
    with pytest.raises(InvalidValue):
        read(reader, body)
    write(reader, result)
    assert repr(read(reader, body)) == repr(result)


@pytest.mark.parametrize(
    ("earlier", "annotation"),
    [
        ({"amount": 3}, Price | None),
        ([{"amount": 3}], list[Price]),
        ({"tea": {"amount": 3}}, dict[str, Price]),
        ("paid", State),
        ([[1, "tea"]], list[tuple[int, str]]),
        ([None, {"amount": 3}], list[Price | None]),
        ({"total": 3, "tea": {"amount": 3}}, dict[str, int | Price]),
        ([{"best": {"amount": 3}}], list[Summary]),
        ({"a": 2}, collections.Counter[str]),
        ("/a", Path),
        (1.1, Decimal),
        ([1, "2"], list[int]),
        ({"email": "a@b.c"}, Profile),
        ({7: [{"name": "Ada"}, {"name": 7}]}, dict[int, list[Profile | None]]),
    ],
)
def test_a_plain_result_is_not_used_unless_it_fits_the_annotation(earlier, annotation):
    with pytest.raises(InvalidValue, match="return annotation"):
        read(codec_for(annotation), write(codec_for(), earlier))


@pytest.mark.parametrize(
    ("before", "result", "after"),
    [
        (list[tuple[int, str]], [(1, "tea")], list[tuple[int, str, float]]),
        (list[tuple[int, str]], [(1, "tea")], list[tuple[str, int]]),
        (tuple[int, dict], (1, {"amount": 3}), tuple[int, Price]),
        (Summary, {"best": TEA}, TypedDict("Summary", {"best": Price, "worst": Price})),
        (Any, [(1, "tea")], list[dict]),
    ],
)
def test_a_result_of_an_earlier_annotation_is_not_used(before, result, after):
    with pytest.raises(InvalidValue, match="another return annotation"):
        read(codec_for(after), write(codec_for(before), result))


class Chain(TypedDict):
    rest: "Chain | None"


@pytest.mark.slow
def test_a_plain_result_that_is_too_deep_to_check_is_learned_from_one_result():
    result = functools.reduce(lambda rest, _: {"rest": rest}, range(400), None)
    codec = codec_for(Chain)
    assert read(codec, write(codec, result)) == result


def test_the_spelling_of_an_annotation_does_not_count():
    assert read(codec_for("Optional[Price]"), write(codec_for(None | Price), TEA)) == TEA


def test_a_type_note_vouches_for_one_result_under_one_annotation():
    writer, reader = codec_for(list[int]), codec_for(list[int])
    assert writer.type_note(write(writer, [1])) == b""
    body, other = write(writer, ["1"]), VALUES.encode(["2"])
    note = writer.type_note(body)
    assert not codec_for(list[float]).accepts_note(note, record_of(body))
    assert not reader.accepts_note(note, record_of(other))
    assert reader.accepts_note(note, record_of(body))
    assert read(reader, body) == ["1"]
    with pytest.raises(InvalidValue):
        read(reader, other)


def test_the_type_of_a_result_is_checked_only_at_its_first_hit(monkeypatch):
    reader, rows = codec_for(list[Profile]), [{"name": "Ada"}]
    assert read(reader, VALUES.encode(rows)) == rows
    monkeypatch.delattr(Expected, "fits")
    assert read(reader, VALUES.encode(rows)) == rows


@pytest.mark.parametrize("name", ["CEST", "CET", "GMT+2", "Mitteleuropäische Sommerzeit"])
def test_a_fixed_offset_keeps_its_name(name):
    moment = dt.datetime(2030, 7, 1, tzinfo=dt.timezone(dt.timedelta(hours=2), name))
    for result in (moment, {"at": [moment.timetz()]}, Box(moment)):
        assert repr(in_another_process(Box | Any, result)) == repr(result)


def test_the_annotation_is_found_behind_wrappers():
    class Shop:
        def __call__(self) -> Price: ...

        @functools.wraps(__call__)
        def wrapped(self): ...

    body = write(codec_for(Price), TEA)
    for function in (Shop(), Shop().wrapped, functools.partial(Shop.__call__, None), Price):
        assert read(ResultCodec(function), body) == TEA


def module_of(source):
    """Execute the source as a new module `shop`, as another process or release would."""
    module = ModuleType("shop")
    imports = "import attrs, dataclasses, enum, pydantic, typing\n"
    with pytest.MonkeyPatch.context() as patched:
        patched.setitem(sys.modules, "shop", module)
        exec(imports + source, vars(module))
    return module


def test_a_generic_alias_leads_to_the_classes_in_its_value():
    rows = TypeAliasType("Rows", tuple[list[T], Line], type_params=(T,))
    result = ([TEA], Line("tea"))
    assert in_another_process(rows[Price], result) == result
    either = TypeAliasType("Either", Line | list[T], type_params=(T,))
    assert in_another_process(either[int], [1]) == [1]


def test_annotations_that_python_cannot_evaluate_do_no_harm():
    source = "def items(user: Unknown, limit: int[0] = 1) -> list[Item | Unknown]: ...\n"
    shop = module_of(source + DATACLASS)
    assert cached(None, 60)(shop.items).key_of(7) == "shop.items(7, 1)"
    for result in ([], [shop.Item()]):
        assert read(ResultCodec(shop.items), write(ResultCodec(shop.items), result)) == result


DATACLASS = "@dataclasses.dataclass\nclass Item:\n a: int = 1\n"
ATTRS = "@attrs.define\nclass Item:\n a: int = 1\n"
MODEL = "class Item(pydantic.BaseModel):\n a: typing.Annotated[int, lambda: 0] = 1\n"
ROW = "class Item(typing.NamedTuple):\n a: int = 1\n"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        *((each, each + " b: int = 2") for each in (DATACLASS, ATTRS, MODEL, ROW)),
        *((each, each.replace("int", "float")) for each in (DATACLASS, ATTRS, MODEL, ROW)),
        (DATACLASS, DATACLASS.replace(" a:", " b:")),
        (DATACLASS, DATACLASS + " def __post_init__(self): self.b = 2"),
        (DATACLASS, DATACLASS + " def __init__(self): self.a = self.b = 2"),
        (DATACLASS, ROW),
        (MODEL, MODEL + " _b: int = 2"),
        ("class Item(enum.Enum):\n A = 1", "class Item(enum.Enum):\n A = 2"),
    ],
)
def test_a_result_whose_class_has_changed_is_not_used(before, after):
    old, same, new = (module_of(source).Item for source in (before, before, after))
    body = write(codec_for(list[old]), [old(1) if issubclass(old, enum.Enum) else old()])
    assert type(read(codec_for(list[same]), body)[0]) is same
    with pytest.raises(InvalidValue, match=r"'shop\.Item', which has changed"):
        read(codec_for(list[new]), body)


@pytest.mark.parametrize(
    "source",
    [
        "class Item(pydantic.BaseModel, defer_build=True):\n a: int = 1",
        "@pydantic.dataclasses.dataclass(config={'defer_build': True})\nclass Item:\n a: int = 1",
    ],
)
def test_a_hit_completes_its_class_as_the_miss_does(source):
    writer, reader = (module_of(source).Item for _ in range(2))
    hit = read(codec_for(reader), write(codec_for(writer), writer()))
    assert reader.__pydantic_complete__
    assert pydantic.TypeAdapter(Any).dump_json(hit) == b'{"a":1}'


def test_classes_that_one_function_makes_are_not_taken_for_each_other():
    def price_in(currency):
        class Local(pydantic.BaseModel, frozen=True):
            amount: int = 3
            _note: str = ""

            @pydantic.field_validator("amount")
            @classmethod
            def checked(cls, amount):
                return amount

            def text(self):
                return f"{self.amount} {currency}"

        return Local()

    euros, dollars = price_in("EUR"), price_in("USD")
    assert in_another_process(type(euros), euros).text() == "3 EUR"
    for annotation in (Any, type(dollars), type(euros) | type(dollars)):
        codec = codec_for(annotation)
        bodies = [write(codec, price) for price in (euros, dollars)]
        assert [read(codec, body).text() for body in bodies] == ["3 EUR", "3 USD"]


def test_rows_are_kept_if_each_has_a_class_of_its_own_as_in_the_manual_of_sqlite3():
    rows = [collections.namedtuple("Row", "id")(number) for number in range(3)]  # noqa: PYI024
    codec = codec_for()
    assert repr(read(codec, write(codec, rows))) == repr(rows)


@pytest.mark.slow
def test_models_of_pydantic_1_are_kept():
    source = "import pydantic.v1\nclass Item(pydantic.v1.BaseModel):\n a: int = 1\n b: int = 2\n"
    old, new = (module_of(each).Item for each in (source, source + " c: int = 3"))
    copy = in_another_process(old, old(b="7"))
    assert (type(copy), copy.a, copy.dict(exclude_unset=True)) == (old, 1, {"b": 7})
    with pytest.raises(InvalidValue, match="has changed"):
        read(codec_for(new), write(codec_for(old), old()))


@dataclasses.dataclass
class Basket(list):
    user: int


@dataclasses.dataclass
class Download:
    path: str

    def __del__(self):
        """Would remove the file."""


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class RowOfOrm:
    def _asdict(self): ...


@dataclasses.dataclass(eq=False)
class Nobody:
    def __reduce__(self):
        return "NOBODY"


@dataclasses.dataclass
class Word:
    text: str

    def __post_init__(self):
        self._hash = hash(self.text)

    def __hash__(self):
        return self._hash


class Term(pydantic.BaseModel):
    _hash: int = hash("sesame")

    def __hash__(self):
        return self._hash


def in_a_circle():
    category = Category("all", [])
    category.children.append(category)
    return category


@pytest.mark.parametrize(
    ("result", "text"),
    [
        ([Box(object())], "type object in Box cannot be stored: return plain values"),
        (Login(password="sesame"), "SecretStr in Login cannot be stored: every client could read"),
        ([RowOfOrm()], r"RowOfOrm cannot be stored: return tuple\(row\), row._asdict\(\)"),
        (MappingProxyType({}), r"return dict\(value\)"),
        (collections.defaultdict(lambda: "sesame"), r"return dict\(value\)"),
        (in_a_circle(), "Category contains itself"),
        (functools.reduce(lambda inner, _: (inner,), range(5000), ()), "nested too deeply"),
        (functools.reduce(lambda inner, _: (inner, inner), range(60), ()), "too large"),
        ([Box("sesame" * 1000)] * 2, "too large: the nodes store at most 10000 bytes"),
        (Basket(7), "Basket cannot be stored: .* without a base class like list"),
        (Download("sesame"), "Download cannot be stored: return a model without `__del__`"),
        (("sesame\ud800",), "UnicodeEncodeError"),
        (Nobody(), "Nobody cannot be stored: .* without its own `__reduce__`"),
        (Word("sesame"), "Word caches its hash"),
        (Term(), "Term caches its hash"),
    ],
    ids=range(15),
)
def test_a_refusal_names_the_cause_and_no_value(result, text):
    with pytest.raises(InvalidValue, match=text) as refused:
        write(codec_for(), result)
    assert "sesame" not in str(refused.value)


def test_a_result_that_would_come_back_changed_is_refused():
    class Seasons(dt.tzinfo):
        def utcoffset(self, moment):
            return moment and dt.timedelta(hours=1)

        def dst(self, _moment): ...

    moment = dt.datetime(2030, 1, 1, tzinfo=Seasons())
    for result in (Box(moment), collections.deque([moment]), User(userName="Ada", seen=moment)):
        with pytest.raises(CopyDiffers, match="datetime would come back changed"):
            write(codec_for(), result)


def test_no_result_goes_around_a_serializer():
    with pytest.raises(CopyDiffers, match="tuple would come back as list"):
        codec_for().encode(ValueCodec(json), (1, 2), BYTES_MAX)


@pytest.mark.parametrize(
    "content",
    [
        [["this.Zen#0"], msgpack.packb([0])],
        [["tuple"], msgpack.packb([1])],
        [["tuple"], msgpack.packb([])],
        [["tuple"], b"\xdd\xff\xff\xff\xff" * 4000],
        [["date"], msgpack.packb([0, 7])],
        [[7], b""],
        None,
    ],
    ids=range(7),
)
def test_malformed_data_is_refused_and_imports_nothing(content):
    """`content` is the type names and the packed result. One of them names the module `this`."""
    parts = content and [Expected(object).fingerprint(), *content]
    body = b"\x03\x81" + msgpack.packb(["cached result"]) + msgpack.packb(parts)
    with pytest.raises(InvalidValue):
        read(codec_for(), body)
    assert "this" not in sys.modules
