"""Recording operations in a history, its JSON form, and the time line of a violation."""

import math

import attrs
import pytest

from chaos.history.operations import Action, History, Operation, OperationOutcome
from chaos.history.violation import DURABILITY, PROPERTIES, Violation


def test_an_operation_from_begin_to_end():
    history = History()
    number = history.begin("c1", Action.SET, "k", at_s=1.0, level="ONE", value="v", ttl_s=5)
    assert history.operations == []
    operation = history.end(number, 2.0, OperationOutcome.OK, stamp="s", chain=7)
    assert history.operations == [operation]
    assert operation == Operation(
        number=1,
        client="c1",
        action=Action.SET,
        key="k",
        value="v",
        invoke_s=1.0,
        complete_s=2.0,
        outcome=OperationOutcome.OK,
        level="ONE",
        ttl_s=5,
        stamp="s",
        chain=7,
    )
    assert operation.is_write
    assert operation.effect_end_s == 2.0


def test_a_get_takes_its_value_from_the_answer():
    history = History()
    number = history.begin("c1", Action.GET, "k", at_s=1.0, level="ONE")
    assert history.end(number, 2.0, OperationOutcome.OK, value="v").value == "v"


def test_a_touch_takes_what_it_found_from_the_answer():
    history = History()
    number = history.begin("c1", Action.TOUCH, "k", at_s=1.0, level="ONE", ttl_s=5)
    touch = history.end(number, 2.0, OperationOutcome.OK, found=False)
    assert touch.found is False
    assert touch.is_answer
    assert not attrs.evolve(touch, found=None).is_answer
    assert History.from_json(history.as_json()).operations == [touch]
    number = history.begin("c1", Action.GET, "k", at_s=3.0, level="ONE")
    with pytest.raises(ValueError, match="is not a touch"):
        history.end(number, 4.0, OperationOutcome.OK, found=True)


def test_operations_stand_in_order_of_invocation():
    history = History()
    numbers = [history.begin("c1", Action.GET, key, at_s=1.0, level="ONE") for key in "bab"]
    for number in reversed(numbers):
        history.end(number, 2.0, OperationOutcome.OK)
    assert [one.number for one in history.operations] == numbers
    assert history.keys() == ["b", "a"]
    assert [one.number for one in history.of_key("b")] == [1, 3]


def test_an_operation_that_begins_as_another_ends_is_ordered_after_it():
    history = History()
    first = history.end(
        history.begin("c1", Action.SET, "k", at_s=1.0, level="ONE", value="v"),
        2.0,
        OperationOutcome.OK,
    )
    second = history.end(
        history.begin("c1", Action.GET, "k", at_s=2.0, level="ONE"), 2, OperationOutcome.OK
    )
    assert first.complete_s == 2.0
    assert first.complete_s < second.invoke_s < second.complete_s
    assert second.complete_s == pytest.approx(2.0, abs=1e-12)


def test_operations_of_a_batch_overlap():
    history = History()
    some = [history.begin("c1", Action.GET, key, at_s=1.0, level="ONE", batch=1) for key in "abc"]
    ended = [history.end(number, 1.0, OperationOutcome.OK) for number in some]
    assert len({one.invoke_s for one in ended}) == 1
    assert all(one.invoke_s < other.complete_s for one in ended for other in ended)
    other = history.begin("c1", Action.GET, "a", at_s=1.0, level="ONE", batch=2)
    assert history.end(other, 2.0, OperationOutcome.OK).invoke_s > ended[-1].complete_s


def test_operations_still_open_at_close_are_unknown():
    history = History()
    history.begin("c1", Action.DELETE, "k", at_s=1.0, level="ONE")
    history.begin("c2", Action.GET, "k", at_s=1.5, level="ONE")
    history.close(9.0)
    delete, get = history.operations
    assert delete.outcome is get.outcome is OperationOutcome.UNKNOWN
    assert delete.complete_s == 9.0
    assert delete.effect_end_s == math.inf
    assert get.effect_end_s == get.complete_s
    assert "still in progress" in delete.error
    history.close(10.0)
    assert len(history.operations) == 2


def test_values_are_unique():
    history = History()
    history.begin("c1", Action.SET, "k", at_s=1.0, level="ONE", value="v")
    with pytest.raises(ValueError, match="values must be unique: 'v'"):
        history.begin("c2", Action.SET, "other", at_s=2.0, level="ONE", value="v")


@pytest.mark.parametrize(
    ("action", "value", "words"),
    [(Action.SET, None, "needs a value"), (Action.GET, "v", "writes no value")],
)
def test_a_set_without_a_value_or_a_get_with_one_is_refused(action, value, words):
    with pytest.raises(ValueError, match=words):
        History().begin("c1", action, "k", at_s=1.0, level="ONE", value=value)


def test_an_operation_ends_once():
    history = History()
    number = history.begin("c1", Action.DELETE, "k", at_s=1.0, level="ONE")
    with pytest.raises(ValueError, match="not a get"):
        history.end(number, 2.0, OperationOutcome.OK, value="v")
    history.end(number, 2.0, OperationOutcome.OK)
    with pytest.raises(ValueError, match="not in progress"):
        history.end(number, 3.0, OperationOutcome.OK)


def some_history():
    history = History()
    number = history.begin("c1", Action.SET, "k", at_s=0.1, level="QUORUM", value="v", ttl_s=0.3)
    history.end(
        number, 0.30000000000000004, OperationOutcome.UNKNOWN, error="Timeout: late", chain=2**60
    )
    number = history.begin("c2", Action.GET, "k", at_s=1.0, level="ALL", batch=4, final=True)
    history.end(number, 2.0, OperationOutcome.OK, value="v", stamp="s")
    return history


def test_json_there_and_back():
    """A loaded history has the same operations, and continues their numbers, times and values."""
    history = some_history()
    rows = history.as_json()
    assert rows[0]["action"] == "set"
    assert type(rows[0]["action"]) is str
    again = History.from_json(rows)
    assert again.operations == history.operations
    number = again.begin("c1", Action.GET, "k", at_s=0.0, level="ONE")
    assert number == 3
    assert again.end(number, 3.0, OperationOutcome.OK).invoke_s > 2.0
    with pytest.raises(ValueError, match="unique"):
        again.begin("c1", Action.SET, "k", at_s=4.0, level="ONE", value="v")


def test_json_that_is_no_history():
    rows = some_history().as_json()
    with pytest.raises(ValueError, match="occurs twice"):
        History.from_json([*rows, rows[0]])
    with pytest.raises(ValueError, match="unique"):
        History.from_json([*rows, {**rows[0], "number": 9}])
    with pytest.raises(TypeError):
        History.from_json([{**rows[0], "colour": "red"}])


def test_the_time_line_of_a_violation():
    violation = Violation(DURABILITY, "text", "k", 2.0, operations=tuple(some_history().operations))
    assert violation.chains == (2**60,)
    lines = violation.timeline(80).splitlines()
    assert lines[0].split() == ["0.100", "s", "2.000", "s"]
    assert lines[1].startswith("c1 set v ttl 0.3 unknown ")
    assert lines[1].count(">") == 1, "a call of unknown outcome has an open end"
    assert "chain 1000000000000000" in lines[1]
    assert lines[2].startswith("c2 get = v ALL ok")
    assert lines[2].endswith("|")
    assert lines[1].index(">") < lines[2].index("|")
    assert max(map(len, lines)) <= 80


def test_a_time_line_of_nothing_and_of_one_moment():
    assert Violation(DURABILITY, "text").timeline() == ""
    one = instant_copy(some_history().operations[1], 1.0)
    assert "|" in Violation(DURABILITY, "text", operations=(one,)).timeline(10)


def instant_copy(operation, moment_s):
    history = History()
    number = history.begin(operation.client, operation.action, "k", at_s=moment_s, level="ONE")
    return history.end(number, moment_s, OperationOutcome.OK)


def test_properties_have_distinct_names():
    assert len(set(PROPERTIES)) == len(PROPERTIES) > 0
