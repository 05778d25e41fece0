"""Good and bad histories of channels, and of WATCH.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.add` records the action that it names first. `numbers` lists the
operations that a violation blames, counted from 1.
"""

import attrs
import pytest

from chaos.checkers import channels, watches
from chaos.checkers.channels import CUT_OFF_S, Publication, Subscription
from chaos.history.operations import OperationOutcome
from tests.chaos.checkers.kit.histories import Maker, numbers

OK, FAILED, UNKNOWN = OperationOutcome
PUBLISHED = {
    text: Publication(connection=connection, invoke_s=at_s, complete_s=at_s + 0.5, outcome=outcome)
    for text, connection, at_s, outcome in [
        ("early", ("c1", 1), 0, OK),
        ("a", ("c1", 1), 2, OK),
        ("refused", ("c1", 1), 3, FAILED),
        ("maybe", ("c1", 1), 4, UNKNOWN),
        ("b", ("c1", 1), 5, OK),
        ("other", ("c2", 1), 6, OK),
    ]
}
LONG_S = 7 + CUT_OFF_S


@pytest.mark.parametrize(
    ("heard", "alive_s", "wrong"),
    [
        ("a b other", LONG_S, ""),
        ("early a maybe b other", LONG_S, ""),
        ("a", 10, ""),
        ("a b", LONG_S, "stayed connected, but never heard 'other'"),
        ("b", 10, "heard 'b', but not the earlier message 'a'"),
        ("b a", 10, "heard 'a' after the later message 'b'"),
        ("a other b", 10, "heard 'b' after the later message 'other'"),
        ("a a", 10, "heard 'a' twice"),
        ("a refused", 10, "heard 'refused', whose command was reported as not executed"),
        ("x", 10, "heard 'x', which nobody published"),
    ],
)
def test_a_subscriber_gets_every_message_in_order_or_is_cut_off(heard, alive_s, wrong):
    """`wrong` is the end of the expected violation's text; empty if there is none."""
    own = Subscription(client="c3", since_s=1, alive_s=alive_s)
    own.heard = [(7.0, text) for text in heard.split()]
    texts = [each.text.split(", ", 2)[2] for each in channels.check(PUBLISHED, [own])]
    assert texts == ([f"{wrong}."] if wrong else [])


@pytest.mark.parametrize(("watched_s", "blamed"), [(1.0, [[1, 3]]), (2.5, []), (0.0, [])])
def test_watch_sees_a_value_that_came_and_went(watched_s, blamed):
    """The add is blamed only if its WATCH came before the set; 0.0 stands for no WATCH."""
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (2, 3))
    make.delete("c1", (4, 5))
    make.add("add", "c2", (6, 7), value="b", applied=True)
    *others, last = make.operations
    found = watches.check([*others, attrs.evolve(last, watched_s=watched_s)])
    assert [numbers(each) for each in found] == blamed
