"""Random values of Python's built-in types, as values, arguments, defaults and results."""

import random
from functools import wraps
from types import SimpleNamespace

import msgpack
import pytest

from actors.testing import virtual
from cluster.cli.backups.json_lines import line_of
from cluster.cli.terminal.output import json_text
from cluster.client.caching import cached
from cluster.client.caching.keys.call_keys import CallKeys
from cluster.client.values import ValueCodec, record_of
from cluster.errors import InvalidKey, InvalidValue
from tests.client.caching.keys.test_call_keys import is_deleted
from tests.client.test_typed_values import assert_imports_as
from tests.cluster.kit.memory_cluster import memory_cluster

MISSING = sentinel("MISSING")
_RENAMED = sentinel("MISSING")
CODEC = ValueCodec()
STORABLE = [
    None, True, False, 0, -1, 128, 2**64 - 1, -(2**63), 0.5, -0.0, float("inf"), "", "ü", b"",
    b"\x80", memoryview(b"view"),
]  # fmt: skip
OTHERS = [
    2**64, 1j, complex(-0.0, 2), range(1, 9, 2), slice(None, 2.0), ..., NotImplemented, MISSING,
    _RENAMED,
]  # fmt: skip


def drawn(rng, depth, *, storable, hashable=False):
    """Draw a nested value. Unless it is `storable`, it may hold types that `set` refuses."""
    if not depth or rng.random() < 0.2:
        mutable = [] if hashable else [bytearray(b"array")]
        return rng.choice([*STORABLE, *mutable, *([] if storable else OTHERS)])
    kinds = [frozenset, frozendict, *([] if hashable else [list, set, dict])]
    kind = rng.choice(kinds if storable else [*kinds, tuple])

    def part(*, is_key):
        return drawn(rng, depth - 1, storable=storable, hashable=hashable or is_key)

    count = range(rng.randrange(4))
    if kind in (dict, frozendict):
        return kind((part(is_key=True), part(is_key=False)) for _ in count)
    return kind(part(is_key=kind in (set, frozenset)) for _ in count)


def described(value, *, converts=False):
    """Describe a value and all its types. With `converts`, as the manual says `get` returns it."""
    kind = type(value)
    if kind in (bytearray, memoryview):
        return described(bytes(value)) if converts else f"{kind.__name__}({bytes(value)})"
    if kind not in (list, tuple, set, frozenset, dict, frozendict):
        return f"{kind.__name__}({id(value) if kind is sentinel else repr(value)})"
    items = value.items() if kind in (dict, frozendict) else value
    parts = [described(each, converts=converts) for each in items]
    return f"{kind.__name__}({', '.join(sorted(parts) if kind in (set, frozenset) else parts)})"


@pytest.mark.parametrize("codec", ["msgpack", "json"])
@virtual()
async def test_whatever_set_accepts_comes_back_with_its_types(codec):
    rng, refused = random.Random(codec), 0
    async with memory_cluster(1) as cluster, cluster.client(codec=codec) as cache:
        for number in range(150):
            storable = number % 3 > 0
            value = drawn(rng, rng.randrange(5), storable=storable)
            try:
                await cache.set("key", value)
            except InvalidValue:
                assert not storable
                refused += 1
            else:
                assert described(await cache.get("key")) == described(value, converts=True)
    assert refused


def test_a_frozendict_is_found_beside_objects_that_refer_to_their_class():
    for other in (msgpack.Timestamp(5), msgpack.ExtType(1, b"own")):
        for frozen in (frozendict(), frozendict(a=1), {}):
            value = [other, [[frozen]]]
            assert repr(CODEC.decode(record_of(CODEC.encode(value)))) == repr(value)


@pytest.mark.parametrize("value", [[frozendict(a=[1])], {frozendict(a=1): 2}, {frozendict()}])
def test_a_frozendict_is_exported_and_shown(value):
    stored = CODEC.encode(value)
    assert_imports_as(line_of(b"k", record_of(stored)), stored)
    assert json_text(frozendict(a=frozendict())) == '{"a": {}}'


@pytest.mark.parametrize("last", [0, frozendict(a=1)])
def test_a_list_of_any_length_comes_back(last):
    value = [[1] * 20_000, last]
    assert repr(CODEC.decode(record_of(CODEC.encode(value)))) == repr(value)


def test_a_large_value_with_forged_list_lengths_is_refused():
    forged = (b"\xdd" + (20_000).to_bytes(4)) * 500 + bytes(20_000)
    with pytest.raises(InvalidValue):
        CODEC.decode(record_of(b"\3" + forged))


@virtual()
async def test_every_type_works_as_an_argument_a_default_and_a_result():
    rng, runs = random.Random(1), []
    values = [*OTHERS, *(drawn(rng, rng.randrange(4), storable=False) for _ in range(60))]
    distinct = {described(value): value for value in values}
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        for text, default in distinct.items():

            @cached(cache, 600, name="echo")
            async def echo(value=default):
                runs.append(described(value))
                return value

            assert described(await echo()) == described(await echo(default)) == text
    assert runs == list(distinct)


def test_a_local_sentinel_is_a_key_only_as_the_default():
    local = sentinel("MISSING")

    def find(value=local):
        """Not called."""

    keys = CallKeys(find, "find")
    assert keys.key_of() == keys.key_of(local) != keys.key_of(MISSING)
    assert is_deleted(keys.keys_to_load(local), keys.keys_to_delete())
    with pytest.raises(InvalidKey):
        keys.key_of(sentinel("MISSING"))


def test_classes_that_hold_different_sentinels_of_one_name_have_different_keys():
    def key_with(marker):
        class Filter:
            absent = marker

        return CallKeys(lambda _kind: None, "find").key_of(Filter)

    assert key_with(_RENAMED) == key_with(_RENAMED) != key_with(MISSING)
    with pytest.raises(InvalidKey, match="sentinel"):
        key_with(sentinel("MODE"))


def price(number):
    return number


def in_closure(mode):
    return wraps(price)(lambda number: (number, mode))


def in_container(mode):
    return in_closure(SimpleNamespace(modes={mode}))


def in_default_of_wrapper(mode):
    return wraps(price)(lambda number, mode=mode: (number, mode))


def in_own_default(mode):
    return lambda number, mode=mode: (number, mode)


@pytest.mark.parametrize(
    "variant", [in_closure, in_container, in_default_of_wrapper, in_own_default]
)
def test_only_a_global_sentinel_identifies_a_variant_of_a_function(variant):
    def key_with(mode):
        return CallKeys(variant(mode), None).keys_to_load(1)

    assert key_with(_RENAMED) == key_with(_RENAMED) != key_with(MISSING)
    with pytest.raises(InvalidKey, match="sentinel"):
        key_with(sentinel("MODE"))
