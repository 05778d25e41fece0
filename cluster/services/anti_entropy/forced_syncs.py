"""Tracks `SyncNow` requests, which wait for a comparison with each peer."""

from collections.abc import Iterable, Sequence
from typing import Final

import attrs

from actors import Reply
from cluster.services.messages.anti_entropy import SyncRow

UNREACHABLE: Final = "unreachable"
UNDER_WAY: Final = "under way"
SYNCS_MAX: Final = 64
"""Maximum number of pending requests. When it is reached, a new request causes the oldest one to be
answered with partial results."""


@attrs.define(eq=False)
class ForcedSync:
    """A pending request, with the peers that it still waits for and the results so far."""

    reply: Reply[list[SyncRow]]
    until: float
    waiting: dict[str, None]
    rows: dict[str, SyncRow]


class ForcedSyncs:
    """The pending requests. Times are seconds on the node's clock."""

    def __init__(self) -> None:
        self._syncs: list[ForcedSync] = []

    def add(
        self, reply: Reply[list[SyncRow]], until: float, peers: Iterable[str], away: Iterable[str]
    ) -> None:
        """Add a request that waits for `peers`. The nodes in `away` are reported as unreachable."""
        if len(self._syncs) >= SYNCS_MAX:
            self._answer(self._syncs[0])
        rows = {node: SyncRow(node, UNREACHABLE) for node in away}
        self._syncs.append(ForcedSync(reply, until, dict.fromkeys(peers), rows))

    def waiting_for(self, node: str) -> list[ForcedSync]:
        """Return the requests that wait for a comparison with this peer."""
        return [each for each in self._syncs if node in each.waiting]

    def report(self, row: SyncRow, syncs: Sequence[ForcedSync]) -> None:
        """Add `row` to each request in `syncs` that is still waiting for the row's node."""
        for sync in syncs:
            if row.node in sync.waiting:
                del sync.waiting[row.node]
                sync.rows[row.node] = row

    def answer_due(self, now: float) -> None:
        """Answer the requests that are complete or have timed out."""
        for sync in [each for each in self._syncs if each.until <= now or not each.waiting]:
            self._answer(sync)

    @property
    def wake_at(self) -> float | None:
        """When to call `answer_due` next; None if no request is pending."""
        return min((each.until for each in self._syncs), default=None)

    def _answer(self, sync: ForcedSync) -> None:
        self._syncs.remove(sync)
        rows = {**sync.rows, **{node: SyncRow(node, UNDER_WAY) for node in sync.waiting}}
        sync.reply.send([rows[node] for node in sorted(rows)])
