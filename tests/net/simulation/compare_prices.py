"""Compares the time that simulated processors charge for a call with the CPU time of real nodes.

    python tests/net/simulation/compare_prices.py

Both clusters have three nodes and get the same calls. The figures are microseconds of all nodes
together. If the columns drift apart, change the prices in `cluster/net/simulation/processor.py`.
"""

import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3]))

import trio
from loguru import logger

from actors.testing import run_virtual
from chaos.clients.redis.stream import RESP_PORT, MemoryStream
from cluster.bench.accounting import cpu_seconds
from cluster.client import Cache, connect
from cluster.launch import launch_cluster
from tests.cluster.kit.memory_cluster import generator, memory_cluster

CLIENTS = 16
ROUNDS = 60
VALUE = b"x" * 100
BATCH = [f"batch-{number}" for number in range(100)]


async def redis(stream, command: bytes) -> None:
    await stream.send_all(command + b"\r\n")
    answer = b""
    while not answer.endswith((b"x\r\n", b"OK\r\n")):
        answer += await stream.receive_some(4096)


def resp(*words: bytes) -> bytes:
    return b"*%d" % len(words) + b"".join(b"\r\n$%d\r\n%s" % (len(w), w) for w in words)


CASES: dict[str, Callable[..., Awaitable[object]]] = {
    "set": lambda cache, _, key: cache.set(key, VALUE),
    "get": lambda cache, _, key: cache.get(key),
    "incr": lambda cache, _, key: cache.incr(f"counter-{key}"),
    "set_many of 100": lambda cache, _, key: cache.set_many({key + k: VALUE for k in BATCH}),
    "get_many of 100": lambda cache, _, key: cache.get_many([key + k for k in BATCH]),
    "Redis SET": lambda _, stream, key: redis(stream, resp(b"SET", key.encode(), VALUE)),
    "Redis GET": lambda _, stream, key: redis(stream, resp(b"GET", key.encode())),
}


async def measure(caches: Sequence[Cache], streams, worked_s: Callable[[], float]) -> list[float]:
    """Let each client make one call at a time; return the microseconds for a call of each case."""

    async def work(call, cache: Cache, stream, number: int) -> None:
        for turn in range(ROUNDS):
            await call(cache, stream, f"{number}-{turn % 10}")

    for cache in caches:
        await cache.get_many(BATCH)  # from now on it uses the direct path
    figures = []
    for call in CASES.values():
        before_s = worked_s()
        async with trio.open_nursery() as nursery:
            for number, (cache, stream) in enumerate(zip(caches, streams, strict=True)):
                nursery.start_soon(work, call, cache, stream, number)
        figures.append((worked_s() - before_s) / CLIENTS / ROUNDS * 1e6)
    return figures


async def real() -> list[float]:
    async with (
        launch_cluster(options=("--resp", "127.0.0.1:0")) as nodes,
        AsyncExitStack() as stack,
    ):
        caches, streams = [], []
        for number in range(CLIENTS):
            caches.append(await stack.enter_async_context(connect(*nodes.addresses, timeout=20)))
            host, port = nodes.nodes[number % 3].resp.split(":")
            stream = await trio.open_tcp_stream(host, int(port))
            streams.append(await stack.enter_async_context(stream))
        return await measure(caches, streams, partial(cpu_seconds, nodes.pids))


async def simulated() -> list[float]:
    async with memory_cluster(resp="0.0.0.0:6379") as nodes, AsyncExitStack() as stack:
        processors = [nodes.network.processor(name) for name in nodes.names]
        for processor in processors:
            processor.share = 1.0
        transport = nodes.network.transport("redis")
        caches, streams = [], []
        for number in range(CLIENTS):
            caches.append(await stack.enter_async_context(nodes.client(timeout=20)))
            dial = transport.dial(f"{nodes.names[number % 3]}:{RESP_PORT}", timeout_s=1)
            streams.append(MemoryStream(await stack.enter_async_context(dial), generator(number)))
        return await measure(caches, streams, lambda: sum(each.worked_s for each in processors))


def main() -> None:
    logger.remove()
    rows = zip(CASES, trio.run(real), run_virtual(simulated), strict=True)
    lines = [f"{name:<18}{real_us:8.0f}{charged_us:11.0f}\n" for name, real_us, charged_us in rows]
    sys.stdout.writelines([f"{'µs for a call':<18}{'real':>8}{'simulated':>11}\n", *lines])


if __name__ == "__main__":
    main()
