"""Measures how the cost of commands and methods grows with the data, beside a real Redis.

    python tests/measure/cliffs.py [bounds] [commands] [methods] [million] [local]

| part | measures |
|---|---|
| `bounds` | ratios that were once far higher, and have to stay low |
| `commands` | each family of commands, in databases 0 and 16, at a usual size and ten times that |
| `methods` | each method of the client, likewise |
| `million` | seconds for counting and deleting among 1,000,000 keys; needs a quiet machine |
| `local` | the latency of a local node beside diskcache; needs a quiet machine |

Costs are CPU time of all three nodes, for methods with that of the client. The loads of a row take
turns in short slices, so that a busy machine slows them alike. Exits with 1 if a bound is missed.
"""

import argparse
import random
import socket
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from itertools import count, islice
from math import inf
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).parents[2]))

import hiredis
import trio

from cluster.bench.accounting import cpu_seconds
from cluster.client.blocking import connect
from cluster.launch import launch_cluster
from cluster.local import node, shared
from cluster.net.addresses import parse_address
from tests.measure.markdown import print_head, print_row
from tests.redis.differential import real_redis

OPTIONS = (
    *("--resp", "127.0.0.1:0", "--request-timeout", "30s"),
    *("--probe-interval", "5s", "--probe-timeout", "5s"),
)
TIMEOUT_S = 300
REDIS_PY_TIMEOUT_S = 5
VALUE = "v" * 100
LIMITER = """local n = redis.call('incr', KEYS[1])
if n == 1 then redis.call('expire', KEYS[1], 60) end
return n"""
SIZES = 999, 9_990
FLAT, LINEAR, WHOLE = 3, 20, 8
"""Bounds for ten times the size: if Redis does the same work, if it does ten times as much, and if
only we do, since a collection of database 0 is one record."""

# Keys: a text, hash, set, sorted set, list and stream of a size. MID is half of it, MEMBER the
# member there, NEW a new number; MANY and PAIRS stand for a tenth as many keys.
ONE_MEMBER = (
    *("HGET @h MEMBER", "HSET @h MEMBER NEW", "SISMEMBER @s MEMBER", "SADD @s x; SREM @s x"),
    *("ZADD @z NEW MEMBER", "LPUSH @l x; LPOP @l"),
)
EVERYWHERE = {
    FLAT: ("GET @t", "SET @t TEXT", "SETRANGE @t 5 x", "INCR @n", "EXPIRE @t 9999; TTL @t"),
    WHOLE: (
        *ONE_MEMBER,
        *("TYPE @h", "HLEN @h", "HRANDFIELD @h", "SRANDMEMBER @s", "SPOP @s; SADD @s NEW"),
        *("ZSCORE @z MEMBER", "ZRANK @z MEMBER", "ZCOUNT @z 0 MID", "ZREVRANGE @z 0 9"),
        *("ZRANGEBYSCORE @z MID +inf LIMIT 0 9", "ZADD @z -1 x; ZPOPMIN @z", "LINDEX @l MID"),
        *("ZADD @z -1 x; ZREMRANGEBYSCORE @z -1 -1", "LPUSH @l x; LTRIM @l 1 -1"),
    ),
    LINEAR: (
        *("HGETALL @h", "HSCAN @h 0", "SMEMBERS @s", "SINTER @s @s", "ZRANGE @z 0 -1"),
        *("LRANGE @l 0 -1", "LPOS @l MEMBER", "LINSERT @l AFTER MEMBER x; LREM @l 1 x"),
        *("MSET PAIRS", "MGET MANY", "EXISTS MANY", "MSET PAIRS; DEL MANY"),
        *("MULTI; MSET PAIRS; EXEC", "EVAL return(#ARGV) 0 MANY"),
        *("PUBLISH channel TEXT", "PUBSUB NUMSUB MANY"),
    ),
}
ORDERED_ONLY = {
    FLAT: (
        *("RENAME @h other; RENAME other @h", "LMOVE @l @l LEFT RIGHT", "RPUSH @l x; BRPOP @l 1"),
        *("XADD @x MAXLEN SIZE * f v", "XRANGE @x MID + COUNT 9", "XREAD COUNT 9 STREAMS @x MID"),
        "XREADGROUP GROUP group me COUNT 1 STREAMS @x >; XACK @x group MID",
        *("XPENDING @x group", "XAUTOCLAIM @x group me 0 MID COUNT 9"),
    ),
    LINEAR: ("COPY @h other; DEL other", "ZUNIONSTORE other 1 @z", "XRANGE @x - +"),
}
ALL_KEYS = {FLAT: ("SCAN 0", "RANDOMKEY"), LINEAR: ("KEYS few:*", "KEYS *", "DBSIZE")}


class Link:
    """A connection to a Redis port; errors are raised."""

    def __init__(self, connected):
        self.socket, self._reader = connected, hiredis.Reader()
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, *commands):
        self.socket.sendall(b"".join(map(hiredis.pack_command, commands)))

    def read(self):
        while (answer := self._reader.gets()) is False:
            if not (data := self.socket.recv(1 << 18)):
                raise EOFError
            self._reader.feed(data)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def __call__(self, *words):
        self.send(words)
        return self.read()

    def pipeline(self, commands):
        commands = iter(commands)
        while some := [*islice(commands, 1000)]:
            self.send(*some)
            for _ in some:
                self.read()


class Servers:
    """Our nodes, or one Redis."""

    def __init__(self, stack, ports, pids):
        self._stack, self._ports, self.pids = stack, ports, pids

    def link(self, database=0, at=0):
        address = parse_address(self._ports[at % len(self._ports)])
        link = Link(self._stack.enter_context(socket.create_connection(address, TIMEOUT_S)))
        link("SELECT", database)
        return link

    def cpu_s(self):
        return cpu_seconds(self.pids)

    def rest(self):
        """Wait until the work in the background has died down."""
        for _ in range(60):
            before = self.cpu_s()
            time.sleep(0.3)
            if self.cpu_s() - before < 0.012:
                return


def costs(*loads, slice_s=0.015, turns=3):
    """Return the µs for a call of each load, which is a clock and a function."""
    slices = [[] for _ in loads]
    for _ in range(turns):
        for (clock, run), found in zip(loads, slices, strict=True):
            began, calls = clock(), 0
            while not calls or (clock() - began < slice_s and calls < 2000 * slice_s):
                run()
                calls += 1
            found.append(1e6 * (clock() - began) / calls)
    return [*map(median, slices)]


def ratio(title, most, unit_us, us, note=""):
    return title, us / unit_us, most, f"{us:,.0f} / {unit_us:,.0f} µs{note}"


def name(number):
    return f"member:{number:09}"


def fill(link, size, *, has_streams=False):
    names = [*map(name, range(size))]
    link("SET", f"t{size}", "v" * size)
    link("HSET", f"h{size}", *(word for each in names for word in (each, VALUE[:20])))
    link("SADD", f"s{size}", *names)
    link("ZADD", f"z{size}", *(word for pair in enumerate(names) for word in pair))
    link("RPUSH", f"l{size}", *names)
    if has_streams:
        link.pipeline(("XADD", f"x{size}", at + 1, "f", "v") for at in range(size))
        link("XGROUP", "CREATE", f"x{size}", "group", 0)
        link("XREADGROUP", "GROUP", "group", "me", "COUNT", size - 99, "STREAMS", f"x{size}", ">")


def fill_keys(link, numbers):
    link.pipeline(("SET", name(at) if at >= 100 else f"few:{at}", "v") for at in numbers)


def load_of(servers, link, line, size):
    """Make a load of the commands in a line of the tables above."""
    many, rng = [*map(name, range(size // 10))], random.Random(1)
    meant = {f"@{kind}": [f"{kind}{size}"] for kind in "tnhszlx"}
    meant |= {"MID": [size // 2], "SIZE": [size], "MEMBER": [name(size // 2)], "MANY": many}
    meant |= {"TEXT": ["v" * size], "PAIRS": [word for key in many for word in (key, VALUE)]}

    def run():
        meant["NEW"] = [size * rng.random()]
        for command in line.split("; "):
            link(*(each for word in command.split() for each in meant.get(word, [word])))

    return servers.cpu_s, run


def bounds(ours, redis, _):
    for group in (collections, messages, hot_key, waiting, prefixes):
        yield from group(ours, redis)


def collections(ours, _):
    link, sizes = ours.link(), (10, 9_999)
    for size in sizes:
        fill(link, size)
    for line in ONE_MEMBER:
        found = costs(*(load_of(ours, link, line, size) for size in sizes), slice_s=0.06)
        yield ratio(f"{line}: 9,999 members / 10", 8, *found)


def messages(ours, _):
    link, listener = ours.link(), ours.link(at=1)
    listener("SUBSCRIBE", "news")

    def publish(times):
        link.pipeline([("PUBLISH", "news", VALUE)] * times)
        for _ in range(times):
            listener.read()

    for times, most in ((1, 1.5), (100, 4)):
        write = partial(link.pipeline, [("SET", name(at), VALUE) for at in range(times)])
        loads = (ours.cpu_s, write), (ours.cpu_s, partial(publish, times))
        yield ratio(f"PUBLISH / SET, {times} at once", most, *costs(*loads, slice_s=0.06, turns=7))
    listener.socket.close()


def hot_key(ours, _):
    links = [ours.link(at=at) for at in range(30)]
    script = links[0]("SCRIPT", "LOAD", LIMITER)

    def crowd(*words):
        for link in links:
            link.send(words)
        for link in links * 5:
            link.read()
            link.send(words)
        for link in links:
            link.read()

    runs = partial(crowd, "INCR", "count"), partial(crowd, "EVALSHA", script, 1, "limit")
    found = costs(*((ours.cpu_s, run) for run in runs), slice_s=0.1)
    yield ratio("Lua rate limiter / INCR, one key through all nodes", 6, *found)


def waiting(ours, _):
    ours.link(16)("SET", "key", 1)
    ours.rest()
    idle = partial(costs, (ours.cpu_s, partial(time.sleep, 6)), slice_s=0, turns=1)
    before, links = idle(), [ours.link(16, at) for at in range(1000)]
    for at, link in enumerate(links):
        link.send(("BRPOP", *(f"queue{at % 10}:{priority}" for priority in range(4)), 0))
    time.sleep(3)
    ours.rest()
    yield ratio("1,000 clients waiting in BRPOP / none", 5, *before, *idle())
    for link in links:
        link.socket.close()


def prefixes(ours, redis):
    def scan(link, at_once):
        cursor, found = None, 0
        while cursor != b"0":
            cursor, keys = link("SCAN", cursor or 0, "MATCH", "few:*", "COUNT", at_once)
            found += len(keys)
        assert found == 100

    link, real = ours.link(), redis.link()
    for each in (link, real):
        fill_keys(each, range(200_000))
    ours.rest()
    runs = {"SCAN MATCH": partial(scan, link, 10), "KEYS": partial(link, "KEYS", "few:*")}
    for title, run in runs.items():
        found = costs((redis.cpu_s, partial(scan, real, 1000)), (ours.cpu_s, run))
        yield ratio(f"{title}, 100 keys of 200,000 / SCAN on Redis", 6, *found)


def grown(title, most, small, large, real_small, real_large):
    note = f"; Redis {real_large / real_small:.1f}, {real_large:,.0f} µs"
    return ratio(title, most, small, large, note)


def commands(ours, redis, _):
    for database, tables in ((0, [EVERYWHERE]), (16, [EVERYWHERE, ORDERED_ONLY])):
        links = [(each, each.link(database)) for each in (ours, redis)]
        rows = [(most, line) for most, lines in ALL_KEYS.items() for line in lines]
        found = {row: [] for row in rows}
        for size in SIZES:
            for _, link in links:
                fill_keys(link, range(size))
                fill(link, size, has_streams=bool(database))
            ours.rest()
            for row in rows:
                found[row] += costs(*(load_of(*each, row[1], size) for each in links))
        for (most, line), us in found.items():
            yield grown(f"{database}: {line}", most, *us[::2], *us[1::2])
        for most, lines in (row for table in tables for row in table.items()):
            for line in lines:
                us = costs(*(load_of(*each, line, size) for each in links for size in SIZES))
                yield grown(
                    f"{database}: {line}", FLAT if database and most == WHOLE else most, *us
                )


def calls_of(cache, size):
    """Return calls with values of this size, and with a tenth as many keys, by their bounds."""
    key, value, new = f"key{size}", bytes(size), partial(next, map(f"{size}:{{}}".format, count()))
    many = dict.fromkeys(map(name, range(size // 10)), VALUE)

    def lock():
        with cache.lock(key):
            pass

    reads = "get", "get_entry", "exists", "ttl"
    single = {
        "set": partial(cache.set, key, value, 9999),
        **{each: partial(getattr(cache, each), key) for each in reads},
        **{each: partial(getattr(cache, each), key, 9999) for each in ("touch", "expire")},
        "set, delete": lambda: (cache.set("brief", value), cache.delete("brief")),
        "add": lambda: cache.add(new(), value),
        "get_entry, replace": lambda: cache.replace(
            key, value, expected=cache.get_entry(key).stamp
        ),
        "update": partial(cache.update, key, bytes),
        "incr": partial(cache.incr, "count"),
        "lock": lock,
        "get_or_load": lambda: cache.get_or_load(new(), lambda: value, ttl=9999),
    }
    batches = {
        "set_many": partial(cache.set_many, many),
        "get_many": partial(cache.get_many, many),
        "set_many, delete_many": lambda: (cache.set_many(many), cache.delete_many(many)),
        "add_many": lambda: cache.add_many({new(): VALUE for _ in many}),
        "incr_many": partial(cache.incr_many, {f"n{each}": 1 for each in many}),
    }
    return {FLAT: single, LINEAR: batches}


def methods(ours, _, cache):
    def clock():
        return ours.cpu_s() + time.process_time()

    runs = {"keys": lambda: [*cache.keys()], "clear": partial(cache.clear, "")}
    found = {title: [] for title in runs}
    for size in SIZES:
        fill_keys(ours.link(), range(10 * size))
        ours.rest()
        for title, run in runs.items():
            found[title] += costs((clock, run), slice_s=0, turns=1)
    for title, us in found.items():
        yield ratio(title, LINEAR, *us)
    ours.rest()
    small, large = (calls_of(cache, size) for size in SIZES)
    for most, calls in small.items():
        for title, run in calls.items():
            yield ratio(title, most, *costs((clock, run), (clock, large[most][title])))


def million(ours, _, cache):
    def timed(title, run, *words):
        ours.rest()
        began, used, own = time.perf_counter(), ours.cpu_s(), time.process_time()
        run(*words)
        note = f"CPU: nodes {ours.cpu_s() - used:.1f} s, client {time.process_time() - own:.1f} s"
        return f"seconds for {title}", time.perf_counter() - began, REDIS_PY_TIMEOUT_S, note

    def write(prefix, size):
        for at in range(0, size, 10_000):
            cache.set_many({prefix + name(at + more): "v" for more in range(10_000)})

    link = ours.link()
    for prefix, size in (("", 1_000_000), ("few:", 10_000), ("redis-db1:", 10_000)):
        write(prefix, size)
    yield timed("DBSIZE", link, "DBSIZE")
    yield timed("FLUSHDB of 10,000 keys", ours.link(1), "FLUSHDB")
    yield timed("clear of 10,000 keys", cache.clear, "few:")
    yield timed("FLUSHDB of all keys", link, "FLUSHDB")
    assert link("DBSIZE") == 0
    write("", 1_000_000)
    yield timed("clear of all keys", cache.clear, "")
    assert link("DBSIZE") == 0


def local(*_):
    import diskcache  # noqa: PLC0415 - only this part needs it

    with ExitStack() as stack:
        enter = stack.enter_context
        folder = enter(tempfile.TemporaryDirectory())
        url = enter(shared(f"{folder}/shared")).url
        stores = {
            "diskcache": enter(diskcache.Cache(f"{folder}/diskcache")),
            "shared node": enter(connect(url)),
            "shared node, near cache": enter(connect(url, near=1)),
            "node in a thread": enter(connect(enter(node()).address)),
        }
        for method, *words in (("set", "key", VALUE), ("get", "key"), ("incr", "count")):
            runs = [partial(getattr(each, method), *words) for each in stores.values()]
            unit, *found = costs(*((time.perf_counter, run) for run in runs), slice_s=0.1, turns=7)
            for title, us in zip([*stores][1:], found, strict=True):
                yield ratio(f"{method}: {title} / diskcache", inf, unit, us)


PARTS = {each.__name__: each for each in (bounds, commands, methods, million, local)}


def measure(part, cluster, program):
    """Print the rows of a part; returns how many miss their bounds."""
    missed = 0
    with ExitStack() as stack:
        ours = Servers(stack, [each.resp for each in cluster.nodes], cluster.pids)
        redis = Servers(stack, [stack.enter_context(real_redis(program))], [])
        redis.pids.append(int(redis.link()("INFO").partition(b"process_id:")[2].split()[0]))
        cache = stack.enter_context(connect(*cluster.addresses, timeout=60))
        print_head("measurement", "result", "target", "details")
        for title, found, most, note in part(ours, redis, cache):
            missed += found > most
            verdict = "" if most == inf else f"{'**misses**' if found > most else 'within'} {most}"
            print_row(title, found, verdict, note)
    return missed


async def main(parts, program):
    missed = 0
    for part in parts:
        async with launch_cluster(3, options=OPTIONS) as cluster:
            missed += await trio.to_thread.run_sync(measure, part, cluster, program)
    return bool(missed)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(PARTS)}; default: the first three")
    parser.add_argument("--redis", default="redis-server", help="its path; default: from PATH")
    given = parser.parse_args()
    if not {*given.parts} <= {*PARTS}:
        parser.error(f"the parts are {', '.join(PARTS)}")
    sys.exit(trio.run(main, [PARTS[each] for each in given.parts or [*PARTS][:3]], given.redis))
