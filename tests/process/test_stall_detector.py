"""The stall detector tells a process that works from one that lacks a core, or stands still.

In a note "Watched", `bytes` is the longest time without a record, in milliseconds and rounded up.
"""

import pytest
import trio

from actors import TraceLog
from cluster.process.stall_detector import BEAT_S, QUIET_REPORTS, StallDetector


@pytest.mark.parametrize(
    ("worked_s", "waited_s", "busy"),
    [(0.0, 0.0, []), (0.5, 0.0, ["working"]), (0.1, 0.4, ["working"]), (0.0, 0.5, ["no core"])],
)
async def test_a_late_beat_is_noted_with_its_cause(
    worked_s, waited_s, busy, autojump_clock, nursery
):
    """The beat is 500 ms late. Meanwhile the process has worked, waited for a core, or neither."""
    trace = TraceLog("n1", prefix=1)
    times = (1.0, 1.0)
    nursery.start_soon(StallDetector(trace, lambda: times).run)
    await trio.sleep(60)
    assert not trace.raw(), "an idle node is not watched"
    trace.add("call", "/n1/http", "GET", chain=1, outcome="ok")
    await trio.sleep(BEAT_S / 2)
    times = (1.0 + worked_s, 1.0 + waited_s)
    autojump_clock.jump(0.5 + BEAT_S / 2)
    await trio.sleep(60)
    assert [each.took for each in trace.where(type="Stall")] == [pytest.approx(0.5)]
    assert [each.outcome for each in trace.where(type="Busy")] == busy
    first, *calm = trace.where(type="Watched")
    assert first.bytes == 1000 * BEAT_S
    assert first.outcome == "stall=500" + " busy=500" * len(busy)
    assert [each.outcome for each in calm] == [""] * (QUIET_REPORTS - 1)


async def test_a_node_that_writes_a_trace_rules_out_short_stalls(autojump_clock, nursery):
    trace = TraceLog("n1", prefix=1)
    trace.attach(lambda _: None)
    nursery.start_soon(StallDetector(trace, lambda: (1.0, 1.0)).run)
    await trio.sleep(1)
    trace.add("call", "/n1/http", "GET", chain=1, outcome="ok")
    await trio.sleep(0.11)
    autojump_clock.jump(0.1)
    await trio.sleep(60)
    assert {each.bytes for each in trace.where(type="Watched")} == {50}
    assert len(trace.where(type="Stall")) == 1


async def test_records_show_that_a_node_runs_between_its_beats(autojump_clock, nursery):
    trace = TraceLog("n1", prefix=1)
    nursery.start_soon(StallDetector(trace, lambda: (trio.current_time(), 0.0)).run)
    for pause_s in [0.03] * 100 + [0.2] + [0.03] * 100:
        await trio.sleep(pause_s)
        trace.add("call", "/n1/http", "GET", chain=1, outcome="ok")
    assert [each.bytes for each in trace.where(type="Watched")][:2] == [50, 250]
    assert {(each.outcome, each.took >= 1.9) for each in trace.where(type="Busy")} == {
        ("working", True)
    }
