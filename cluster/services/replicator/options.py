"""The replicator's options, and the extreme but valid limits that buggify can substitute."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

import attrs

from cluster.core.journal.ledger import JournalLedger
from cluster.core.replicator.common.settings import Settings
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.memory.sizing import MachineMemory
from cluster.core.storage.table import RecordTable
from cluster.environment import Environment

BUGGIFIED_RESEND_S: Final = 0.001
BUGGIFIED_BYTES_MAX: Final = 256
BUGGIFIED_REQUESTS_MAX: Final = 2
"""Limits that make a node resend immediately, split rounds and replies, and refuse early."""


@attrs.frozen(kw_only=True)
class ReplicatorOptions:
    """The replicator's options.

    Attributes:
        settings: the coordinator's settings.
        partitions: number of partitions in the ring.
        table: the node's records, including those loaded from the journal.
        clock: the source of stamps.
        tombstone_ttl_ms: minimum age at which a tombstone may be purged.
        tombstone_max_bytes: marker memory that is exempt from the memory limit.
        on_serving: called once, when every key has a quorum and no local replica is recovering.
        on_fenced: called when a peer has fenced this boot, with that peer's id and the fence. The
            node must then restart with a later boot id.
        journal: tracks what was loaded from disk and what must be saved; None without a disk.
        sync_interval_ms: the anti-entropy interval; 0 if this node starts no comparisons.
        machine: measures the process's memory; None if the node is simulated or shares a process.
    """

    settings: Settings
    partitions: int
    table: RecordTable
    clock: HybridClock
    tombstone_ttl_ms: int
    on_serving: Callable[[], None]
    on_fenced: Callable[[str, int], None] = lambda *_: None
    tombstone_max_bytes: int = 0
    sync_interval_ms: int = 0
    journal: JournalLedger | None = None
    machine: MachineMemory | None = None


def buggified(settings: Settings, environment: Environment) -> Settings:
    """Return the settings with any limits that buggify overrides for this boot."""
    changes: dict[str, Any] = {}
    if environment.buggify("replicator_resends_at_once"):
        changes["resend_first_s"] = BUGGIFIED_RESEND_S
    if environment.buggify("replicator_small_rounds"):
        changes["round_bytes_max"] = BUGGIFIED_BYTES_MAX
    if environment.buggify("replicator_small_replies"):
        changes["reply_bytes_max"] = BUGGIFIED_BYTES_MAX
        changes["client_reply_bytes_max"] = BUGGIFIED_BYTES_MAX
    if environment.buggify("replicator_small_replies", 1.0):
        changes["small_record_bytes"] = 0
    if environment.buggify("replicator_takes_few_requests"):
        changes["requests_max"] = partial(_requests_max, settings, environment)
    if environment.buggify("replicator_hedges_at_once"):
        changes["hedge_max_s"] = BUGGIFIED_RESEND_S
    if environment.buggify("replicator_small_repairs"):
        changes["repair_keys"] = 1
    return attrs.evolve(settings, **changes) if changes else settings


def _requests_max(usual: Settings, environment: Environment) -> int:
    """Return the lowered request limit while buggify applies it, and otherwise the usual limit."""
    is_site_on = environment.buggify("replicator_takes_few_requests", 1.0)
    return BUGGIFIED_REQUESTS_MAX if is_site_on else usual.requests_max()
