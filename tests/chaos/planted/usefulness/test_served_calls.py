"""The scripts for clients that lose frames, or write beside a frozen node.

`shows` plays a script once without a bug, when all properties have to hold, and once with each bug,
when the property beside it has to be violated.
"""

import random
from unittest.mock import patch

import attrs
import pytest

from chaos._selftest.swarm.trials import fresh_clients
from chaos.history.violation import LINEARIZABLE, LIVENESS, NO_INVENTED_VALUE
from cluster.client.machine.direct.rounds import DirectReads
from cluster.client.machine.in_flight.inquiries import Inquiries
from cluster.client.machine.links import ClientLink
from cluster.client.machine.probing import SilenceJudge
from cluster.core.replicator.requests.reply_cache import ReplyCache
from tests.chaos.scripted.kit import lose, shows, under_way

pytestmark = pytest.mark.swarm


def resends_are_executed_again():
    """A node forgets a write as soon as it has answered it."""

    def forget(cache, session_id, request_id, _reply):
        session = cache._sessions.get(session_id)
        if session is not None and request_id in session.outcomes:
            cache._drop(session, [request_id])

    return patch.object(ReplyCache, "end", forget)


def a_goodbye_is_always_believed():
    """A client takes a write for unread although its answer was lost, and sends it elsewhere."""
    return patch.object(ClientLink, "has_missed_messages", lambda *_: False)


def confirmations_are_taken_for_values():
    """A direct read returns a record whose value its owner has omitted."""
    message = DirectReads.message
    return patch.object(DirectReads, "message", lambda *x: attrs.evolve(message(*x), readers=[b""]))


def clients_never_inquire():
    """A lost frame costs the whole timeout, as up to release 0.5.0."""
    return patch.object(Inquiries, "_inquire", lambda *_: None)


def quiet_nodes_get_writes_at_once():
    """An idle client sends its write to a node that has frozen long ago."""
    return patch.object(SilenceJudge, "hold_writes", lambda *_: False)


@shows({resends_are_executed_again: LINEARIZABLE})
async def test_the_answer_to_an_increment_is_lost(world):
    async with world.client() as client:
        await client.incr("n")
        fault = lose(world, "AtomicReply", targets="c*")
        async with under_way(client.incr, "n", for_s=0.02):
            fault.stop()
        assert client.cache.statistics().resent_writes == 1
    world.check_all()


@shows({clients_never_inquire: LIVENESS})
async def test_fresh_clients_lose_frames(world):
    await fresh_clients.demand_calls_with_lost_frames(world)
    world.check_all()


@shows({quiet_nodes_get_writes_at_once: LIVENESS})
async def test_fresh_clients_call_beside_a_frozen_node(world):
    await fresh_clients.demand_calls_beside_frozen_node(world, random.Random(world.seed))
    world.check_all()


@shows({a_goodbye_is_always_believed: LINEARIZABLE})
async def test_a_node_stops_after_the_answer_to_an_increment_was_lost(world):
    async with world.client() as client:
        await client.incr("n")
        coordinator = (await world.ask("n1", "ring", key="n"))["owners"][0]
        lose(world, "AtomicReply", coordinator, "c*")
        async with under_way(client.incr, "n", for_s=0.02):
            await world.stop_node(coordinator)
        await client.get("n", level="LINEARIZABLE")
    world.check_all()


@shows({confirmations_are_taken_for_values: NO_INVENTED_VALUE})
async def test_a_large_value_is_read_on_the_direct_path(world):
    async with world.client(direct=True) as client:
        for letter in "ab":
            await client.set("k", letter * 1000, level="ALL")
            await client.get("k")
    world.check_all()
