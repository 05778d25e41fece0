"""Measures the cost of comparing two tables, as two owners do it; CPU time of one process.

    python tests/measure/merkle.py [records]

prints one JSON object. Two owners answer each other from their own tables: first with equal tables
(one number proves that), then with every root cached and compared, then with 1,000 keys that
differ, down to their hashes and versions, and the records themselves. Records have 16-byte keys and
100-byte values.
"""

import gc
import json
import sys
from array import array
from time import perf_counter_ns, process_time_ns

from cluster.core.messages.digests import ITEMS_MAX, RECORDS_MAX, DigestRequest, RecordsRequest
from cluster.core.replicator.digest_responder import DigestResponder
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage.clock import stamp
from cluster.core.storage.record import BYTES, make
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of
from tests.core.anti_entropy.digests import ask, fold

BATCH = 500
DIVERGED = 1000
MEMBERS = tuple(RingMember(f"n{n}", f"127.0.0.1:{7000 + n}") for n in (1, 2, 3))


def key_of(number):
    return b"key:%012d" % number


class Owner:
    def __init__(self, name, count):
        self.name, self.table = name, RecordTable()
        self.desk = DigestResponder(name, 7, self.table)
        self.desk.set_view(RingView(1, MEMBERS, 1024, 3))
        self.write(range(count), 1 << 48)
        self.asked = self.bytes = 0

    def write(self, numbers, hlc):
        body = bytes((BYTES,)) + bytes(100)
        for start in range(0, len(numbers), BATCH):
            keys = [key_of(number) for number in numbers[start : start + BATCH]]
            self.table.apply_many(keys, [make(stamp(hlc, 7), body)] * len(keys))

    def ask(self, level, items, root=0):
        self.asked += 1
        fold(self.table)
        asker = "n1" if self.name == "n2" else "n2"
        answer = ask(self.desk, asker, DigestRequest(1, level, items, root))
        assert not answer.refused
        self.bytes += len(answer.sums) + sum(8 + len(version) for _, version in answer.pairs)
        return answer

    def all_of(self, level, items):
        """Return all answers to these items, in as many questions as it takes."""
        found = []
        while items:
            answer = self.ask(level, items[: ITEMS_MAX[level]])
            found.append(answer)
            items = items[len(answer.items) :]
        return found


def numbers_of(sums):
    column = array("Q", sums)
    if sys.byteorder == "little":
        column.byteswap()
    return column


def timed(function):
    began, cpu = perf_counter_ns(), process_time_ns()
    result = function()
    return result, (process_time_ns() - cpu) / 1e6, (perf_counter_ns() - began) / 1e6


def compare_by_one_number(one, other):
    roots = numbers_of(one.ask(0, []).sums)
    assert not other.ask(0, [], sum(roots) & (1 << 64) - 1).sums


def compare_every_root(one, other):
    pairs = zip(numbers_of(one.ask(0, []).sums), numbers_of(other.ask(0, []).sums), strict=True)
    return [at for at, (a, b) in enumerate(pairs) if a != b]


def find(one, other):
    """Return the hashes of the keys that differ."""
    items = compare_every_root(one, other)
    for level in (1, 2):
        sums = [
            [each for a in owner.all_of(level, items) for each in numbers_of(a.sums)]
            for owner in (one, other)
        ]
        differ = [at for at, (a, b) in enumerate(zip(*sums, strict=True)) if a != b]
        items = [items[at // 16] * 16 + at % 16 for at in differ]
    pairs = [
        {pair for answer in owner.all_of(3, items) for pair in answer.pairs}
        for owner in (one, other)
    ]
    return sorted({hashed for hashed, _ in pairs[0] ^ pairs[1]})


def fetch(owner, hashes):
    got = 0
    leaves = [owner.table.digests.leaf_of(each) for each in hashes]
    while hashes:
        owner.asked += 1
        question = RecordsRequest(1, leaves[:RECORDS_MAX], hashes[:RECORDS_MAX])
        answer = ask(owner.desk, "n1", question)
        got += len(answer.keys)
        hashes, leaves = hashes[answer.covered :], leaves[answer.covered :]
    return got


def measure(count):
    one, other = Owner("n1", count), Owner("n2", count)
    gc.collect()
    gc.freeze()  # as a node does once it serves
    _, first_ms, _ = timed(lambda: compare_by_one_number(one, other))
    _, clean_ms, _ = timed(lambda: compare_by_one_number(one, other))
    same, every_ms, _ = timed(lambda: compare_every_root(one, other))
    assert not same
    step = count // DIVERGED
    other.write(range(0, count, step), 1 << 49)
    one.asked = other.asked = one.bytes = other.bytes = 0
    found, find_ms, _ = timed(lambda: find(one, other))
    assert found == sorted(hash_of(key_of(number)) for number in range(0, count, step))
    asked = one.asked + other.asked
    got, fetch_ms, _ = timed(lambda: fetch(other, found))
    assert got == DIVERGED
    worst_ms = 0.0
    for partition in range(64):
        _, took_ms, _ = timed(lambda p=partition: one.ask(3, [p * 256]))
        worst_ms = max(worst_ms, took_ms)
    return {
        "records": count,
        "clean_first_cpu_ms": first_ms,
        "clean_cached_cpu_ms": clean_ms,
        "every_root_cpu_ms": every_ms,
        "diverged": DIVERGED,
        "find_cpu_ms": find_ms,
        "find_questions": asked,
        "find_answer_bytes_of_one": other.bytes,
        "fetch_cpu_ms": fetch_ms,
        "one_leaf_worst_cpu_ms": worst_ms,
    }


if __name__ == "__main__":
    arguments = sys.argv[1:]
    print(json.dumps(measure(int(arguments[0]) if arguments else 1_000_000)))  # noqa: T201 - its output
