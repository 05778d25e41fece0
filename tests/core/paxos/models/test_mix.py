"""The operations on a key, at all levels, have one order that explains every answer."""

import pytest

from tests.core.paxos.models import left_out
from tests.core.paxos.models.mix_draw import Kind, drawn, problems


def first_wrong(kind, seeds):
    return next((seed for seed in seeds if problems(drawn(seed, kind))), None)


@pytest.mark.swarm
@pytest.mark.parametrize(("kind", "seeds"), [(Kind.MIXED, 300), (Kind.LATE, 100)])
def test_every_history_has_an_order(kind, seeds):
    assert first_wrong(kind, range(seeds)) is None


@pytest.mark.swarm
@pytest.mark.parametrize("kind", Kind)
def test_every_history_of_many_has_an_order(kind):
    assert first_wrong(kind, range(1000, 1_300)) is None


SOON = {
    left_out.who_has_promised_takes_no_write: Kind.MIXED,
    left_out.the_ordinary_attempt_counts: Kind.MIXED,
    left_out.a_promise_voids_the_vote: Kind.MIXED,
    left_out.late_writes_are_adopted: Kind.LATE,
    left_out.owners_adopt_late_writes: Kind.LATE,
}
LATER = {
    left_out.an_expire_has_the_least_stamp_above: Kind.MIXED,
    left_out.who_has_promised_takes_no_write_with_a_kept_stamp: Kind.MIXED,
    left_out.late_writes_yield_to_what_may_be_as_new: Kind.LATE,
}


BEGIN_AT = {
    left_out.who_has_promised_takes_no_write: 40,
    left_out.the_ordinary_attempt_counts: 345,
    left_out.a_promise_voids_the_vote: 100,
    left_out.an_expire_has_the_least_stamp_above: 200,
    left_out.who_has_promised_takes_no_write_with_a_kept_stamp: 5_800,
    left_out.late_writes_yield_to_what_may_be_as_new: 700,
}
"""Seeds from which to search for histories that hardly any seed shows."""


def is_found(rule, kind, seeds):
    first = BEGIN_AT.get(rule, 0)
    with rule():
        wrong = first_wrong(kind, range(first, first + seeds))
    return wrong is not None and not problems(drawn(wrong, kind))


@pytest.mark.parametrize("rule", SOON, ids=lambda rule: rule.__name__)
def test_without_a_rule_some_history_has_none(rule):
    assert is_found(rule, SOON[rule], 1000)


@pytest.mark.swarm
@pytest.mark.parametrize("rule", LATER, ids=lambda rule: rule.__name__)
def test_without_a_rule_that_matters_seldom_some_history_has_none(rule):
    assert is_found(rule, LATER[rule], 20_000)
