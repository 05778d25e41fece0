"""A hang is judged by CPU time and progress, however long the machine takes."""

from itertools import accumulate
from types import SimpleNamespace

import pytest

from chaos.simulated.workers import watchdog


def ticks_until_hang(monkeypatch, cpu_s):
    """Run the watchdog's loop, with these CPU seconds in its ticks."""
    dog, clock, left, hangs = watchdog.Watchdog(), accumulate(cpu_s), [*cpu_s], []
    dog.step = object()
    dog._stopped = SimpleNamespace(wait=lambda _: not left or left.pop() is None)
    fake = SimpleNamespace(process_time=clock.__next__, thread_time=float)
    monkeypatch.setattr(watchdog, "time", fake)
    monkeypatch.setattr(watchdog, "_is_debugging", bool)
    monkeypatch.setattr(watchdog, "interrupt", lambda *_: hangs.append(len(cpu_s) - len(left)))
    dog._run()
    return hangs[0] if hangs else None


@pytest.mark.parametrize(
    ("cpu_s", "ticks"),
    [
        ([0.1] * 200, 100),  # it spins
        ([0.0001] * 400, 300),  # it is blocked, and we poll
        ([0.002] * 4000, None),  # 8 CPU seconds with 2 % of a core
        (([0.0] * 200 + [0.004]) * 20, None),  # it gets one time slice in 20 s
    ],
)
def test_only_cpu_time_or_a_standstill_is_a_hang(monkeypatch, cpu_s, ticks):
    assert ticks_until_hang(monkeypatch, cpu_s) == pytest.approx(ticks, abs=1)
