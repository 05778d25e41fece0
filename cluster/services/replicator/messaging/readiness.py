"""Reports the moment from which a node that has started can serve every key."""

from collections.abc import Callable
from typing import Final

from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.requests.coordinator import Coordinator


class Readiness:
    """Calls `on_serving` once in a boot, even if the node loses its quorums again."""

    def __init__(
        self, coordinator: Coordinator, voting: VotingReplicas, on_serving: Callable[[], None]
    ) -> None:
        self._coordinator: Final = coordinator
        self._voting: Final = voting
        self._on_serving: Final = on_serving
        self._has_reported = False

    def check(self) -> None:
        """Report once that a quorum is reachable for every key and no local replica is missing."""
        if self._has_reported or self._voting.recovering_bits:
            return
        view = self._coordinator.view
        if view is not None and self._coordinator.settings.node_id in view.void:
            return  # this node was away for so long that its replicas no longer count
        if self._coordinator.serving:
            self._has_reported = True
            self._on_serving()
