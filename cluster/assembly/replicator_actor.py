"""The replicator, which owns the records, and the journal, which keeps them on a disk."""

from collections.abc import Callable, Collection
from typing import Final

from actors import ChildSpec, MailboxSpec, Overflow, SupervisorSpec
from cluster.assembly.wiring import Wiring
from cluster.core.replication.context import Settings
from cluster.services.journal.files import JournalFiles
from cluster.services.journal.journal import Journal, JournalOptions
from cluster.services.replicator.options import ReplicatorOptions
from cluster.services.replicator.replicator import Replicator, weigh

REPLICATOR_BATCHES: Final = 4096
REPLICATOR_BYTES: Final = 64 << 20
"""Frames that may wait for the replicator; more are answered `OVERLOADED`."""

LAST_SAVE_S: Final = 30.0
"""How long a clean shutdown waits until the last changes are on the disk."""

ROUND_BYTES: Final = 1 << 20
"""Most bytes of one round, so that small requests do not wait behind a huge frame."""


def journal_spec(
    wiring: Wiring, files: JournalFiles, on_failure: Callable[[str], None]
) -> SupervisorSpec:
    """Return the specification of the journal. It starts before the replicator and ends after.

    `on_failure` is called if the node has to end because its disk fails.
    """
    assert wiring.journal is not None, "it was loaded from these files"
    ledger, config = wiring.journal, wiring.config
    ledger.is_strict = not config.fsync_interval_s
    options = JournalOptions(
        cluster=config.cluster_name,
        partitions=config.virtual_nodes,
        interval_s=config.fsync_interval_s,
        files=files,
        on_failure=on_failure,
    )
    return SupervisorSpec(
        "",
        (ChildSpec("journal", lambda: Journal(wiring.node, ledger, options), grace_s=LAST_SAVE_S),),
    )


def replicator_spec(
    wiring: Wiring, on_serving: Callable[[], None], on_fenced: Callable[[str, int], None]
) -> ChildSpec:
    """Return the specification of the replicator.

    `on_serving` is called once, when a quorum is reachable for every key. For `on_fenced`, see
    `ReplicatorOptions`.
    """
    return ChildSpec(
        "replicator",
        lambda: _replicator(wiring, on_serving, on_fenced),
        mailbox=MailboxSpec(
            capacity=REPLICATOR_BATCHES,
            overflow=Overflow.REJECT,
            weigh=weigh,
            weight_max=REPLICATOR_BYTES,
        ),
    )


def _hinted(wiring: Wiring) -> Collection[int]:
    """Return the partitions in which no owner may purge anything: this node queues hints for them.

    If its journal is far behind, these are all: a purged delete could be undone by a crash.
    """
    journal = wiring.journal
    if journal is not None and journal.is_behind(wiring.environment.now()):
        return range(wiring.config.virtual_nodes)
    return wiring.hint_ledger.partitions


def _replicator(
    wiring: Wiring, on_serving: Callable[[], None], on_fenced: Callable[[str, int], None]
) -> Replicator:
    config = wiring.config
    settings = Settings(
        node_id=config.node_id,
        boot=wiring.boot,
        value_max=config.value_max_bytes,
        round_bytes_max=min(ROUND_BYTES, config.frame_max_bytes // 2),
        reply_bytes_max=config.frame_max_bytes // 2,
        hedging=not config.no_hedging,
        read_repair=not config.no_read_repair,
        memory_max=config.memory_max_bytes,
        evicts=config.eviction != "none",
        clock_doubt=wiring.environment.why_unsure,
    )
    return Replicator(
        wiring.node,
        ReplicatorOptions(
            settings=settings,
            partitions=config.virtual_nodes,
            clock_offset_max_ms=config.clock_offset_max_ms,
            tombstone_ttl_ms=config.tombstone_ttl_ms,
            hinted=lambda: _hinted(wiring),
            on_serving=on_serving,
            on_fenced=on_fenced,
            known_boots=wiring.known_boots,
            sync_interval_ms=0 if config.no_anti_entropy else round(config.sync_interval_s * 1000),
            journal=wiring.journal,
            copy_reader=wiring.copy_reader,
        ),
    )
