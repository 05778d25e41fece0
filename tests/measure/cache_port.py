"""Runs `redis-benchmark` against one of three nodes, and against a Redis with two replicas.

Run it as `python -m tests.measure.cache_port`.
"""

import csv
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import trio

from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from tests.bench.side_by_side.programs import Processes, start_redis
from tests.measure.markdown import print_head, print_row

COMMANDS = "SET", "GET", "INCR"
REQUESTS_BY_PIPELINE = {1: 20_000, 16: 100_000}


def rates(port, pipeline, requests):
    command = f"redis-benchmark --csv -h 127.0.0.1 -p {port} -c 50 -P {pipeline} -n {requests}"
    output = subprocess.check_output([*command.split(), "-t", ",".join(COMMANDS)], text=True)
    by_command = {row["test"]: float(row["rps"]) for row in csv.DictReader(output.splitlines())}
    return [by_command[name] for name in COMMANDS]


def compare(node_port):
    with ExitStack() as stack:
        processes = Processes(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.callback(processes.end)
        [redis_port, *_], _ = start_redis(processes, None)
        print_head("commands per second", "pipeline length", *(f"`{name}`" for name in COMMANDS))
        for pipeline, requests in REQUESTS_BY_PIPELINE.items():
            for name, port in (("HyperCache", node_port), ("Redis", redis_port)):
                print_row(name, pipeline, *rates(port, pipeline, requests))


async def main():
    async with launch_cluster(3, options=("--resp", "127.0.0.1:0")) as cluster:
        _, port = parse_address(cluster.nodes[0].resp)
        await trio.to_thread.run_sync(compare, port)


if __name__ == "__main__":
    trio.run(main)
