"""New connections take turns; those whose clients have given up are never opened."""

from functools import partial
from types import SimpleNamespace

import pytest
import trio

from actors.testing import virtual
from cluster.core.scheduling.fair_queue import CYCLE_WORK
from cluster.core.telemetry.metrics import Counter
from cluster.gateway.scheduling.arrivals import (
    LEFT_AFTER_S,
    OPENING_WORK,
    REFUSED_AFTER_S,
    Arrivals,
    FirstBytes,
)
from tests.gateway.access.test_turns import turns_of

AT_ONCE = CYCLE_WORK // OPENING_WORK


class Stream:
    """A connection on which these pieces have arrived; an empty piece is its end."""

    remote = "web:1"

    def __init__(self, *pieces):
        self.pieces, self.sent = [*pieces], []
        self.send_now = self.sent.append

    def receive_now(self, _):
        if self.pieces == [b""]:
            return b""
        return self.pieces.pop(0) if self.pieces else None

    def put_back(self, data):
        self.pieces.insert(0, data)


def port_of(free_places=1000):
    """Return a port of a node whose cycles begin when the test says so.

    It takes first bytes with one `SET` for a command, with two for a pipeline, and with none for a
    greeting. It refuses with `no`.
    """
    may_go_on = trio.lowlevel.ParkingLot()

    async def wait_until_idle():
        with trio.CancelScope(shield=True):
            await may_go_on.park()

    turns, _, _ = turns_of(wait_until_idle)
    port = SimpleNamespace(served=[], dropped=[], given_up=Counter(), next_cycle=may_go_on.unpark)
    port.refused = []
    port.arrivals = Arrivals(
        turns,
        lambda: free_places,
        port.given_up,
        lambda data: [*FirstBytes][data.count(b"SET")],
        b"no",
        lambda *client: port.refused.append(client),
    )
    port.add = lambda name, stream: port.arrivals.add(
        stream, partial(port.served.append, name), partial(port.dropped.append, name)
    )
    return port


async def cycles(port, count):
    for _ in range(count):
        port.next_cycle()
        await trio.sleep(0.0001)


@virtual()
async def test_a_burst_is_opened_in_order_and_at_once_while_the_cycle_has_room():
    port = port_of()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.arrivals.run)
        for name in range(12):
            port.add(name, Stream(b"PING", b""))
        assert port.served == [*range(AT_ONCE)]
        await cycles(port, 5)
        nursery.cancel_scope.cancel()
    assert port.served == [*range(12)], "a client that has only closed its side gets its answer"


@virtual()
async def test_after_a_long_wait_the_newest_go_first_and_those_that_have_left_are_dropped():
    """Every fourth is the oldest.

    Once the old ones are gone, the order is that of arrival again.
    """
    port, patient = port_of(), Stream(b"SELECT", b" 1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.arrivals.run)
        for name in range(AT_ONCE):
            port.add(name, Stream())
        port.add("left", Stream(b"SELECT 1", b""))
        port.add("patient", patient)
        await trio.sleep(LEFT_AFTER_S)
        for name in "abcdefg":
            port.add(name, Stream())
        await cycles(port, 8)
        nursery.cancel_scope.cancel()
    assert port.served[AT_ONCE:] == ["g", "f", "e", "patient", "a", "b", "c", "d"]
    assert (port.dropped, port.given_up.value) == (["left"], 1)
    assert b"".join(patient.pieces) == b"SELECT 1"


@virtual()
async def test_no_more_wait_than_the_port_has_places_and_they_are_dropped_at_a_stop():
    port = port_of(free_places=2)
    async with trio.open_nursery() as nursery:
        for name in range(AT_ONCE + 2):
            assert port.arrivals.has_room
            port.add(name, Stream())
        assert not port.arrivals.has_room
        nursery.start_soon(port.arrivals.run)
        nursery.cancel_scope.cancel()
    assert port.dropped == [AT_ONCE, AT_ONCE + 1]


@pytest.mark.parametrize(
    ("sent", "waited_s", "is_served"),
    [
        (b"SET", 0.9, True),
        (b"SET", 1.1, False),
        (b"SET SET", REFUSED_AFTER_S - 1, True),
        (b"SET SET", REFUSED_AFTER_S + 1, False),
    ],
)
@virtual()
async def test_commands_before_the_end_of_a_stream_are_executed_or_refused(
    sent, waited_s, is_served
):
    port, stream = port_of(), Stream(sent, b"")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(port.arrivals.run)
        for name in range(AT_ONCE):
            port.add(name, Stream())
        port.add("last", stream)
        await trio.sleep(waited_s)
        await cycles(port, 1)
        nursery.cancel_scope.cancel()
    assert ("last" in port.served) == is_served
    expected = ([sent, b""], []) if is_served else ([b""], [b"no"])
    assert (stream.pieces, stream.sent) == expected
    assert port.refused == ([] if is_served else [("web:1", sent)])
