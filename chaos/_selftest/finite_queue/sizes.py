"""Draws the cluster of a trial, and the size of its backlog."""

from typing import Any, Final

import attrs

from cluster.environment import random_stream

MIB: Final = 1 << 20
NODES: Final = (1, 3, 3, 3, 5)
ROWS_SHARE: Final = 0.85
"""The part of `--memory-max` at which ordered databases refuse pushes."""
FULL: Final = 10.0
"""A backlog that does not fit, as a multiple of the capacity."""


@attrs.frozen(kw_only=True)
class QueueSizes:
    """The resources of a trial.

    Attributes:
        nodes: the number of nodes.
        capacity_bytes: roughly how much the database can hold.
        is_disk_tight: whether the disks limit it to that. Otherwise the memory does.
        backlog_share: the part of the capacity that is in use when an episode begins.
        task_bytes: the size of a task.
    """

    nodes: int
    capacity_bytes: int
    is_disk_tight: bool
    backlog_share: float
    task_bytes: int

    @property
    def memory_bytes(self) -> int:
        """The `--memory-max` of each node."""
        return self.disk_bytes if self.is_disk_tight else round(self.capacity_bytes / ROWS_SHARE)

    @property
    def disk_bytes(self) -> int:
        """The size of each disk. If it is not tight, files have room to exceed their allowance."""
        return (3 if self.is_disk_tight else 6) * self.capacity_bytes + 4 * MIB

    @property
    def options(self) -> dict[str, Any]:
        """The options of all nodes."""
        return {
            "resp": "0.0.0.0:6379",
            "data_dir": "disk",
            "memory_max_bytes": self.memory_bytes,
            "value_max_bytes": MIB // 4,
        }


def draw_sizes(seed: int, nodes: int = 0) -> QueueSizes:
    """Return the sizes of a seed. With 0 nodes, the seed decides their number too."""
    rng = random_stream(seed, "queue/sizes")
    drawn_nodes = rng.choice(NODES)
    return QueueSizes(
        nodes=nodes or drawn_nodes,
        capacity_bytes=rng.choice((4, 6, 8)) * MIB,
        is_disk_tight=rng.choice((False, True)),
        backlog_share=rng.choice((0.4, 0.8, 0.95, FULL, FULL)),
        task_bytes=rng.choice((20_000, 50_000)),
    )
