"""The metrics of a node's memory, as a run samples them once a second."""

import attrs


@attrs.frozen(kw_only=True)
class MemorySample:
    """The memory of one node at one moment. Counters begin at 0 with each boot.

    Attributes:
        at_s: seconds since the start of the run.
        node: the node.
        held_bytes: memory of its records, as it counts for `--memory-max`.
        marker_bytes: memory of its tombstones and markers, whether or not that counts.
        evicted: records that it has evicted.
        refused: writes and commands that it has refused for lack of memory.
    """

    at_s: float
    node: str
    held_bytes: float = 0.0
    marker_bytes: float = 0.0
    evicted: float = 0.0
    refused: float = 0.0
