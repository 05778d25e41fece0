"""Reads of a Redis connection from the replica of its node, in hand-made histories.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.incr` takes the client, the returned total (None: unknown outcome),
and the seconds of call and answer. The default level is QUORUM.
"""

import pytest

from chaos.checkers.reads_and_writes import own_writes
from chaos.history.violation import SESSION_GUARANTEES
from tests.chaos.checkers.kit.histories import Maker, kinds

WRITES = {
    "set": lambda make: make.set("c1", "mine", (2, 3), connection=1),
    "delete": lambda make: make.delete("c1", (2, 3), connection=1),
    "incr": lambda make: make.incr("c1", 8, (2, 3), connection=1),
}


def found(write, value, *, connection=1, other=lambda _: None):
    """Return the violations if "7" is written, then `write`, and then `value` is read."""
    make = Maker()
    make.set("c2", "7", (0, 1))
    WRITES[write](make)
    other(make)
    make.get("c1", value, (6, 7), level="ONE", connection=connection)
    return kinds(own_writes.check(make.ordered()))


@pytest.mark.parametrize(("write", "left"), [("set", "mine"), ("delete", None), ("incr", "8")])
def test_a_connection_reads_its_write_and_nothing_older(write, left):
    assert not found(write, left)
    assert found(write, "7") == [SESSION_GUARANTEES]
    assert bool(found(write, None)) == (left is not None)
    assert not found(write, "7", connection=2), "another connection may be at another node"


@pytest.mark.parametrize(
    ("value", "other", "is_fine"),
    [
        ("x", lambda make: make.set("c2", "x", (1.5, 2.5)), True),
        ("x", lambda make: make.set("c2", "x", (1.2, 1.5), outcome="unknown"), True),
        ("x", lambda make: make.set("c2", "x", (4, 5), outcome="failed"), False),
        ("x", lambda make: make.set("c2", "x", (8, 9)), False),
        (None, lambda make: make.delete("c2", (4, 5)), True),
        (None, lambda make: make.delete("c2", (1.2, 1.5)), False),
        (None, lambda make: make.set("c2", "x", (4, 5), ttl_s=0.1), True),
        (None, lambda make: make.set("c2", "x", (1.2, 1.5), ttl_s=0.1), False),
    ],
)
def test_only_what_may_follow_the_write_explains_another_answer(value, other, is_fine):
    assert (not found("set", value, other=other)) == is_fine


@pytest.mark.parametrize(
    ("ttl_s", "keep_ttl", "is_fine"), [(4, True, True), (4, False, False), (None, True, False)]
)
def test_a_value_expires_if_its_write_keeps_an_earlier_ttl(ttl_s, keep_ttl, is_fine):
    make = Maker()
    make.set("c2", "7", (0, 1), ttl_s=ttl_s)
    make.set("c1", "mine", (2, 3), connection=1, keep_ttl=keep_ttl)
    make.get("c1", None, (6, 7), level="ONE", connection=1)
    assert (not own_writes.check(make.ordered())) == is_fine
