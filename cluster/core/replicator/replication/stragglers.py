"""Stragglers: the owners that have not acked a write when its requests are answered.

The round stays open, and is resent, until every reachable owner has acked or its deadline has
passed. Owners that still lack the records are then reported for repair.
"""

from collections.abc import Set as AbstractSet
from typing import Final

from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.output import Output
from cluster.core.replicator.replication.quorum import WriteRound
from cluster.core.replicator.replication.rounds import Rounds

KEPT_MAX: Final = 4096
KEPT_BYTES_MAX: Final = 32 << 20
"""Maximum number and total size of the completed rounds that are kept for stragglers. The oldest
round is dropped when either limit is exceeded.
"""


class Stragglers:
    """Keeps a node's completed write rounds open for stragglers, and reports missed writes."""

    def __init__(self, routes: Routes, output: Output, counters: Counters, rounds: Rounds) -> None:
        self._routes: Final = routes
        self._output: Final = output
        self._counters: Final = counters
        self._rounds: Final = rounds
        self._kept: Final[dict[int, WriteRound]] = {}
        """Completed rounds that wait for the acks of stragglers, by id."""
        self._kept_bytes = 0

    def __len__(self) -> int:
        return len(self._kept)

    def keep(self, round_: WriteRound) -> None:
        """Keep a completed round open for its stragglers, within limits."""
        if self.have_all_answered(round_):
            self._stop_waiting(round_)
            return
        self._kept[round_.round_id] = round_
        self._kept_bytes += round_.size_bytes
        while len(self._kept) > KEPT_MAX or self._kept_bytes > KEPT_BYTES_MAX:
            oldest = next(iter(self._kept.values()))
            self._stop_waiting(oldest)

    def have_all_answered(self, round_: WriteRound) -> bool:
        """Return whether every reachable owner has answered, so that resending is pointless."""
        others = self._routes.reached(round_.owners)
        return not round_.is_saving and all(map(round_.answers.__contains__, others))

    def peer_down(self) -> None:
        """End the rounds that wait only for unreachable owners."""
        for round_ in list(filter(self.have_all_answered, self._kept.values())):
            self._stop_waiting(round_)

    def _stop_waiting(self, round_: WriteRound) -> None:
        """End a completed round even though an owner has not acknowledged it."""
        self._counters.rounds_let_go += 1
        self.end(round_)

    def end(self, round_: WriteRound) -> None:
        """Close a round, and report the owners that have missed its completed records.

        Keys without an outcome are reported as doubtful, so that their replicas are compared soon.
        """
        self._rounds.close(round_)
        if self._kept.pop(round_.round_id, None) is not None:
            self._kept_bytes -= round_.size_bytes
        if not round_.tells_missed or round_.is_over:
            return  # reporting is off, or every owner has the records
        if not round_.done:
            doubtful = [key for at, key in enumerate(round_.keys) if round_.is_open_at(at)]
            self._output.effects.doubtful.extend(doubtful)
        self.report_missed(round_)

    def report_missed(self, round_: WriteRound) -> None:
        """Report a round's completed records as missed by each owner that has not answered."""
        if not round_.tells_missed:
            return
        for node in round_.owners:
            if round_.is_saving and node == self._routes.node_id:
                continue  # it has the records, and only its disk is behind
            if node not in round_.answers and (positions := round_.done_at(node)):
                keys = [round_.keys[at] for at in positions]
                records = [round_.records[at] for at in positions]
                self._output.missed(node, keys, records, round_.chains(positions))

    def check_invariants(self, under_way: AbstractSet[int]) -> None:
        """Assert that the kept rounds are complete, and that their ids are in `under_way`."""
        kept = self._kept.values()
        assert self._kept.keys() <= under_way, "a round that has ended is not kept"
        assert all(each.done for each in kept), "only completed rounds wait for stragglers"
        assert self._kept_bytes == sum(each.size_bytes for each in kept), "kept bytes are counted"
