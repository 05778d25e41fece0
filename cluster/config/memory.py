"""Options for memory, and for eviction when it is full."""

import attrs

from cluster.parsing.option_table import option
from cluster.parsing.values import between, either, one_of, size_bytes


@attrs.frozen(kw_only=True, slots=False)
class MemoryOptions:
    """Memory for records."""

    memory_max_bytes: int = option(
        "memory-max",
        either({"0": 0}, between(size_bytes, "64KiB", "1024GiB")),
        "SIZE",
        "0",
        "memory for records; 0: no limit",
    )
    """Keys and values count, and 145 to 153 bytes for each record. The process takes more: see
    docs/operating/memory.md. At least 16 times `--value-max`. 0 also saves the cost of counting."""

    eviction: str = option(
        "eviction",
        one_of("lfu", "none"),
        "NAME",
        "lfu",
        "keys to evict when --memory-max is reached: lfu (least used) or none (refuse writes)",
    )
    """`lfu` evicts the least popular of a sample of records. With `none`, writes that need more
    memory fail with `StoreFull`."""
