"""Measures costs that arise on three nodes, or in a local one. `interfaces` has all others.

    python tests/measure/cliffs.py [bounds] [million] [local]

| part | measures |
|---|---|
| `bounds` | ratios that were once far higher, and have to stay low |
| `million` | seconds for counting and deleting among 1,000,000 keys; needs a quiet machine |
| `local` | the latency of a local node beside diskcache; needs a quiet machine |

Costs are CPU time of all three nodes. The loads of a row take
turns in short slices, so that a busy machine slows them alike. Exits with 1 if a bound is missed.
"""

import argparse
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from functools import partial
from math import inf
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).parents[2]))

import trio

from cluster.bench.accounting import cpu_seconds
from cluster.client.blocking import connect
from cluster.launch import launch_cluster
from cluster.local import node, shared
from tests.measure.interfaces.timing import Link
from tests.measure.markdown import print_head, print_row
from tests.redis.differential import real_redis

OPTIONS = (
    *("--resp", "127.0.0.1:0", "--request-timeout", "30s"),
    *("--probe-interval", "5s", "--probe-timeout", "5s"),
)
REDIS_PY_TIMEOUT_S = 5
VALUE = "v" * 100
LIMITER = """local n = redis.call('incr', KEYS[1])
if n == 1 then redis.call('expire', KEYS[1], 60) end
return n"""


class Servers:
    """Our nodes, or one Redis."""

    def __init__(self, stack, ports, pids):
        self._stack, self._ports, self.pids = stack, ports, pids

    def link(self, database=0, at=0):
        link = Link(self._ports[at % len(self._ports)], database)
        return self._stack.enter_context(closing(link))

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


def fill_keys(link, numbers):
    link.pipeline(("SET", name(at) if at >= 100 else f"few:{at}", "v") for at in numbers)


def bounds(ours, redis, _):
    for group in (messages, hot_key, waiting, prefixes):
        yield from group(ours, redis)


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
    listener.close()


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
        link.close()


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


PARTS = {each.__name__: each for each in (bounds, million, local)}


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
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(PARTS)}; default: the first")
    parser.add_argument("--redis", default="redis-server", help="its path; default: from PATH")
    given = parser.parse_args()
    if not {*given.parts} <= {*PARTS}:
        parser.error(f"the parts are {', '.join(PARTS)}")
    sys.exit(trio.run(main, [PARTS[each] for each in given.parts or [*PARTS][:1]], given.redis))
