"""The stamps of linearizable writes to a key are distinct, and rise from one write to the next.

`make.set` and `make.get` take the client, the value (None: absent), the seconds of call and answer,
and optionally a stamp. `make.add` records the action that it names first. `numbers` lists the
operations that a violation blames, counted from 1.
"""

from chaos.checkers.reads_and_writes import fencing
from chaos.history.violation import FENCING
from tests.chaos.checkers.kit.histories import Maker, kinds, numbers


def test_stamps_grow_from_write_to_write():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 1), "8010")
    make.add("replace", "c2", (2, 3), value="b", expected="a", applied=True, stamp="8020")
    make.set("c3", "c", (2, 5), "8015")
    make.add("add", "c1", (4, 5), value="d", applied=False)
    make.set("c4", "d", (0, 9), "8001")
    make.delete("c1", (6, 7), "8030")
    assert fencing.check(make.ordered()) == []


def test_a_later_write_with_a_lower_stamp():
    make = Maker(level="LINEARIZABLE")
    make.add("add", "c1", (0, 1), value="a", applied=True, stamp="8020")
    make.set("c2", "b", (1.5, 1.7), "8010", level="QUORUM")
    make.delete("c1", (2, 3), "8030")
    make.add("add", "c2", (4, 5), value="c", applied=True, stamp="8025")
    (violation,) = fencing.check(make.operations)
    assert violation.property == FENCING
    assert numbers(violation) == [3, 4]
    assert "a lower stamp: 8025" in violation.text


def test_two_writes_with_one_stamp():
    make = Maker(level="LINEARIZABLE")
    make.set("c1", "a", (0, 2), "8010")
    make.set("c2", "b", (1, 3), "8010")
    make.set("c2", "other", (1, 3), "8010", key="other")
    assert kinds(fencing.check(make.operations)) == [FENCING]
