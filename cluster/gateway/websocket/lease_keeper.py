"""Renews the locks of clients that are connected but cannot run, as during a call with the GIL.

Invariant: a node only renews a lease that its owner still holds, and only while the connection that
asked for it is open. So the lease of a dead process still ends within its TTL.

Example: a worker sends `KeepLease` to three nodes, and takes a lock for 10 s. It then spends a
minute in a regular expression, and its renewal thread cannot run. Each node reads the lock every
2 s. The first to find less than 5 s left writes it again, on the condition that its stamp is
unchanged. A failed read or write is simply followed by the next check.

The client repeats its request with each attempt and renewal. A lease that it neither holds nor has
asked for within its TTL is forgotten, in case the withdrawal was lost.
"""

from itertools import count
from typing import Final, assert_never

import attrs

from actors import Behaviour, Context
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import (
    STAMP_FOLLOWS,
    Atomic,
    AtomicKind,
    Read,
    ReadReply,
    Settled,
)
from cluster.core.storage import record as rec
from cluster.core.types import MS_PER_S, Level
from cluster.services.messages.front_door import CloseSlowClient, Replies, ToSession
from cluster.services.messages.replicator import ClientBatch
from cluster.services.node_context import NodeContext
from cluster.services.timer import Timer
from cluster.wire.client_messages import FrameHeader

LEASES_MAX: Final = 10_000
"""The maximum number of leases that a node keeps. Only their holders renew any further ones."""

LEASES_KEPT: Final = (
    "hypercache_dist_leases_kept",
    "Locks that connected clients have asked this node to renew while they cannot run.",
)

CHECKS_PER_TTL: Final = 5
TICK_S: Final = 0.25
TIMEOUT_S: Final = 2.0

_Id = tuple[int, bytes, bytes]
"""A connection's number, and a lease's key and owner."""


@attrs.frozen
class LeaseNews:
    """A connection's `KeepLease`, or None once it has closed."""

    connection: int
    lease: KeepLease | None = None


@attrs.frozen
class _Due:
    """It is time to look for leases to check."""


@attrs.define
class _Kept:
    lease: KeepLease
    asked_at: float
    checked_at: float
    request_id: int = 0
    """The id of the last read."""


type ToLeaseKeeper = LeaseNews | ToSession | _Due


class LeaseKeeper(Behaviour[ToLeaseKeeper]):
    """The actor that renews leases. It sends requests to the replicator as a client does."""

    def __init__(self, node: NodeContext) -> None:
        self._node: Final = node
        self._session_id: Final = int.from_bytes(node.environment.entropy(8))
        self._request_ids: Final = count(1)
        self._kept: dict[_Id, _Kept] = {}
        self._timer: Final = Timer(_Due())
        node.registry.gauge(*LEASES_KEPT).follow(lambda: len(self._kept))

    def receive(self, ctx: Context[ToLeaseKeeper], message: ToLeaseKeeper) -> None:
        """Track the leases, read those that are due, and renew those that are about to expire."""
        match message:
            case LeaseNews(connection, lease):
                if lease is None:
                    self._kept = {at: x for at, x in self._kept.items() if at[0] != connection}
                elif not lease.ttl_ms:
                    self._kept.pop((connection, lease.key, lease.owner), None)
                elif len(self._kept) < LEASES_MAX:
                    self._kept[connection, lease.key, lease.owner] = _Kept(
                        lease, ctx.now(), ctx.now()
                    )
            case _Due():
                self._timer.fired()
                self._read(ctx)
            case Replies():
                self._renew(ctx, message)
            case CloseSlowClient():  # lost replies are made up for by the next check
                pass
            case _:
                assert_never(message)
        if self._kept:
            self._timer.set_after(ctx, TICK_S)

    def _read(self, ctx: Context[ToLeaseKeeper]) -> None:
        now, reads = ctx.now(), list[Read]()
        for kept in self._kept.values():
            if now >= kept.checked_at + kept.lease.ttl_ms / MS_PER_S / CHECKS_PER_TTL:
                kept.checked_at, kept.request_id = now, next(self._request_ids)
                reads.append(Read(kept.request_id, Level.QUORUM, now + TIMEOUT_S, [kept.lease.key]))
        self._submit(ctx, reads)

    def _renew(self, ctx: Context[ToLeaseKeeper], replies: Replies) -> None:
        reads = (x for x in replies.replies if type(x) is ReadReply and not x.failures)
        found = {x.request_id: x.records[0] for x in reads}
        wall_ms, writes = self._node.environment.wall_ms(), list[Atomic]()
        for at, kept in [each for each in self._kept.items() if each[1].request_id in found]:
            record, lease = found[kept.request_id], kept.lease
            if not rec.has_value(record) or not rec.body_of(record).startswith(lease.owner):
                if kept.checked_at > kept.asked_at + lease.ttl_ms / MS_PER_S:
                    del self._kept[at]
            elif 0 < rec.expiry_of(record) - wall_ms < lease.ttl_ms / 2:
                write = Atomic(
                    next(self._request_ids), Level.LINEARIZABLE, ctx.now() + TIMEOUT_S,
                    [lease.key], AtomicKind.REPLACE, [rec.body_of(record)],
                    [STAMP_FOLLOWS + rec.stamp_of(record)], lease.ttl_ms,
                )  # fmt: skip
                writes.append(write)
        self._submit(ctx, writes)

    def _submit(self, ctx: Context[ToLeaseKeeper], requests: list[Read] | list[Atomic]) -> None:
        if requests:
            settled = Settled(requests[0].request_id)
            header = FrameHeader(clock=0, epoch=0, digest=0)
            batch = ClientBatch(self._session_id, ctx.ref, header, [settled, *requests], 0)
            self._node.refs.replicator.tell(batch)
