"""The parts of `OperationsInFlight`, each without a client around it."""

import random
from itertools import product

import pytest

from cluster.client.machine.health import LATE_MIN_S, ResponseTimes
from cluster.client.machine.in_flight.fail_fast import SIGN_S, SIGNS_EVERY_S, FailFast
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.placement import KeyPlacement
from cluster.client.machine.in_flight.refusals import NextStep, RefusedKey, next_steps
from cluster.client.machine.in_flight.requests import DelayedRetries, Requests
from cluster.client.machine.in_flight.resends import RESEND_WITHIN_S, WriteResends
from cluster.client.machine.links import ClientLink, Links, LinkState
from cluster.client.machine.operation import DeleteOperation, ReadOperation
from cluster.client.machine.output import Actions
from cluster.client.machine.routing import Router
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.backoff import RetryDelays
from cluster.core.messages.operations import FailureCode
from cluster.core.types import Level
from cluster.errors import Overloaded, Timeout, Unavailable


def read(deadline=100.0):
    return ReadOperation(Level.ONE, deadline, [b"k"])


def delete():
    return DeleteOperation(Level.QUORUM, 100.0, [b"k"])


def link_to(boot=1, state=LinkState.UP, **fields):
    pauses = RetryDelays(0.1, 1.0, random.Random(1))
    return ClientLink("n1:1", pauses, state, node_id="n1", boot=boot, **fields)


def steps_after(code, operation, *, is_dialling=False):
    return next_steps(RefusedKey(0, code, ""), operation, is_batch=False, is_dialling=is_dialling)


class Parts:
    """The parts that the others build on, with one open operation."""

    def __init__(self):
        self.actions = Actions()
        self.router = Router()
        self.links = Links(["n1:1"], random.Random(1))
        self.requests = Requests(self.actions, 1)
        self.open = OpenOperations(SeenStamps(), self.requests, self.actions, count_max=1)
        self.placement = KeyPlacement(self.router, self.links, self.requests, self.open)
        self.operation = delete()
        assert self.open.admit(self.operation)


def test_steps_come_in_the_order_in_which_they_are_tried_and_end_with_a_sure_one():
    for code, make, is_dialling in product([None, *FailureCode], [read, delete], [False, True]):
        steps = steps_after(code, make(), is_dialling=is_dialling)
        assert list(steps) == [step for step in NextStep if step in steps]
        assert steps[-1] is NextStep.FAIL


def test_a_write_is_retried_only_if_it_was_certainly_not_executed():
    retried = {code.name for code in FailureCode if steps_after(code, delete()) != (NextStep.FAIL,)}
    assert retried == {"DRAINING", "NOT_OWNER", "OVERLOADED", "UNAVAILABLE"}


def test_an_operation_beyond_the_limit_fails_once_and_takes_no_room():
    parts = Parts()
    extra = read()
    assert not parts.open.admit(extra)
    parts.open.complete_if_ready(extra)
    assert parts.actions.completed == [extra]
    assert type(extra.error) is Overloaded
    parts.open.forget(parts.operation)
    assert parts.open.admit(read())


def test_keys_wait_until_a_node_is_connected():
    parts = Parts()
    parts.placement.place(parts.operation, [0])
    assert parts.requests.is_empty
    link = link_to()
    parts.router.set_links([link], 0.0)
    parts.placement.place_waiting()
    parts.placement.place_waiting()
    assert [part.operation for part in parts.requests.of_link(link)] == [parts.operation]


def test_keys_do_not_wait_for_absent_nodes():
    parts = Parts()
    parts.links.members = {"n1": ("n1:1",)}
    parts.placement.absent = frozenset(["n1"])
    parts.placement.place(parts.operation, [0])
    assert type(parts.operation.error) is Unavailable


@pytest.mark.parametrize(
    ("boot", "now", "is_resent"), [(1, 1.0, True), (2, 1.0, False), (1, RESEND_WITHIN_S + 1, False)]
)
def test_a_write_is_resent_only_while_its_node_remembers_it(boot, now, is_resent):
    parts = Parts()
    lost = link_to(state=LinkState.DOWN, lost_at=0.0, heard_at=0.0)
    parts.requests.add(parts.operation, None, lost, ())
    delayed = DelayedRetries(random.Random(1), parts.actions.wake_by)
    link = link_to(boot)
    WriteResends(parts.open, parts.requests, delayed).resume(link, now)
    assert link.outbox == (lost.outbox if is_resent else [])
    assert isinstance(parts.operation.error, Timeout) != is_resent


def test_a_key_is_hopeless_once_the_silence_is_as_long_as_its_caller_would_wait():
    fail_fast = FailFast(Router(), Parts().links, ResponseTimes())
    fail_fast.silent_since = 0.0
    assert fail_fast.hopeless_keys(read(deadline=4.0), [0], 2.0) == [0]
    assert fail_fast.hopeless_keys(read(deadline=5.0), [0], 2.0) == []


def test_only_the_first_hopeless_calls_of_a_period_wait_for_signs_of_life():
    fail_fast = FailFast(Router(), Parts().links, ResponseTimes())
    assert fail_fast.begin_last_chance(0.0) == LATE_MIN_S
    assert fail_fast.begin_last_chance(0.5) == 0.5 + SIGN_S
    assert fail_fast.begin_last_chance(SIGNS_EVERY_S) == SIGNS_EVERY_S + LATE_MIN_S
