"""Decides when a node's wall clock is trusted enough for irreversible actions.

The clock of a machine that has just started may be wrong. If it is ahead, the node would expire
valid values loaded from its disk, and save a ceiling that later boots must wait for. The clock is
compared with those of the other members when they connect, before replicas are pulled from them.
"""

from typing import Final

from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.requests.coordinator import Coordinator


class ClockTrust:
    """Tracks whether one node trusts its wall clock."""

    def __init__(self, voting: VotingReplicas, coordinator: Coordinator, *, has_disk: bool) -> None:
        self._voting: Final = voting
        self._settings: Final = coordinator.settings
        self._routes: Final = coordinator.routes
        self._has_disk: Final = has_disk

    @property
    def is_trusted(self) -> bool:
        """Whether values may be expired permanently, and the ceiling may be raised."""
        if not self._has_disk:
            return True  # without a disk, a mistake ends with this boot
        if self._settings.is_clock_learned():
            return True
        view = self._routes.view
        if view is None or self._settings.clock_doubt():
            return False
        is_alone = len(view.members) == 1
        has_pulled_all = not self._voting.recovering_bits
        return is_alone or has_pulled_all
