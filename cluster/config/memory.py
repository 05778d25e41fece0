"""Options for memory, and for eviction when it is full."""

from typing import ClassVar

import attrs

from cluster.core.storage.memory.sizing import MIB, memory_max_within, planned_bytes
from cluster.parsing.option_table import option
from cluster.parsing.values import between, either, one_of, size_bytes


@attrs.frozen(kw_only=True, slots=False)
class MemoryOptions:
    """Memory for records and for clients."""

    TITLE: ClassVar[str] = "Memory"

    memory_max_bytes: int = option(
        "memory-max",
        either({"0": 0}, between(size_bytes, "64KiB", "1024GiB")),
        "SIZE",
        "0",
        "memory limit for records; 0: the container's limit",
    )
    """This covers keys, values and 145 to 169 bytes of overhead per record; the process uses more
    (see docs/operating/sizing.md). It must be at least 16 times `--value-max`. With 0, the node
    rejects writes shortly before memory runs out instead of evicting."""

    eviction: str = option(
        "eviction",
        one_of("lfu", "none"),
        "NAME",
        "lfu",
        "eviction policy at --memory-max: lfu (least frequently used) or none (reject writes)",
    )
    """`lfu` chooses from a sample of records. With `none`, writes that need more memory fail with
    `StoreFull`. An explicit `lfu` without `--memory-max` derives the limit from the container and
    follows resizes. If neither option is set, nothing is evicted."""

    is_memory_max_derived: bool = False
    """Whether `--memory-max` was not given, and follows the container's limit. It is no option."""

    client_memory_max_bytes: int = option(
        "client-memory-max",
        either({"0": 0}, between(size_bytes, "1KiB", "1024GiB")),
        "SIZE",
        "0",
        "memory budget for all clients; 0: whatever records leave free, up to 2GiB",
    )
    """This covers transactions, subscriptions, partial commands, and unread replies and messages.
    When it runs out, the largest consumers are rejected or disconnected."""

    @property
    def evicts_above(self) -> int:
        """`--memory-max` if the node evicts records at that limit, else 0."""
        return 0 if self.eviction == "none" else self.memory_max_bytes

    def memory_limit_warning(self, name: str, limit_bytes: int, *, is_machine: bool) -> str:
        """Return a warning if `--memory-max` does not suit a system limit; empty: it does."""
        fitting_mib = memory_max_within(limit_bytes) // MIB
        limit = f"{name} is {limit_bytes // MIB} MiB"
        remedy = f"set --memory-max {fitting_mib}MiB, or give" if fitting_mib else "give"
        if not self.memory_max_bytes:
            text = f"{limit}, and there is no --memory-max: writes are refused when that is nearly "
            return "" if is_machine else f"{text}used up; {remedy} the node more memory"
        if (planned := planned_bytes(self.memory_max_bytes)) <= limit_bytes:
            return ""
        planned_mib = (planned + MIB - 1) // MIB
        return (
            f"--memory-max needs {planned_mib} MiB, and {limit}: the node may be killed "
            f"when it fills up; {remedy} it more memory"
        )
