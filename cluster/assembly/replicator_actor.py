"""The replicator, which owns the records, and the journal, which keeps them on a disk."""

from collections.abc import Callable
from typing import Final

from actors import ChildSpec, MailboxSpec, Overflow, SupervisorSpec
from cluster.assembly.wiring import Wiring
from cluster.config.requests import USUAL_FRAME_BYTES
from cluster.core.journal.ledger import JournalLedger
from cluster.core.replicator.common.settings import Settings
from cluster.redis.core.register_steps import KEY_COMMANDS
from cluster.services.journal.journal import Journal, JournalOptions
from cluster.services.journal.loading import LoadedJournal
from cluster.services.replicator.building import build_replicator
from cluster.services.replicator.options import ReplicatorOptions
from cluster.services.replicator.replicator import Replicator, weigh

REPLICATOR_BATCHES: Final = 4096
REPLICATOR_BYTES: Final = 64 << 20
"""Frames that may wait for the replicator; more are answered `OVERLOADED`."""

LAST_SAVE_S: Final = 10.0
"""How long a clean shutdown waits until the last changes are on the disk. All actors together get
no more time to stop."""

ROUND_BYTES: Final = 1 << 20
"""Most bytes of one round, so that small requests do not wait behind a huge frame."""

REPLY_BYTES: Final = USUAL_FRAME_BYTES // 2
"""Most bytes of a reply to a node, which may still have that frame while limits are raised."""


def journal_spec(
    wiring: Wiring,
    journal: LoadedJournal,
    on_failure: Callable[[str], None],
    inherit: Callable[[], JournalLedger],
) -> SupervisorSpec:
    """Return the specification of the journal. It starts before the replicator and ends after.

    For the two functions, see `JournalOptions`.
    """
    ledger, upkeep, config = journal.ledger, journal.upkeep, wiring.config
    ledger.is_strict = not config.fsync_interval_s
    options = JournalOptions(
        cluster=config.cluster_name,
        partitions=config.virtual_nodes,
        interval_s=config.fsync_interval_s,
        files=journal.files,
        boots=wiring.journal_boots,
        ends_ms=wiring.journal_ends_ms,
        is_damaged=ledger.found is not None and not ledger.found.is_whole,
        inherit=inherit,
        on_failure=on_failure,
    )
    return SupervisorSpec(
        "",
        (ChildSpec("journal", lambda: Journal(wiring.node, upkeep, options), grace_s=LAST_SAVE_S),),
    )


def replicator_spec(
    wiring: Wiring,
    journal: JournalLedger | None,
    on_serving: Callable[[], None],
    on_fenced: Callable[[str, int], None],
) -> ChildSpec:
    """Return the specification of the replicator.

    `on_serving` is called once, when a quorum is reachable for every key. For `on_fenced`, see
    `ReplicatorOptions`.
    """
    return ChildSpec(
        "replicator",
        lambda: _replicator(wiring, journal, on_serving, on_fenced),
        mailbox=MailboxSpec(
            capacity=REPLICATOR_BATCHES,
            overflow=Overflow.REJECT,
            weigh=weigh,
            weight_max=REPLICATOR_BYTES,
        ),
    )


def _replicator(
    wiring: Wiring,
    journal: JournalLedger | None,
    on_serving: Callable[[], None],
    on_fenced: Callable[[str, int], None],
) -> Replicator:
    config = wiring.config
    settings = Settings(
        node_id=config.node_id,
        boot=wiring.boot,
        value_max=config.value_max_bytes,
        round_bytes_max=min(ROUND_BYTES, config.frame_max_bytes // 2),
        reply_bytes_max=min(REPLY_BYTES, config.frame_max_bytes // 2),
        client_reply_bytes_max=config.frame_max_bytes // 2,
        commands=KEY_COMMANDS,
        hedging=not config.no_hedging,
        read_repair=not config.no_read_repair,
        memory_max=config.memory_max_bytes,
        evicts=config.eviction != "none",
        clock_doubt=wiring.environment.why_unsure,
    )
    return build_replicator(
        wiring.node,
        ReplicatorOptions(
            settings=settings,
            partitions=config.virtual_nodes,
            clock_offset_max_ms=config.clock_offset_max_ms,
            tombstone_ttl_ms=config.tombstone_ttl_ms,
            tombstone_max_bytes=config.tombstone_max_bytes,
            on_serving=on_serving,
            on_fenced=on_fenced,
            sync_interval_ms=0 if config.no_anti_entropy else round(config.sync_interval_s * 1000),
            journal=journal,
            copy_reader=wiring.copy_reader,
            machine=wiring.machine,
        ),
    )
