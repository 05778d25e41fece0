"""Options of the replicator, and the unusual but legal limits that buggify gives it."""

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
"""Limits with which a node resends at once, splits rounds and replies, and refuses early."""


@attrs.frozen(kw_only=True)
class ReplicatorOptions:
    """The replicator's options.

    Attributes:
        settings: settings of the node, for its coordinator.
        partitions: number of partitions of the ring.
        table: its records, with those that the journal had.
        clock: makes its stamps.
        tombstone_ttl_ms: least age at which a tombstone may be purged.
        tombstone_max_bytes: memory of markers that does not count for a memory limit.
        on_serving: called once, when a quorum is reachable for every key.
        on_fenced: called with a peer that has fenced this boot, and the fence; the node has to
            start again in a later boot.
        journal: what was on this node's disk, and what has to be saved there; None: there is none.
        sync_interval_ms: the interval of this node's comparisons of replicas; 0: it begins none.
        machine: the memory of the process; None: the node shares one, or is simulated.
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
    """Return the settings, with other limits where buggify chooses them for this boot."""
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
    """Return the low limit of requests until its site is stopped, and then the usual one."""
    is_site_on = environment.buggify("replicator_takes_few_requests", 1.0)
    return BUGGIFIED_REQUESTS_MAX if is_site_on else usual.requests_max()
