"""Traffic and pauses, as read from the metrics of nodes.

`NodeCounters` has frames, messages and bytes. `Pauses` has the seconds of the longest loop lag,
step, step in CPU time, and garbage collection. None means unknown.
"""

import pytest

from cluster.bench.nodes.statistics import NodeCounters, Pauses, counters_of, pauses_of


def series(value, field="value", **labels):
    return {"labels": labels, field: value}


METRICS = {
    "hypercache_dist_frames_total": {
        "series": [
            series(10, kind="peer", direction="out"),
            series(99, kind="peer", direction="in"),
            series(5, kind="client", direction="out"),
        ]
    },
    "hypercache_dist_frame_messages": {
        "series": [series(40, "sum", kind="peer"), series(20, "sum", kind="client")]
    },
    "hypercache_dist_frame_bytes_total": {"series": [series(9000, kind="peer", direction="out")]},
}


def test_counters_of_sent_frames_messages_and_bytes_are_summed():
    assert counters_of(METRICS) == NodeCounters(15, 60, 9000)


def test_counters_that_a_node_lacks_are_none():
    assert counters_of({}) == NodeCounters(None, None, None)


def test_nodes_add_up():
    assert NodeCounters.add([counters_of(METRICS), NodeCounters(5, 40, None)]) == NodeCounters(
        20, 100, 9000
    )


def test_no_nodes_count_nothing():
    assert NodeCounters.add([]) == NodeCounters(None, None, None)


def test_traffic_is_what_was_counted_since():
    traffic = NodeCounters(35, 460, 29_000).since(counters_of(METRICS)).traffic(operations=100)
    assert traffic.frames_per_operation == pytest.approx(0.2)
    assert traffic.messages_per_frame == pytest.approx(20)
    assert traffic.bytes_per_operation == pytest.approx(200)


def test_without_frames_there_is_no_traffic_to_speak_of():
    assert NodeCounters(None, 1, 1).traffic(10) is None
    assert NodeCounters(0, 0, 0).traffic(10) is None


def lag(counts, longest_s):
    """Return the metrics of loop lag; `counts` are of lags up to 1, 5 and 50 ms, and above."""
    buckets = {"labels": {}, "bounds": [0.001, 0.005, 0.05], "counts": counts}
    return {
        "hypercache_dist_loop_lag_seconds": {"series": [buckets]},
        "hypercache_dist_loop_lag_max_seconds": {"series": [series(longest_s)]},
    }


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (lag([1, 0, 1, 0], 0.04), lag([9, 0, 1, 0], 0.04), 0.001),  # late at the start only
        (lag([1, 0, 0, 0], 0.001), lag([9, 2, 0, 0], 0.004), 0.004),
        (lag([1, 0, 0, 0], 0.001), lag([9, 2, 0, 1], 0.3), 0.3),
        ({}, {}, None),
    ],
)
def test_lag_is_that_since_the_first_reading(before, after, expected):
    assert pauses_of(before, after).loop_lag_s == expected


def test_steps_are_read_from_the_metrics_of_a_node_that_watches_them():
    after = {
        "hypercache_dist_step_max_seconds": {"series": [series(0.02)]},
        "hypercache_dist_step_cpu_max_seconds": {"series": [series(0.004)]},
    }
    assert pauses_of({}, after) == Pauses(None, 0.02, 0.004, None)


def test_the_longest_pause_is_the_longest_of_the_nodes_own():
    """Loop lag and the wall time of a step do not count: they include the machine's load."""
    assert Pauses(0.5, 0.4, 0.001, 0.003).longest_s == 0.003
    assert Pauses(0.5, 0.4, None, None).longest_s is None
