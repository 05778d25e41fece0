"""Times every feature through every interface, as a multiple of redis-server's CPU time.

    python -m tests.measure.interfaces [PATTERN] [--size small|large] [--items N] [--disk]

One node and one redis-server take turns at the same calls, and only their own CPU time counts.
Results go to standard error as they come, and then to standard output, worst first. The exit code
is 1 if a row misses the target. For example, `'ordered port: ZRANGE' --size large` runs a few rows.
"""

import argparse
import re
import sys
import tempfile
from contextlib import ExitStack
from functools import partial

import attrs
import trio

from cluster.launch import launch_cluster
from tests.kit.ports import free_port
from tests.measure.interfaces import clients, commands
from tests.measure.interfaces.timing import Server, Size
from tests.measure.markdown import line_of, table
from tests.process.cluster.test_rolling_upgrade import ROOT, python_with
from tests.redis.differential import redis_process

TARGET = 25
SIZES = Size("small", 100, 10, 100), Size("large", 200_000, 1_000, (1 << 20) - 4096)
"""A large value stays within the default `--value-max` after pickling and APPEND."""
OPTIONS = (
    *("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0"),
    *("--replication-factor", "1", "--request-timeout", "60s"),
)


def on_port(size, is_wanted, process, redis, *, is_ordered):
    node = Server(process.pid, process.resp_ordered if is_ordered else process.resp)
    return commands.measure(node, redis, size, is_wanted, is_ordered=is_ordered)


def on_clients(size, is_wanted, process, redis):
    return clients.measure(process, Server(process.pid, process.resp), redis, size, is_wanted)


PARTS = partial(on_port, is_ordered=True), partial(on_port, is_ordered=False), on_clients


def cells_of(cost):
    return f"`{cost.row}`", cost.size.name, cost.ratio, cost.node_us, cost.redis_us


def with_progress(part, *arguments):
    for cost in part(*arguments):
        print(line_of(cells_of(cost)), file=sys.stderr, flush=True)  # noqa: T201
        yield cost


async def measure(part, given):
    """Run a part on new servers, so that no earlier part leaves them work."""
    with ExitStack() as stack:
        folder, port = stack.enter_context(tempfile.TemporaryDirectory()), free_port()
        journal = ("--appendonly", "yes", "--appendfsync", "always") if given.disk else ()
        process = stack.enter_context(redis_process(given.redis, port, "--dir", folder, *journal))
        redis = Server(process.pid, f"127.0.0.1:{port}")
        options = (*OPTIONS, *(("--data-dir", f"{folder}/node") if given.disk else ()))
        command = (*python_with(given.source), "-m", "cluster.node")
        async with launch_cluster(1, options=options, command=command) as cluster:
            return await trio.to_thread.run_sync(list, part(cluster.nodes[0], redis))


def add_server_options(parser):
    add = parser.add_argument
    add("--disk", action="store_true", help="both servers sync each write to disk")
    add("--source", default=ROOT, help="the checkout from which the node runs")
    add("--redis", default="redis-server", help="its path; default: from PATH")


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    add = parser.add_argument
    add("pattern", nargs="?", default="", type=re.compile, help="run the rows that match it")
    add("--size", choices=[size.name for size in SIZES], help="default: both")
    add("--items", type=int, default=SIZES[1].items, help="in a large collection or database")
    add_server_options(parser)
    given = parser.parse_args()
    costs = []
    for size in (SIZES[0], attrs.evolve(SIZES[1], items=given.items)):
        for part in PARTS if given.size in (None, size.name) else ():
            costs += trio.run(
                measure, partial(with_progress, part, size, given.pattern.search), given
            )
    if not costs:
        parser.error(f"no row matches {given.pattern.pattern!r}")
    costs.sort(key=lambda cost: -cost.ratio)
    missed = sum(cost.ratio > TARGET for cost in costs)
    head = "row", "input", "times Redis", "node, µs", "Redis, µs"
    summary = f"{missed} of {len(costs)} rows take more than {TARGET} times Redis' CPU time."
    print(table(head, map(cells_of, costs)), summary, sep="\n\n")  # noqa: T201 - the result
    return bool(missed)


if __name__ == "__main__":
    sys.exit(main())
