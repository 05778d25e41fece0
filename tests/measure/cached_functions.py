"""Measures cached functions on three real nodes: `python -m tests.measure.cached_functions`."""

import statistics
import time
import timeit
from collections import defaultdict
from functools import partial
from typing import TypedDict

import trio

from cluster.client import connect
from cluster.client.caching import cached
from cluster.client.caching.results.codec import ResultCodec
from cluster.client.values import ValueCodec, record_of
from cluster.launch import launch_cluster
from tests.measure.markdown import print_head, print_row

OTHER_KEYS = 100_000
RESULTS = 300


class Row(TypedDict):
    id: int
    name: str | None


def rows() -> list[Row]:
    return [{"id": number, "name": f"item {number}"} for number in range(1000)]


async def price(item):
    return item


def cost_of_type_check():
    """Return the time of a repeated hit with 1,000 rows, relative to decoding alone."""
    values = ValueCodec()
    record = record_of(values.encode(rows()))
    ways = partial(ResultCodec(rows).decode, values, record), partial(values.decode, record)
    rounds = [[timeit.timeit(way, number=3) for way in ways] for _ in range(100)]
    return statistics.median(checked / plain for checked, plain in rounds)


async def measure():
    times = defaultdict(list)

    async def timed(label, call):
        started = time.perf_counter()
        await call
        times[label].append(time.perf_counter() - started)

    async with launch_cluster(3) as cluster, connect(*cluster.addresses, timeout=30) as cache:
        for start in range(0, OTHER_KEYS, 1000):
            await cache.set_many({f"other:{number}": 1 for number in range(start, start + 1000)})
        for name in ("price", None) * 3:
            function = cached(cache, 600, name=name)(price)
            for number in range(RESULTS // 2):
                for kind, item in (("plain", number), ("grouped", float(number))):
                    await timed(f"miss, {kind}", function(item))
                    await timed(f"hit, {kind}", function(item))
            await timed(f"`invalidate_all`, `name={name!r}`", function.invalidate_all())
    return {label: statistics.median(each) for label, each in times.items()}


if __name__ == "__main__":
    print_head("call", "median, ms")
    for label, seconds in trio.run(measure).items():
        print_row(label, 1000 * seconds)
    print_head("repeated hit with 1,000 rows", "relative to decoding alone")
    print_row("decoding and checking the return annotation", cost_of_type_check())
