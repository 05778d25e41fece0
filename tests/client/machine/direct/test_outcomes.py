"""The ends of keys on the direct path, without a client around them."""

from unittest.mock import Mock

import pytest

from cluster.client.machine.direct.choice import PathChoice
from cluster.client.machine.direct.outcomes import DirectOutcomes
from cluster.client.machine.in_flight.budget import RetryBudget
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.requests import Requests
from cluster.client.machine.operation import OPEN, DeleteOperation, ReadOperation, WriteOperation
from cluster.client.machine.output import Actions
from cluster.client.machine.routing import Router
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.storage import record as rec
from cluster.core.types import COUNTER_BITS, Level
from tests.client.kit.fakes import ring_of, stamp_at

BODY = b"\x01value"
OLD = rec.make(stamp_at(1000 << COUNTER_BITS), BODY)
NEW = rec.make(stamp_at(2000 << COUNTER_BITS), BODY)
STAMP = rec.stamp_of(NEW)
BUSY = Refused(1, FailureCode.OVERLOADED, "busy")


class Ends:
    """Outcomes with a real session. `operations` notes what is left to coordinators."""

    def __init__(self):
        self.actions = Actions()
        self.session = SeenStamps(reached_ms=lambda: self.session.clock >> COUNTER_BITS)
        router = Router()
        router.set_ring(ring_of("n1", "n2", "n3", epoch=7))
        self.choice = PathChoice(router, always=False)
        self.open = OpenOperations(
            self.session, Requests(self.actions, 1), self.actions, count_max=10
        )
        self.operations = Mock(open=self.open, budget=RetryBudget(0.0))
        self.outcomes = DirectOutcomes(self.session, router, self.operations, self.choice)

    def begin(self, operation):
        assert self.open.admit(operation)
        return operation

    def settle(self, operation, outcome):
        self.outcomes.settle((self.begin(operation), [0]), outcome, 1)
        return operation


def test_a_batch_completes_with_its_last_key_and_each_key_has_its_own_stamp():
    ends = Ends()
    write = ends.begin(WriteOperation(Level.QUORUM, 1.0, [b"a", b"b"], [BODY, BODY]))
    stamps = [rec.stamp_of(OLD), STAMP]
    ends.outcomes.settle((write, [1]), stamps[1], 3)
    assert not ends.actions.completed
    ends.outcomes.settle((write, [0]), stamps[0], 3)
    assert ends.actions.completed == [write]
    assert write.outcomes == [ends.session.mark_of(key) for key in write.keys] == stamps
    assert (write.asked, write.answered, write.epoch) == (3, 3, 7)


@pytest.mark.parametrize("seen_by", ["write", "read"])
def test_a_read_at_one_that_is_older_than_the_session_goes_to_a_coordinator(seen_by):
    ends = Ends()
    if seen_by == "write":
        ends.settle(WriteOperation(Level.QUORUM, 1.0, [b"k"], [BODY]), STAMP)
    else:
        ends.settle(ReadOperation(Level.QUORUM, 1.0, [b"k"]), [NEW])
    stale = ends.settle(ReadOperation(Level.ONE, 1.0, [b"k"]), [OLD])
    fresh = ends.settle(ReadOperation(Level.ONE, 1.0, [b"k"]), [NEW])
    assert (stale.outcomes, fresh.outcomes) == ([OPEN], [NEW])
    ends.operations.take_over.assert_called_once_with(stale, [0])


@pytest.mark.parametrize(("ttl_ms", "is_believed"), [(None, True), (500, True), (501, False)])
def test_absent_is_believed_only_after_an_own_delete_or_expiry(ttl_ms, is_believed):
    """The write is stamped at 2000 ms, and the read comes at 2500. None stands for a delete."""
    ends = Ends()
    if ttl_ms is None:
        ends.settle(DeleteOperation(Level.QUORUM, 1.0, [b"k"]), STAMP)
    else:
        ends.settle(WriteOperation(Level.QUORUM, 1.0, [b"k"], [BODY], ttl_ms), STAMP)
    ends.session.clock = 2500 << COUNTER_BITS
    assert ends.settle(ReadOperation(Level.ONE, 1.0, [b"k"]), [None]).done == is_believed


def test_a_caller_gets_the_whole_value_that_an_owner_has_left_out_as_known():
    read = ReadOperation(Level.QUORUM, 1.0, [b"k"], known=NEW)
    assert Ends().settle(read, [rec.head_of(NEW)]).outcomes == [NEW]


def test_keys_of_a_busy_owner_are_handed_over_only_later_and_the_direct_path_rests():
    ends = Ends()
    read = ends.begin(ReadOperation(Level.QUORUM, 1.0, [b"k"]))
    ends.outcomes.hand_over_later([(read, [0])], BUSY, 0.5)
    ends.operations.take_over_later.assert_called_once_with(read, [0], BUSY, 0.5)
    ends.operations.take_over.assert_not_called()
    assert ends.outcomes.handed_over == 1
    assert not ends.choice.choose_direct(0)


def test_a_write_whose_caller_has_left_is_neither_settled_nor_handed_over():
    ends = Ends()
    delete = ends.begin(DeleteOperation(Level.QUORUM, 1.0, [b"k"]))
    ends.open.forget(delete)
    ends.outcomes.settle((delete, [0]), STAMP, 3)
    ends.outcomes.hand_over([(delete, [0])])
    ends.outcomes.hand_over_later([(delete, [0])], BUSY, 0.0)
    assert delete.outcomes == [OPEN]
    assert ends.operations.method_calls == []
