"""How a stopping node leaves its clients: it answers every request that it has read."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.operations import FailureCode, Refused
from cluster.errors import ConnectionLost, HandshakeRefused
from cluster.gateway.websocket.client_writer import NO_REQUEST
from cluster.gateway.websocket.graceful_close import (
    ACTIVE_S,
    ACTIVE_WAIT_MAX_S,
    CLOSE_MAX_S,
    REFUSAL_READ_S,
)
from cluster.services.messages.front_door import DisconnectClients, Drain, Replies
from cluster.services.messages.replicator import ClientBatch
from cluster.wire.control import ControlRequest
from tests.gateway.kit.door_world import NOBODY, client, front_door, peer, write


async def rest_of(caller):
    """Return all further messages to a client, and why its connection ends."""
    messages = []
    try:
        while True:
            messages += await caller.receive()
    except ConnectionLost as lost:
        return messages, str(lost)


async def disconnect_clients(world, *, idle=True):
    await world.door.ask(DisconnectClients(idle=idle), timeout_s=60)


@virtual()
async def test_answers_leave_first_then_a_refusal_of_all_that_was_not_read():
    async with front_door() as world, client(world) as caller:
        await caller.send(write(1))
        batch = await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
        await world.door.ask(Drain(), timeout_s=1)
        answer = Refused(1, FailureCode.TIMEOUT, "done")
        batch.reply_to.tell(Replies(NOBODY, [answer]))
        await disconnect_clients(world)
        messages, ending = await rest_of(caller)
        assert messages[0] == answer
        [last] = messages[1:]
        assert (last.request_id, last.code) == (NO_REQUEST, FailureCode.DRAINING)
        assert last.message == "n1 has stopped: ask another node"
        assert "1001" in ending
        assert "n1 has stopped" in ending
        assert world.gauge("client") == 0


@virtual()
async def test_a_request_that_arrives_after_the_disconnect_is_not_read_or_answered():
    async with front_door() as world, client(world) as caller:
        await world.door.ask(Drain(), timeout_s=1)
        await caller.send(write(1))
        [refused] = await caller.receive()
        assert refused.request_id == 1
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disconnect_clients, world)
            await trio.sleep(REFUSAL_READ_S - 0.0015)
            await caller.send(write(5))  # arrives when nothing is read any more
        messages, _ = await rest_of(caller)
        assert [each.request_id for each in messages] == [NO_REQUEST]
        assert world.told(world.replicator, ClientBatch) == []


@virtual()
async def test_it_waits_for_clients_that_have_not_heard_yet_but_not_for_ever():
    """Each refusal prolongs the wait: three after 0.9 periods each, and then a whole period."""
    async with front_door() as world, client(world) as caller:
        await caller.send(write(10))
        await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
        await world.door.ask(Drain(), timeout_s=1)
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disconnect_clients, world)
            for number in range(1, 4):
                await trio.sleep(0.9 * REFUSAL_READ_S)
                await caller.send(write(number))
        assert trio.current_time() - began >= 3.7 * REFUSAL_READ_S
        messages, _ = await rest_of(caller)
        assert [each.request_id for each in messages] == [1, 2, 3, NO_REQUEST]
        assert {each.code for each in messages} == {FailureCode.DRAINING}
    async with front_door() as world, client(world) as caller:
        await world.door.ask(Drain(), timeout_s=1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send_for_ever, caller)
            await caller.receive()
            began = trio.current_time()
            await disconnect_clients(world)
            assert ACTIVE_WAIT_MAX_S <= trio.current_time() - began < ACTIVE_WAIT_MAX_S + 0.1
            nursery.cancel_scope.cancel()


@virtual()
async def test_a_stopping_node_does_not_wait_for_an_idle_client():
    async with front_door() as world, client(world) as caller:
        await caller.send(write(1))
        await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
        await world.door.ask(Drain(), timeout_s=1)
        began = trio.current_time()
        await disconnect_clients(world)
        assert trio.current_time() - began == pytest.approx(ACTIVE_S, abs=0.01)
        messages, _ = await rest_of(caller)
        assert [each.request_id for each in messages] == [NO_REQUEST]


async def send_for_ever(caller):
    try:
        while True:
            await caller.send(write(1))
            await trio.sleep(REFUSAL_READ_S / 3)
    except ConnectionLost:
        pass


@virtual()
async def test_if_something_is_still_pending_nothing_is_said_about_it():
    async with front_door() as world, client(world) as caller:
        await caller.send(write(1))
        await world.replicator.wait_for(lambda m: isinstance(m, ClientBatch))
        await world.door.ask(Drain(), timeout_s=1)
        await disconnect_clients(world, idle=False)
        messages, ending = await rest_of(caller)
        assert messages == []
        assert "1001" in ending


@virtual()
async def test_a_client_that_takes_nothing_is_cut_off_and_peers_stay():
    async with front_door() as world, client(world), peer(world):
        await trio.sleep(0.1)
        world.system.suspend("front_door/session-1")
        await world.door.ask(Drain(), timeout_s=1)
        began = trio.current_time()
        await disconnect_clients(world)
        assert trio.current_time() - began <= REFUSAL_READ_S + CLOSE_MAX_S + 0.1
        assert (world.gauge("client"), world.gauge("peer")) == (0, 1)


@virtual()
async def test_a_stopping_node_fails_open_control_requests_and_refuses_late_clients():
    async with front_door() as world:
        await world.door.ask(Drain(), timeout_s=1)
        async with client(world) as caller:
            world.stuck = trio.Event()
            await caller.send(ControlRequest(7, trio.current_time() + 60, "status", {}))
            await trio.sleep(0.01)
            await disconnect_clients(world)
            messages, _ = await rest_of(caller)
            assert [(each.request_id, each.code) for each in messages] == [
                (7, FailureCode.INTERNAL),
                (NO_REQUEST, FailureCode.DRAINING),
            ]
        with pytest.raises(HandshakeRefused, match="the node is stopping"):
            async with client(world, 71, "other"):
                pass


@pytest.mark.parametrize("clients", [0, 1])
@virtual()
async def test_a_node_without_clients_does_not_wait(clients):
    async with front_door() as world:
        if clients:
            async with client(world):
                pass
        await trio.sleep(0.1)
        await world.door.ask(Drain(), timeout_s=1)
        began = trio.current_time()
        await disconnect_clients(world)
        assert trio.current_time() == began
