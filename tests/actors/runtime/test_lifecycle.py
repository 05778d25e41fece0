"""The life cycle of a cell, and exception groups that contain a single exception."""

import pytest

from actors import InvalidTransition, single
from actors._runtime.lifecycle import TRANSITIONS, LifecycleEvent, State, advance


def test_every_state_is_reached_and_all_but_the_end_are_left():
    assert set(TRANSITIONS.values()) | {State.NEW} == set(State)
    assert {before for before, _ in TRANSITIONS} == set(State) - {State.ENDED}


def test_a_whole_life():
    state = State.NEW
    for step in (
        LifecycleEvent.LAUNCH,
        LifecycleEvent.READY,
        LifecycleEvent.EXIT,
        LifecycleEvent.LAUNCH,
        LifecycleEvent.STOP,
        LifecycleEvent.READY,
        LifecycleEvent.EXIT,
    ):
        state = advance(state, step)
    assert advance(state, LifecycleEvent.END) is State.ENDED


@pytest.mark.parametrize("state", list(State))
def test_a_transition_that_is_not_in_the_table_raises(state):
    for step in LifecycleEvent:
        if (state, step) not in TRANSITIONS:
            with pytest.raises(InvalidTransition, match=f"{state.value} cannot take"):
                advance(state, step)


def test_single_unwraps_groups_of_one_only():
    inner = ValueError("x")
    assert single(ExceptionGroup("a", [ExceptionGroup("b", [inner])])) is inner
    two = ExceptionGroup("two", [inner, KeyError("y")])
    assert single(two) is two
    assert single(inner) is inner
