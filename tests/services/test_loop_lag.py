"""The lag of the event loop, measured by timers."""

from actors import TraceLog
from cluster.core.telemetry.metrics import Registry
from cluster.services.loop_lag import LoopLag


def test_the_latest_timer_is_kept_and_one_that_fires_a_hair_early_is_in_time():
    """The gauge keeps the greatest lag, and a negative lag counts in the lowest bucket."""
    registry = Registry()
    trace = TraceLog("n1", prefix=1, clock=lambda: 1.0)
    lag = LoopLag(registry, trace)
    for late_s in (0.002, 0.3, -1e-9, 0.01):
        lag.observe(late_s)
    series = {family.name: family.labels() for family in registry.families()}
    assert series["hypercache_dist_loop_lag_max_seconds"].value == 0.3
    histogram = series["hypercache_dist_loop_lag_seconds"]
    assert sum(histogram.counts) == 4
    assert histogram.counts[0] == 1
    assert [each.took for each in trace.where(type="Stall")] == [0.3, 0.01]
