"""Measures what an ordered database costs as it grows, and its small collections, beside Redis.

    python -m tests.measure.ordered.beside_redis [keys] [collections] [--redis PATH]

docs/benchmarks.md and docs/internals/measurements.md describe the method.
"""

import argparse
import random
import shutil

import trio

from tests.measure.markdown import print_head, print_row
from tests.measure.ordered.comparing import add_slice_options, compare
from tests.measure.ordered.servers import open_nodes, open_redis
from tests.measure.ordered.sessions import CONNECTIONS, fill, gets, session_keys, sets

MEMBERS = 10
COLLECTIONS_AT_ONCE = 500
REMOVAL_S = 4
"""The entries of a write take memory until all owners have saved them."""


async def bytes_of_each(count, before):
    """Return the memory for each of so many new keys, given the earlier memory by its servers."""
    await trio.sleep(REMOVAL_S)
    return [(await servers.memory_bytes() - before[servers]) / count for servers in before]


async def print_speed(title, loads, given):
    """Compare the loads, and print what a command takes; returns their costs."""
    costs = await compare(loads, given.slices, given.seconds)
    print_row(f"{title}: server CPU, µs", *[cost.cpu_us for cost in costs])
    print_row("median latency, ms", *[load.median_ms() for load in loads.values()])
    print_row("commands per second", *[1e6 / cost.wall_us for cost in costs])
    return costs


async def print_commands(all_servers, keys, given):
    loads = {servers: await gets(servers, keys) for servers in all_servers}
    at_nodes, *_ = await print_speed("**sequential `GET`**", loads, given)
    print_row("round trips between nodes", at_nodes.rounds, "", "")
    titles = {1: "**sequential `SET`**", CONNECTIONS: f"**`SET` from {CONNECTIONS} connections**"}
    for connections, title in titles.items():
        loads = {servers: await sets(servers, keys, connections) for servers in all_servers}
        at_nodes, _, at_syncing = await print_speed(title, loads, given)
        written_kb = at_nodes.journal_bytes / 1000, "", at_syncing.journal_bytes / 1000
        print_row("written to all disks, kB", *written_kb)


async def growing_keys(given):
    async with (
        open_nodes(has_disks=True) as nodes,
        open_redis(given.redis, syncs=False) as plain,
        open_redis(given.redis, syncs=True) as syncing,
    ):
        all_servers = nodes, plain, syncing
        empty_bytes = {servers: await servers.memory_bytes() for servers in all_servers}
        filled = 0
        for count in sorted(given.sizes):
            keys = session_keys(count)
            await fill(all_servers, keys[filled:])
            filled = count
            print_head(f"{count:,} keys", "HyperCache", "Redis", "Redis, `appendfsync always`")
            key_bytes = await bytes_of_each(count, empty_bytes)
            print_row("**memory** per key on one server, bytes", *key_bytes)
            resident_mb = [servers.resident_bytes() / 1e6 for servers in all_servers]
            print_row("resident memory of the largest process, MB", *resident_mb)
            await print_commands(all_servers, keys, given)


def string():
    return random.randbytes(8).hex()


def integer():
    return random.randrange(1_000_000)


COLLECTIONS = {
    "hash": ("HSET", lambda number: (f"field:{number}", string())),
    "set of strings": ("SADD", lambda _: (string(),)),
    "set of integers": ("SADD", lambda _: (integer(),)),
    "sorted set": ("ZADD", lambda _: (integer(), string())),
    "list": ("RPUSH", lambda _: (string(),)),
}
"""Each with its command, and a function from the number of a member to its arguments."""


def new_collections(kind, count):
    """Return the commands that make so many collections."""
    command, member = COLLECTIONS[kind]
    return [
        (command, f"key:{number:012}", *[word for at in range(MEMBERS) for word in member(at)])
        for number in range(count)
    ]


async def send_all(servers, database, commands):
    leader, *_ = await servers.addresses()
    client = await servers.connect(leader, database)
    for start in range(0, len(commands), COLLECTIONS_AT_ONCE):
        await client.ask({0: commands[start : start + COLLECTIONS_AT_ONCE]})


async def small_collections(given):
    async with open_nodes(has_disks=False) as nodes, open_redis(given.redis, syncs=False) as redis:
        title = f"bytes on one server, with {MEMBERS} members"
        print_head(title, "HyperCache", "Redis", "ratio")
        both = nodes, redis
        for database, kind in enumerate(COLLECTIONS):
            commands = new_collections(kind, given.count)
            before = {servers: await servers.memory_bytes() for servers in both}
            for servers in both:
                await send_all(servers, database, commands)
            ours, theirs = await bytes_of_each(given.count, before)
            print_row(kind, ours, theirs, ours / theirs)


PARTS = {"keys": growing_keys, "collections": small_collections}


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(PARTS)}; default: all")
    parser.add_argument("--redis", default="redis-server", help="its path; default: from PATH")
    sizes = [1_000, 100_000, 1_000_000]
    parser.add_argument("--sizes", type=int, nargs="+", default=sizes, help="numbers of keys")
    parser.add_argument("--count", type=int, default=5_000, help="of collections of each type")
    add_slice_options(parser)
    given = parser.parse_args()
    if not {*given.parts} <= {*PARTS}:
        parser.error(f"the parts are {', '.join(PARTS)}")
    if shutil.which(given.redis) is None:
        parser.error(f"{given.redis} was not found: install Redis, or give its path with --redis")
    for part in given.parts or PARTS:
        trio.run(PARTS[part], given)


if __name__ == "__main__":
    main()
