"""Tells a dead connection to a peer from a slow link and from an unresponsive peer.

Invariant: a connection is given up only if a new one to the same address works while the old one
stays silent. An overloaded or paused peer therefore keeps its connections.

For example, a partition begins and a probe is overdue. The link pings its connection, hears nothing
for `STALL_S`, and starts to dial trial connections, one at a time. After 30 s the partition heals.
TCP would not retransmit on the old connection for another 20 s, but the next trial succeeds, so the
link aborts the old connection and reconnects.
"""

from collections.abc import Awaitable, Callable
from math import inf
from typing import Final, TypeAlias

import trio

from cluster.core.progress import STALL_S
from cluster.net.interface import Connection
from cluster.net.signs import Sign
from cluster.services.messages.peers import PeerProgress
from cluster.services.node_context import NodeContext

REPORT_EVERY_S: Final = 0.1
"""Minimum time between two progress reports of one connection; below the shortest resend."""

GRACE_S: Final = 0.1
"""Extra time for the old connection to answer, after a trial connection has."""

Trial: TypeAlias = Callable[[], Awaitable[float | None]]
"""Opens and closes a connection. Returns the seconds that its handshake took; None if it failed."""


class ProgressReporter:
    """Reports the progress of one connection to the actors that wait for replies of its peer."""

    def __init__(self, node: NodeContext, peer: str) -> None:
        self._node: Final = node
        self._report: Final = PeerProgress(peer)
        self._reported_at = -inf

    def __call__(self, sign: Sign) -> None:
        """Report progress. A pong is none: it says nothing about the peer's actors."""
        now, refs = self._node.environment.now(), self._node.refs
        if sign is not Sign.PROGRESS or now < self._reported_at + REPORT_EVERY_S:
            return
        self._reported_at = now
        for ref in (
            refs.failure_detector,
            refs.replicator,
            refs.rebalancer,
            refs.hint_queue,
            refs.anti_entropy,
            refs.ordered,
            refs.resp,
        ):
            if ref is not None:
                ref.tell(self._report)


class ConnectionCheck:
    """Checks one dialled connection on demand; see the module.

    Attributes:
        while_alive: is cancelled when the connection turns out to be dead.
    """

    def __init__(self, connection: Connection, report: ProgressReporter, trial: Trial) -> None:
        self.while_alive: Final = trio.CancelScope()
        self._connection: Final = connection
        self._report: Final = report
        self._trial: Final = trial
        self._running: trio.CancelScope | None = None
        connection.watch(self._on_sign)

    def start(self, start_task: Callable[..., None]) -> None:
        """Start a check, unless one is running."""
        if self._running is None:
            self._running = trio.CancelScope()
            start_task(self._check, self._running)

    def stop(self) -> None:
        """End the running check, if any."""
        if self._running is not None:
            self._running.cancel()
            self._running = None

    def _on_sign(self, sign: Sign) -> None:
        self.stop()
        self._report(sign)

    async def _check(self, running: trio.CancelScope) -> None:
        with running:
            next_trial_at = trio.current_time() + STALL_S
            self._connection.ping()
            while True:
                await trio.sleep_until(next_trial_at)
                next_trial_at = trio.current_time() + STALL_S
                handshake_s = await self._trial()
                # A send that blocks the ping has its own timeout, which follows the kernel's acks.
                if self._connection.ping() and handshake_s is not None:
                    await trio.sleep(handshake_s + GRACE_S)
                    self.while_alive.cancel()
                    return
