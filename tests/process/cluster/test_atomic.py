"""Atomic operations on real processes: 64 concurrent clients, a lock whose holder is killed,
HTTP.
"""

import http.client
import subprocess
import sys
from contextlib import closing
from functools import partial

import pytest
import trio

from cluster.client import Consistency, connect
from cluster.errors import Timeout, Unavailable
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

CLIENTS, TURNS = 64, 10
LEASE_S = 8.0

HOLDER = f"""
import sys, trio
from cluster.client import connect

async def main():
    async with connect(*sys.argv[1:]) as cache, cache.lock("job", ttl={LEASE_S}) as lock:
        print(lock.token, flush=True)
        await trio.sleep_forever()

trio.run(main)
"""


@pytest.mark.nightly
async def test_64_clients_count_and_every_increment_is_counted_once(shared_cluster):
    sums, unknown = [], 0

    async def count():
        nonlocal unknown
        async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
            turns = 0
            while turns < TURNS:
                try:
                    sums.append(await cache.incr("n"))
                except Unavailable:  # on a busy machine nodes may be given up; nothing was done
                    await trio.sleep(0.1)
                    continue
                except Timeout:  # the increment may or may not have been applied
                    unknown += 1
                turns += 1

    with trio.fail_after(5 * PATIENCE_S):
        async with trio.open_nursery() as nursery:
            for _ in range(CLIENTS):
                nursery.start_soon(count)
    async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
        total = await cache.get("n", consistency=Consistency.LINEARIZABLE)
    assert len(set(sums)) == len(sums)
    assert len(sums) + unknown == CLIENTS * TURNS
    assert max(sums) <= total
    assert len(sums) <= total <= len(sums) + unknown
    assert unknown < CLIENTS * TURNS / 2


async def test_the_lock_of_a_killed_process_goes_to_the_next(shared_cluster):
    command = [sys.executable, "-c", HOLDER, *shared_cluster.addresses]
    async with (
        connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache,
        trio.open_nursery() as nursery,
    ):
        run = partial(trio.run_process, stdout=subprocess.PIPE, check=False)
        holder = await nursery.start(run, command)
        with trio.fail_after(PATIENCE_S):
            token = (await holder.stdout.receive_some()).decode().strip()
            taken = await cache.get_entry("job:lock")
            while (await cache.get_entry("job:lock")).expires_at == taken.expires_at:  # noqa: ASYNC110 - a process
                await trio.sleep(0.1)  # until it renews
            holder.kill()
            async with cache.lock("job", timeout=PATIENCE_S) as lock:
                assert str(lock.token) > token


def ask(node, method, path, body=b"", **headers):
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    with closing(http.client.HTTPConnection(node.http, timeout=PATIENCE_S)) as connection:
        connection.request(method, path, body, headers)
        with connection.getresponse() as answer:
            return answer.status, answer.read(), answer.headers


async def test_data_by_http(shared_cluster):
    """Conditional writes and counters work across nodes; 412 means that the condition failed."""
    first, second, third = shared_cluster.nodes

    async def at(node, *arguments, **headers):
        return await trio.to_thread.run_sync(lambda: ask(node, *arguments, **headers))

    status, _, headers = await at(first, "PUT", "/v1/cache/leader", b"n1", If_None_Match="*")
    assert status == 204
    assert (await at(second, "PUT", "/v1/cache/leader", b"n2", If_None_Match="*"))[0] == 412
    assert (await at(third, "GET", "/v1/cache/leader"))[:2] == (200, b"n1")
    tag = headers["ETag"]
    assert (await at(second, "PUT", "/v1/cache/leader", b"n2", If_Match=tag))[0] == 204
    assert (await at(third, "PUT", "/v1/cache/leader", b"n3", If_Match=tag))[0] == 412
    assert (await at(third, "PUT", "/v1/cache/leader", b"n3"))[0] == 204, "whatever it holds"
    for number, node in enumerate(shared_cluster.nodes, 1):
        _, body, _ = await at(node, "POST", "/v1/incr/visits", b"{}")
        assert body == b'{"value":%d}' % number
