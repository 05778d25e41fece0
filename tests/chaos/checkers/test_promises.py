"""All checkers together, over whole histories.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.incr` takes the client, the returned total (None: unknown outcome),
and the seconds of call and answer. `make.touch` takes a time to live in place of the value, and by
default finds the key. `make.add` records the action that it names first. The default level is
QUORUM.
"""

import cProfile
import random

import attrs
import pytest

from chaos.checkers.guarantees import check_history
from chaos.history.operations import Action, History, OperationOutcome
from chaos.history.violation import (
    DURABILITY,
    FAILED_NEVER_HAPPENS,
    LINEARIZABLE,
    NO_INVENTED_VALUE,
    NO_RESURRECTION,
    READS_NEVER_GO_BACK,
    REGULAR_READS,
    SESSION_GUARANTEES,
)
from tests.chaos.checkers.kit.histories import Maker, kinds


def history_of(operations):
    return History.from_json(attrs.asdict(one) for one in operations)


def judge(make, **known):
    return check_history(history_of(make.ordered()), **known)


def test_a_good_history_of_all_levels():
    make = Maker()
    make.set("c1", "a", (0, 1), "10")
    make.get("c2", "a", (2, 3), "10", level="ALL")
    make.delete("c1", (4, 5), "20")
    make.get("c2", None, (6, 7), level="ONE")
    make.set("c3", "b", (4.5, 9), outcome="unknown", ttl_s=3)
    make.get("c2", "b", (6, 7), "30")
    make.touch("c1", 5, (6, 7))
    make.get("c1", None, (20, 21), final=True)
    assert judge(make) == []


def test_every_property_is_found_under_its_name():
    make = Maker()
    every = {
        NO_INVENTED_VALUE: lambda: make.get("c1", "ghost", (0, 1), "10", key="a"),
        FAILED_NEVER_HAPPENS: lambda: (
            make.set("c1", "f", (0, 1), outcome="failed", key="b"),
            make.get("c1", "f", (2, 3), "10", key="b"),
        ),
        DURABILITY: lambda: (
            make.set("c1", "c", (0, 1), "10", key="c"),
            make.get("c1", None, (8, 9), key="c", final=True),
        ),
        NO_RESURRECTION: lambda: (
            make.set("c1", "d", (0, 1), "10", key="d"),
            make.delete("c1", (2, 3), "20", key="d"),
            make.get("c1", "d", (4, 5), "10", key="d"),
        ),
        REGULAR_READS: lambda: (
            make.set("c1", "e", (0, 1), "10", key="e"),
            make.get("c1", None, (2, 3), key="e"),
        ),
        READS_NEVER_GO_BACK: lambda: (
            make.set("c1", "g", (0, 1), outcome="unknown", key="g"),
            make.get("c1", "g", (2, 3), "10", key="g"),
            make.get("c1", None, (4, 5), key="g"),
        ),
        SESSION_GUARANTEES: lambda: (
            make.set("c1", "h", (0, 1), "10", key="h"),
            make.get("c1", None, (2, 3), key="h", level="ONE"),
        ),
    }
    for add in every.values():
        add()
    found = judge(make)
    assert {one.property for one in found} == set(every)
    assert [one.at_s for one in found] == sorted(one.at_s for one in found)
    assert len(found) == len(every), "each read is blamed once"


@pytest.mark.parametrize(
    ("level", "restart_s", "broken"),
    [
        ("ONE", 0.5, [DURABILITY]),
        ("ONE", 1.5, []),
        ("ONE", 4.0, []),
        ("ONE", 6.5, []),
        ("ONE", 8.0, [DURABILITY]),
        ("QUORUM", 4.0, [DURABILITY]),
    ],
)
def test_a_write_at_one_may_be_lost_in_a_restart(level, restart_s, broken):
    """Only a restart between the call of the write and the answer of the read excuses the loss."""
    make = Maker()
    make.set("c1", "a", (1, 2), "10", level=level)
    make.get("c2", None, (6, 7), level="ALL", final=True)
    assert kinds(judge(make, restarts_s=(restart_s,))) == broken


def test_a_write_lost_in_a_restart_does_not_excuse_missing_a_later_one():
    make = Maker()
    make.set("c1", "lost", (1, 2), "30", level="ONE")
    make.set("c2", "kept", (4, 5), "20", level="ONE")
    make.get("c3", None, (6, 7), level="ALL")
    assert kinds(judge(make, restarts_s=(3.0,))) == [REGULAR_READS]
    assert judge(make, restarts_s=(3.0, 5.5)) == []


def test_a_touch_that_one_owner_alone_had_may_be_lost_with_its_memory():
    make = Maker()
    make.set("c1", "a", (0, 1), "10", level="ALL", ttl_s=3)
    make.touch("c1", 60, (2, 2.5), level="ONE")
    make.get("c2", None, (8, 9), level="ALL")
    assert kinds(judge(make)) == [REGULAR_READS]
    assert judge(make, restarts_s=(5.0,)) == []


def test_linearizable_operations_are_judged_as_such():
    """Two sets that overlap only each other are seen in two orders."""
    make = Maker()
    how = {"level": "LINEARIZABLE"}
    make.set("c1", "a", (0, 9), **how)
    make.set("c2", "b", (0, 9), **how)
    make.get("c3", "a", (1, 2), **how)
    make.get("c3", "b", (3, 4), **how)
    make.get("c3", "a", (5, 6), **how)
    assert kinds(judge(make)) == [LINEARIZABLE]
    make.operations = [attrs.evolve(one, level="QUORUM") for one in make.operations]
    assert kinds(judge(make)) == [LINEARIZABLE]


def test_reading_the_value_of_a_failed_conditional_write_is_a_violation():
    make = Maker(level="LINEARIZABLE")
    make.add("add", "c1", (0, 1), value="a", applied=True, stamp="8010")
    make.add("replace", "c2", (2, 3), value="b", expected="x", applied=False)
    make.get("c1", "a", (4, 5), "8010", level="ONE")
    make.add("delete", "c3", (6, 7), expected="x", applied=False)
    make.get("c1", "a", (8, 9), "8010", final=True)
    make.incr("c1", 1, (0, 1), key="n")
    make.get("c1", "1", (2, 3), key="n", level="ONE")
    assert judge(make) == []
    make.get("c1", "b", (10, 11), "8020")
    (violation,) = judge(make)
    assert violation.property == FAILED_NEVER_HAPPENS
    assert [one.action for one in violation.operations] == [Action.REPLACE, Action.GET]


def test_the_first_breach_of_each_property_and_key_is_told():
    make = Maker()
    make.set("c1", "v", (0, 1), "10")
    for at in range(2, 100, 2):
        make.get("c2", None, (at, at + 1))
    (violation,) = judge(make)
    assert violation.at_s == 3


def test_values_must_be_unique():
    make = Maker()
    make.set("c1", "v", (0, 1), "10")
    history = history_of(make.operations)
    history.operations.append(attrs.evolve(make.operations[0], number=2, key="other"))
    with pytest.raises(ValueError, match="values must be unique"):
        check_history(history)


def test_operations_still_open_at_the_end():
    history = History()
    number = history.begin("c1", Action.SET, "k", at_s=0.0, level="QUORUM", value="a")
    history.end(number, 1.0, OperationOutcome.OK, stamp="10")
    history.begin("c2", Action.DELETE, "k", at_s=2.0, level="QUORUM")
    number = history.begin("c3", Action.GET, "k", at_s=3.0, level="QUORUM")
    history.end(number, 4.0, OperationOutcome.OK)
    assert len(check_history(history)) == 1, "what is open is not in it yet"
    history.close(5.0)
    assert check_history(history) == []


@pytest.mark.slow
def test_the_work_grows_in_step_with_the_history():
    def calls(count):
        history = busy_history(random.Random(1), count, keys=5)
        with cProfile.Profile() as profile:
            assert check_history(history) == []
        return sum(each.callcount for each in profile.getstats())

    assert calls(2_000) < 5 * calls(500)


def busy_history(rng, count, *, keys):
    """Return the operations of ten clients on a store without faults."""
    history = History()
    held = {}
    under_way = []
    for step in range(count):
        now_s = step * 0.01
        key, client = f"k{rng.randrange(keys)}", f"c{step % 10}"
        level = rng.choice(("ONE", "QUORUM", "QUORUM", "ALL"))
        how = {"at_s": now_s, "level": level}
        stamp = f"{step:016x}-0000000000000001"
        kind = rng.random()
        if kind < 0.5:
            number = history.begin(client, Action.GET, key, **how)
            value, held_stamp = held.get(key, (None, ""))
            answer = {"value": value, "stamp": held_stamp if value is not None else ""}
        elif kind < 0.8:
            ttl_s = 500.0 if rng.random() < 0.2 else None
            number = history.begin(client, Action.SET, key, value=f"v{step}", ttl_s=ttl_s, **how)
            held[key] = (f"v{step}", stamp)
            answer = {"stamp": stamp}
        elif kind < 0.95:
            number = history.begin(client, Action.DELETE, key, **how)
            held[key] = (None, stamp)
            answer = {"stamp": stamp}
        else:
            number = history.begin(client, Action.TOUCH, key, ttl_s=1e9, **how)
            answer = {"found": held.get(key, (None,))[0] is not None}
        under_way.append((number, answer))
        if len(under_way) == 10:
            while under_way and (len(under_way) == 10 or rng.random() < 0.5):
                number, answer = under_way.pop(0)
                history.end(number, now_s + 0.005, OperationOutcome.OK, **answer)
    history.close(count)
    return history
