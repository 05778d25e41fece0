"""The manual's rolling restart across three regions, with TLS, access control and real commands."""

import os
import ssl
import sys
from itertools import count, permutations

import trio

from cluster.client import connect
from cluster.net.simulation.fault_rules import CLIENTS, FaultRule
from tests.hosts.world import launch_on_hosts, open_hosts
from tests.kit.certificates import Office
from tests.runbooks.deployment import TOKEN, write_auth_file

ROUND_TRIP_S = 0.22
REGIONS = ({"n1", CLIENTS}, {"n2"}, {"n3"})
SLOW_NETWORK = ("--probe-timeout", "1s", "--probe-interval", "2s", "--request-timeout", "10s")
WRITERS = 4


def restart_across_regions(folder, **settings):
    with open_hosts(len(REGIONS), folder, **settings) as network:
        trio.run(_restart, folder, network)


async def _restart(folder, network):
    files = Office(folder / "tls").files(names=tuple(network.addresses.values()))
    options = (
        *("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca),
        *("--auth-file", write_auth_file(folder), "--virtual-nodes", "256", *SLOW_NETWORK),
    )
    delay = {"low_s": ROUND_TRIP_S / 2, "high_s": ROUND_TRIP_S / 2}
    for sources, targets in permutations(map(frozenset, REGIONS), 2):
        network.add(FaultRule(kind="delay", sources=sources, targets=targets, **delay))
    tls = ssl.create_default_context(cafile=files.ca)
    written = {}

    async def write(cache, writer):
        for number in count():
            await cache.set(f"{writer}:{number}", number)
            written[f"{writer}:{number}"] = number
            await cache.incr(f"counter:{writer}")

    async with (
        launch_on_hosts(network, folder, options) as cluster,
        connect(*cluster.addresses, tls=tls, token=TOKEN, timeout=20) as cache,
    ):
        began = trio.current_time()
        await cache.set("first", 0, consistency="ALL")
        assert trio.current_time() - began >= ROUND_TRIP_S
        variables = {
            "HYPERCACHE_TARGET": ",".join(cluster.addresses),
            "HYPERCACHE_TLS_CA": files.ca,
            "HYPERCACHE_TOKEN": TOKEN,
        }
        async with trio.open_nursery() as nursery:
            for writer in range(WRITERS):
                nursery.start_soon(write, cache, writer)
            for node in cluster.nodes:
                drain = [sys.executable, "-m", "cluster", "drain", node.id, "--timeout", "2m"]
                await trio.run_process(drain, env=os.environ | variables)
                assert await node.wait() == 0
                await node.restart()
            nursery.cancel_scope.cancel()
        assert await cache.get_many(written) == written
        for writer in range(WRITERS):
            sets = sum(key.startswith(f"{writer}:") for key in written)
            assert sets > 10
            assert await cache.get(f"counter:{writer}") in (sets - 1, sets)  # one was cancelled
    print(f"{len(written)} writes in {trio.current_time() - began:.0f} s; none failed or was lost")
