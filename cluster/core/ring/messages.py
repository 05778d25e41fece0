"""The messages by which nodes agree on the next ring, see `ring_consensus`.

Every message names its ring by epoch and digest. Otherwise a vote could reach a node that has
already adopted the next ring, and count there for another decision. A ring travels as `RingWire`;
an empty list stands for no ring.
"""

from typing import Any

import attrs

from cluster.core.types import BootId, NodeId


@attrs.frozen
class RingPrepare:
    """Asks to promise this ballot and to report the vote; if it is empty, only to report it."""

    epoch: int
    digest: int
    ballot: bytes


@attrs.frozen
class RingPromise:
    """The answer to `RingPrepare`."""

    epoch: int
    digest: int
    asker: BootId
    """The boot of the receiver that asked. A later boot ignores the answer, since the sender did
    not know of it yet."""
    boot: BootId
    votes: bool
    """Whether the sender is a member and knows its votes from earlier boots."""
    promised: bytes
    """The highest ballot that the sender has promised."""
    ballot: bytes
    """The ballot of the ring that the sender accepted last."""
    ring: list[Any]
    """That ring."""
    boots: list[tuple[NodeId, BootId]] = attrs.field(factory=list)
    """Latest boots of members: the votes of earlier boots no longer count."""


@attrs.frozen
class RingAccept:
    """Asks to accept this ring as the next one, unless a higher ballot was promised."""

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
    """The higher ballot that was promised; empty if the ring is accepted."""
    boots: list[tuple[NodeId, BootId]] = attrs.field(factory=list)
    """Latest boots of members: the votes of earlier boots no longer count."""
