"""Options for the placement of replicas."""

from typing import ClassVar, Final

import attrs

from cluster.core.ring.placement.limits import WEIGHT_MAX, WEIGHT_MIN
from cluster.core.types import VIRTUAL_NODES_DEFAULT, VIRTUAL_NODES_MAX, VIRTUAL_NODES_MIN
from cluster.parsing.option_table import count, option
from cluster.parsing.values import between, either, name, number, power_of_two

REPLICATION_FACTOR_MAX: Final = 16


@attrs.frozen(kw_only=True, slots=False)
class PlacementOptions:
    """The number of replicas, and this node's share of them."""

    TITLE: ClassVar[str] = "Replica placement"

    replication_factor: int = count(
        "replication-factor", "1", str(REPLICATION_FACTOR_MAX), "3", "number of replicas per key"
    )
    """A node holds at most one replica of a key, so smaller clusters have fewer. A quorum is a
    majority of the replicas. Nodes with a different factor are rejected."""

    virtual_nodes: int = option(
        "virtual-nodes",
        between(power_of_two, str(VIRTUAL_NODES_MIN), str(VIRTUAL_NODES_MAX)),
        "N",
        str(VIRTUAL_NODES_DEFAULT),
        "number of partitions in the cluster; a power of two",
    )
    """It ranges from 256 to 65,536 and must match on all nodes. Keys are balanced within 5 % if
    each node holds a few dozen partitions (partitions times replication factor, divided by
    nodes)."""

    zone: str = option(
        "zone",
        either({"": ""}, name),
        "NAME",
        "",
        "failure domain, such as a data centre; replicas go to different zones",
    )
    """If no node has one, nodes that advertise the same host share a zone, provided that there are
    at least `--replication-factor` hosts."""

    weight: float = option(
        "weight",
        between(number, str(WEIGHT_MIN), str(WEIGHT_MAX)),
        "NUMBER",
        "1.0",
        "share of the keys, relative to the other nodes",
    )
    """A node of weight 2 holds twice as many replicas as one of weight 1, but never more than one
    replica of a partition."""
