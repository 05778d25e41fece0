"""The retries of refused keys, without a client around them."""

import random
from math import inf

import pytest

from cluster.client.machine.coordinators import Coordinators
from cluster.client.machine.in_flight.budget import RetryBudget
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.placement import TRIED_MAX, KeyPlacement
from cluster.client.machine.in_flight.refusals import RefusedKey
from cluster.client.machine.in_flight.requests import (
    RETRY_BACKOFF_FIRST_S,
    DelayedRetries,
    Requests,
)
from cluster.client.machine.in_flight.retries import KeyRetries
from cluster.client.machine.links import ClientLink, Links, LinkState
from cluster.client.machine.operation import OPEN, DeleteOperation, ReadOperation
from cluster.client.machine.output import Actions
from cluster.client.machine.routing import Router
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.backoff import RetryDelays
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.types import Level
from cluster.errors import Overloaded, Unavailable
from tests.client.kit.fakes import address_of

UNAVAILABLE = RefusedKey(0, FailureCode.UNAVAILABLE, "no quorum")


class Call:
    """One operation, which was sent to the first of some nodes."""

    def __init__(self, operation, nodes=2):
        self.operation = operation
        self.actions = Actions()
        rng = random.Random(1)
        links = Links(["n1:1"], rng)
        for boot in range(1, nodes + 1):
            node, pauses = f"n{boot}", RetryDelays(0.1, 1.0, rng)
            link = ClientLink(address_of(node), pauses, LinkState.UP, node_id=node, boot=boot)
            links.up[node] = link
        router = Router()
        router.set_links(links.up.values(), 0.0)
        self.requests = Requests(self.actions, 1)
        operations = OpenOperations(SeenStamps(), self.requests, self.actions, count_max=1)
        self.placement = KeyPlacement(router, links, self.requests, operations)
        self.delayed = DelayedRetries(rng, self.actions.wake_by)
        self.budget = RetryBudget(0.0)
        self.retries = KeyRetries(
            self.placement, operations, self.requests, self.delayed, self.budget, Coordinators()
        )
        assert operations.admit(operation)
        self.requests.add(operation, None, links.up["n1"], ())

    def in_flight(self):
        ids = self.operation.request_ids
        return [part for each in ids for part in self.requests.waiting_for(each)]

    def refuse(self, *refusals, at=-1):
        """Refuse keys of a request, by default of the latest; returns the node that had it."""
        part = self.requests.answered(self.in_flight()[at].request_id)
        self.retries.refused(part, refusals, 0.0)
        return part.link.node_id


def delete(*keys, deadline=10.0):
    return DeleteOperation(Level.QUORUM, deadline, list(keys))


@pytest.mark.parametrize(("nodes", "asked"), [(3, 3), (TRIED_MAX + 1, TRIED_MAX)])
def test_a_refused_key_tries_each_node_once_up_to_a_limit_and_then_fails(nodes, asked):
    call = Call(delete(b"k"), nodes)
    assert len({call.refuse(UNAVAILABLE) for _ in range(asked)}) == asked
    assert call.actions.completed == [call.operation]
    assert type(call.operation.error) is Unavailable
    assert call.retries.moved == asked - 1


def test_only_keys_that_were_certainly_not_written_move_and_they_share_a_request():
    call = Call(delete(b"a", b"b", b"c"))
    unknown = RefusedKey(1, FailureCode.TIMEOUT, "too late")
    call.refuse(UNAVAILABLE, unknown, RefusedKey(2, FailureCode.DRAINING, "leaving"))
    (part,) = call.in_flight()
    assert (part.link.node_id, part.message.keys) == ("n2", [b"a", b"c"])
    assert [each is OPEN for each in call.operation.outcomes] == [True, False, True]


def test_the_keys_of_a_batch_with_a_bad_key_are_asked_for_singly():
    call = Call(delete(b"a", b"b"))
    call.refuse(*(RefusedKey(at, FailureCode.INVALID, "bad", may_be_fine=True) for at in (0, 1)))
    assert [part.message.keys for part in call.in_flight()] == [[b"a"], [b"b"]]
    assert call.operation.alone


def test_overloaded_keys_wait_for_the_longest_pause_that_the_node_has_asked_for():
    call = Call(delete(b"a", b"b"))
    call.refuse(*(RefusedKey(at, FailureCode.OVERLOADED, "busy", 1.0 + at) for at in (0, 1)))
    assert not call.in_flight()
    assert not list(call.delayed.due(2.0))
    assert list(call.delayed.due(2.0 + 2 * RETRY_BACKOFF_FIRST_S)) == [(call.operation, [0, 1])]
    assert call.budget.taken == 1


@pytest.mark.parametrize("lack", ["time", "budget"])
def test_an_overloaded_key_fails_at_once_without_time_or_budget_for_a_retry(lack):
    call = Call(delete(b"k", deadline=1.0 if lack == "time" else 10.0))
    while lack == "budget" and call.budget.take(0.0):
        pass
    call.retries.overloaded(call.operation, [0], Refused(1, FailureCode.OVERLOADED, "", 1000), 0.0)
    assert call.actions.completed == [call.operation]
    assert type(call.operation.error) is Overloaded
    assert call.delayed.at == inf


@pytest.mark.parametrize("first", [0, 1], ids=["late node", "other node"])
def test_a_hedged_read_fails_only_when_both_nodes_have_refused(first):
    call = Call(ReadOperation(Level.QUORUM, 10.0, [b"k"]))
    call.placement.duplicate(call.in_flight()[0], (1,))
    call.refuse(UNAVAILABLE, at=first)
    assert len(call.in_flight()) == 1
    assert not call.operation.done
    if first:  # The key moves on from the late node, so the other one is asked again.
        call.refuse(UNAVAILABLE)
    call.refuse(UNAVAILABLE)
    assert type(call.operation.error) is Unavailable


@pytest.mark.parametrize(("nodes", "asked"), [(2, 2), (TRIED_MAX + 1, TRIED_MAX)])
def test_after_stale_answers_a_majority_is_asked_through_as_many_nodes(nodes, asked):
    call = Call(ReadOperation(Level.ONE, 10.0, [b"k"]), nodes)
    call.operation.has_stale_answer = True
    levels = []
    for refusal in [RefusedKey(0, None, "stale")] * asked + [UNAVAILABLE] * asked:
        levels.append(call.in_flight()[0].message.level)
        call.refuse(refusal)
    assert levels == [Level.ONE] * asked + [Level.QUORUM] * asked
    assert type(call.operation.error) is Unavailable
