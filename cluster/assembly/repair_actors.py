"""Builds the actors that keep replicas in sync: rebalancer, anti-entropy and hint queue."""

from typing import Final

from actors import ChildSpec, MailboxSpec, Overflow, SupervisorSpec
from cluster.assembly.wiring import Wiring
from cluster.core.anti_entropy.differences import PurgeAges
from cluster.core.hint_queue.store import HintLedger, HintLimits
from cluster.core.messages.transfer import PAGE_BYTES_MAX
from cluster.services.anti_entropy.anti_entropy import AntiEntropy, AntiEntropyOptions
from cluster.services.hint_queue.hint_queue import HintQueue, weigh
from cluster.services.rebalancer.rebalancer import Rebalancer, RebalancerOptions

HINT_MAILBOX_CAPACITY: Final = 4096
HINT_MAILBOX_BYTES: Final = 32 << 20
"""Limits of the hint queue's mailbox. Missed writes that do not fit are left to anti-entropy."""


def repair_spec(wiring: Wiring) -> SupervisorSpec:
    """Return the supervisor spec for the repair actors that are enabled."""
    config = wiring.config
    specs = [ChildSpec("rebalancer", lambda: _rebalancer(wiring))]
    # Anti-entropy must outlive the hint queue, which sends it `MarkDirty` for dropped hints.
    if not config.no_anti_entropy:
        specs.append(ChildSpec("anti_entropy", lambda: _anti_entropy(wiring)))
    if not config.no_hints:
        mailbox = MailboxSpec(
            capacity=HINT_MAILBOX_CAPACITY,
            overflow=Overflow.REJECT,
            weigh=weigh,
            weight_max=HINT_MAILBOX_BYTES,
        )
        ledger = HintLedger()
        specs.append(ChildSpec("hint_queue", lambda: _hint_queue(wiring, ledger), mailbox=mailbox))
    return SupervisorSpec("", tuple(specs))


def _rebalancer(wiring: Wiring) -> Rebalancer:
    config = wiring.config
    return Rebalancer(
        wiring.node,
        RebalancerOptions(
            page_bytes=min(PAGE_BYTES_MAX, config.frame_max_bytes // 4),
            value_max=config.value_max_bytes,
            sources_max=config.rebalance_sources,
            bytes_per_s=config.rebalance_rate,
            moves=not config.no_rebalance,
        ),
    )


def _anti_entropy(wiring: Wiring) -> AntiEntropy:
    config = wiring.config
    return AntiEntropy(
        wiring.node,
        AntiEntropyOptions(
            interval_s=config.sync_interval_s,
            ages=PurgeAges(
                config.tombstone_ttl_ms, config.clock_offset_max_ms, bool(config.memory_max_bytes)
            ),
            marks_missed=config.no_hints,
        ),
    )


def _hint_queue(wiring: Wiring, ledger: HintLedger) -> HintQueue:
    config = wiring.config
    limits = HintLimits(
        config.hint_count_max,
        config.hint_bytes_max,
        config.hint_node_count_max,
        config.hint_ttl_s,
        config.hint_node_bytes_max,
    )
    return HintQueue(wiring.node, ledger, partitions=config.virtual_nodes, limits=limits)
