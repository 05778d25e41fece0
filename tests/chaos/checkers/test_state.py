"""An eviction excuses a miss only if the recorded calls do not make the key state."""

import random

import attrs
import pytest

from chaos.checkers import state
from chaos.checkers.guarantees import check_history
from chaos.history.operations import History
from chaos.history.violation import STATE_IS_KEPT
from tests.chaos.checkers.kit.expiring_store import ExpiringStore
from tests.chaos.checkers.kit.histories import Maker

ADD = "add", {"applied": True}
SET = "set", {}
INCR = "incr", {"amount": 1, "value": "1"}
DELETE = "delete", {}
MISS = "get", {}


def call(plain, **fields):
    action, given = plain
    return action, given | fields


def history(*calls):
    """Return calls that take a second each, and begin at the seconds 0, 10, 20 and so on."""
    make = Maker(level="LINEARIZABLE")
    for at, (action, fields) in enumerate(calls):
        value = {"value": f"v{at}"} if action in ("set", "add", "replace") else {}
        make.add(action, "c1", (10 * at, 10 * at + 1), **value | fields)
    return make.operations


def is_lost(*calls):
    return bool(state.check(history(*calls), clock_error_s=0.1))


@pytest.mark.parametrize(
    "calls",
    [
        [ADD],
        [INCR],
        [call(SET, evictable=False)],
        [SET, ("replace", {"applied": True})],
        [ADD, call(SET, level="QUORUM")],
        [ADD, call(SET, level="ONE")],
        [ADD, call(DELETE, outcome="failed")],
        [ADD, call(DELETE, expected="other", applied=False)],
        [ADD, DELETE, ADD],
        [call(ADD, ttl_s=60)],
        [call(ADD, ttl_s=15), SET],
        [call(ADD, ttl_s=15), ("expire", {"found": True})],
        [call(ADD, ttl_s=15), ("touch", {"found": True, "ttl_s": 60})],
        [ADD, ("touch", {"found": True, "ttl_s": 1})],
        [call(INCR, ttl_s=5), call(INCR, ttl_s=60)],
        [INCR, call(INCR, value="2", ttl_s=1)],
    ],
)
def test_state_may_not_be_missed(calls):
    assert is_lost(*calls, MISS)


@pytest.mark.parametrize(
    "calls",
    [
        [SET],
        [call(ADD, evictable=True)],
        [call(ADD, level="QUORUM")],
        [call(ADD, applied=None, outcome="unknown"), SET],
        [SET, call(ADD, applied=False)],
        [ADD, call(SET, evictable=True)],
        [ADD, DELETE, SET],
        [call(DELETE, outcome="unknown"), ADD],
        [call(DELETE, level="ONE"), ADD],
        [call(ADD, ttl_s=5), SET],
        [call(ADD, ttl_s=15), call(SET, keep_ttl=True)],
        [call(ADD, ttl_s=15), ("expire", {"outcome": "unknown"})],
        [ADD, ("expire", {"found": True, "ttl_s": 5})],
        [call(INCR, ttl_s=15), call(INCR, value="2")],
    ],
)
def test_a_key_that_may_be_cache_or_may_have_ended_may_be_missed(calls):
    assert not is_lost(*calls, MISS)


@pytest.mark.parametrize(
    ("look", "finds_nothing"),
    [
        (ADD, True),
        (INCR, True),
        (("replace", {"applied": False}), True),
        (("touch", {"found": False, "ttl_s": 1}), True),
        (call(DELETE, existed=False), True),
        (call(INCR, value="2"), False),
        (("replace", {"applied": False, "expected": "other"}), False),
        (call(MISS, level="ONE"), False),
        (call(MISS, outcome="failed"), False),
    ],
)
def test_each_answer_that_proves_a_miss_counts(look, finds_nothing):
    assert is_lost(INCR, look) is finds_nothing


def test_a_correct_store_loses_nothing():
    for seed in range(60):
        store = ExpiringStore(random.Random(seed), error_s=0.3, unknown=0.05)
        assert not state.check(store.history(20), clock_error_s=0.3), seed


@pytest.mark.parametrize(("first", "violated"), [(SET, []), (ADD, [STATE_IS_KEPT])])
def test_a_reported_eviction_excuses_only_the_loss_of_cache(first, violated):
    calls = history(first, SET, MISS)
    eviction = Maker().delete("n1 evicts", (15, 16), "9-9", outcome="unknown")
    found = check_history(
        History.from_json(map(attrs.asdict, calls)), evictions=[attrs.evolve(eviction, number=0)]
    )
    assert [each.property for each in found] == violated
