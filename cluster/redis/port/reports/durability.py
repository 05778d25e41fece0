"""WAIT and WAITAOF: how many owners are known to have the writes of a connection.

A write is answered once a majority of its owners has it, or one owner at level ONE. Nodes do not
remember which keys a connection has written, so they know of no further copies. One of these owners
counts as the master of Redis, and the others as its replicas.

Which nodes these owners are is unknown, too. So each member of the ring that does not confirm its
disk counts as one of them.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import trio

from cluster.client.control.answers import ask_any_release
from cluster.config.redis_ports import PortKind
from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN
from cluster.core.values import quorum
from cluster.errors import ClusterError, Timeout, Unavailable
from cluster.redis.core.commands.answers import Answer, Problem
from cluster.redis.core.commands.cell import CommandError, integer, integer_from
from cluster.redis.port.client import RespClient
from cluster.redis.port.cluster_queries import ClusterQueries
from cluster.redis.port.command_log import RUNNING
from cluster.redis.port.reports.refusals import RefusalLog
from cluster.services.asking import ask
from cluster.services.messages.ring_keeper import GetRing
from cluster.services.node_context import NodeContext

ASK_S: Final = 0.5
"""How long a node has to answer one question about its disk."""
PAUSE_S: Final = 0.1
"""The pause before nodes are asked again."""
WAIT_MAX_S: Final = 600.0
"""The longest wait for disks, also without a timeout."""

_NO_DISK: Final = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."


@attrs.define
class DiskWatch:
    """Tells from the statuses of a node whether it has saved the writes that it had acknowledged.

    Attributes:
        connected_at: when the client has connected.
        is_only_copy: whether a write may have had one unsaved copy, which a crash loses.
        saves_first: whether a node with a disk saves such a write before it acknowledges it.
        is_saved: the result so far.
        has_disk: whether a further question can change that.
    """

    connected_at: float
    is_only_copy: bool
    saves_first: bool
    is_saved: bool = False
    has_disk: bool = True
    _boot: int | None = None
    _complete_at: float = 0.0
    """From when on the node is known to hold the writes in this boot."""

    def note(self, status: Mapping[str, Any], asked_at: float, now: float) -> None:
        """Take the answer to a question for the node's status."""
        disk = status["disk"]
        self.has_disk = disk is not None
        if not self.has_disk:
            return
        has_restarted = now - status["uptime_s"] > self.connected_at
        may_have_lost = has_restarted and (self.is_only_copy or status["loss"])
        if may_have_lost or status["warming"]:
            self._boot = None
        elif self.saves_first:
            self.is_saved = True
        elif self._boot != status["boot"]:
            self._boot, self._complete_at = status["boot"], now
        else:
            self.is_saved = asked_at - disk["behind_s"] >= self._complete_at


@attrs.frozen
class Durability:
    """Answers one WAIT or WAITAOF. Its methods raise `CommandError` and `ClusterError`.

    Attributes:
        node: this node.
        store: asks the other nodes.
        refusals: counts requests for more replicas than can be known.
        client: that has sent it.
        may_block: whether it stands outside of a transaction.
    """

    node: NodeContext
    store: ClusterQueries
    refusals: RefusalLog
    client: RespClient
    may_block: bool = attrs.field(kw_only=True)

    async def wait(self, arguments: Sequence[bytes]) -> Answer:
        """WAIT numreplicas timeout. It answers at once, since waiting would change nothing."""
        wanted = integer(arguments[0])
        timeout_ms = _timeout_in(arguments[1])
        _, copies = await self._members_and_copies()
        self._check_replicas(b"wait", wanted, copies - 1, timeout_ms)
        return copies - 1

    async def wait_for_disks(self, arguments: Sequence[bytes]) -> Answer:
        """WAITAOF numlocal numreplicas timeout."""
        local = integer(arguments[0])
        if local not in (0, 1):
            raise CommandError("ERR value is out of range, value must between 0 and 1")
        replicas = integer_from(0, arguments[1], "ERR value is out of range, must be positive")
        timeout_ms = _timeout_in(arguments[2])
        if local and self.node.refs.journal is None:
            raise CommandError(_NO_DISK)
        members, copies = await self._members_and_copies()
        self._check_replicas(b"waitaof", replicas, copies - 1, timeout_ms)
        asked_disks = 1 + replicas if replicas else local
        wanted = min(copies, asked_disks) if self.may_block else 0
        wait_s = timeout_ms / 1000 if timeout_ms else WAIT_MAX_S
        disks = await self._count_disks(members, copies, wanted, wait_s)
        if disks < wanted and not timeout_ms:  # programs take any answer for a success then
            raise Timeout("too few nodes have confirmed that their disks have the writes")
        local_disks = min(disks, 1)
        replica_disks = max(disks - 1, 0)
        return [local_disks, replica_disks]

    async def _members_and_copies(self) -> tuple[list[str], int]:
        """Return the members of the ring, and how many of them have acknowledged each write."""
        ring = (await ask(self.node.refs.ring_keeper, GetRing(), self.store.timeout_s)).view
        if ring is None:
            raise Unavailable("this node has no ring yet")
        owners = min(map(len, ring.table.rows))
        copies = quorum(owners)
        if self.client.port is PortKind.ALL:  # its writes may be in any database
            copies = min(copies, self.store.write_level.needed(owners))
        return sorted({node for row in set(ring.rows) for node in row} - ring.placeholders), copies

    def _check_replicas(self, name: bytes, wanted: int, known: int, timeout_ms: int) -> None:
        """Count a request for too many replicas. Without a timeout it would never end: it fails."""
        if wanted <= known:
            return
        problem = Problem(f"ERR a write is known to reach at most {known} replicas here")
        if self.may_block and not timeout_ms:
            raise CommandError(problem)
        self.refusals.note(self.client, [name], problem)

    async def _count_disks(
        self, members: Sequence[str], copies: int, wanted: int, timeout_s: float
    ) -> int:
        """Ask the members at least once, and then until so many disks have the writes."""
        began_at, client = trio.current_time(), self.client
        saves_first = client.port is PortKind.ORDERED
        is_only_copy = copies == 1 and not saves_first
        watches = {
            each: DiskWatch(client.connected_at, is_only_copy, saves_first) for each in members
        }

        def count() -> int:
            return max(0, copies - sum(not each.is_saved for each in watches.values()))

        async def follow(node: str) -> None:
            watch = watches[node]
            await self._ask(node, watch)
            while wanted and watch.has_disk and not watch.is_saved and client.is_connected():
                await trio.sleep(PAUSE_S)
                await self._ask(node, watch)
            if 0 < wanted <= count():
                nursery.cancel_scope.cancel("enough disks have the writes")

        running = RUNNING.get()
        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = began_at + min(timeout_s, WAIT_MAX_S)
            for each in members:
                nursery.start_soon(follow, each)
        if running is not None:
            running.blocked_s += trio.current_time() - began_at
        return count()

    async def _ask(self, node: str, watch: DiskWatch) -> None:
        asked_at = trio.current_time()
        with suppress(ClusterError):  # its disk does not count
            ask = partial(self.store.ask, "status", node, timeout_s=ASK_S)
            status = await ask_any_release(ask, local=1)
            watch.note(status, asked_at, trio.current_time())


def _timeout_in(text: bytes) -> int:
    """Read a timeout in milliseconds; 0 means none."""
    timeout_ms = integer_from(INTEGER_MIN, text, "ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError("ERR timeout is negative")
    if timeout_ms > INTEGER_MAX >> 1:
        raise CommandError("ERR timeout is out of range")
    return timeout_ms
