"""Builds the membership actors: ring keeper, peers and their links, and failure detector."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from actors import ChildSpec, MailboxSpec, Overflow, SupervisorSpec
from cluster.assembly.wiring import Wiring, advertised
from cluster.config import Config
from cluster.core.failure_detector.members import SwimSettings
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.ring.cluster_ids import ClusterIds, NodePlace
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS, RingMember
from cluster.core.ring_keeper.founding import StartPlan, plan_start
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.ring_keeper.ring_machine import RingMachine
from cluster.core.types import BootId
from cluster.net.tcp.dns import is_name
from cluster.parsing.values import is_local
from cluster.plugins import SeedSource
from cluster.services.failure_detector.failure_detector import FailureDetector
from cluster.services.peers.link import LinkOptions
from cluster.services.peers.peers import Peers
from cluster.services.peers.seed_poller import SeedPoller
from cluster.services.peers.seed_resolver import LookUp, SeedResolver
from cluster.services.peers.traffic import Traffic
from cluster.services.ring_keeper.idle_warning import CommandAccess, IdleWarning
from cluster.services.ring_keeper.ring_keeper import RingKeeper
from cluster.wire.codec import Codec

DETECTOR_MESSAGES: Final = 1024
"""Capacity of the failure detector's mailbox. Excess messages are dropped, like lost packets."""


def members_spec(
    wiring: Wiring,
    journal: FoundJournal | None,
    on_outdated: Callable[[BootId, str], None],
    look_up: LookUp | None,
    source: SeedSource | None,
    own_address: Callable[[], Awaitable[str]],
) -> SupervisorSpec:
    """Return the supervisor spec for the actors that maintain the ring and the list of peers.

    Args:
        wiring: the node's shared dependencies.
        journal: holds the saved ring and vote; None if the node has no journal.
        on_outdated: called with `Reject.known_boot` and the reason when a peer rejects this boot.
        look_up: resolves a host name to addresses. If None, as in simulation, names are used as is.
        source: the `--seed-source` plug-in, if any.
        own_address: waits until the node is listening, then returns its advertised address.
    """
    cluster_ids = () if journal is None else _saved_cluster_ids(wiring, journal)
    consensus = RingConsensus(
        wiring.config.node_id, wiring.boot, None if journal is None else journal.vote
    )
    plan = _start_plan(wiring.config, consensus, journal)
    if plan.saved_ring is not None and "failure_detector" not in wiring.absent:
        # Set the members before any client connects. Otherwise, early requests could use the clock
        # before it has been compared with another clock.
        wiring.environment.set_members(each.id for each in plan.saved_ring.members)
    names = [seed for seed in wiring.config.seeds if is_name(seed)]
    finders = []
    if look_up is not None and names:
        look = look_up  # keeps the narrowed type inside the lambda
        finders.append(ChildSpec("seed_names", lambda: SeedResolver(wiring.node, names, look)))
    if source is not None:

        def poller() -> SeedPoller:
            return SeedPoller(wiring.node, source, own_address, threads=wiring.threads)

        finders.append(ChildSpec("seed_source", poller))
    return SupervisorSpec(
        "",
        (
            ChildSpec("ring_keeper", lambda: _ring_keeper(wiring, plan, consensus)),
            ChildSpec("peers", lambda: _peers(wiring, on_outdated, cluster_ids)),
            *finders,
        ),
    )


def detector_spec(wiring: Wiring) -> ChildSpec:
    """Return the spec of the failure detector, which does not run with static membership."""
    return ChildSpec(
        "failure_detector",
        lambda: _detector(wiring),
        mailbox=MailboxSpec(capacity=DETECTOR_MESSAGES, overflow=Overflow.DROP_NEW),
    )


def _place(config: Config) -> NodePlace:
    """Return the address and seeds by which a node detects that its disk has been moved.

    The seeds are omitted if another host could reach different machines through the same seeds.
    That applies to host names, to plug-ins, and to loopback seeds if the node's own address is not
    a loopback address.
    """
    address = advertised(config.advertise, config.bind)
    is_relative = any(map(is_local, config.seeds)) and not is_local(address)
    if is_relative or config.seed_source or config.transport or any(map(is_name, config.seeds)):
        return NodePlace(address)
    return NodePlace(address, tuple(sorted(config.seeds)))


def _saved_cluster_ids(wiring: Wiring, journal: FoundJournal) -> ClusterIds:
    """Return the saved cluster ids, or an empty tuple if the node has moved."""
    config = wiring.config
    has_moved = journal.start_at(config.node_id, _place(config))
    ring = journal.ring
    if has_moved and ring is not None and len(ring.everyone()) > 1:
        wiring.log(
            "info" if config.has_seeds else "warning",
            "--data-dir: it was written at another address, and may be a copy. This node "
            "therefore finds other members only through its own --seed or theirs",
        )
    return journal.cluster_ids.cluster_ids


def _start_plan(
    config: Config, consensus: RingConsensus, journal: FoundJournal | None
) -> StartPlan:
    if journal is None:
        return plan_start(config.founding)
    return plan_start(config.founding, journal.ring, consensus.ring_found, journal.founding)


def _ring_keeper(wiring: Wiring, plan: StartPlan, consensus: RingConsensus) -> RingKeeper:
    config, environment = wiring.config, wiring.environment
    core = RingMachine(
        RingMember(config.node_id, UNKNOWN_ADDRESS, config.weight, config.zone),
        plan,
        consensus,
        environment.now,
        environment.random(f"ballots/{config.node_id}"),
        partitions=config.virtual_nodes,
        replication_factor=config.replication_factor,
    )
    warning = IdleWarning(wiring.node, _command_access(config), joins=config.join)
    return RingKeeper(wiring.node, core, warning)


def _command_access(config: Config) -> CommandAccess:
    """Return what a CLI command needs to reach this node from any working directory."""
    tls_ca = ""
    if config.tls_cert is not None:
        tls_ca = str(Path(config.tls_ca).absolute()) if config.tls_ca else "system"
    return CommandAccess(
        tls_ca=tls_ca,
        needs_certificate=config.tls_client_auth == "required",
        needs_identity=config.auth_file is not None,
        needs_transport=config.transport is not None,
    )


def _peers(
    wiring: Wiring, on_outdated: Callable[[BootId, str], None], cluster_ids: ClusterIds
) -> Peers:
    config, node, local, limits = wiring.config, wiring.node, wiring.local, wiring.limits
    credential = wiring.access_control.node_credential

    def entry(address: str) -> MemberEntry:
        runs_detector = local(address).runs_detector
        return MemberEntry(
            config.node_id, address, node.boot, config.zone, config.weight, runs_detector
        )

    def options(address: str) -> LinkOptions:
        return LinkOptions(
            node,
            local(address).hello(),
            credential(),
            Codec("json" if config.codec == "json" else "msgpack", limits),
            Traffic(node.registry, "peer"),
            on_outdated,
        )

    return Peers(
        wiring.node,
        entry,
        config.seeds,
        options,
        clock_offset_max_ms=config.clock_offset_max_ms,
        log_held=wiring.log_suppressed,
        cluster_ids=cluster_ids,
    )


def _detector(wiring: Wiring) -> FailureDetector:
    config = wiring.config
    settings = SwimSettings(
        probe_interval_s=config.probe_interval_s,
        probe_timeout_s=config.probe_timeout_s,
        sample=config.probe_sample,
        clock_offset_max_ms=config.clock_offset_max_ms,
    )
    return FailureDetector(wiring.node, settings)
