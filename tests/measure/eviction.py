"""Compares eviction policies by their hit rates, on traces whose best rate is known.

    python tests/measure/eviction.py [accesses]

prints one JSON object: for each trace the hit rate, in percent, of

* `lfu`: the product's policy: the least popular of some keys, by `core.storage.memory.popularity`,
* `lru`: the least recently used of as many keys, remembered exactly,
* `random`: any key,
* `best`: the most popular keys of the whole trace, which never change (no bound for `shifting`).

A key that is missed is written. Traces:

* `zipf`: keys drawn by Zipf's law (exponent 0.9), from ten times as many as fit;
* `scan`: the same, with an occasional single read of all keys of a table ten times as large;
* `shifting`: the same as `zipf`, but the popular keys change four times;
* `loop`: keys in a fixed order, a fifth more than fit.
"""

import bisect
import json
import random
import sys
from collections import Counter
from itertools import accumulate
from time import process_time_ns

from cluster.core.storage.memory.popularity import Popularity

FIT = 10_000
KEYS = 10 * FIT
EXPONENT = 0.9
SAMPLE = 8


def key_of(number):
    return b"key:%012d" % number


def zipf(rng, count, shifts=0):
    cumulated = list(accumulate(1 / (rank + 1) ** EXPONENT for rank in range(KEYS)))
    order = list(range(KEYS))
    rng.shuffle(order)
    for at in range(count):
        if shifts and at and at % (count // shifts) == 0:
            rng.shuffle(order)
        yield order[bisect.bisect_left(cumulated, rng.random() * cumulated[-1])]


def scan(rng, count):
    every, length = 20_000, 10_000
    scanned = KEYS
    for at, number in enumerate(zipf(rng, count)):
        yield number
        if at % every == every - 1:
            yield from range(scanned, scanned + length)
            scanned = KEYS + (scanned - KEYS + length) % (10 * KEYS)


def loop(_, count):
    return (at % (FIT * 12 // 10) for at in range(count))


class Cache:
    """A set of keys from which random ones can be drawn; the last key fills the place of a
    dropped one.
    """

    def __init__(self, rng):
        self.rng = rng
        self.keys = []
        self.places = {}

    def add(self, key):
        self.places[key] = len(self.keys)
        self.keys.append(key)

    def drop(self, key):
        place, last = self.places.pop(key), self.keys.pop()
        if last != key:
            self.keys[place] = last
            self.places[last] = place

    def draw(self):
        rng, keys = self.rng, self.keys
        return [keys[int(rng.random() * len(keys))] for _ in range(SAMPLE)]


def hits_of_lru(trace, rng):
    cache, used, hits = Cache(rng), {}, 0
    for at, number in enumerate(trace):
        if number in cache.places:
            hits += 1
        else:
            if len(cache.keys) >= FIT:
                victim = min(cache.draw(), key=used.__getitem__)
                cache.drop(victim)
                del used[victim]
            cache.add(number)
        used[number] = at
    return hits


def hits_of_lfu(trace, rng):
    popularity = Popularity(1 << (FIT - 1).bit_length())
    popularity.age_for(FIT)
    cache, written, hits = Cache(rng), {}, 0
    for at, number in enumerate(trace):
        popularity.note((key_of(number),))
        popularity.check_evictions((key_of(number),), lambda _, read=number: read in cache.places)
        if number in cache.places:
            hits += 1
        else:
            if len(cache.keys) >= FIT:
                ranked = sorted(
                    cache.draw(), key=lambda each: (popularity.of(key_of(each)), written[each])
                )
                victim, survivor = ranked[0], ranked[SAMPLE * 3 // 4]
                popularity.watch_eviction(key_of(victim), key_of(survivor), FIT)
                cache.drop(victim)
                del written[victim]
            cache.add(number)
            written[number] = at
            popularity.note((key_of(number),))
    return hits


def hits_of_random(trace, rng):
    cache, hits = Cache(rng), 0
    for number in trace:
        if number in cache.places:
            hits += 1
            continue
        if len(cache.keys) >= FIT:
            cache.drop(cache.draw()[0])
        cache.add(number)
    return hits


def hits_of_best(trace, _):
    return sum(count for _, count in Counter(trace).most_common(FIT))


def measure_noting():
    """Measure the cost of noting and counting a key, in ns of CPU time."""
    rng = random.Random(1)
    found = {}
    for size in (1, 16, 256):
        batches = [
            [key_of(rng.randrange(KEYS)) for _ in range(size)] for _ in range(100_000 // size)
        ]
        popularity = Popularity(1 << 17)
        best = None
        for _ in range(5):
            begin = process_time_ns()
            for batch in batches:
                popularity.note(batch)
            took = process_time_ns() - begin
            best = took if best is None else min(best, took)
        found[f"note_ns_per_key_in_batches_of_{size}"] = round(best / len(batches) / size, 1)
    return found


def measure(count):
    traces = {
        "zipf": lambda rng: zipf(rng, count),
        "scan": lambda rng: scan(rng, count),
        "shifting": lambda rng: zipf(rng, count, shifts=5),
        "loop": lambda rng: loop(rng, count),
    }
    policies = {
        "lfu": hits_of_lfu, "lru": hits_of_lru, "random": hits_of_random, "best": hits_of_best,
    }  # fmt: skip
    shares = {}
    for name, make in traces.items():
        trace = list(make(random.Random(7)))
        shares[name] = {
            policy: round(100 * hits(trace, random.Random(8)) / len(trace), 1)
            for policy, hits in policies.items()
        }
    return {"accesses": count, "hits_percent": shares, **measure_noting()}


if __name__ == "__main__":
    arguments = sys.argv[1:]
    print(json.dumps(measure(int(arguments[0]) if arguments else 1_000_000)))  # noqa: T201 - its output
