"""`invalidate_all` on a simulated cluster."""

import pytest
import trio

from actors.testing import virtual
from cluster.client.caching import cached
from cluster.errors import Forbidden
from tests.client.caching.test_equal_arguments import SEVENS, Prices
from tests.cluster.faults.test_identities import identities, scopes  # noqa: F401 - a fixture
from tests.cluster.kit.memory_cluster import memory_cluster


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", [{"name": "p[*]"}, {"name": "p", "key": repr}, {"ignore": "self"}]
)
@virtual()
async def test_it_ends_stored_results_and_runs_in_flight_of_one_function(options):
    async with (
        memory_cluster(3) as cluster,
        cluster.client(prefix="a:", consistency="ONE") as cache,
    ):
        source = Prices(5.0)
        price = cached(cache, 600, **options)(source.price)
        others = [cached(cache, 600, name=name)(source.price) for name in ("p2", "x.p", "x.price")]
        for function in (price, *others):
            await function(8)
        async with trio.open_nursery() as nursery:
            for item in SEVENS:
                nursery.start_soon(price, item)
            await trio.sleep(2)
            assert source.runs == 4 + len(SEVENS)
            source.version = 2
            await price.invalidate_all()
        assert {(await price(item))[1] for item in (8, *SEVENS)} == {2}
        assert [await function(8) for function in others] == [["8", 1]] * 3


@pytest.mark.slow
@virtual()
async def test_a_client_that_may_use_only_its_package_cannot_reach_the_aliases(identities):  # noqa: F811
    path = identities(job=scopes("read", "write") + '\nkey_prefixes = ["tests."]')
    async with memory_cluster(1, auth_file=path) as cluster, cluster.client(token="job") as cache:
        source = Prices()
        price = cached(cache, 60, ignore="self")(source.price)
        for invalidate in (lambda: price.invalidate(7), price.invalidate_all):
            await price(7.0)
            source.version += 1
            with pytest.raises(Forbidden, match='name="'):
                await invalidate()
            assert await price(7.0) == ["7.0", source.version]
        named = cached(cache, 60, name="tests.price")(source.price)
        await named.invalidate(7)
        await named.invalidate_all()
