"""The brake slows a node down by sleeping after the steps of its tasks."""

import pytest

from cluster.bench.nodes import throttled_node


class Clocks:
    """Stands in for the module `time`."""

    def __init__(self):
        self.cpu_s = 0.0
        self.now_s = 100.0

    def thread_time(self):
        return self.cpu_s

    def perf_counter(self):
        return self.now_s

    def sleep(self, seconds):
        self.now_s += seconds


@pytest.mark.parametrize("slowdown", [1, 10, 40])
def test_steps_take_a_multiple_of_their_cpu_time_even_after_a_long_rest(monkeypatch, slowdown):
    clocks = Clocks()
    monkeypatch.setattr(throttled_node, "time", clocks)
    instrument = throttled_node.Brake(lambda: slowdown)
    clocks.sleep(900)
    began_s = clocks.now_s
    for _ in range(1_000):  # one second of CPU time in all
        clocks.cpu_s += 0.001
        clocks.now_s += 0.001
        instrument.after_task_step(None)
    assert clocks.now_s - began_s == pytest.approx(slowdown, abs=0.03)
