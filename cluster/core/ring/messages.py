"""Paxos messages with which nodes agree on the next ring; see `ring_consensus`.

Every message identifies its ring by epoch and digest. Otherwise a vote could reach a node that has
already adopted the next ring, and be counted for the wrong decision. Rings are encoded as
`RingWire`, and an empty list means no ring.
"""

from typing import Any

import attrs

from cluster.core.types import BootId, NodeId


@attrs.frozen
class RingPrepare:
    """Requests a promise and the receiver's vote. An empty ballot requests only the vote."""

    epoch: int
    digest: int
    ballot: bytes


@attrs.frozen
class RingPromise:
    """The answer to `RingPrepare`."""

    epoch: int
    digest: int
    asker: BootId
    """The boot of the node that asked. A later boot ignores this answer, because the sender did not
    know about that boot yet."""
    boot: BootId
    votes: bool
    """Whether the sender is a member and remembers its votes from earlier boots."""
    promised: bytes
    """The highest ballot that the sender has promised."""
    ballot: bytes
    """The ballot of the ring that the sender accepted last."""
    ring: list[Any]
    """The ring that the sender accepted last."""
    boots: list[tuple[NodeId, BootId]] = attrs.field(factory=list)
    """The members' latest boots. Votes from earlier boots no longer count."""


@attrs.frozen
class RingAccept:
    """Proposes the next ring. The receiver accepts unless it promised a higher ballot."""

    epoch: int
    digest: int
    ballot: bytes
    ring: list[Any]


@attrs.frozen
class RingAccepted:
    """The answer to `RingAccept`."""

    epoch: int
    digest: int
    boot: BootId
    ballot: bytes
    """The ballot of the `RingAccept`."""
    against: bytes
    """The higher ballot that the sender has promised; empty if it accepted the ring."""
    boots: list[tuple[NodeId, BootId]] = attrs.field(factory=list)
    """The members' latest boots. Votes from earlier boots no longer count."""
