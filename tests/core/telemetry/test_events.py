"""Events: numbered, bounded, and sent to listeners.

The number of a log's first event is its time in milliseconds; later ones count on from there.
"""

from cluster.core.telemetry.events import EVENTS_MAX, EventLog


def test_events_are_numbered_and_had_from_a_number_on():
    events = EventLog()
    assert (events.last, events.after(0)) == (0, [])
    for number in range(3):
        events.add(100 + number, "member", f"n{number}", "is alive")
    assert [(each.number, each.wall_ms, each.subject) for each in events.after(100)] == [
        (101, 101, "n1"),
        (102, 102, "n2"),
    ]
    assert events.after(102) == []


def test_a_new_life_goes_on_above_the_numbers_of_the_one_before():
    before, now = EventLog(), EventLog()
    for _ in range(50):
        before.add(1_000, "member", "n1", "is alive")
    now.add(2_000, "ring", "", "changed")
    assert now.after(before.last) == now.after(0)
    now.add(2_000, "ring", "", "changed")
    assert now.after(now.last) == []
    assert now.after(now.last + 500) == now.after(0), "an earlier life whose clock was ahead"


def test_only_the_newest_are_remembered():
    events = EventLog()
    for _ in range(EVENTS_MAX + 5):
        events.add(1, "ring", "", "changed")
    assert len(events.after(0)) == EVENTS_MAX
    assert events.after(0)[0].number == 6
    assert events.last == EVENTS_MAX + 5


def test_listeners_are_called_until_they_go():
    events, called = EventLog(), []
    forget = events.listen(lambda: called.append(events.last))
    events.add(1, "ring", "", "changed")
    events.end()
    assert called == [1, 1], "once for the event, and once for the end"
    assert events.over
    forget()
    events.add(1, "ring", "", "changed")
    assert called == [1, 1]
