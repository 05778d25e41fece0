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


HEIRS = {
    "keep_ttl": lambda make: make.set("c1", "8", (2, 3), connection=1, keep_ttl=True),
    "incr": WRITES["incr"],
}


def is_miss_excused(write, ttl_s, other=lambda _: None, *, clock_error_s=0.1, level=""):
    """Whether a read may miss at 7 s if "7" is written with a TTL, and then `write` follows."""
    make = Maker()
    make.set("c2", "7", (0, 1), ttl_s=ttl_s, level=level)
    write(make)
    other(make)
    make.get("c1", None, (6, 7), level="ONE", connection=1)
    return not own_writes.check(make.ordered(), clock_error_s)


def expire(ttl_s, at, client="c2", **fields):
    return lambda make: make.add("expire", client, at, ttl_s=ttl_s, **{"found": True, **fields})


@pytest.mark.parametrize("heir", HEIRS)
@pytest.mark.parametrize(
    ("ttl_s", "clock_error_s", "is_fine"),
    [(4, 0.1, True), (7.05, 0.1, True), (7.2, 0.1, False), (7.2, 0.5, True), (None, 0.1, False)],
)
def test_an_inherited_ttl_excuses_a_miss_once_it_can_have_run_out(
    heir, ttl_s, clock_error_s, is_fine
):
    assert is_miss_excused(HEIRS[heir], ttl_s, clock_error_s=clock_error_s) is is_fine


BEFORE, DURING, AFTER = (1.2, 1.5), (1.5, 2.5), (4, 5)


@pytest.mark.parametrize("heir", HEIRS)
@pytest.mark.parametrize(
    ("other", "is_fine"),
    [
        (lambda make: make.set("c2", "x", BEFORE), False),
        (lambda make: make.set("c2", "x", (0.5, 1.5)), True),
        (lambda make: make.set("c2", "x", DURING), True),
        (lambda make: make.set("c2", "x", BEFORE, outcome="unknown"), True),
        (lambda make: make.set("c2", "x", BEFORE, level="ONE"), True),
        (lambda make: make.set("c2", "x", BEFORE, keep_ttl=True), True),
        (lambda make: make.add("add", "c2", BEFORE, value="x", applied=False), True),
        (lambda make: make.incr("c2", 8, BEFORE), True),
        (lambda make: make.incr("c2", 1, BEFORE), False),
        (lambda make: make.touch("c2", 100, BEFORE), False),
        (lambda make: make.touch("c2", 1, BEFORE), True),
        (expire(None, BEFORE), False),
        (expire(100, BEFORE), False),
        (expire(None, BEFORE, found=False), True),
        (expire(None, AFTER), True),
        (expire(None, AFTER, "c1", connection=1), False),
    ],
)
def test_a_ttl_excuses_no_miss_once_the_node_must_know_that_it_was_replaced(heir, other, is_fine):
    assert is_miss_excused(HEIRS[heir], 4, other) is is_fine


def test_a_plain_write_or_a_new_counter_inherits_no_ttl():
    assert not is_miss_excused(WRITES["set"], 4)
    assert not is_miss_excused(lambda make: make.incr("c1", 1, (2, 3), connection=1), 1)


def test_a_ttl_that_was_written_at_one_may_win_over_a_later_write():
    assert is_miss_excused(HEIRS["incr"], 4, lambda make: make.set("c2", "x", BEFORE), level="ONE")


@pytest.mark.parametrize(
    ("other", "is_fine"),
    [
        (lambda make: make.set("c2", "x", AFTER, ttl_s=100), False),
        (lambda make: make.set("c2", "x", (7.01, 8), ttl_s=0.01), False),
        (lambda make: make.add("add", "c2", AFTER, value="x", ttl_s=1, applied=False), False),
        (lambda make: make.incr("c2", 9, AFTER, ttl_s=1), False),
        (lambda make: make.incr("c2", None, AFTER, ttl_s=1), True),
        (lambda make: make.touch("c2", 1, AFTER), False),
        (expire(1, AFTER), True),
        (expire(1, BEFORE, outcome="unknown", found=None), True),
        (expire(2, AFTER, found=False), False),
        (expire(0.5, AFTER, found=False), True),
    ],
)
def test_only_a_ttl_that_may_have_been_set_excuses_a_miss(other, is_fine):
    assert is_miss_excused(WRITES["set"], None, other) is is_fine
