"""Answers page requests from other owners, subject to the state of this node's journal.

`source` builds the pages, and `disk_recovery` has the rules for replicas loaded from disk.
"""

from itertools import takewhile
from typing import Final

import attrs

from cluster.core.messages.operations import FailureCode
from cluster.core.messages.transfer import HEAVY_LOAD, PAGE_BYTES_MAX, TransferRead, TransferReply
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.recovery.disk_recovery import DiskRecovery
from cluster.core.replicator.recovery.source import TransferSource
from cluster.core.replicator.requests.coordinator import Coordinator

REPEAT_AFTER_S: Final = 2.0
"""Minimum time before a page with a large record is sent again. Until its first bytes arrive, the
puller sees no progress and repeats its request."""


class PageGiver:
    """Serves pages to the owners that pull from this node."""

    def __init__(
        self,
        voting: VotingReplicas,
        coordinator: Coordinator,
        disk: DiskRecovery | None,
        counters: RecoveryCounters,
    ) -> None:
        self._settings: Final = coordinator.settings
        self._time: Final = coordinator.time
        self._routes: Final = coordinator.routes
        self._replicas: Final = coordinator.replicas
        self._disk: Final = disk
        self._counters: Final = counters
        self._large_pages: dict[int, float] = {}
        """When each recent large page may be sent again, by request id."""
        self._source: Final = TransferSource(
            self._settings.boot,
            self._replicas.table,
            voting,
            coordinator.routes.boots,
            coordinator.acceptor.promised_in,
            bytes_max=self._settings.reply_bytes_max,
        )

    def client_load(self) -> int:
        """Return the `ClientLoad.level`. It is measured only to throttle ring changes."""
        view, time = self._routes.view, self._time
        if view is None or not view.is_changing:
            return 0 if time.is_idle else HEAVY_LOAD
        return time.load.level(time.now, is_idle=time.is_idle)

    def is_in_transit(self, request: TransferRead) -> bool:
        """Whether this request has just been answered with a large page."""
        self._large_pages = {x: at for x, at in self._large_pages.items() if at > self._time.now}
        return request.request_id in self._large_pages

    def answer(self, request: TransferRead, *, same_ring: bool) -> TransferReply:
        """Answer a page request. The caller must record the requester's boot first."""
        if self._disk is not None and same_ring and request.partitions:
            reply = self._answer_with_disk(self._disk, request)
        else:
            reply = self._source.answer(request, same_ring=same_ring, load=self.client_load())
        if max(map(len, reply.records), default=0) > PAGE_BYTES_MAX:
            self._large_pages[request.request_id] = self._time.now + REPEAT_AFTER_S
        if reply.refused:
            self._counters.transfer_refused += 1
        else:
            self._counters.transfer_pages_given += 1
            self._counters.transfer_keys_given += len(reply.keys)
            self._counters.transfer_partitions_same = self._source.same
        return reply

    def _answer_with_disk(self, disk: DiskRecovery, request: TransferRead) -> TransferReply:
        """Build a page that also reports the states of its replicas and of the journal.

        The page ends before the first loaded replica that must not be sent yet. If the request
        starts with such replicas, the answer marks them as withheld.
        """
        asked = request.partitions
        if not disk.may_give(asked):
            return self._source.refuse(request, FailureCode.WARMING)
        if disk.replicas.loaded:
            held_back = list(takewhile(disk.is_held_back, asked))
            if held_back:
                return self._source.withhold(request, len(held_back))
            given = list(takewhile(lambda each: not disk.is_held_back(each), asked))
            request = attrs.evolve(request, partitions=given, roots=request.roots[: len(given)])
        page = self._source.answer(request, same_ring=True, load=self.client_load())
        if page.refused:
            return page
        # The page may also contain part of the partition that follows the complete ones.
        replicas = [disk.replicas.state_of(each).as_row() for each in asked[: page.done + 1]]
        return attrs.evolve(page, copies=replicas, disk=[disk.report()])
