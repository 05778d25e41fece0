"""Fills a hash, a set and a sorted set on the ordered port, and reports the cost as they grow.

    python -m tests.measure.interfaces.filling [--items N] [--disk]

Each column is the node's CPU time per member while the collection grew to that size, in batches of
1,000, and in brackets the multiple of redis-server's time.
"""

import argparse
from contextlib import closing
from functools import partial
from itertools import pairwise
from zlib import crc32

import trio

from tests.measure.interfaces.__main__ import add_server_options, measure
from tests.measure.interfaces.commands import member
from tests.measure.interfaces.timing import Link, Load, Server, counted
from tests.measure.markdown import table

BATCH = 1_000
PERCENTS = 0, 1, 10, 25, 50, 75, 100
WORDS = {
    "HSET": lambda number: (member(number), "x" * 20),
    "SADD": lambda number: (member(number),),
    "ZADD": lambda number: (crc32(b"%d" % number), member(number)),
}


def fill(command, bounds, process, redis):
    node = Server(process.pid, process.resp_ordered)

    def load(server, link):
        def add(batch):
            numbers = range(batch * BATCH, (batch + 1) * BATCH)
            link(command, "key", *(word for number in numbers for word in WORDS[command](number)))

        return Load(server, add)

    with closing(Link(node.address)) as ours, closing(Link(redis.address)) as theirs:
        for first, stop in pairwise(bounds):
            us, redis_us = counted(load(node, ours), load(redis, theirs), range(first, stop))
            yield f"{us / BATCH:.0f} µs ({us / redis_us:.0f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("commands", nargs="*", default=[*WORDS], help="default: all three")
    parser.add_argument("--items", type=int, default=1_000_000, help="the final size")
    add_server_options(parser)
    given = parser.parse_args()
    bounds = sorted({given.items * percent // 100 // BATCH for percent in PERCENTS})
    rows = [(x, *trio.run(measure, partial(fill, x, bounds), given)) for x in given.commands]
    print(table(("command", *(f"{each * BATCH:,}" for each in bounds[1:])), rows))  # noqa: T201


if __name__ == "__main__":
    main()
