"""Limits for the placement arguments, and a cheap way to validate them. See `assign`."""

import math
from collections.abc import Sequence
from typing import Final, Protocol

from cluster.core.types import VIRTUAL_NODES_MAX, VIRTUAL_NODES_MIN, NodeId

EPSILON: Final = 0.05
"""How far a member's load may be from its fair share, as a fraction of that share."""

REPLICATION_FACTOR_DEFAULT: Final = 3
REPLICATION_FACTOR_MAX: Final = 16
WEIGHT_MIN: Final = 0.01
WEIGHT_MAX: Final = 100.0

PLACEMENT_VERSION: Final = 1
"""Increment this when a release places the same members differently. Nodes with different versions
must not share a ring."""


class _Weighed(Protocol):
    @property
    def id(self) -> NodeId: ...
    @property
    def weight(self) -> float: ...


def check_place(
    members: Sequence[_Weighed],
    partitions: int,
    replication_factor: int,
    epsilon: float = EPSILON,
) -> None:
    """Raise the errors that `place` would raise for these arguments, without placing anything."""
    if not members:
        raise ValueError("a table needs a member")
    if len({member.id for member in members}) < len(members):
        raise ValueError("two members have the same id")
    for member in members:
        if not WEIGHT_MIN <= member.weight <= WEIGHT_MAX:
            raise ValueError(
                f"{member.id}: weight {member.weight} is not in [{WEIGHT_MIN}, {WEIGHT_MAX}]"
            )
    if not VIRTUAL_NODES_MIN <= partitions <= VIRTUAL_NODES_MAX or partitions & (partitions - 1):
        raise ValueError(
            f"{partitions} partitions: not a power of two from {VIRTUAL_NODES_MIN} "
            f"to {VIRTUAL_NODES_MAX}"
        )
    if not 1 <= replication_factor <= REPLICATION_FACTOR_MAX:
        raise ValueError(
            f"replication factor {replication_factor} is not in [1, {REPLICATION_FACTOR_MAX}]"
        )
    if not 0.0 <= epsilon < 1.0 or math.isnan(epsilon):
        raise ValueError(f"epsilon {epsilon} is not in [0, 1)")
