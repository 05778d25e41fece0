"""Operations in a cluster without faults.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

from chaos.checkers.nodes import undisturbed
from chaos.history.violation import UNDISTURBED
from tests.chaos.checkers.kit.histories import Maker, numbers


def test_failed_or_unknown_operations_are_reported_once_per_key():
    make = Maker()
    make.set("c1", "a", (0, 1))
    make.get("c1", None, (1, 2), outcome="failed", error="Unavailable: nobody")
    make.set("c2", "b", (2, 3), outcome="unknown")
    make.get("c2", None, (3, 4), outcome="unknown", key="other")
    one, other = undisturbed.check(make.operations)
    assert (one.property, one.key, numbers(one)) == (UNDISTURBED, "k", [2])
    assert one.text == (
        "c1's get of 'k' did not succeed, although no fault was active: Unavailable: nobody; nor "
        "did others of this key: 1."
    )
    assert (other.key, numbers(other)) == ("other", [4])


def test_nothing_is_told_of_what_succeeded():
    make = Maker()
    make.set("c1", "a", (0, 1))
    make.get("c1", "a", (1, 2))
    assert undisturbed.check(make.operations) == []
