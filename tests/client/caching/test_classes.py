"""Methods of different classes share no results, and one invalidation reaches them all."""

from collections import Counter

import pytest

from actors.testing import virtual
from cluster.client.caching import cached
from cluster.client.caching.keys import receivers
from cluster.errors import InvalidKey
from tests.client.caching.keys.test_call_keys import passing
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

OPTIONS = [
    {"ignore": "self"},
    {"ignore": "self", "name": "row"},
    {"key": lambda _self, number: str(number), "name": "row"},
]


@pytest.fixture(autouse=True)
def _new_process(monkeypatch):
    monkeypatch.setattr(receivers, "_definitions", Counter())


def table_class(title, decorate, versions=(0,)):
    class Table:
        name = title

        @decorate
        async def get(self, number):
            return [self.name, number, versions[-1]]

    return Table


def subclass(base, title):
    return type("Sub", (base,), {"name": title})


@pytest.mark.slow
@pytest.mark.parametrize("options", OPTIONS)
@pytest.mark.parametrize("kind", ["inherited", "classmethod", "decorated", "same name"])
@virtual()
async def test_each_class_has_its_own_results_and_invalidates_all(kind, options):
    async with memory_cluster(1, **QUIET) as cluster, cluster.client() as cache:
        versions, keep = [0], cached(cache, 60, **options)
        decorate = {
            "classmethod": lambda function: classmethod(keep(function)),
            "decorated": lambda function: keep(passing(function)),
        }.get(kind, keep)
        if kind == "same name":
            classes = [table_class(title, decorate, versions) for title in "abc"]
        else:
            base = table_class("a", decorate, versions)
            classes = [base, subclass(base, "b"), subclass(base, "c")]

        async def check_results(version):
            found = [await each().get(7) for each in classes]
            assert found == [[title, 7, version] for title in "abc"]

        await check_results(0)
        for each in classes:
            assert (await cache.get(each.get.key_of(each(), 7)))[0] == each.name
        for each in classes:
            versions.append(len(versions))
            await check_results(versions[-2])
            await each.get.invalidate(each, 7)
            await check_results(versions[-1])
        versions.append(len(versions))
        await classes[-1].get.invalidate_all()
        await check_results(versions[-1])


class Shop:
    @cached(None, 60, name="shop.price", ignore="self")
    def price(self, item="tea"):
        """Not called."""

    @cached(None, 60, ignore="this")
    def stock(this):  # noqa: N805 - the name must not matter
        """Not called."""

    @staticmethod
    @cached(None, 60, name="shop.rate", key=str)
    def rate(item):
        """Not called."""


def test_the_defining_class_has_the_plain_keys():
    assert Shop.price.key_of(Shop()) == Shop.price.key_of(item="tea") == "shop.price('tea')"
    assert Shop.stock.key_of(Shop()) == f"{__name__}.Shop.stock(; without this)"
    assert Shop.rate.key_of(7) == "shop.rate(7)"


def test_key_of_refuses_a_call_whose_class_is_unknown():
    with pytest.raises(TypeError):
        Shop().price.key_of("rum")
    base = table_class("a", cached(None, 60, name="row", ignore="self"))
    users = subclass(base, "b")
    with pytest.raises(InvalidKey):
        users.get.key_of(number=7)


@pytest.mark.parametrize("options", OPTIONS)
def test_an_override_and_the_method_that_it_extends_share_no_key(options):
    base = table_class("a", cached(None, 60, **options))

    class Users(base):
        @cached(None, 60, **options)
        async def get(self, number):
            """Not called."""

    keys = [Users.get.key_of(Users(), 7), base.get.key_of(Users(), 7), base.get.key_of(base(), 7)]
    assert len(set(keys)) == len(keys)


def test_bound_methods_of_different_classes_share_no_key():
    base = table_class("a", lambda function: function)
    methods = [each().get for each in (base, subclass(base, "b"), subclass(base, "c"))]
    keys = {cached(None, 60, ignore="self")(method).key_of(7) for method in methods}
    assert len(keys) == len(methods)
