"""Values from nowhere, and versions that contradict each other.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. The default level is QUORUM. `numbers` lists the operations that a violation
blames, counted from 1.
"""

import pytest

from chaos.checkers.reads_and_writes import invented, versions
from chaos.history.violation import APPLIED_ONCE, FAILED_NEVER_HAPPENS, NO_INVENTED_VALUE
from tests.chaos.checkers.kit.histories import Maker, kinds, numbers

LEVELS = ("ONE", "QUORUM", "ALL")


@pytest.fixture
def make():
    return Maker()


@pytest.mark.parametrize("level", LEVELS)
def test_a_value_that_nobody_wrote(make, level):
    make.get("c1", "ghost", (0, 1), "10", level=level)
    (violation,) = invented.check(make.operations)
    assert violation.property == NO_INVENTED_VALUE
    assert violation.text == "c1 read 'ghost' at 1.000 s, which no set wrote."


def test_a_value_of_another_key(make):
    make.set("c1", "v", (0, 1), "10", key="other")
    make.get("c2", "v", (2, 3), "10")
    (violation,) = invented.check(make.operations)
    assert "wrote to 'other'" in violation.text
    assert violation.key == "k"
    assert numbers(violation) == [1, 2]


def test_a_value_before_it_was_written(make):
    make.get("c2", "v", (0, 1), "10")
    make.set("c1", "v", (1.5, 3), "10")
    (violation,) = invented.check(make.operations)
    assert "no earlier than 1.500 s" in violation.text


@pytest.mark.parametrize("outcome", ["ok", "unknown"])
def test_a_value_while_it_is_written(make, outcome):
    make.get("c2", "v", (0, 2), "10")
    make.set("c1", "v", (1, 3), outcome=outcome)
    assert invented.check(make.operations) == []


@pytest.mark.parametrize("level", LEVELS)
def test_a_value_of_a_set_that_failed(make, level):
    make.set("c1", "v", (0, 1), outcome="failed", error="Unavailable: 1 of 3", level=level)
    make.get("c2", "v", (2, 3), "10", level=level)
    (violation,) = invented.check(make.operations)
    assert violation.property == FAILED_NEVER_HAPPENS
    assert violation.text.endswith("at 1.000 s: Unavailable: 1 of 3.")


def test_one_version_two_contents(make):
    make.set("c1", "v", (0, 1), "10")
    make.set("c2", "w", (2, 3), outcome="unknown")
    make.get("c3", "w", (4, 5), "10")
    (violation,) = versions.check(make.operations)
    assert violation.property == NO_INVENTED_VALUE
    assert numbers(violation) == [1, 3]
    make.operations[2:] = []
    make.delete("c3", (4, 5), "10")
    assert kinds(versions.check(make.operations)) == [NO_INVENTED_VALUE]


def test_keys_of_a_batch_share_a_version(make):
    make.set("c1", "a", (0, 1), "10", key="a", batch=1)
    make.set("c1", "b", (0, 1), "10", key="b", batch=1)
    assert versions.check(make.operations) == []


def test_only_a_read_at_one_may_see_a_version_that_the_write_gives_up(make):
    make.set("c1", "v", (0, 9), "0020-aa")
    make.get("c2", "v", (1, 2), "0010-aa", level="ONE")
    make.get("c2", "v", (3, 4), "0020-aa")
    assert versions.check(make.operations) == []


def test_a_write_that_was_applied_again_after_it_was_acknowledged(make):
    make.set("c1", "v", (0, 1), "0020-aa")
    make.get("c2", "v", (2, 3), "0030-aa")
    (violation,) = versions.check(make.operations)
    assert violation.property == APPLIED_ONCE
    assert "it was applied again" in violation.text


def test_a_write_that_is_read_under_two_versions(make):
    make.set("c1", "v", (0, 9), outcome="unknown")
    make.get("c2", "v", (2, 3), "0020-aa")
    make.get("c2", "v", (4, 5), "0030-bb")
    (violation,) = versions.check(make.operations)
    assert violation.property == APPLIED_ONCE
    assert numbers(violation) == [2, 3]
    assert "two versions" in violation.text
