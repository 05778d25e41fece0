"""Measures the cost of repair: two nodes hold a million records, and differ in a thousand.

    python tests/measure/repair.py [--records 1000000] [--divergent 1000]

The nodes are simulated, so waiting times are virtual; CPU time is real, of both nodes together.
Prints the time from the divergence to equal replicas, the bytes of frames relative to those of the
records that differ, and the cost of a comparison without differences.
"""

import argparse
import functools
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

import trio

from actors.testing import run_virtual
from chaos.simulated.cluster import WALL_START_MS
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.core.anti_entropy.digests import fold
from tests.measure.markdown import print_head, print_row

VALUE = b"\x01" + b"v" * 100
INTERVAL_S = 10.0
PARTITIONS = 1024
OPTIONS = {
    "virtual_nodes": PARTITIONS,
    "sync_interval_s": INTERVAL_S,
    "membership": "static",  # so that no probes are among the frames
}


def table_of(cluster, name):
    """Return a node's record table, without asking its actor."""
    return cluster[name].node.system.cell("replicator").current._behaviour._table


def fill(table, count):
    """Write records of 16-byte keys and 100-byte values that are older than the run."""
    for number in range(count):
        table.apply(b"key-%012d" % number, rec.make(stamp(WALL_START_MS - 1 << 16, 1), VALUE))


def diverge(tables, count, records):
    """Write newer records, alternately to the two tables; return the bytes of their keys and
    records.
    """
    size = 0
    for number in range(count):
        key = b"key-%012d" % (number * (records // count))
        newer = rec.make(stamp(WALL_START_MS + 1 << 16, 2), VALUE)
        tables[number % 2].apply(key, newer)
        size += len(key) + len(newer)
    return size


def frame_bytes(cluster):
    return sum(
        cluster[name].counter("hypercache_dist_frame_bytes_total", kind="peer", direction="out")
        for name in cluster.names
    )


async def compared(cluster, name="repair_clean"):
    """Wait for the next clean comparison; return the CPU seconds and the bytes that it took."""
    metric = f"hypercache_dist_{name}_total"
    count, began, size = cluster["n1"].counter(metric), time.process_time(), frame_bytes(cluster)
    while cluster["n1"].counter(metric) == count:  # noqa: ASYNC110 - virtual time
        await trio.sleep(0.01)
    return time.process_time() - began, frame_bytes(cluster) - size


def are_equal(tables):
    for table in tables:
        fold(table)
    mine, theirs = (table.digests for table in tables)
    return all(mine.root(each) == theirs.root(each) for each in range(PARTITIONS))


async def measure(records, divergent):
    async with memory_cluster(2, **OPTIONS) as cluster:
        tables = [table_of(cluster, name) for name in ("n1", "n2")]
        for table in tables:
            fill(table, records)
            fold(table)
        await compared(cluster)
        for _ in range(6):
            spent_s, size = await compared(cluster)
        print_head("measurement", "result")
        print_row("bytes sent to compare identical replicas", round(size))
        print_row("CPU time per interval with identical replicas, ms", spent_s * 1000)
        different, before = diverge(tables, divergent, records), frame_bytes(cluster)
        began, cpu_s = trio.current_time(), time.process_time()
        while not are_equal(tables):  # noqa: ASYNC110 - virtual time
            await trio.sleep(0.1)
        took_s, cpu_s = trio.current_time() - began, time.process_time() - cpu_s
        moved = frame_bytes(cluster) - before
        print_row(f"simulated seconds to repair {divergent:,} of {records:,} keys", took_s)
        print_row("CPU time of the repair, including the benchmark's checks, s", cpu_s)
        print_row("bytes sent, relative to the size of the repaired records", moved / different)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--divergent", type=int, default=1_000)
    given = parser.parse_args()
    run_virtual(functools.partial(measure, given.records, given.divergent))
