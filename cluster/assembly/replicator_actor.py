"""Builds the replicator, which owns the records, and the journal, which saves them to disk."""

from collections.abc import Callable
from typing import Final

from actors import ChildSpec, MailboxSpec, Overflow, SupervisorSpec
from cluster.assembly.wiring import Wiring
from cluster.config import Config
from cluster.config.requests import USUAL_FRAME_BYTES
from cluster.core.journal.ledger import FlushAnswers, JournalLedger
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.owners.peer_journals import NO_POSITION
from cluster.core.replicator.common.settings import Settings
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.memory.limit import make_table
from cluster.core.storage.table import RecordTable
from cluster.redis.core.register_steps import KEY_COMMANDS
from cluster.services.journal.journal import Journal, JournalOptions
from cluster.services.journal.loading import LoadedJournal
from cluster.services.replicator.building import BuiltReplicator, build_replicator
from cluster.services.replicator.options import ReplicatorOptions
from cluster.services.replicator.replicator import Replicator, weigh

REPLICATOR_BATCHES: Final = 4096
REPLICATOR_BYTES: Final = 64 << 20
"""Limits of the replicator's mailbox. Requests that do not fit are rejected with `OVERLOADED`."""

FINAL_FLUSH_S: Final = 10.0
"""How long a clean shutdown waits for the final flush. This equals the actor system's timeout for
stopping all actors, so a higher value would have no effect."""

ROUND_BYTES: Final = 1 << 20
"""Maximum size of one round, so that small requests do not queue behind a huge frame."""

REPLY_BYTES: Final = USUAL_FRAME_BYTES // 2
"""Maximum size of a reply to a peer. It is based on the default `--frame-max`, because the peer may
still use the default while an operator raises that limit node by node."""


def journal_spec(
    wiring: Wiring, journal: LoadedJournal, inherit: Callable[[], FlushAnswers]
) -> SupervisorSpec:
    """Return the journal's spec. The journal starts before the replicator and stops after it.

    `JournalOptions` describes `inherit`.
    """
    found, upkeep, config = journal.found, journal.upkeep, wiring.config
    options = JournalOptions(
        cluster=config.cluster_name,
        partitions=config.virtual_nodes,
        interval_s=config.fsync_interval_s,
        files=journal.files,
        boots=wiring.journal_boots,
        ends_ms=wiring.journal_ends_ms,
        position=NO_POSITION if found.replay is None else found.replay.position,
        is_damaged=found.replay is not None and not found.replay.is_whole,
        inherit=inherit,
    )
    return SupervisorSpec(
        "",
        (
            ChildSpec(
                "journal", lambda: Journal(wiring.node, upkeep, options), grace_s=FINAL_FLUSH_S
            ),
        ),
    )


def replicator_spec(built: Callable[[], Replicator]) -> ChildSpec:
    """Return the replicator's spec. The replicator is built once per boot and never restarted."""
    return ChildSpec(
        "replicator",
        built,
        mailbox=MailboxSpec(
            capacity=REPLICATOR_BATCHES,
            overflow=Overflow.REJECT,
            weigh=weigh,
            weight_max=REPLICATOR_BYTES,
        ),
    )


def empty_table(config: Config, journal: LoadedJournal | None) -> RecordTable:
    """Return an empty record table that suits the configuration and the loaded journal."""
    bytes_max = config.memory_max_bytes
    if journal is not None:  # the journal must have room for the table's watermarks
        bytes_max = min(bytes_max, journal.upkeep.disk.size_bytes or bytes_max)
    return make_table(
        config.virtual_nodes,
        bytes_max,
        evicts=config.eviction != "none",
        saved_slots=0 if journal is None else journal.found.watermark_slots,
        cache_databases=config.resp_evict,
    )


def make_replicator(
    wiring: Wiring,
    table: RecordTable,
    found: FoundJournal | None,
    on_serving: Callable[[], None],
    on_fenced: Callable[[str, int], None],
) -> BuiltReplicator:
    """Build the replicator with any loaded records. `ReplicatorOptions` describes the callbacks."""
    config = wiring.config
    clock = HybridClock(config.clock_offset_max_ms)
    journal = None
    if found is not None:
        journal = JournalLedger(found, table, clock, is_strict=not config.fsync_interval_s)
    settings = Settings(
        node_id=config.node_id,
        boot=wiring.boot,
        value_max=config.value_max_bytes,
        round_bytes_max=min(ROUND_BYTES, config.frame_max_bytes // 2),
        reply_bytes_max=min(REPLY_BYTES, config.frame_max_bytes // 2),
        client_reply_bytes_max=config.frame_max_bytes // 2,
        commands=KEY_COMMANDS,
        may_name_keys=wiring.access_control.authority.shows_all_keys,
        hedging=not config.no_hedging,
        read_repair=not config.no_read_repair,
        memory_max=config.memory_max_bytes,
        evicts=config.eviction != "none",
        ordered_caches=config.ordered_caches,
        clock_doubt=wiring.environment.why_unsure,
        is_clock_learned=wiring.environment.is_learned,
    )
    return build_replicator(
        wiring.node,
        ReplicatorOptions(
            settings=settings,
            partitions=config.virtual_nodes,
            table=table,
            clock=clock,
            tombstone_ttl_ms=config.tombstone_ttl_ms,
            tombstone_max_bytes=config.tombstone_max_bytes,
            on_serving=on_serving,
            on_fenced=on_fenced,
            sync_interval_ms=0 if config.no_anti_entropy else round(config.sync_interval_s * 1000),
            journal=journal,
            machine=wiring.machine,
        ),
    )
