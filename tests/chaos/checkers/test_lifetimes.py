"""Times to live: when a value may have expired, and when it must have.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.touch` takes a time to live in place of the value, and by default
finds the key. `make.add` records the action that it names first. The default level is QUORUM.
"""

import itertools
import math
import random

import attrs
import pytest

from chaos.checkers.guarantees import check_history
from chaos.checkers.key_history import KeyHistory
from chaos.checkers.reads_and_writes import regularity, resurrection
from chaos.history.operations import History
from chaos.history.violation import NO_RESURRECTION, REGULAR_READS
from tests.chaos.checkers.kit.histories import Maker, found_by, kinds

ERROR_S = 1.0  # how early or late a value may expire


def may_be_absent(make, at, **how):
    """Whether a read at this time may find nothing."""
    make.get("c9", None, at, **how)
    found = found_by(regularity, make.ordered(), ERROR_S)
    make.operations.pop()
    assert set(kinds(found)) <= {REGULAR_READS}
    return not found


def may_be_shown(make, value, at):
    """Whether a read at this time may return the value."""
    make.get("c9", value, at, "10")
    found = found_by(resurrection, make.ordered(), ERROR_S)
    make.operations.pop()
    assert set(kinds(found)) <= {NO_RESURRECTION}
    return not found


@pytest.fixture
def make():
    maker = Maker()
    maker.set("c1", "v", (0, 1), "10", ttl_s=10)
    return maker


def test_a_value_lives_as_long_as_it_was_told_give_or_take_the_clocks(make):
    assert not may_be_absent(make, (8, 8.9))
    assert may_be_absent(make, (8, 9))
    assert may_be_shown(make, "v", (12, 13))
    assert not may_be_shown(make, "v", (12.1, 13))


def test_without_a_time_to_live_it_stays():
    make = Maker()
    make.set("c1", "v", (0, 1), "10")
    assert not may_be_absent(make, (1e6, 1e6 + 1))
    assert may_be_shown(make, "v", (1e6, 1e6 + 1))


def test_a_touch_raises_the_end(make):
    make.touch("c2", 20, (2, 3))
    assert not may_be_absent(make, (10, 20.9))
    assert may_be_absent(make, (10, 21))
    assert may_be_shown(make, "v", (24, 25))
    assert not may_be_shown(make, "v", (24.1, 25))


def test_a_touch_does_not_lower_the_end(make):
    make.touch("c2", 1, (2, 3))
    assert not may_be_absent(make, (8, 8.9))


@pytest.mark.parametrize("outcome", ["ok", "unknown", "failed"])
def test_a_touch_gives_no_end_to_what_has_none(outcome):
    make = Maker()
    make.set("c1", "v", (0, 1), "10")
    make.touch("c2", 5, (2, 3), outcome=outcome)
    assert not may_be_absent(make, (20, 21))
    assert may_be_shown(make, "v", (20, 21))


def test_an_unknown_touch_may_have_been_done_or_not(make):
    make.touch("c2", 20, (2, 3), outcome="unknown")
    assert may_be_absent(make, (8, 9))
    assert may_be_shown(make, "v", (1000, 1001))


def test_a_touch_that_failed_was_not_done(make):
    make.touch("c2", 20, (2, 3), outcome="failed")
    assert not may_be_shown(make, "v", (12.1, 13))


def test_a_touch_that_is_not_certain_to_have_met_the_value_promises_nothing(make):
    make.touch("c2", 20, (8, 8.5), found=None)  # its answer is unknown
    assert may_be_absent(make, (10, 11))
    make.touch("c2", 20, (0.5, 2))  # may have come too early
    assert may_be_absent(make, (10, 11))
    make.touch("c2", 20, (2, 3), level="ONE")  # its owner may have missed the set
    assert may_be_absent(make, (10, 11))


def test_a_touch_at_one_holds_for_who_meets_its_owner():
    make = Maker()
    make.set("c1", "v", (0, 1), "10", ttl_s=10, level="ALL")
    make.touch("c2", 20, (2, 3), level="ONE")
    assert may_be_absent(make, (10, 11))
    assert not may_be_absent(make, (10, 11), level="ALL")


def test_a_touch_may_miss_what_was_written_at_one():
    make = Maker()
    make.set("c1", "v", (0, 1), "10", ttl_s=10, level="ONE")
    make.touch("c2", 20, (2, 3))
    assert may_be_absent(make, (10, 11), level="ALL")
    assert not may_be_absent(make, (7, 8), level="ALL")


def test_a_touch_before_the_set_was_about_something_else(make):
    make.operations.clear()
    make.touch("c2", 100, (0, 1))
    make.set("c1", "v", (2, 3), "10", ttl_s=2)
    assert not may_be_shown(make, "v", (7, 8))


def test_an_unknown_set_may_begin_to_live_at_any_time():
    make = Maker()
    make.set("c1", "v", (0, 1), outcome="unknown", ttl_s=1)
    assert may_be_shown(make, "v", (1000, 1001))


def test_a_value_that_was_not_set_yet_has_not_ended(make):
    make.operations.clear()
    make.set("c1", "v", (0, 1), "10")
    make.set("c2", "short", (6, 7), "20", ttl_s=0.3)
    assert not may_be_absent(make, (4, 5))
    assert not may_be_absent(make, (5, 6))
    assert may_be_absent(make, (5, 6.1))


@pytest.mark.parametrize("ttl_s", [0.3, 2])
def test_a_short_life_is_no_excuse_before_the_set(make, ttl_s):
    write = make.set("c2", "short", (6, 7), "20", ttl_s=ttl_s)
    read = make.get("c3", None, (4, 5))
    history = KeyHistory("k", make.ordered(), clock_error_s=7.0)
    assert not history.may_have_ended(write, read)


def test_equal_clocks_leave_little_room():
    """By default expiry may be off by 0.1 s, so this value ends between 0.4 and 0.61 s."""
    make = Maker()
    make.set("c1", "v", (0, 0.01), "10", ttl_s=0.5)
    make.get("c2", None, (0.2, 0.39))
    assert kinds(check_history(history_of(make))) == [REGULAR_READS]
    make.operations.pop()
    make.get("c2", None, (0.2, 0.41))
    assert check_history(history_of(make)) == []
    make.operations.pop()
    make.get("c3", "v", (0.6, 0.7), "10")
    assert check_history(history_of(make)) == []
    make.operations.pop()
    make.get("c3", "v", (0.62, 0.7), "10")
    assert kinds(check_history(history_of(make))) == [NO_RESURRECTION]
    assert check_history(history_of(make), clock_error_s=0.2) == []


def test_a_touch_that_found_nothing_has_done_nothing(make):
    make.touch("c2", 20, (2, 3), found=False)
    assert is_miss_unblamed(make, (8, 9))
    assert not may_be_shown(make, "v", (12.1, 13))
    make = Maker()
    make.set("c1", "v", (0, 1), "10")
    make.touch("c2", 5, (2, 3), found=False)
    assert not is_miss_unblamed(make, (20, 21))


def test_a_touch_that_found_the_value_late_has_raised_its_end(make):
    make.touch("c2", 20, (8.5, 9.5))
    assert not may_be_absent(make, (12, 13))
    assert may_be_absent(make, (12, 28))


def is_miss_unblamed(make, at):
    """Whether a read may find the key absent at this time, whatever is wrong with earlier
    operations.
    """
    make.get("c9", None, at)
    found = found_by(regularity, make.ordered(), ERROR_S)
    make.operations.pop()
    return all(one.at_s != at[1] for one in found)


def history_of(make):
    return History.from_json(attrs.asdict(one) for one in make.ordered())


@pytest.mark.slow
def test_against_every_choice_of_touches():
    """The comparison tries every subset of the touches that may have found the value, at every
    moment.
    """
    rng = random.Random(1)
    seen = set()
    for _ in range(4000):
        make = Maker()
        write = make.set("c1", "v", (0, 1), "10", ttl_s=rng.choice([None, 4, 8]))
        for _ in range(rng.randrange(3)):
            begin = rng.randrange(12)
            outcome = rng.choice(["ok", "unknown", "failed"])
            told = rng.choice([None, True, False]) if outcome == "ok" else None
            at = (begin, begin + rng.randrange(1, 4))
            make.touch("c2", rng.randrange(1, 10), at, outcome=outcome, found=told)
        begin = rng.randrange(2, 25)
        read = make.get("c3", None, (begin, begin + 1))
        history = KeyHistory("k", make.ordered(), ERROR_S)
        expected = (earliest(write, make, read), latest(write, make, read))
        found = (history.may_have_ended(write, read), history.must_have_ended(write, read))
        assert found == expected, "\n".join(map(str, make.operations))
        seen.add(found)
    assert seen == {(False, False), (True, False), (True, True)}


def earliest(write, make, read):
    """Whether the value may have expired before the read's answer, for some choice of touches."""
    touches = [one for one in possible(make) if one.invoke_s < read.complete_s]
    is_mortal = write.ttl_s is not None and write.invoke_s < read.complete_s
    return is_mortal and any(
        end(write, chosen, ERROR_S) <= read.complete_s
        for count in range(len(touches) + 1)
        for chosen in itertools.combinations(touches, count)
        if all(one in chosen for one in touches if certain(write, one, read))
    )


def possible(make):
    """Return the touches that may have set an expiry."""
    return [
        one
        for one in make.operations
        if one.action == "touch"
        and one.outcome != "failed"
        and (one.found is not False or one.invoke_s + one.ttl_s - ERROR_S <= one.complete_s)
    ]


def certain(write, touch, read):
    """Whether a touch must have found the value before the read began."""
    sees = write.complete_s < touch.invoke_s and touch.complete_s < read.invoke_s
    return sees and touch.found


def end(write, touches, error_s):
    """Return the earliest second at which the value expires if all these touches found it."""
    return max(one.invoke_s + one.ttl_s for one in (write, *touches)) - error_s


def latest(write, make, read):
    """Whether the value must have expired before the read began, whichever touches found it."""
    if write.ttl_s is None:
        return False
    touches = [one for one in possible(make) if one.invoke_s < read.complete_s]
    ends = [one.effect_end_s + one.ttl_s for one in (write, *touches)]
    return read.invoke_s > max(ends) + ERROR_S


# ---------------------------------------------------------------- expires


def test_an_expire_shortens_and_removes_the_end(make):
    make.add("expire", "c2", (2, 3), ttl_s=2, found=True)
    assert not may_be_absent(make, (2, 2.9))
    assert may_be_absent(make, (3, 4))
    assert may_be_shown(make, "v", (6, 7))
    assert not may_be_shown(make, "v", (6.1, 7))
    make.add("expire", "c2", (4, 5), ttl_s=None, found=True)
    assert not may_be_absent(make, (100, 101))
    assert may_be_shown(make, "v", (100, 101))


def test_an_expire_that_is_not_certain_to_have_met_the_value_may_have_done_so(make):
    make.add("expire", "c2", (2, 3), ttl_s=2, outcome="unknown")
    assert may_be_absent(make, (3, 4))
    assert may_be_shown(make, "v", (12, 13))
    make.add("expire", "c3", (2, 4), ttl_s=30, found=True)  # in an unknown order
    assert may_be_absent(make, (5, 6))


def test_an_expire_that_found_nothing_has_done_nothing(make):
    make.add("expire", "c2", (2, 3), ttl_s=None, found=False)
    assert not may_be_shown(make, "v", (12.1, 13))


def test_a_value_may_be_read_under_the_version_that_an_expire_gave_it(make):
    make.get("c3", "v", (2, 3), "11")
    assert check_history(history_of(make))
    make.add("expire", "c2", (2, 3), ttl_s=10, found=True)
    assert check_history(history_of(make)) == []
    make.get("c3", "v", (4, 5), "11")
    make.get("c3", "v", (6, 7))  # in a batch, which returns no versions
    assert check_history(history_of(make)) == []


@pytest.mark.slow
def test_against_every_order_of_touches_and_expires():
    rng = random.Random(2)
    seen = set()
    for _ in range(4000):
        make = Maker()
        write = make.set("c1", "v", (0, 1), "10", ttl_s=rng.choice([None, 4, 8]))
        for _ in range(rng.randrange(4)):
            begin = rng.randrange(12)
            at = (begin, begin + rng.randrange(1, 4))
            how = rng.choice([{"found": True}, {"outcome": "unknown"}])
            action = rng.choice(["touch", "expire", "expire"])
            ttl_s = rng.choice([None, 2, 9]) if action == "expire" else rng.randrange(1, 10)
            make.add(action, "c2", at, ttl_s=ttl_s, **how)
        begin = rng.randrange(2, 25)
        read = make.get("c3", None, (begin, begin + 1))
        history = KeyHistory("k", make.ordered(), ERROR_S)
        ends = list(ends_of(write, make.operations[1:-1], read))
        expected = (
            any(first <= read.complete_s for first, _ in ends),
            all(last < read.invoke_s for _, last in ends),
        )
        found = (history.may_have_ended(write, read), history.must_have_ended(write, read))
        assert found == expected, "\n".join(map(str, make.operations))
        seen.add(found)
    assert seen == {(False, False), (True, False), (True, True)}


def ends_of(write, moving, read):
    """Yield the earliest and latest expiry of the value, for every order of the touches and
    expires.
    """
    some = [one for one in moving if one.invoke_s < read.complete_s]
    for count in range(len(some) + 1):
        for chosen in itertools.permutations(some, count):
            is_complete = all(one in chosen for one in some if certain(write, one, read))
            if is_complete and all(a.invoke_s <= b.effect_end_s for a, b in ordered_pairs(chosen)):
                first_s, last_s = given(write)
                for one in chosen:
                    low_s, high_s = given(one)
                    if one.action == "touch":
                        low_s, high_s = max(first_s, low_s), max(last_s, high_s)
                    first_s, last_s = low_s, high_s
                yield first_s, last_s


def ordered_pairs(chosen):
    return itertools.combinations(chosen, 2)


def given(one):
    """Return the earliest and the latest expiry that an operation may have set."""
    if one.ttl_s is None:
        return math.inf, math.inf
    return one.invoke_s + one.ttl_s - ERROR_S, one.effect_end_s + one.ttl_s + ERROR_S


def test_an_expire_finds_what_another_one_gave_a_later_version(make):
    make.add("expire", "c2", (2, 3), ttl_s=10, found=True)
    make.get("c3", "v", (4, 5), "11")
    make.add("expire", "c2", (6, 7), ttl_s=10, found=True)
    assert check_history(history_of(make)) == []
    make.operations[1] = attrs.evolve(make.operations[1], found=False)
    assert len(check_history(history_of(make))) > 0
