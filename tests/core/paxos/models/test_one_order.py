from math import inf

import pytest

from tests.core.paxos.models.one_order import NOTHING, Does, Held, Told, is_explained


def told(does, start, stop, value=0, **rest):
    return Told(does, start, value, stop=stop, sure=stop < inf, **rest)


SET, OTHER = told(Does.SET, 1, 2, 100), told(Does.SET, 3, 4, 200)


def get(start, stop, value=None, end=0):
    return told(Does.GET, start, stop, seen=Held(value, end))


def increment(start, stop, value):
    return told(Does.INCREMENT, start, stop, 1, seen=Held(value))


EXPLAINED = {
    "nothing": [get(1, 2)],
    "one after the other": [SET, get(3, 4, 100), increment(5, 6, 101), get(7, 8, 101)],
    "at the same time": [told(Does.SET, 1, 9, 100), get(2, 3, 100), told(Does.SET, 1, 9, 200)],
    "unknown and done": [told(Does.SET, 1, inf, 100), get(2, 3), get(4, 5, 100)],
    "unknown and not done": [SET, told(Does.DELETE, 3, inf), get(4, 5, 100)],
    "twice": [
        told(Does.SET, 1, 9, 100, again=True),
        get(2, 3, 100),
        told(Does.SET, 4, 5, 200),
        get(6, 7, 100),
    ],
    "a delete that matters later": [told(Does.DELETE, 1, 9), SET, get(3, 4)],
    "an end": [
        told(Does.SET, 1, 2, 100, end=5),
        told(Does.TOUCH, 3, 4, end=3),
        told(Does.TOUCH, 5, 6, end=7),
        get(7, 8, 100, 7),
    ],
    "no end": [SET, told(Does.TOUCH, 3, 4, end=3), get(5, 6, 100)],
    "a condition": [SET, told(Does.REPLACE, 3, 4, 300, expected=100), get(5, 6, 300)],
}

NOT_EXPLAINED = {
    "lost": [SET, get(3, 4)],
    "back again": [SET, OTHER, get(5, 6, 200), get(7, 8, 100)],
    "twice": [told(Does.SET, 1, 9, 100), get(2, 3, 100), told(Does.SET, 4, 5, 200), get(6, 7, 100)],
    "again after its end": [
        told(Does.SET, 1, 4, 100, again=True),
        told(Does.SET, 2, 3, 200),
        get(5, 6, 200),
        get(7, 8, 100),
    ],
    "two sums": [increment(1, 5, 1), increment(2, 6, 1)],
    "a sum of what is not there": [SET, increment(3, 4, 1)],
    "added though there was something": [SET, told(Does.ADD, 3, 4, 300)],
    "not added though there was nothing": [told(Does.ADD, 1, 2, 300, wrote=False, seen=NOTHING)],
    "a condition": [SET, told(Does.REPLACE, 3, 4, 300, expected=200)],
    "an end that was shortened": [
        told(Does.SET, 1, 2, 100, end=5),
        told(Does.TOUCH, 3, 4, end=3),
        get(5, 6, 100, 3),
    ],
    "seen before it began": [get(1, 2, 100), told(Does.SET, 3, inf, 100)],
}


@pytest.mark.parametrize("case", EXPLAINED)
def test_a_possible_history_has_an_order(case):
    assert is_explained(EXPLAINED[case])


@pytest.mark.parametrize("case", NOT_EXPLAINED)
def test_an_impossible_history_has_no_order(case):
    assert not is_explained(NOT_EXPLAINED[case])
