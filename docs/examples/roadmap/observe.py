"""Starts three real nodes, and prints a metric of each subsystem and a line of the log."""

import urllib.request

import trio

from cluster.client import connect
from cluster.launch import launch_cluster

METRICS = {
    "ring keeper": "ring_members",
    "replicator": "operation_seconds",
    "hint queue": "hints_queued_total",
    "failure detector": "heartbeat_successes_total",
    "anti-entropy": "repair_sessions_total",
    "rebalancer": "transfer_keys_total",
}


def metrics_of(address: str) -> list[str]:
    """Return the lines that a node gives to Prometheus."""
    with urllib.request.urlopen(f"http://{address}/metrics", timeout=10) as answer:
        return answer.read().decode().splitlines()


async def main() -> None:
    """Write a key, and look at the first node."""
    async with launch_cluster(3, options=["--log-format", "json"]) as cluster:
        node = cluster.nodes[0]
        async with connect(node.ws) as cache:
            await cache.set("cart", "milk")
        lines = await trio.to_thread.run_sync(metrics_of, node.http)
        kinds = dict(line.split()[2:] for line in lines if line.startswith("# TYPE"))
        for subsystem, ending in METRICS.items():
            name = f"hypercache_dist_{ending}"
            print(f"{subsystem}: {name}, a {kinds[name]}")
        print(next(line for line in node.log_tail(100).splitlines() if "can be reached" in line))


if __name__ == "__main__":
    trio.run(main)
