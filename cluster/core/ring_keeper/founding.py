"""Decides how a starting node gets its first ring.

A node that has a ring on its disk goes on with that, whatever its flags say: it would found a
second cluster otherwise. Other nodes found a cluster or wait for its ring. `ring_tracker` knows
when all founders have met.
"""

from collections.abc import Iterable
from typing import Final

import attrs

from cluster.core.ring.ring_spec import RingSpec
from cluster.core.values import BootId, NodeId

NO_FOUNDERS: Final = 0
"""The founders that a node expects if meeting other nodes never makes it found a cluster."""

STARTUP_WAIT_S: Final = 3.0
"""How long other nodes have to send the latest ring to a starting node, if it knows no node to ask,
or if those that it asks do not know it. It is two seconds more than their longest pause before they
dial it again."""

FIRST_STARTUP_WAIT_S: Final = 1.5
"""How long other nodes have to send the latest ring to the first node of a cluster. Its clients
wait for the ring meanwhile, and most give up after 2 s."""


@attrs.frozen(kw_only=True)
class FoundingOptions:
    """The options of a node that decide whether it founds a cluster.

    Attributes:
        bootstrap_expect: its `--bootstrap-expect`; None: that is not given.
        has_seeds: whether it is told where to find other nodes.
        has_fixed_port: whether it had the same port in earlier boots.
    """

    bootstrap_expect: int | None
    has_seeds: bool
    has_fixed_port: bool

    @property
    def founders(self) -> int:
        """The number of members that found the cluster together, or `NO_FOUNDERS`."""
        if self.bootstrap_expect is not None:
            return self.bootstrap_expect
        return NO_FOUNDERS if self.has_seeds else 1

    @property
    def is_first_node(self) -> bool:
        """Whether this may be a restarted first node, whose address other nodes still know."""
        return self.bootstrap_expect is None and not self.has_seeds and self.has_fixed_port


@attrs.frozen(kw_only=True)
class StartPlan:
    """How one boot of a node gets its first ring.

    Attributes:
        founders: it founds a cluster once it has met so many members, itself included.
        founds_after_wait: whether it founds a cluster of one if no node with a ring dials it in
            time.
        saved_ring: the ring of its last boot; None: unknown.
        saved_founding: the boots of the founders of that ring; empty: unknown.
    """

    founders: int = NO_FOUNDERS
    founds_after_wait: bool = False
    saved_ring: RingSpec | None = None
    saved_founding: tuple[tuple[NodeId, BootId], ...] = ()

    @property
    def wait_s(self) -> float:
        """How long other nodes have to send their ring."""
        return FIRST_STARTUP_WAIT_S if self.founds_after_wait else STARTUP_WAIT_S


def plan_start(
    options: FoundingOptions,
    used_ring: RingSpec | None = None,
    voted_ring: RingSpec | None = None,
    founding: Iterable[tuple[NodeId, BootId]] = (),
) -> StartPlan:
    """Decide by the options of a node and by its disk. None stands for a ring that is not saved.

    Args:
        options: of the node.
        used_ring: the ring to which its saved records belong.
        voted_ring: the ring on whose successor it has voted last.
        founding: the saved boots of the founders.
    """
    saved = [ring for ring in (used_ring, voted_ring) if ring is not None]
    if saved:
        latest = max(saved, key=lambda ring: ring.epoch)
        return StartPlan(saved_ring=latest, saved_founding=tuple(founding))
    if options.is_first_node:
        return StartPlan(founds_after_wait=True)
    return StartPlan(founders=options.founders)
