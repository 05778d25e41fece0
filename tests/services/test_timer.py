"""The timer that all actors use."""

import pytest

from actors import Behaviour
from actors.testing import Harness
from cluster.services.timer import Timer


class Ring:
    """The message of the timer."""


class Sleeper(Behaviour):
    """Notes when its timer fires. Any other message is a method of `Timer` with its time."""

    def __init__(self, late_s):
        self.timer = Timer(Ring(), lambda: late_s)
        self.fired_at = []

    def receive(self, ctx, message):
        if isinstance(message, Ring):
            self.timer.fired()
            self.fired_at.append(ctx.now())
        else:
            way, time = message
            way(self.timer, ctx, time)


def fired_at(*orders, late_s=0.0):
    """Return the times at which the timer fires, on a clock that starts at 10.

    An order is a method of `Timer` with its time, or a number of seconds to wait.
    """
    harness = Harness(Sleeper(late_s), now=10.0)
    for order in (*orders, 100.0):
        if isinstance(order, float):
            harness.advance(order)
        else:
            harness.deliver(order)
    return harness.behaviour.fired_at


@pytest.mark.parametrize(
    ("way", "first", "second", "wanted"),
    [
        (Timer.set, 12.0, 13.0, [13.0]),
        (Timer.set, 12.0, 11.0, [11.0]),
        (Timer.set, 12.0, None, []),
        (Timer.set_by, 12.0, 13.0, [12.0]),
        (Timer.set_by, 12.0, 11.0, [11.0]),
        (Timer.set_after, 2.0, 1.0, [12.0]),
        (Timer.restart, 2.0, 1.0, [11.0]),
        (Timer.restart, 2.0, 3.0, [13.0]),
    ],
)
def test_a_second_order_moves_the_timer_or_leaves_it(way, first, second, wanted):
    assert fired_at((way, first), (way, second)) == wanted


@pytest.mark.parametrize("way", [Timer.set, Timer.set_by])
def test_a_timer_that_has_fired_can_be_set_to_the_same_time_again(way):
    assert fired_at((way, 12.0), 3.0, (way, 12.0)) == [12.0, 13.0]


def test_a_late_timer_is_not_put_off_by_each_order():
    assert fired_at((Timer.set, 12.0), 2.25, (Timer.set, 12.0), late_s=0.5) == [12.5]
