"""A call that fails after some of its steps does not claim to have had no effect."""

import pytest

from actors.testing import virtual
from cluster.client.methods import listing
from cluster.client.methods.lease import Lease
from cluster.errors import BatchError, Effect, Forbidden, Timeout, Unavailable
from cluster.redis.port.keyspace import Keyspace
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.redis.port.ports import ports, say

ITEMS = {f"k{number}": number for number in range(30)}


@pytest.fixture(autouse=True)
def short_pages(monkeypatch):
    monkeypatch.setattr(listing, "LONG_PAGE_KEYS_MAX", 10)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("deleted", "cause", "raised", "effect"),
    [
        (0, Unavailable, Unavailable, Effect.NONE),
        (0, Timeout, Unavailable, Effect.UNKNOWN),
        (0, Forbidden, Forbidden, Effect.NONE),
        (5, Unavailable, Unavailable, Effect.PARTIAL),
        (10, Unavailable, Unavailable, Effect.PARTIAL),
        (10, Forbidden, Forbidden, Effect.PARTIAL),
    ],
)
@virtual()
async def test_clear_has_the_effect_of_its_deletes(monkeypatch, deleted, cause, raised, effect):
    deletes_left = deleted

    async def delete_many(_, keys, **__):
        nonlocal deletes_left
        results = dict.fromkeys(keys[:deletes_left])
        errors = dict.fromkeys(keys[deletes_left:], cause("refused"))
        deletes_left -= len(results)
        if errors:
            raise BatchError("some have failed", results, errors)

    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(ITEMS)
        monkeypatch.setattr(type(cache), "delete_many", delete_many)
        with pytest.raises(raised) as caught:
            await cache.clear("")
    assert caught.value.effect is effect
    assert caught.value.executed is (None if effect else False)


@virtual()
async def test_clear_is_partial_if_the_cluster_ends_after_a_page(monkeypatch):
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        delete_many = cache.delete_many

        async def delete_and_end(_, keys, **options):
            await delete_many(keys, **options)
            cluster.kill("n1")

        await cache.set_many(ITEMS)
        monkeypatch.setattr(type(cache), "delete_many", delete_and_end)
        # The first call deletes a page before the node ends; the second finds no node.
        for effect in (Effect.PARTIAL, Effect.NONE):
            with pytest.raises(Unavailable, match="keys may be left") as caught:
                await cache.clear("")
            assert caught.value.effect is effect


@pytest.mark.slow
@virtual()
async def test_script_flush_says_that_scripts_may_be_deleted(monkeypatch):
    async def refused(*_):
        raise Unavailable("too few owners")

    async with ports(1) as (_, connect):
        link = await connect("n1")
        await say(link, "script load return")
        monkeypatch.setattr(Keyspace, "_deleted", refused)
        answer = await say(link, "script flush")
    assert answer.text.startswith("ERR the command was executed in part, so that some scripts")


@pytest.mark.slow
@pytest.mark.parametrize("first", [Timeout, Unavailable])
@virtual()
async def test_a_lock_has_the_effect_of_all_attempts_to_take_it(monkeypatch, first):
    errors = iter([first])

    async def failing(*_, **__):
        raise next(errors, Unavailable)("too few owners answer")

    monkeypatch.setattr(Lease, "_ask", failing)
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        with pytest.raises(Unavailable) as caught:
            async with cache.lock("job", timeout=1):
                pytest.fail("it was taken")
    assert caught.value.effect is first.effect
