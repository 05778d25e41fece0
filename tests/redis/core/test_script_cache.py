"""The cache of scripts keeps the entries that were used last, as far as its bytes allow."""

import random

from cluster.redis.core.script_cache import ENTRY_BYTES, ScriptCache

BYTES_MAX = 2_000


def test_the_cache_agrees_with_a_list_in_the_order_of_use():
    rng = random.Random(0)
    values = {b"%02d" % number: bytes(number**3) for number in range(14)}
    cache, kept = ScriptCache(BYTES_MAX), []

    def size_of(keys):
        return sum(ENTRY_BYTES + len(key) + len(values[key]) for key in keys)

    for step in range(1, 2_000):
        key = rng.choice([*values])
        if key in kept:
            kept.remove(key)
            kept.append(key)
        if step % 100 == 0:
            cache.clear()
            kept.clear()
        elif rng.randrange(2):
            assert cache.get(key) == (values[key] if key in kept else None)
        else:
            cache.add(key, values[key])
            if key not in kept and size_of([key]) <= BYTES_MAX:
                kept.append(key)
            while size_of(kept) > BYTES_MAX:
                del kept[0]
