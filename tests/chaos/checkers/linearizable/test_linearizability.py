"""The checker of linearizability, on hand-made histories and against trying all orders.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.add` records the action that it names first. `numbers` lists the
operations that a violation blames, counted from 1.
"""

import itertools
import random

import attrs
import pytest

from chaos.checkers.linearizable import linearizability
from chaos.history.operations import Action, OperationOutcome
from chaos.history.violation import LINEARIZABLE
from tests.chaos.checkers.kit.atomic_store import AtomicStore
from tests.chaos.checkers.kit.histories import Maker, kinds, numbers

HISTORIES = 6000


def linearizable(operations):
    """Try all orders, with every choice of the unknown writes."""
    certain = [one for one in operations if one.outcome is OperationOutcome.OK]
    unknown = [
        one for one in operations if one.outcome is OperationOutcome.UNKNOWN and one.is_write
    ]
    for count in range(len(unknown) + 1):
        for some in itertools.combinations(unknown, count):
            if explains(None, [*certain, *some]):
                return True
    return False


def explains(held, left):
    """Whether the remaining operations can follow, in some order."""
    least_s = min((one.effect_end_s for one in left), default=0)
    for at, one in enumerate(left):
        if one.invoke_s <= least_s:
            fits, after = effect(one, held)
            if fits and explains(after, left[:at] + left[at + 1 :]):
                return True
    return not left


def effect(one, held):
    """Return whether this value explains the operation's answer, and the value after it."""
    match one.action:
        case "get":
            return one.value == held, held
        case "touch":
            return one.found == (held is not None), held
        case "set":
            return True, one.value
        case "incr":
            total = int(held or 0) + one.amount
            return one.value in (None, str(total)), str(total)
        case "add":
            is_met = held is None
        case "replace":
            is_met = held is not None if one.expected is None else held == one.expected
        case "delete":
            is_met = one.expected in (None, held)
    applied = one.applied is not False
    return is_met == applied, one.value if applied else held


def random_operations(rng, *, deletes, atomic=False):
    """Return two to six operations on one key with random answers, which may have no order."""
    count = rng.randrange(2, 7)
    ok_weight = rng.choice((1, 3))
    maker = Maker(level="LINEARIZABLE")
    values = []
    kinds = ["set", "get", "get", "delete" if deletes else "set"]
    if atomic:
        kinds += ["add", "replace", "replace", "replace", "touch"]
        kinds += ["remove"] if deletes else []
    for number in range(count):
        invoke_s = rng.randrange(3 * count)
        at = (invoke_s, invoke_s + 1 + rng.randrange(count))
        kind = rng.choice(kinds)
        how = {"outcome": rng.choice(("ok",) * ok_weight + ("unknown", "failed"))}
        is_ok = how["outcome"] == "ok"
        applied = rng.random() < 0.7 if is_ok else None
        expected = rng.choice([*values, *values, None]) if values else None
        if kind == "get":
            maker.get("c1", rng.choice([None, *values]), at)
        elif kind == "delete":
            maker.delete("c1", at, **how)
        elif kind == "remove":
            applied = applied if expected else None
            maker.delete("c1", at, expected=expected, applied=applied, **how)
        elif kind == "touch":
            maker.touch("c1", 1e9, at, found=applied, **how)
        else:
            values.append(f"v{number}")
            if kind == "add":
                how["applied"] = applied
            elif kind == "replace":
                how |= {"applied": applied, "expected": expected}
            maker.add(kind, "c1", at, value=values[-1], **how)
    return maker.ordered()


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("atomic", [False, True])
@pytest.mark.parametrize(("seed", "deletes"), [(1, False), (2, True)])
def test_agrees_with_trying_all_orders(seed, deletes, atomic):
    rng = random.Random(seed)
    bad = 0
    for _ in range(HISTORIES):
        operations = random_operations(rng, deletes=deletes, atomic=atomic)
        expected = linearizable(operations)
        found = linearizability.check(operations)
        assert (not found) == expected, "\n".join(map(str, [*operations, *found]))
        bad += not expected
    assert HISTORIES / 20 < bad < HISTORIES * 19 / 20, "both verdicts are common"


@pytest.mark.slow
def test_the_named_few_contradict_each_other():
    """The blamed operations, with the sets of their values, are a violation on their own."""
    rng = random.Random(3)
    for _ in range(HISTORIES):
        operations = random_operations(rng, deletes=False)
        for violation in linearizability.check(operations):
            few = violation.operations
            assert 1 <= len(few) <= 4
            read = {one.value for one in few}
            alone = [
                one
                for one in operations
                if one in few or (one.action is Action.SET and one.value in read)
            ]
            assert linearizability.check(alone), "\n".join(map(str, [*operations, violation]))


def test_two_reads_in_the_wrong_order():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "old", (0, 1))
    make.set("c1", "new", (2, 9))
    make.get("c2", "new", (3, 4))
    make.get("c3", "old", (5, 6))
    (violation,) = linearizability.check(make.operations)
    assert violation.property == LINEARIZABLE
    assert numbers(violation) == [1, 3, 4]
    assert "'old'" in violation.text
    assert "'new'" in violation.text


def test_concurrent_reads_may_differ():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "old", (0, 1))
    make.set("c1", "new", (2, 9))
    make.get("c2", "new", (3, 6))
    make.get("c3", "old", (5, 7))
    assert linearizability.check(make.operations) == []


def test_an_unknown_write_that_was_read_stays():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "old", (0, 1))
    make.set("c2", "maybe", (2, 3), outcome="unknown")
    make.get("c3", "old", (4, 5))
    make.get("c3", "maybe", (6, 7))
    assert linearizability.check(make.operations) == []
    make.get("c3", "old", (8, 9))
    assert kinds(linearizability.check(make.operations)) == [LINEARIZABLE]


def test_absence_after_a_write_without_a_delete():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "v", (0, 1))
    make.get("c2", None, (2, 3))
    assert kinds(linearizability.check(make.operations)) == [LINEARIZABLE]


def test_a_delete_may_be_seen_once_only():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "v", (0, 1))
    make.delete("c1", (2, 3), outcome="unknown")
    make.get("c2", None, (4, 5))
    assert linearizability.check(make.operations) == []
    make.get("c2", "v", (6, 7))
    (violation,) = linearizability.check(make.operations)
    assert numbers(violation)[-1] == 4
    assert "c2 read 'v' at 7.000 s" in violation.text


def test_a_read_of_the_future():
    make = Maker(level="LINEARIZABLE")
    make.get("c2", "v", (0, 1))
    make.set("c1", "v", (2, 3))
    (violation,) = linearizability.check(make.operations)
    assert "began no earlier than 2.000 s" in violation.text


def test_over_its_budget_it_does_not_pass():
    make = Maker(level="LINEARIZABLE")
    for number in range(12):
        make.set(f"c{number}", f"v{number}", (0, 100 + number))
    make.delete("c0", (0, 100))
    for number in range(12):
        make.get(f"r{number}", f"v{number}", (0, 100))
    make.set("c1", "last", (200, 201))
    make.get("c2", None, (202, 203))
    (violation,) = linearizability.check(make.operations, budget=10)
    assert violation.undecided
    assert "undecided" in violation.text


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("deletes", [False, True])
def test_a_hundred_thousand_operations(deletes):
    operations = long_history(random.Random(4), 100_000, deletes=deletes)
    assert linearizability.check(operations) == []


def long_history(rng, count, *, deletes):
    """Return the operations of eight clients on one linearizable register."""
    make = Maker(level="LINEARIZABLE")
    held, now_s = None, 0.0
    ends_s = [0.0] * 8
    for number in range(count):
        now_s += rng.random()
        client = min(range(8), key=ends_s.__getitem__)
        now_s = max(now_s, ends_s[client])
        invoke_s, ends_s[client] = now_s - rng.random() * 0.1, now_s + rng.random() * 8
        invoke_s = max(invoke_s, 0)
        at = (invoke_s, ends_s[client])
        who = f"c{client}"
        kind = rng.random()
        if kind < 0.3:
            unknown = rng.random() < 0.02
            make.set(who, f"v{number}", at, outcome="unknown" if unknown else "ok")
            held = f"v{number}"
        elif kind < 0.4 and deletes:
            make.delete(who, at)
            held = None
        else:
            make.get(who, held, at)
    return make.ordered()


def test_two_that_replace_the_same_value():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 1))
    make.add("replace", "c2", (2, 5), value="b", expected="a", applied=True)
    make.add("replace", "c3", (3, 6), value="c", expected="a", applied=True)
    (violation,) = linearizability.check(make.operations)
    assert numbers(violation) == [2, 3]
    assert "both found 'a' there, and both wrote" in violation.text


def test_two_locks_at_once():
    make = Maker(level="LINEARIZABLE")
    make.add("add", "c1", (0, 1), value="mine", applied=True, ttl_s=10.0)
    make.add("add", "c2", (11, 12), value="yours", applied=True, ttl_s=10.0)
    assert linearizability.check(make.operations) == [], "the first one was over"
    make.add("add", "c3", (13, 14), value="theirs", applied=True, ttl_s=10.0)
    (violation,) = linearizability.check(make.operations)
    assert numbers(violation) == [2, 3]


def test_an_expire_gives_a_value_an_end_and_a_touch_does_not():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 1))
    make.add("expire", "c2", (2, 3), ttl_s=2.0, found=True)
    make.get("c3", None, (5, 6))
    assert linearizability.check(make.operations) == []
    make.operations[1] = attrs.evolve(make.operations[1], action=Action.TOUCH)
    assert linearizability.check(make.operations)


def test_a_key_may_begin_at_a_lower_level():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "old", (0, 1), level="QUORUM")
    make.add("replace", "c2", (2, 3), value="new", expected="old", applied=True)
    make.get("c3", "old", (4, 5), level="ONE")
    assert linearizability.check(make.operations) == [], "a read at ONE may be behind"
    make.get("c3", "old", (4, 5))
    assert kinds(linearizability.check(make.operations)) == [LINEARIZABLE]


def test_a_replace_that_misses_the_current_value_is_a_violation():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 1))
    make.add("replace", "c2", (2, 3), value="b", expected="a", applied=False)
    make.get("c1", "a", (4, 5))
    (violation,) = linearizability.check(make.operations)
    assert numbers(violation) == [1, 2]
    assert "c2's replace of 'a' by 'b' did not find that at 3.000 s" in violation.text


@pytest.mark.swarm
@pytest.mark.parametrize(("count", "unknown"), [(20_000, 0.02), (3_000, 0.2)])
def test_many_atomic_operations(count, unknown):
    """A correct history passes, and fails once one unmet condition is reported as met."""
    operations = AtomicStore(random.Random(4), unknown=unknown).history(count)
    assert linearizability.check(operations) == []
    for at, one in enumerate(operations):
        if at > count // 2 and one.applied is False and one.expected:
            operations[at] = attrs.evolve(one, applied=True)
            break
    (violation,) = linearizability.check(operations)
    assert not violation.undecided
    assert len(violation.operations) <= 4


@pytest.mark.parametrize("there", [True, False])
def test_an_increment_that_nobody_saw_may_have_left_something_to_replace(there):
    make = Maker(level="LINEARIZABLE")
    make.get("c1", None, (0, 1))
    if there:
        make.add("incr", "c2", (2, 9), amount=1, outcome="unknown")
    make.add("replace", "c1", (2, 9), value="new", outcome="unknown")
    make.get("c3", "new", (10, 11))
    found = kinds(linearizability.check(make.ordered()))
    assert found == ([] if there else [LINEARIZABLE])
