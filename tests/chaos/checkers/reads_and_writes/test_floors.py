"""All checks that use floors, compared with a solver that tries every version for every operation.

A floor is the lowest version that a read may return, given the operations before it.
"""

import random

import attrs
import pytest

from chaos.checkers.key_history import KeyHistory
from chaos.checkers.reads_and_writes import (
    durability,
    invented,
    monotonic,
    regularity,
    resurrection,
    sessions,
)
from chaos.checkers.reads_and_writes.unknown_to_a_majority import excused_misses
from chaos.history.operations import Action, OperationOutcome
from tests.chaos.checkers.kit.histories import (
    across,
    found_by,
    in_session,
    random_history,
    satisfiable,
)

ERROR_S = 1.0
HISTORIES = 4000
ACROSS = (durability, resurrection, regularity, monotonic)


def judged(operations, checkers):
    """Return the violations that these checkers find, without reads of expired values."""
    return [
        violation
        for checker in checkers
        for violation in found_by(checker, operations, ERROR_S)
        if " s to live" not in violation.text or violation.operations[-1].found
    ]


def solvable(operations, rule):
    """Whether the solver finds versions, without the misses that show nothing about the key."""
    excused = excused_misses(KeyHistory("k", operations, ERROR_S))
    return satisfiable([one for one in operations if one.number not in excused], rule, ERROR_S)


def is_sane(operations):
    """Whether no other checker would object: no read of a later, failed or invented write."""
    sets = {one.value: one for one in operations if one.action is Action.SET}
    for one in operations:
        if one.found and invented.check(operations):
            return False
        if one.action is Action.GET and one.value is not None:
            write = sets[one.value]
            if write.outcome is OperationOutcome.FAILED or write.invoke_s > one.complete_s:
                return False
            if write.stamp and one.stamp > write.stamp:
                return False
    return True


def histories(seed, least=2, **how):
    rng = random.Random(seed)
    made = 0
    while made < HISTORIES:
        operations = random_history(rng, rng.randrange(least, 7), **how)
        if is_sane(operations):
            made += 1
            yield operations


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize(
    ("seed", "how"),
    [
        (1, {}),
        (2, {"levels": ("QUORUM",), "ttl": 0}),
        (3, {"levels": ("QUORUM", "ALL"), "ttl": 0.6, "unstamped": 0.6}),
        (4, {"levels": ("ONE", "ALL"), "stamps": 4}),
        (9, {"touches": 0.3, "ttl": 0.6}),
        (10, {"levels": ("QUORUM", "ALL"), "touches": 0.3, "ttl": 0.3, "stamps": 4}),
    ],
)
def test_for_all_clients(seed, how):
    """The checkers that compare all clients blame exactly the histories without a solution."""
    bad = 0
    for operations in histories(seed, **how):
        expected = solvable(operations, across)
        found = judged(operations, ACROSS)
        assert (not found) == expected, "\n".join(map(str, [*operations, *found]))
        bad += not expected
    assert HISTORIES / 20 < bad < HISTORIES * 19 / 20, "the histories are good and bad"


@pytest.mark.slow
def test_in_sessions():
    """The checker of sessions blames exactly the histories without a solution."""
    bad = 0
    for operations in histories(5, least=6, levels=("ONE", "ONE", "QUORUM")):
        expected = solvable(operations, in_session)
        found = judged(operations, (sessions,))
        assert (not found) == expected, "\n".join(map(str, [*operations, *found]))
        bad += not expected
    assert HISTORIES / 20 < bad < HISTORIES * 19 / 20


@pytest.mark.swarm
def test_touches_that_find_a_value_nothing_good_is_blamed_and_most_that_is_bad():
    """With such touches, no solvable history is blamed, and over 90% of the others are."""
    how = {"levels": ("QUORUM", "QUORUM", "ALL", "ONE"), "touches": 0.5, "found": 0.6, "ttl": 0.4}
    bad = seen = 0
    for operations in histories(11, **how):
        found = judged(operations, ACROSS)
        if solvable(operations, across):
            assert not found, "\n".join(map(str, [*operations, *found]))
        else:
            bad += 1
            seen += bool(found)
    assert bad > HISTORIES / 20
    assert seen > 0.9 * bad, f"{seen} of {bad}"


@pytest.mark.swarm
@pytest.mark.parametrize("left_out", ["all", "some"])
def test_by_time_alone_nothing_good_is_blamed_and_most_that_is_bad(left_out):
    """Without some or all stamps, no solvable history is blamed, and over 90% of the others are."""
    rng = random.Random(7)
    bad = seen = 0
    for operations in histories(8, levels=("QUORUM", "QUORUM", "ONE"), ttl=0, unstamped=0.5):
        bare = [
            attrs.evolve(one, stamp="") if left_out == "all" or rng.random() < 0.5 else one
            for one in operations
        ]
        if not solvable(bare, across):
            bad += 1
            seen += bool(judged(bare, ACROSS))
        else:
            assert not judged(bare, ACROSS), "\n".join(map(str, bare))
    assert bad > HISTORIES / 40
    assert seen > 0.9 * bad, f"{seen} of {bad}"


@pytest.mark.slow
def test_the_named_few_alone_are_a_contradiction():
    for operations in histories(6, levels=("QUORUM",)):
        for violation in judged(operations, ACROSS):
            few = violation.operations
            assert 2 <= len(few) <= 4
            alone = judged(few, ACROSS)
            assert alone, "\n".join(map(str, [*operations, violation]))
