"""Decides how a starting node gets its first ring.

A node with a saved ring uses it regardless of its flags, because it could otherwise bootstrap a
second cluster. Any other node either waits to receive a ring or is a *founder*, which bootstraps a
cluster. `ring_tracker` detects when all founders have met.
"""

from collections.abc import Iterable
from typing import Final

import attrs

from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import BootId, NodeId

NO_FOUNDERS: Final = 0
"""The founder count of a node that does not wait for other founders before it uses a ring."""

STARTUP_WAIT_S: Final = 3.0
"""How long a starting node waits for others to send it the latest ring. The wait matters if there
is no node to ask, or the nodes asked lack that ring. It is `peers.link.REDIAL_MAX_S` plus 2 s."""

FIRST_STARTUP_WAIT_S: Final = 1.5
"""The same for a first node, and for one with a saved ring, without which the others may be no
majority. Clients are blocked meanwhile, and most time out after 2 s."""


@attrs.frozen(kw_only=True)
class FoundingOptions:
    """The options of a node that decide whether it bootstraps a cluster.

    Attributes:
        bootstrap_expect: the value of `--bootstrap-expect`; None if it is not set.
        has_seeds: whether the node is configured with addresses of other nodes.
        has_fixed_port: whether the node listens on the same port in every boot.
        has_disk: whether the node saves its ring.
    """

    bootstrap_expect: int | None
    has_seeds: bool
    has_fixed_port: bool
    has_disk: bool

    @property
    def founders(self) -> int:
        """The number of members needed to bootstrap; `NO_FOUNDERS` if this node only joins."""
        if self.bootstrap_expect is not None:
            return self.bootstrap_expect
        return NO_FOUNDERS if self.has_seeds else 1

    @property
    def founds_alone(self) -> bool:
        """Whether each boot creates a one-node cluster at the same address.

        Such a node cannot know that it had peers, so it refuses joins.
        """
        return self.founders == 1 and self.has_fixed_port and not self.has_disk

    @property
    def may_have_had_peers(self) -> bool:
        """Whether this may be a restarted member, whose address other nodes still know."""
        return self.bootstrap_expect is None and not self.has_seeds and self.has_fixed_port


@attrs.frozen(kw_only=True)
class StartPlan:
    """How one boot of a node gets its first ring.

    Attributes:
        founders: how many members, including this node, must meet to bootstrap a cluster.
        founds_after_wait: whether to bootstrap a one-node cluster if no node with a ring connects
            within `wait_s`.
        saved_ring: the latest ring on the node's disk, if any.
        saved_founding: the boot of each founder of that ring; empty if unknown.
    """

    founders: int = NO_FOUNDERS
    founds_after_wait: bool = False
    saved_ring: RingSpec | None = None
    saved_founding: tuple[tuple[NodeId, BootId], ...] = ()

    @property
    def wait_s(self) -> float:
        """How long to wait for other nodes to send their ring."""
        is_awaited = self.founds_after_wait or self.saved_ring is not None
        return FIRST_STARTUP_WAIT_S if is_awaited else STARTUP_WAIT_S


def plan_start(
    options: FoundingOptions,
    used_ring: RingSpec | None = None,
    voted_ring: RingSpec | None = None,
    founding: Iterable[tuple[NodeId, BootId]] = (),
) -> StartPlan:
    """Choose how a node gets its first ring, based on its options and saved state.

    Args:
        options: the node's options.
        used_ring: the ring to which the node's saved records belong, if any.
        voted_ring: the ring that was saved together with the node's vote, if any.
        founding: the saved boots of the founders.
    """
    saved = [ring for ring in (used_ring, voted_ring) if ring is not None]
    if saved:
        latest = max(saved, key=lambda ring: ring.epoch)
        return StartPlan(saved_ring=latest, saved_founding=tuple(founding))
    if options.may_have_had_peers:
        return StartPlan(founds_after_wait=True)
    return StartPlan(founders=options.founders)
