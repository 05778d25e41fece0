"""The samples of a node: what they count, how many are kept, and sums over several nodes.

The `latency` and `waits` of a sample are pairs: an index into `SECONDS_BOUNDS`, and a count.
"""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.telemetry.history import (
    SAMPLES_MAX,
    STEP_S,
    Sample,
    SampleHistory,
    added_up,
    percentile,
)
from cluster.core.telemetry.metrics import SECONDS_BOUNDS, Registry


class Node:
    """The metrics that a history reads, as a replicator registers them."""

    def __init__(self):
        self.registry = Registry()
        self.operations = self.registry.counter(
            "hypercache_dist_operations_total", "x", ("op", "level", "outcome")
        )
        self.seconds = self.registry.histogram("hypercache_dist_operation_seconds", "x", ("op",))
        self.direct = self.registry.counter(
            "hypercache_dist_direct_requests_total", "x", ("access",)
        )
        self.direct_seconds = self.registry.histogram("hypercache_dist_direct_request_seconds", "x")
        self.read = self.registry.counter("hypercache_dist_keys_read_total", "x", ("outcome",))
        self.evicted = self.registry.counter("hypercache_dist_evicted_total", "x")
        self.repairs = self.registry.counter(
            "hypercache_dist_repair_keys_total", "x", ("direction",)
        )
        self.hints = self.registry.gauge("hypercache_dist_hints", "x", ("node",))
        self.memory = self.registry.gauge("hypercache_dist_memory_bytes", "x")


def sample(number, **fields):
    """Return a sample of 5 s, with 0 in all required fields that are not given."""
    empty = dict.fromkeys(
        (it.name for it in attrs.fields(Sample) if it.default is attrs.NOTHING), 0
    )
    return Sample(**{**empty, "number": number, "seconds": 5.0, "latency": (), **fields})


def test_a_sample_counts_what_has_happened_since_the_one_before():
    node = Node()
    node.operations.labels("get", "QUORUM", "ok").add(100)
    history = SampleHistory(node.registry, 10.0)
    node.operations.labels("get", "QUORUM", "ok").add(7)
    node.operations.labels("set", "ALL", "timeout").add(2)
    node.read.labels("hit").add(5)
    node.read.labels("miss").add(3)
    node.evicted.labels().add(4)
    node.repairs.labels("in").add(6)
    node.repairs.labels("out").add(60)
    node.hints.labels("n2").set(8)
    node.memory.labels().set(1000)
    for _ in range(9):
        node.seconds.labels("get").observe(0.0012)
    history.take(1, 15.0)
    assert history.after(0) == (
        sample(
            1,
            requests=9,
            failures=2,
            hits=5,
            misses=3,
            evicted=4,
            repaired=6,
            hints=8,
            memory_bytes=1000,
            shed=0,
            latency=((SECONDS_BOUNDS.index(1.5e-3), 9),),
        ),
    )
    history.take(2, 20.5)
    assert history.after(1) == (sample(2, seconds=5.5, hints=8, memory_bytes=1000, shed=0),)


def test_the_timed_requests_of_the_direct_path_stand_for_all_of_them():
    node = Node()
    history = SampleHistory(node.registry, 0.0)
    node.direct.labels("read").add(300)
    node.direct.labels("write").add(20)
    for _ in range(10):
        node.direct_seconds.labels().observe(60e-6)
    node.seconds.labels("get").observe(0.1)
    history.take(1, 5.0)
    [found] = history.after(0)
    assert (found.requests, found.direct_reads, found.direct_writes) == (0, 300, 20)
    assert found.replica_latency == ((1, 320),)
    assert found.latency == ((SECONDS_BOUNDS.index(0.1), 1),)


def test_each_owner_counts_its_share_of_a_request_on_the_direct_path():
    """With three replicas, a read goes to two owners and a write to all three."""
    reads = [sample(1, direct_reads=n) for n in (10, 6, 4)]
    writes = [sample(1, direct_writes=10) for _ in range(3)]
    [total] = added_up([*reads, *writes, sample(1, requests=5)])
    assert total.asked(replicas=3) == 10 + 10 + 5
    assert sample(1, direct_reads=4).asked(replicas=0) == 4, "without a ring"


def test_a_node_that_has_no_metrics_yet_has_empty_samples():
    history = SampleHistory(Registry(), 0.0)
    history.take(1, 5.0)
    assert history.after(0) == (sample(1, shed=0),)


def test_ten_minutes_are_kept():
    history = SampleHistory(Registry(), 0.0)
    for number in range(1, 200):
        history.take(number, number * 5.0)
    assert [each.number for each in history.after(0)] == list(range(200 - SAMPLES_MAX, 200))
    assert SAMPLES_MAX * STEP_S == 600
    assert [each.number for each in history.after(197)] == [198, 199]


def test_a_clock_that_is_set_back_leaves_no_samples_from_the_future():
    history = SampleHistory(Registry(), 0.0)
    for number in (5, 6, 7, 6):
        history.take(number, 0.0)
    assert [each.number for each in history.after(0)] == [5, 6]


BUCKETS = st.dictionaries(st.integers(0, len(SECONDS_BOUNDS)), st.integers(1, 9)).map(
    lambda counts: tuple(sorted(counts.items()))
)
SAMPLES = st.lists(
    st.builds(sample, st.integers(1, 4), requests=st.integers(0, 99), latency=BUCKETS)
)


@pytest.mark.slow
@given(SAMPLES)
def test_sums_over_nodes_lose_nothing(samples):
    sums = added_up(samples)
    assert [each.number for each in sums] == sorted({each.number for each in samples})
    for found in sums:
        parts = [each for each in samples if each.number == found.number]
        assert found.requests == sum(each.requests for each in parts)
        counted = sum(count for _, count in found.latency)
        assert counted == sum(count for each in parts for _, count in each.latency)


def test_percentiles():
    assert percentile((), 0.5) is None
    fast, slow = SECONDS_BOUNDS.index(1e-3), SECONDS_BOUNDS.index(0.1)
    latency = ((fast, 98), (slow, 2))
    assert percentile(latency, 0.5) <= 1e-3
    assert 0.07 < percentile(latency, 0.99) <= 0.1


def test_refusals_do_not_make_the_latency_look_low():
    node = Node()
    history = SampleHistory(node.registry, 0.0)
    for number, outcomes in enumerate((["unavailable"], ["unavailable"] * 9 + ["timeout"]), 1):
        for outcome in outcomes:
            node.operations.labels("get", "QUORUM", outcome).value += 1
            node.seconds.labels("get").observe(2.0 if outcome == "timeout" else 25e-6)
        history.take(number, 5.0 * number)
    refused, mixed = history.after(0)
    assert percentile(refused.latency, 0.5) is None
    assert percentile(mixed.latency, 0.5) >= 1


def test_a_sample_has_the_load_of_a_process():
    registry = Registry()
    cpu = registry.counter("hypercache_dist_cpu_seconds_total", "x").labels()
    busy = registry.counter("hypercache_dist_busy_seconds_total", "x").labels()
    shed = registry.counter("hypercache_dist_requests_shed_total", "x", ("port",))
    waits = registry.histogram("hypercache_dist_request_wait_seconds", "x", ("port",))
    registry.gauge("hypercache_dist_resident_memory_bytes", "x").labels().set(7000)
    cpu.add(9.75)
    history = SampleHistory(registry, 10.0)
    cpu.add(1.5)
    busy.add(2.0)
    for port in ("redis", "http"):
        shed.labels(port).add(3)
        waits.labels(port).observe(0.01)
    history.take(3, 15.0)
    busy.add(6.0)
    history.take(4, 20.0)
    first, second = history.after(0)
    assert (first.cpu_s, first.busy, first.shed, first.resident_bytes) == (1.5, 0.4, 6, 7000)
    assert first.waits == ((SECONDS_BOUNDS.index(0.01), 2),)
    assert (second.cpu_s, second.busy, second.shed, second.waits) == (0, 1, 0, ())


def test_a_node_without_a_process_of_its_own_does_not_pass_for_idle():
    history = SampleHistory(Registry(), 10.0)
    history.take(3, 15.0)
    [found] = history.after(0)
    assert (found.cpu_s, found.busy, found.resident_bytes) == (None, None, None)


def test_a_sum_has_the_busiest_node_and_leaves_out_what_is_not_measured():
    embedded = sample(3)
    first = sample(3, busy=0.7, cpu_s=3.0, resident_bytes=10, shed=1, waits=((2, 5),))
    second = sample(3, busy=0.2, cpu_s=1.0, resident_bytes=20, shed=2, waits=((2, 1), (4, 1)))
    assert added_up([embedded, first, second]) == [
        sample(3, busy=0.7, cpu_s=4.0, resident_bytes=30, shed=3, waits=((2, 6), (4, 1)))
    ]
    assert added_up([embedded, embedded]) == [sample(3)]
