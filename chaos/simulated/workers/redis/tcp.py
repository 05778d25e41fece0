"""The two halves of a simulated TCP connection that the relay of `server` is built from.

Both use timers instead of tasks, since a test opens several connections in every run.
"""

import random
from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from chaos.simulated.cluster import SimulatedCluster
from cluster.net.simulation.fault_rules import CLEAR
from cluster.net.simulation.frame_faults import apply_faults
from cluster.net.simulation.network import LATENCY_S_DEFAULT

RETRANSMIT_S: Final = 0.2


class TcpDirection:
    """Carries events from one host to another, in order, and retransmits them if they are lost."""

    def __init__(
        self, cluster: SimulatedCluster, rng: random.Random, source: str, target: str
    ) -> None:
        self._cluster: Final = cluster
        self._rng: Final = rng
        self._hosts: Final = source, target
        self._segment: list[Callable[[], None]] = []

    def send(self, arrive: Callable[[], None]) -> None:
        """Call a function at the target, outside any task. A worker's thread may call this."""
        self._segment.append(arrive)
        if len(self._segment) == 1:
            self._transmit(self._segment)

    def _transmit(self, segment: list[Callable[[], None]]) -> None:
        if segment is not self._segment:
            return
        clock, network = self._cluster.clock, self._cluster.network
        arrive = partial(self._arrive, segment)
        if (path := network.faults.path(*self._hosts)) is CLEAR:
            timer = clock.call_later(self._rng.uniform(*LATENCY_S_DEFAULT), arrive)
            self._cluster.busy_until_s = max(self._cluster.busy_until_s, timer.when)
            return
        if apply_faults(path, b"segment", self._rng).parts:
            network.delivery.run_after_latency(*self._hosts, arrive)
        clock.call_later(RETRANSMIT_S, partial(self._transmit, segment))

    def _arrive(self, segment: list[Callable[[], None]]) -> None:
        if segment is self._segment:  # otherwise another copy has arrived first
            self._segment = []
            for arrive in segment:
                arrive()


class ServerEnd:
    """The server's end of a connection, as a `RespStream` that never has to wait to send.

    Args:
        remote: the client's address.
        send: takes the server's bytes.
        hang_up: called when the server closes the connection.

    Attributes:
        on_end: called when either side ends the connection.
    """

    has_unsent: Final = False
    certificate_names: Final[tuple[str, ...]] = ()

    def __init__(
        self, remote: str, send: Callable[[bytes], None], hang_up: Callable[[], None]
    ) -> None:
        self.remote: Final = remote
        self.on_end: Callable[[], None] = lambda: None
        self._send: Final = send
        self._hang_up: Final = hang_up
        self._unread: Final = bytearray()
        self._is_at_end = self._is_closed = False
        self._receivers: Final = trio.lowlevel.ParkingLot()

    def feed(self, data: bytes) -> None:
        """Take bytes from the client."""
        self._unread.extend(data)
        self._receivers.unpark_all()

    def feed_end(self) -> None:
        """Note that the client has closed the connection."""
        self._is_at_end = True
        self._receivers.unpark_all()
        self.on_end()

    @property
    def has_buffered(self) -> bool:
        """Whether a read would return at once."""
        return bool(self._unread) or self._is_at_end

    def receive_now(self, bytes_max: int) -> bytes | None:
        """Like `receive_some`, but return None instead of waiting."""
        if self._is_closed:
            raise trio.ClosedResourceError
        if not self.has_buffered:
            return None
        data = bytes(self._unread[:bytes_max])
        del self._unread[:bytes_max]
        return data

    async def receive_some(self, bytes_max: int) -> bytes:
        """Return the next bytes, or none at the end of the stream."""
        while (data := self.receive_now(bytes_max)) is None:
            await self._receivers.park()
        return data

    def send_now(self, data: bytes) -> bool:
        """Send bytes, or discard them if the connection is closed."""
        if not self._is_closed:
            self._send(data)
        return True

    async def send_all(self, data: bytes) -> None:
        """See `send_now`."""
        self.send_now(data)

    def close(self) -> None:
        """Drop the connection and its unread commands. This is idempotent."""
        if not self._is_closed:
            self._is_closed = True
            self.feed_end()
            self._hang_up()
