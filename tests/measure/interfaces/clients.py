"""The rows for the Python clients, the frameworks, HTTP, and import and export.

Each row pairs a call of ours with the commands that an application would send to Redis instead.
"""

import asyncio
import http.client
import json
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import redis as redis_py
import trio

from cluster.client import asyncio as on_asyncio
from cluster.client import blocking, django, flask
from cluster.client import trio as on_trio
from cluster.client.caching import cached
from cluster.client.limiting import RateLimit
from tests.measure.interfaces.commands import member
from tests.measure.interfaces.timing import TIMEOUT_S, Cost, Load, counted, repeated

TTL_S = 600
HITS = 10**9


class Work:
    """The inputs of one size, and the calls that do the work of the rows on Redis."""

    def __init__(self, redis, size):
        self.redis = redis
        self.value = b"v" * size.value_bytes
        self.many = {member(number): "x" * 20 for number in range(size.batch)}

    def set_and_get(self, store):
        store.set("key", self.value)
        store.get("key")

    def batches(self):
        self.redis.mset(self.many)
        self.redis.mget(self.many)
        self.redis.delete(*self.many)

    def lock(self):
        hold(self.redis.lock("job", timeout=TTL_S))

    def miss(self, number):
        self.redis.get(f"result:{number}")
        self.redis.set(f"result:{number}", self.value, ex=TTL_S)

    def hit_limit(self):
        self.redis.pipeline().incr("hits").expire("hits", TTL_S, nx=True).execute()


def hold(lock):
    with lock:
        pass


async def hold_async(lock):
    async with lock:
        pass


def client_rows(work, cache, run, hold_lock):
    """Yield the rows of a client. `run` calls a method to its end."""
    redis, value, many = work.redis, work.value, work.many

    def set_and_get(_):
        run(cache.set, "key", value)
        run(cache.get, "key")

    def batches(_):
        run(cache.set_many, many)
        run(cache.get_many, [*many])
        run(cache.delete_many, [*many])

    def add_and_pop(_):
        run(cache.add, "once", value)
        run(cache.pop, "once")

    def update_on_redis(_):
        redis.transaction(
            lambda step: (step.get("key"), step.multi(), step.set("key", value)), "key"
        )

    yield "set, get", set_and_get, lambda _: work.set_and_get(redis)
    yield "set_many, get_many, delete_many", batches, lambda _: work.batches()
    yield "incr", lambda _: run(cache.incr, "count"), lambda _: redis.incr("count")
    yield "add, pop", add_and_pop, lambda _: (redis.setnx("once", value), redis.getdel("once"))
    yield "update", lambda _: run(cache.update, "key", lambda _: value), update_on_redis
    yield "expire", lambda _: run(cache.expire, "key", TTL_S), lambda _: redis.expire("key", TTL_S)
    yield "lock", lambda _: run(hold_lock, cache.lock("job", ttl=TTL_S)), lambda _: work.lock()


def blocking_rows(stack, process, work):
    cache = stack.enter_context(blocking.connect(process.ws, timeout=TIMEOUT_S))
    yield from client_rows(work, cache, lambda call, *arguments: call(*arguments), hold)
    function = cached(cache, TTL_S, name="result")(lambda _: work.value)
    limit = RateLimit(cache, "hits", HITS, per=TTL_S)
    yield "cached function, miss", function, work.miss
    yield "cached function, hit", lambda _: function(0), lambda _: work.redis.get("result:0")
    yield "rate limit", lambda _: limit.hit(), lambda _: work.hit_limit()


async def awaited(call, *arguments):
    return await call(*arguments)


def asyncio_rows(stack, process, work):
    runner = stack.enter_context(asyncio.Runner())

    def run(call, *arguments):
        return runner.run(awaited(call, *arguments))

    cache = run(partial(on_asyncio.connect, process.ws, timeout=TIMEOUT_S))
    stack.callback(run, cache.close)
    yield from client_rows(work, cache, run, hold_async)


def framework_rows(work, cache, unpack):
    """Yield the rows of a cache backend. `unpack` turns keys into the arguments of its batches."""

    def batches(_):
        cache.set_many(work.many)
        cache.get_many(*unpack(work.many))
        cache.delete_many(*unpack(work.many))

    def delete(store, _):
        store.set("brief", work.value)
        store.delete("brief")

    yield "set, get", lambda _: work.set_and_get(cache), lambda _: work.set_and_get(work.redis)
    yield "set_many, get_many, delete_many", batches, lambda _: work.batches()
    yield "set, delete", partial(delete, cache), partial(delete, work.redis)


def django_rows(_, process, work):
    cache = django.Cache([process.ws], {"KEY_PREFIX": "site"})
    yield from framework_rows(work, cache, lambda keys: [[*keys]])
    yield "lock", lambda _: hold(cache.lock("job", timeout=TTL_S)), lambda _: work.lock()


def flask_rows(_, process, work):
    yield from framework_rows(work, flask.Cache(process.ws), list)


def http_rows(stack, process, work):
    link = stack.enter_context(closing(http.client.HTTPConnection(process.http, timeout=TIMEOUT_S)))
    keys = json.dumps({"keys": [*work.many]})
    items = json.dumps({"items": [{"key": key, "text": text} for key, text in work.many.items()]})

    def ask(*requests):
        for method, path, body in requests:
            link.request(method, f"/v1/{path}", body)
            response = link.getresponse()
            text = response.read()
            if response.status >= http.HTTPStatus.BAD_REQUEST:
                raise RuntimeError(f"{method} {path} failed with {response.status}: {text}")

    single = ("PUT", "cache/key", work.value), ("GET", "cache/key", None)
    batches = ("POST", "set_many", items), ("POST", "get_many", keys), ("POST", "delete_many", keys)
    yield "PUT, GET", lambda _: ask(*single), lambda _: work.set_and_get(work.redis)
    yield "set_many, get_many, delete_many", lambda _: ask(*batches), lambda _: work.batches()
    yield "incr", lambda _: ask(("POST", "incr/count", None)), lambda _: work.redis.incr("count")


def bulk_rows(process, redis, size, folder):
    """Yield the rows that run once on all keys, in this order."""
    source, copy = folder / "source.jsonl", folder / "copy.hc"
    keys = [f"bulk:{number}" for number in range(size.items)]
    batches = [keys[start : start + size.batch] for start in range(0, size.items, size.batch)]
    source.write_text("".join(json.dumps({"key": key, "value": "x" * 20}) + "\n" for key in keys))

    def command(*words):
        line = [sys.executable, "-m", "cluster", *words, "--target", process.ws]
        subprocess.run([*line, "--timeout", "60s"], check=True, stdout=subprocess.DEVNULL)

    def listed():
        return [*redis.scan_iter("bulk:*", size.batch)]

    def with_client(call):
        with blocking.connect(process.ws, timeout=TIMEOUT_S) as cache:
            call(cache)

    yield (
        "import",
        lambda _: command("import", source, "--overwrite"),
        lambda _: [redis.mset(dict.fromkeys(batch, "x" * 20)) for batch in batches],
    )
    yield (
        "export",
        lambda _: command("export", copy, "--prefix", "bulk:"),
        lambda _: (listed(), *map(redis.mget, batches)),
    )
    yield "keys", lambda _: with_client(lambda cache: [*cache.keys("bulk:")]), lambda _: listed()
    yield (
        "clear",
        lambda _: with_client(lambda cache: cache.clear("bulk:")),
        lambda _: (listed(), [redis.delete(*batch) for batch in batches]),
    )


async def _on_trio(process, measure_rows):
    async with on_trio.connect(process.ws, timeout=TIMEOUT_S) as cache:
        return await trio.to_thread.run_sync(measure_rows, cache)


def measure(process, node, redis, size, is_wanted):
    """Yield the costs of the wanted rows."""

    def costs(interface, rows):
        for name, ours, theirs in rows:
            if is_wanted(row := f"{interface}: {name}"):
                yield Cost(row, size, *repeated(Load(node, ours), Load(redis, theirs)))

    def on_trio_thread(cache):
        run = partial(trio.from_thread.run, awaited)
        return [*costs("trio client", client_rows(work, cache, run, hold_async))]

    with ExitStack() as stack:
        work = Work(stack.enter_context(redis_py.from_url(f"redis://{redis.address}")), size)
        yield from trio.from_thread.run(_on_trio, process, on_trio_thread)
        for interface, rows in (
            ("blocking client", blocking_rows),
            ("asyncio client", asyncio_rows),
            ("Django", django_rows),
            ("Flask", flask_rows),
            ("HTTP", http_rows),
        ):
            yield from costs(interface, rows(stack, process, work))
        if is_wanted("all keys: import, export, keys, clear"):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            for name, ours, theirs in bulk_rows(process, work.redis, size, folder):
                loads = Load(node, ours), Load(redis, theirs)
                yield Cost(f"all keys: {name}", size, *counted(*loads, range(1)))
