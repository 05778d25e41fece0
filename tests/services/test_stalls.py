"""Which waits in a socket count as a delay."""

from math import inf
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from cluster.net.tcp.counters import TcpCounters
from cluster.net.tcp.stream import TcpStream
from cluster.net.tls.stream import TlsStream
from cluster.services.stalls import Stalls

TIMED_OUT = TcpCounters(quiet_s=0.5, closed_after_s=0.3)
HALF_CLOSED = TcpCounters(quiet_s=0.5, closed_after_s=0.0)


@pytest.mark.parametrize(
    ("kind", "counters", "idle_s", "stall_s", "is_delayed"),
    [
        (TcpStream, TIMED_OUT, 9, 0, True),
        (TcpStream, TIMED_OUT, 0, 0, False),  # it has waited behind its own pipeline
        (TcpStream, HALF_CLOSED, 9, 1.5, False),
        (TcpStream, HALF_CLOSED, 9, 5, True),
        (TcpStream, HALF_CLOSED, inf, 5, False),
        (TlsStream, HALF_CLOSED, 9, 0, True),
        (TcpStream, TcpCounters(), 9, 0, False),
        (TcpStream, TcpCounters(), 9, 1.5, True),  # the kernel was paused, too
    ],
)
async def test_delays(mock_clock, nursery, kind, counters, idle_s, stall_s, is_delayed):
    stalls, stream = Stalls(), Mock(spec=kind, tcp_counters=lambda: counters)
    nursery.start_soon(stalls.run)
    await trio.testing.wait_all_tasks_blocked()
    mock_clock.jump(stall_s)
    await trio.testing.wait_all_tasks_blocked()
    assert stalls.has_delayed(stream, trio.current_time() - idle_s) == is_delayed
    mock_clock.jump(0.5)
    await trio.testing.wait_all_tasks_blocked()
    assert not stalls.is_resuming(trio.current_time())
