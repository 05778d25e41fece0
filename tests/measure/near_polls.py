"""Measures the CPU time of one poll of a shared near cache, without the network.

    python -m tests.measure.near_polls

Every write changes a different key that the host has not cached.
"""

import random
import time

from cluster.client.near.options import AGE_S, BYTES
from cluster.client.near.shared_cache import POLLS_PER_AGE
from cluster.client.near.shared_file import SharedFile
from cluster.client.near.shared_store import SharedStore
from cluster.client.near.shared_table import SharedTable
from cluster.core.ring.ring import RingView
from cluster.core.storage.record import make
from tests.client.near.test_shared_model import PARTITIONS, Node, members
from tests.measure.markdown import print_head, print_row

POLLS = 20


def measure(size, writes_per_s):
    """Return the milliseconds per poll at one node and at the host."""
    nodes = {f"n{number}": Node(f"n{number}") for number in range(size)}
    view = RingView(
        epoch=1, members=members(*sorted(nodes)), virtual_nodes=PARTITIONS, replication_factor=3
    )
    store = SharedStore(SharedTable(SharedFile(random.randbytes(8), BYTES)), random.Random(1))
    times = []
    for turn in range(1, POLLS + 1):
        for number in range(round(writes_per_s * AGE_S / POLLS_PER_AGE)):
            key = b"key:%d" % number
            for owner in view.owners_of(key):
                nodes[owner].table.apply(key, make(turn.to_bytes(16), b"\x01value"))
        plan = store.plan(view, [], turn)
        began = time.process_time()
        replies = {name: node.answer(plan.polls[name], view) for name, node in nodes.items()}
        answered = time.process_time()
        store.apply(plan, replies)
        times.append(((answered - began) / size, time.process_time() - answered))
    return [1000 * sorted(column)[POLLS // 2] for column in zip(*times, strict=True)]


if __name__ == "__main__":
    print_head("nodes", "writes per second", "ms per node", "ms on the host")
    for size in (3, 12):
        for rate in (1000, 10_000, 20_000):
            print_row(size, rate, *measure(size, rate))
