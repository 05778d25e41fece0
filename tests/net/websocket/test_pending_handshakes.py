"""Slow handshakes make room for new ones, first those of the address that has most.

A handshake that finds no room has its scope cancelled at once.
"""

import pytest
import trio
import trio.lowlevel

from actors.testing import virtual
from cluster.net.websocket.pending_handshakes import SLOW_S, PendingHandshakes

TIMEOUT_S = 5.0


async def open_for_ever(openings, remote, ended):
    """Stay in a handshake until it is cancelled; append its address and its seconds to `ended`."""
    began, opening = trio.current_time(), openings.enter(remote)
    with opening.scope:
        await trio.sleep_forever()
    openings.leave(opening)
    ended.append((remote, trio.current_time() - began))


@virtual()
async def test_a_slow_connection_has_its_time_while_there_is_room():
    openings, ended = PendingHandshakes(4, TIMEOUT_S), []
    async with trio.open_nursery() as nursery:
        for number in range(4):
            nursery.start_soon(open_for_ever, openings, f"a:{number}", ended)
    assert [took_s for _, took_s in ended] == pytest.approx([TIMEOUT_S] * 4)
    assert len(openings) == 0


@pytest.mark.slow
@virtual()
async def test_an_address_that_opens_more_and_more_keeps_nobody_else_out():
    openings, ended = PendingHandshakes(100, TIMEOUT_S), []
    async with trio.open_nursery() as nursery:
        for number in range(1_000):
            nursery.start_soon(open_for_ever, openings, f"flood:{number}", ended)
            await trio.sleep(0.001)
            if not number % 10:
                opening = openings.enter("web:1")
                assert not opening.scope.cancel_called
                await trio.lowlevel.checkpoint()
                openings.leave(opening)
        assert len(openings) == 100
        nursery.cancel_scope.cancel()
    assert {remote[:5] for remote, _ in ended} == {"flood"}


@virtual()
async def test_an_address_alone_waits_for_no_timeout():
    openings, ended = PendingHandshakes(4, TIMEOUT_S), []
    async with trio.open_nursery() as nursery:
        for number in range(4):
            nursery.start_soon(open_for_ever, openings, f"a:{number}", ended)
        await trio.sleep(SLOW_S / 2)
        assert openings.enter("a:4").scope.cancel_called, "all others have just begun"
        await trio.sleep(SLOW_S / 2)
        assert not openings.enter("a:5").scope.cancel_called
        await trio.lowlevel.checkpoint()
        assert [took_s for _, took_s in ended] == pytest.approx([SLOW_S]), "one place is enough"
        nursery.cancel_scope.cancel()


@virtual()
async def test_there_may_be_fewer_places_than_usual():
    openings = PendingHandshakes(4, TIMEOUT_S)
    assert openings.enter("a:1", places=0).scope.cancel_called
    assert not openings.enter("a:2", places=1).scope.cancel_called
    assert len(openings) == 1
