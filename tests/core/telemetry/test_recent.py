"""Events count for a while, for each member."""

from cluster.core.telemetry.recent import EVENTS_MAX, RecentEvents


def test_events_count_within_the_window_and_up_to_a_limit():
    events = RecentEvents(10.0)
    for at in (0.0, 4.0):
        events.add("n2", at)
    assert [events.count("n2", now) for now in (4.0, 10.0, 14.0)] == [2, 1, 0]
    assert events.count("n3", 4.0) == 0
    for _ in range(2 * EVENTS_MAX):
        events.add("n2", 5.0)
    assert events.count("n2", 5.0) == EVENTS_MAX
    events.forget("n2")
    assert events.count("n2", 5.0) == 0
