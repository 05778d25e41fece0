"""Ends a fault that a buggify site has put into the settings of a running node."""

import attrs

from chaos.simulated.cluster import SimulatedCluster
from chaos.simulated.watch import behaviour_of
from cluster.core.replicator.common.settings import Settings
from cluster.services.replicator.replicator import Replicator


def restore_request_limits(cluster: SimulatedCluster) -> None:
    """Let the nodes take as many requests at a time as real ones do.

    The site `replicator_takes_few_requests` lowers that limit for a whole boot, so stopping the
    site does not end its refusals. No real node changes its settings, so they are frozen.
    """
    usual = attrs.fields(Settings).requests_max.default
    for life in cluster.lives.values():
        replicator = behaviour_of(life, "replicator", Replicator)
        if replicator is not None:
            object.__setattr__(replicator._coordinator.settings, "requests_max", usual)  # noqa: SLF001
