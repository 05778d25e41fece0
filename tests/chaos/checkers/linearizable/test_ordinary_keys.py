"""Keys that are used at QUORUM and ALL have one order by values, whatever their stamps say.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.touch` takes a time to live in place of the value, and by default
finds the key. `make.add` records the action that it names first. The default level is QUORUM.
"""

import random

import attrs
import pytest

from chaos.checkers.linearizable import linearizability
from chaos.checkers.linearizable.linear_search import SearchVerdict, search
from chaos.checkers.linearizable.steps import steps_of
from chaos.history.violation import LINEARIZABLE, NEAR_READS
from tests.chaos.checkers.kit.histories import Maker, kinds
from tests.chaos.checkers.kit.mixed_store import MixedStore
from tests.chaos.checkers.linearizable.test_linearizability import linearizable
from tests.chaos.checkers.test_promises import judge

PLAIN = {"get": 4, "set": 5, "delete": 1}


@pytest.mark.parametrize("level", ["QUORUM", "ALL", "LINEARIZABLE"])
@pytest.mark.parametrize("ended", [{"stamp": "30"}, {"outcome": "unknown"}, {"level": "ONE"}])
def test_a_deleted_value_does_not_return_under_a_new_stamp(level, ended):
    make = Maker()
    make.set("c1", "v", (0, 10), **ended)
    make.get("c2", "v", (1, 2), "10", level=level)
    make.delete("c2", (3, 4), "20")
    make.get("c2", None, (5, 6), level=level)
    assert judge(make) == []
    make.get("c2", "v", (11, 12), "30", level=level)
    assert kinds(linearizability.check(make.ordered())) == [LINEARIZABLE]


def test_a_write_is_not_seen_on_both_sides_of_another():
    make = Maker()
    make.set("c1", "a", (0, 9), "30")
    make.set("c2", "b", (1, 5), "20")
    make.get("c3", "a", (2, 3), "10")
    make.get("c3", "b", (6, 7), "20")
    make.get("c3", "a", (10, 11))
    assert kinds(judge(make)) == [LINEARIZABLE]


@pytest.mark.parametrize("ended", [{"stamp": "40"}, {"outcome": "unknown"}])
def test_a_delete_removes_only_one_value(ended):
    make = Maker()
    make.set("c1", "a", (0, 1), "10")
    make.delete("c2", (2, 12), **ended)
    make.touch("c1", 60, (3, 4), found=False)
    make.set("c1", "b", (5, 6), "30")
    assert judge(make) == []
    make.get("c1", None, (13, 14), batch=1)
    assert kinds(judge(make)) == [LINEARIZABLE]


def test_a_write_that_timed_out_may_take_effect_much_later():
    make = Maker()
    make.set("c1", "late", (0, 1), outcome="unknown")
    make.set("c2", "b", (2, 3))
    make.get("c2", "b", (4, 5))
    make.get("c2", "late", (100, 101))
    assert judge(make) == []
    make.get("c2", "b", (102, 103))
    assert kinds(judge(make)) == [LINEARIZABLE]


@pytest.mark.parametrize(("near_s", "broken"), [(0, [LINEARIZABLE]), (1, [NEAR_READS]), (5, [])])
@pytest.mark.parametrize(("action", "value"), [("set", "second"), ("delete", None)])
def test_a_lost_write_is_found_without_any_stamp(action, value, near_s, broken):
    """The read begins 3 s after the write. Only a near cache with a longer lease may miss it."""
    make = Maker()
    make.set("c1", "first", (0, 1))
    make.add(action, "c2", (2, 3), value=value)
    make.get("c3", "first", (6, 7), near_s=near_s)
    assert kinds(judge(make)) == broken


@pytest.mark.parametrize(("level", "broken"), [("QUORUM", [LINEARIZABLE]), ("ONE", [])])
def test_a_version_that_a_quorum_has_returned_works_as_a_condition(level, broken):
    make = Maker()
    make.set("c1", "a", (0, 3), "20")
    make.get("c2", "a", (1, 2), "10", level=level)
    unmet = {"expected": "a", "expected_stamp": "10", "applied": False}
    make.add("replace", "c2", (4, 5), value="b", level="LINEARIZABLE", **unmet)
    assert kinds(judge(make)) == broken


@pytest.mark.slow
def test_a_burst_of_many_clients_is_decided_within_few_states():
    """The budget is enough to accept the burst, and to reject it once a lost write is appended."""
    operations = MixedStore(random.Random(1), clients=24, mix=PLAIN, unknown=0).history(150)
    assert linearizability.check(operations, budget=5_000) == []
    make = Maker()
    make.operations = operations
    make.set("c1", "last", (1000, 1001))
    make.get("c1", None, (1002, 1003))
    assert search(steps_of(make.ordered(), 0.0), 5_000) is SearchVerdict.NONE


@pytest.mark.slow
def test_short_bursts_with_one_changed_answer_agree_with_trying_all_orders():
    verdicts = []
    for seed in range(600):
        rng = random.Random(seed)
        mix = PLAIN | {"add": seed % 2, "replace": seed % 2}
        some = MixedStore(rng, clients=4, mix=mix).history(10)
        if reads := [at for at, one in enumerate(some) if one.action == "get"]:
            at = rng.choice(reads)
            some[at] = attrs.evolve(some[at], value=rng.choice(some).value)
        verdicts.append(linearizable(some))
        assert (not linearizability.check(some)) == verdicts[-1], seed
    assert 100 < sum(verdicts) < 500
