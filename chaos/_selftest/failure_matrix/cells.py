"""The cells of the table: each pair of an illness and a second event, with its cluster.

There are eight kinds of cluster. A cell plays one of them, which follows from its place and the
seed: neighbours in a row or column differ, and eight consecutive seeds give a cell all kinds.
"""

from itertools import product
from typing import Any, Final

import attrs

from chaos._selftest.failure_matrix.case import Illness, Loss
from chaos._selftest.failure_matrix.failures import ILLNESSES
from chaos._selftest.failure_matrix.second_events import SECOND_EVENTS, SecondEvent
from chaos._selftest.finite_queue.trial import QueueRole
from chaos.errors import UnknownName

FEW_NODES, MANY_NODES = 3, 5
CLUSTERS: Final = tuple(product((FEW_NODES, MANY_NODES), (False, True), ("lfu", "none")))
"""The number of nodes, whether they have disks, and their eviction."""
ROW_STEP: Final = 3
"""By how many kinds of cluster a row is ahead of the one above it."""

OPTIONS: Final[dict[str, Any]] = {
    "memory_max_bytes": 768 << 10,
    "tombstone_max_bytes": 64 << 10,
    "value_max_bytes": 4096,
    "resp": "0.0.0.0:6379",
}
"""Only sizes differ from the defaults."""
DISK_BYTES: Final = 8 << 20
"""The size of each disk: what the manual asks for that memory, and room for quarantined files."""

TWO_HAVE_LOST_WRITES: Final = (
    "the failed node has lost writes, and the dead one may have their last replica, so the keys "
    "of both wait for the dead one"
)
"""Why a cell cannot hold: no cluster could serve these keys without the risk of a wrong result."""


@attrs.frozen
class TableCell:
    """One run of the table.

    Attributes:
        illness: its row.
        event: its column.
        seed: seeds everything random.
        nodes: how many nodes the cluster has at the start.
        has_disks: whether they have disks.
        eviction: their option `--eviction`.
        role: what the sick node does for the queue of the load.
    """

    illness: Illness
    event: SecondEvent
    seed: int
    nodes: int
    has_disks: bool
    eviction: str
    role: QueueRole

    @property
    def name(self) -> str:
        """The name for the command line."""
        return f"{self.illness.name}:{self.event.name}"

    @property
    def cluster_text(self) -> str:
        """The cluster, in words."""
        disks = "disks" if self.has_disks else "no disks"
        return f"{self.nodes} nodes, {disks}, eviction {self.eviction}, role {self.role}"

    @property
    def limit(self) -> str:
        """Why some keys cannot be served after the second event; empty if all have to be."""
        loss = self.illness.loses
        has_lost = loss is Loss.WRITES or (loss is Loss.MEMORY and not self.has_disks)
        return TWO_HAVE_LOST_WRITES if has_lost and self.event.is_fatal else ""

    @property
    def waits_for_slow_pulls(self) -> bool:
        """Whether service returns late, since only the sick node may have the last writes."""
        return self.illness.slows_pulls and self.event is SECOND_EVENTS["early_power_cut"]

    @property
    def waits_for_cure(self) -> bool:
        """Whether service returns only after the failure: recovery awaits every running node."""
        return self.illness.blocks_pulls and self.event is SECOND_EVENTS["early_power_cut"]

    @property
    def may_leave_one_working_disk(self) -> bool:
        """Whether some keys may have to be served although only one of their owners can save."""
        if self.illness.needs_disks:
            return self.event not in (SECOND_EVENTS["none"], SECOND_EVENTS["deletion"])
        return self.event in (SECOND_EVENTS["disk_fills"], SECOND_EVENTS["relapse_and_disk_fills"])

    @property
    def options(self) -> dict[str, Any]:
        """The options of all nodes."""
        disks: dict[str, Any] = {"data_dir": "disk"} if self.has_disks else {}
        if self.may_leave_one_working_disk:  # by default, a write needs two
            disks["fsync_interval_s"] = 1.0
        return OPTIONS | disks | {"eviction": self.eviction}


def cell_of(illness: str, event: str, seed: int) -> TableCell:
    """Return the cell with these names."""
    row, column = ILLNESSES[illness], SECOND_EVENTS[event]
    place = ROW_STEP * list(ILLNESSES).index(illness) + list(SECOND_EVENTS).index(event)
    nodes, has_disks, eviction = CLUSTERS[(place + seed) % len(CLUSTERS)]
    nodes = MANY_NODES if column.needs_spare_node else nodes
    has_disks = has_disks or row.needs_disks or column.needs_disks
    role = list(QueueRole)[(place + seed) % len(QueueRole)]
    return TableCell(row, column, seed, nodes, has_disks, eviction, role)


def cells_named(name: str, seed: int) -> list[TableCell]:
    """Return the cells of `ILLNESS`, `ILLNESS:EVENT`, `:EVENT` or `all`.

    Raises:
        UnknownName: there is no such illness or event.
    """
    illness, _, event = ("" if name == "all" else name).partition(":")
    for kind, given, known in (("failure", illness, ILLNESSES), ("event", event, SECOND_EVENTS)):
        if given and given not in known:
            raise UnknownName(f"unknown {kind} {given!r:.80}; choose from {', '.join(known)}")
    rows = [illness] if illness else ILLNESSES
    columns = [event] if event else SECOND_EVENTS
    return [cell_of(row, column, seed) for row in rows for column in columns]
