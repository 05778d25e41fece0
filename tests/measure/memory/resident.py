"""Measures the memory of real nodes: `python tests/measure/memory/resident.py [CASE ...]`.

Each case prints the peak and the last value, beside what the manual plans for `--memory-max`.
`MEMORY_MIB` sets that limit; the default is 64. It needs Linux and redis-py.
"""

import os
import socket
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import redis
import trio

from cluster.client.blocking import connect
from cluster.errors import StoreFull, Timeout
from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from tests.measure.markdown import print_head, print_row

MIB = 1 << 20
LIMIT_MIB = int(os.environ.get("MEMORY_MIB", "64"))
LIMITED = ("--memory-max", f"{LIMIT_MIB}MiB")
RESP = ("--resp", "127.0.0.1:0")


def client_of(node, **options):
    once = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    return redis.Redis(*parse_address(node.resp), socket_timeout=120, retry=once, **options)


def connected(node, stack, count):
    address = parse_address(node.resp)
    return [stack.enter_context(socket.create_connection(address, 60)) for _ in range(count)]


def command(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words)


def report(what, node):
    rows = map(str.split, Path(f"/proc/{node.pid}/status").read_text().splitlines())
    mib = {row[0]: int(row[1]) >> 10 for row in rows if row[0] in ("VmHWM:", "VmRSS:")}
    planned = LIMIT_MIB * 3 // 2 + 200
    print_row(what, mib["VmHWM:"], mib["VmRSS:"], planned)


def write(node, prefix, value_bytes, total_bytes):
    """Write new keys, about 1 MiB at a time."""
    client, value = client_of(node), os.urandom(value_bytes)
    at_once = min(max(MIB // value_bytes, 1), 500)
    for first in range(0, total_bytes // (value_bytes + 160), at_once):
        with suppress(redis.OutOfMemoryError):
            client.mset({f"{prefix}:{first + each}": value for each in range(at_once)})


def stalled_clients(node):
    with ExitStack() as stack:
        write(node, "full", 10_000, LIMIT_MIB * MIB)
        report("a full node", node)
        client = client_of(node)
        for number, each in enumerate(connected(node, stack, 16)):
            each.sendall(b"SUBSCRIBE events:%d\r\n" % number)
            each.recv(100)
        for _ in range(280):
            for number in range(16):
                client.publish(f"events:{number}", bytes(100_000))
        report("then 16 stalled subscribers", node)
        client.set("large", bytes(MIB))
        for each in connected(node, stack, 200):
            each.sendall(b"GET large\r\n" * 50)
        time.sleep(3)
        report("then 200 clients that read no replies", node)
        for each in connected(node, stack, 8):
            with suppress(OSError):
                each.sendall(b"MULTI\r\n")
                for _ in range(1000):
                    each.sendall(command(b"SET", b"key", bytes(100_000)))
        time.sleep(1)
        report("then 8 open MULTIs of 100 MB", node)


def pipelines(node):
    with ExitStack() as stack:
        write(node, "full", 10_000, LIMIT_MIB * MIB)
        client_of(node).set("large", bytes(MIB))
        for each in connected(node, stack, 4):
            with suppress(OSError):
                for _ in range(150):
                    each.sendall(b"GET large\r\n" * 100_000)
        report("4 pipelines of 160 MB whose answers are not read", node)


def subscriptions(node):
    with ExitStack() as stack:
        for number, each in enumerate(connected(node, stack, 8)):
            with suppress(OSError):
                for first in range(0, 200_000, 1000):
                    names = [b"%d:%d:%0100d" % (number, first, at) for at in range(1000)]
                    each.sendall(command(b"SUBSCRIBE", *names))
                    each.recv(MIB)
        report("8 clients that subscribe to 200,000 channels each", node)


def groups(node):
    client, made = client_of(node, db=16), 0
    with suppress(redis.OutOfMemoryError):
        for first in range(0, 400 * LIMIT_MIB, 50):
            pipeline = client.pipeline(transaction=False)
            for number in range(first, first + 50):
                pipeline.xgroup_create(f"s{number % 100}", f"{number:010000}", "$", mkstream=True)
            made += len(pipeline.execute())
    report(f"consumer groups with names of 10 kB: {made} of {400 * LIMIT_MIB} are made", node)


def growing_values(node):
    for value_bytes in (300, 5_000, 20_000, 100_000, 500_000):
        write(node, value_bytes, value_bytes, LIMIT_MIB * MIB)
        held_mib = client_of(node).info("memory")["used_memory"] // MIB
        report(f"values grow to {value_bytes:,} bytes; records take {held_mib} MiB", node)


def in_thread(load):
    async def run():
        async with launch_cluster(1, options=(*RESP, *LIMITED)) as cluster:
            await trio.to_thread.run_sync(load, cluster.nodes[0])

    return run


async def journal():
    for value_bytes in (10_000, 300):
        with tempfile.TemporaryDirectory() as directory:
            options = (*RESP, "--data-dir", directory)
            async with launch_cluster(1, options=options) as cluster:
                await trio.to_thread.run_sync(write, cluster.nodes[0], "k", value_bytes, 300 * MIB)
                await cluster.nodes[0].terminate()
            async with launch_cluster(1, options=(*options, *LIMITED)) as cluster:
                await trio.sleep(5)
                report(f"a restart with 300 MiB of {value_bytes:,}-byte values", cluster.nodes[0])


async def hints():
    async with launch_cluster(3, options=(*RESP, *LIMITED)) as cluster:
        await cluster.nodes[2].kill()
        await trio.to_thread.run_sync(write, cluster.nodes[0], "k" * 500, 100, 260 * 250_000)
        report("250,000 writes with keys of 500 bytes while a node is down", cluster.nodes[0])


def fill_until_refused(cluster):
    """Write through the Python client, and again after some deletes."""
    with connect(*cluster.addresses, timeout=20) as cache:
        for attempt in ("first", "after 100 deletes"):
            count = 0
            try:
                for count in range(5000):
                    cache.set(f"{attempt}:{count}", bytes(300_000))
            except (StoreFull, Timeout) as error:
                report(f"{attempt}: {count} values of 300 kB, then {error!r}", cluster.nodes[0])
            cache.delete_many([f"first:{number}" for number in range(100)])


async def no_limit():
    for kind, limit_mib in (("RLIMIT_DATA", 296), ("RLIMIT_AS", 1200)):
        limited = (
            f"import resource, runpy; resource.setrlimit(resource.{kind}, [{limit_mib * MIB}] * 2);"
            "runpy.run_module('cluster.node', run_name='__main__')"
        )
        async with launch_cluster(3, command=(sys.executable, "-c", limited)) as cluster:
            await trio.to_thread.run_sync(fill_until_refused, cluster)
            running = sum(node.running for node in cluster.nodes)
            sys.stderr.write(f"{running} of 3 nodes run under {kind} of {limit_mib} MiB\n")


def large_transaction(node):
    pipeline = client_of(node).pipeline(transaction=True)
    for number in range(4 * LIMIT_MIB):
        pipeline.set(f"key{number}", bytes(100_000))
    report(f"a transaction of {sum(pipeline.execute())} writes of 100 kB", node)


LOADS = (stalled_clients, pipelines, subscriptions, groups, growing_values, large_transaction)
CASES = {each.__name__: in_thread(each) for each in LOADS}
CASES |= {each.__name__: each for each in (journal, hints, no_limit)}

if __name__ == "__main__":
    print_head("load", "peak, MiB", "afterwards, MiB", "planned, MiB")
    for name in sys.argv[1:] or CASES:
        trio.run(CASES[name])
