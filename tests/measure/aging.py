"""Measures how an ordered database ages, on three nodes with disks.

    python tests/measure/aging.py celery [--minutes 30] [--rate 5] [--rest 10]
    python tests/measure/aging.py disk [--results 40000] [--writes 8000]

`celery` sends tasks at a steady rate; a node is killed for the middle third of the time. Then the
worker ends, and memory, journal and idle CPU have to return to where they were.

`disk` stores results of 400 bytes, and adds more, one at a time. It prints what each of these
writes, and each read, adds to a journal, including what the journal saves again.

Both exit with 1 if a bound is missed.
"""

import argparse
import random
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

import celery
import redis
import trio

from cluster.bench.accounting import cpu_seconds
from cluster.bench.nodes.statistics import read_metrics
from cluster.client import connect
from cluster.core.journal.upkeep import SMALL_BYTES
from cluster.launch import launch_cluster

OPTIONS = ("--resp", "127.0.0.1:0", "--request-timeout", "10s", "--probe-timeout", "1s")
TIMEOUT_S = 120
LOOK_S = 30
RESULT_BYTES = 400
RESULT_S = 60
WRITTEN_BYTES_MAX = 25_000
READS = 1_000
MORE_ALLOWED = {"records MB": 0.1, "process MB": 32, "journal MB": SMALL_BYTES / 1e6, "CPU %": 1}
"""Above the first look. Python returns only a part of its memory, and small journals stay."""


def say(line):
    print(line, flush=True)  # noqa: T201 - its output


async def highest(nodes, name):
    """The highest value of a metric among some nodes."""
    async with connect(nodes[0].ws, timeout=TIMEOUT_S) as cache:
        found = [await read_metrics(cache, node.id) for node in nodes]
    return max(each[f"hypercache_dist_{name}"]["series"][0]["value"] for each in found)


async def look(title, nodes, seconds):
    """Watch nodes for a time; prints and returns the highest figures among them."""
    before = {node.pid: cpu_seconds([node.pid]) for node in nodes}
    await trio.sleep(seconds)
    cpu_s = max(cpu_seconds([pid]) - each for pid, each in before.items())
    sizes = ["ps", "-o", "rss=", "-p", ",".join(map(str, before))]
    sizes_kib = (await trio.run_process(sizes, capture_stdout=True)).stdout.split()
    async with connect(nodes[0].ws, timeout=TIMEOUT_S) as cache:
        statuses = [await cache.control("status", node=node.id) for node in nodes]
    seen = {
        "records MB": max(each["memory_bytes"] for each in statuses) / 1e6,
        "process MB": max(map(int, sizes_kib)) * 1024 / 1e6,
        "journal MB": max(each["disk"]["bytes"] for each in statuses) / 1e6,
        "CPU %": 100 * cpu_s / seconds,
    }
    figures = "".join(f"{value:9.2f} {name}" for name, value in seen.items())
    say(f"{time.strftime('%X')} {title:<10}{figures}")
    return seen


def padded(number):
    return str(number).rjust(RESULT_BYTES)


def celery_app(url):
    app = celery.Celery(broker=url, backend=url)
    app.conf.result_expires = RESULT_S
    app.task(name="padded")(padded)
    return app


def produce(url, rate, seconds):
    """Send the tasks of each second, and check their results."""
    app, began, count = celery_app(url), time.monotonic(), 0
    while time.monotonic() < began + seconds:
        results = {n: app.send_task("padded", [n]) for n in range(count, count + rate)}
        assert all(each.get(TIMEOUT_S) == padded(n) for n, each in results.items())
        count += rate
        time.sleep(max(0, began + count / rate - time.monotonic()))
    say(f"{count} tasks, {count / seconds:.1f} a second, all with their results")


async def tasks(cluster, given):
    url, third_s = f"redis://{cluster.nodes[0].resp}/16", 20 * given.minutes
    looks = max(1, round(third_s / LOOK_S / 2))

    async def third(title, nodes):
        for _ in range(looks):
            await look(title, nodes, third_s / looks)

    redis.Redis.from_url(url).eval("return 1", 0)  # there is a leader, and it has loaded Lua
    await trio.sleep(LOOK_S / 2)
    before = await look("before", cluster.nodes, LOOK_S)
    command = [sys.executable, __file__, "celery", "--worker", url]
    worker = await trio.lowlevel.open_process(command, stdout=subprocess.DEVNULL)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, produce, url, given.rate, 3 * third_s)
            await third("load", cluster.nodes)
            await cluster.node("n3").kill()
            await third("n3 is away", cluster.nodes[:2])
            await cluster.node("n3").restart()
            await third("n3 is back", cluster.nodes)
    finally:
        worker.terminate()
    await worker.wait()
    until = trio.current_time() + 60 * given.rest
    while True:
        after = await look("rest", cluster.nodes, LOOK_S)
        missed = [name for name, more in MORE_ALLOWED.items() if after[name] > before[name] + more]
        if not missed or trio.current_time() >= until:
            return missed


async def disk(cluster, given):
    rng, url = random.Random(1), f"redis://{cluster.nodes[0].resp}/16"
    client = redis.Redis.from_url(url, socket_timeout=TIMEOUT_S)
    keys = [f"celery-task-meta-{uuid.UUID(bytes=rng.randbytes(16))}" for _ in range(given.results)]

    def store(to, key):
        to.set(key, rng.randbytes(RESULT_BYTES), ex=86_400)

    async def written_by(count, command):
        await trio.sleep(15)  # for the last checkpoint
        before = await highest(cluster.nodes, "journal_written_bytes_total")
        for key in keys[:count]:
            await trio.to_thread.run_sync(command, key)
        return (await highest(cluster.nodes, "journal_written_bytes_total") - before) / count

    for at in range(0, len(keys), 5_000):
        pipeline = client.pipeline()
        for key in keys[at : at + 5_000]:
            store(pipeline, key)
        await trio.to_thread.run_sync(pipeline.execute)
    write = await written_by(min(given.writes, len(keys)), lambda key: store(client, key.upper()))
    read = await written_by(min(READS, len(keys)), client.get)
    say(f"a write: {write:,.0f} bytes; a read: {read:.0f}, with all upkeep of that time")
    return ["a write"] * (write > WRITTEN_BYTES_MAX)


async def main(given):
    with tempfile.TemporaryDirectory(prefix="hypercache-") as folder:
        options = (*OPTIONS, "--data-dir", f"{folder}/{{node}}")
        async with launch_cluster(3, options=options) as cluster:
            missed = await {"celery": tasks, "disk": disk}[given.part](cluster, given)
    say(f"above the bound: {', '.join(missed)}" if missed else "all within the bounds")
    return int(bool(missed))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("part", choices=("celery", "disk"))
    parser.add_argument("--minutes", type=float, default=30, help="of load")
    parser.add_argument("--rate", type=int, default=5, help="tasks a second")
    parser.add_argument("--rest", type=float, default=10, help="most minutes to wait afterwards")
    parser.add_argument("--results", type=int, default=40_000)
    parser.add_argument("--writes", type=int, default=8_000)
    parser.add_argument("--worker", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.worker:
        celery_app(given.worker).worker_main(["worker", "--concurrency", "2"])
    else:
        sys.exit(trio.run(main, given))
