"""Scenarios with nodes at different distances. Distances are round trips in milliseconds."""

from functools import partial

from cluster.client.caching import cached

KEYS = [f"key{number}" for number in range(40)]
LEARNT_S = 10
"""Nodes need three probes of each peer to notice a new distance."""


def noise_ms(world):
    """Allow for a busy machine. Using the wrong nodes adds at least 40 ms to a mean."""
    return 0 if world.simulated else 10


def separate(world, one, other, distance_ms):
    world.delay(one, other, distance_ms / 2, distance_ms / 2)
    world.delay(other, one, distance_ms / 2, distance_ms / 2)


async def mean_ms(world, call, prefix=""):
    began = world.now_s()
    for key in KEYS:
        await call(prefix + key)
    return 1000 * (world.now_s() - began) / len(KEYS)


async def three_regions(world):
    """The client is next to n1; n2 is 80 ms away, and n3 150 ms."""
    async with world.cache() as cache:
        await cache.set_many(dict.fromkeys(KEYS, 1), consistency="ALL")
    separate(world, ["n1", "c*"], "n2", 80)
    separate(world, ["n1", "n2", "c*"], "n3", 150)
    for direct in True, False:
        async with world.cache(direct=direct) as cache:
            first_ms = await mean_ms(world, cache.get)
            quorum_ms = await mean_ms(world, cache.get)
            one_ms = await mean_ms(world, partial(cache.get, consistency="ONE"))
            batch_ms = await mean_ms(world, lambda x: cache.get_many([x, "b"], consistency="ONE"))
        print(f"{direct=}: ONE {one_ms:.1f} ms, QUORUM {quorum_ms:.1f} ms, at first {first_ms:.1f}")
        assert max(one_ms, batch_ms) < 5 + noise_ms(world)
        assert 80 <= quorum_ms <= 88 + noise_ms(world)


async def one_distant_node(world):
    """n3 moves 80 ms away. That affects neither a connected client nor a new one much."""
    async with world.cache() as old:
        await _atomic_calls_ms(world, old, "warm-up")
        before = await _atomic_calls_ms(world, old, "near")
        separate(world, ["n1", "n2", "c*"], "n3", 80)
        await world.sleep(LEARNT_S)
        async with world.cache() as new:
            for name, cache in ("old", old), ("new", new):
                after = await _atomic_calls_ms(world, cache, name)
                print(name, *(f"{x}: {before[x]:.1f} -> {after[x]:.1f} ms" for x in before))
                assert all(after[each] <= 2 * before[each] + noise_ms(world) for each in before)
    calls_s = 0.0
    for key in KEYS[:10]:
        async with world.cache() as brief:
            began = world.now_s()
            await brief.incr(key)
            calls_s += world.now_s() - began
    print(f"first call of a client: {100 * calls_s:.1f} ms")
    assert 100 * calls_s <= 2 * before["counter"] or not world.simulated  # real handshakes take CPU


async def _atomic_calls_ms(world, cache, prefix):
    async def lock(key):
        async with cache.lock(key, ttl=10):
            pass

    @cached(cache, ttl=60, name="page", key=str)
    async def page(key):
        return key

    calls = {"counter": cache.incr, "lock": lock, "miss": page}
    return {name: await mean_ms(world, call, prefix + name) for name, call in calls.items()}
