"""Detects when a newly started node can first serve every key."""

from collections.abc import Callable
from typing import Final

from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.recovery.awaited_rows import AwaitedRows
from cluster.core.replicator.requests.coordinator import Coordinator


class Readiness:
    """Calls `on_serving` at most once per boot, even if quorums are later lost and regained."""

    def __init__(
        self,
        coordinator: Coordinator,
        voting: VotingReplicas,
        rows: AwaitedRows,
        on_serving: Callable[[], None],
    ) -> None:
        self._coordinator: Final = coordinator
        self._voting: Final = voting
        self._rows: Final = rows
        self._on_serving: Final = on_serving
        self._has_reported = False

    def check(self) -> None:
        """Call `on_serving` if every key has a quorum and no local replica or row is missing."""
        if self._has_reported or self._voting.recovering_bits or self._rows.recovering:
            return
        view = self._coordinator.view
        if view is not None and self._coordinator.settings.node_id in view.void:
            return  # this node was excluded after a long absence, so its replicas do not count
        if self._coordinator.serving:
            self._has_reported = True
            self._on_serving()
