"""Creates and connects the replicator's components, none of which refers back to the actor."""

import attrs

from cluster.core.journal.ledger import FlushAnswers
from cluster.core.replicator.dispatch import Dispatcher
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage.memory.limit import make_memory_limit
from cluster.core.telemetry.metrics import Counter
from cluster.services.node_context import NodeContext
from cluster.services.replicator.destinations import PeerLinks, ReplyRoutes
from cluster.services.replicator.digest_answers import DigestAnswers
from cluster.services.replicator.disk_account import DiskAccount
from cluster.services.replicator.followers import Followers
from cluster.services.replicator.held_replies import HeldReplies
from cluster.services.replicator.memory_manager import MemoryManager, refusal_counter
from cluster.services.replicator.memory_watch import MemoryWatch
from cluster.services.replicator.messaging.client_frames import ClientFrames
from cluster.services.replicator.messaging.journal_exchange import JournalExchange
from cluster.services.replicator.messaging.outbox import ReplicatorOutbox
from cluster.services.replicator.messaging.peer_frames import PeerFrames
from cluster.services.replicator.messaging.popularity_reports import PopularityReports
from cluster.services.replicator.messaging.readiness import Readiness
from cluster.services.replicator.messaging.ring_follower import RingFollower
from cluster.services.replicator.messaging.timers import ReplicatorTimers
from cluster.services.replicator.metrics import ReplicatorMetrics
from cluster.services.replicator.options import ReplicatorOptions, buggified
from cluster.services.replicator.pushes import Pushes
from cluster.services.replicator.record_queries import RecordQueries
from cluster.services.replicator.replica_reader import ReplicaReader
from cluster.services.replicator.replica_recovery import ReplicaRecovery
from cluster.services.replicator.replicator import Replicator, ReplicatorParts
from cluster.services.replicator.request_spans import RequestSpans
from cluster.services.replicator.row_account import RowAccount


@attrs.frozen
class BuiltReplicator:
    """A replicator, and the two objects that access its state without messages.

    Attributes:
        actor: the actor's behaviour, which is never restarted.
        replica_reader: lets the Redis port read local records, and ordered databases count rows.
        flush_answers: lets the journal save the last changes after the replicator has stopped; None
            without a disk.
    """

    actor: Replicator
    replica_reader: ReplicaReader
    flush_answers: FlushAnswers | None


def build_replicator(node: NodeContext, options: ReplicatorOptions) -> BuiltReplicator:
    """Build a replicator, including any records that were loaded from the journal."""
    ledger = options.journal
    refusals = refusal_counter(node.registry)
    coordinator = _build_coordinator(node, options, refusals)
    time = coordinator.time
    replicas = coordinator.replicas
    dispatcher = Dispatcher(coordinator, ledger, tombstone_ttl_ms=options.tombstone_ttl_ms)
    voting = dispatcher.voting
    links = PeerLinks(coordinator, node.trace)

    # Components that maintain the local replicas.
    readiness = Readiness(coordinator, voting, dispatcher.recovery.rows, options.on_serving)
    recovering = ReplicaRecovery(node, dispatcher, links, on_change=readiness.check, journal=ledger)
    decisions = recovering.decisions  # shared, since an actor has only one `SumsDue` timer
    memory = MemoryManager(
        node, coordinator, replicas.table, replicas.memory_limit, decisions, refusals
    )
    digests = DigestAnswers(node, coordinator, links, voting, options)
    popular = PopularityReports(node, replicas.table, coordinator.routes, links)
    timers = ReplicatorTimers(node, coordinator, memory, popular, dispatcher.recovery.clock_trust)

    # Components that send and measure the output.
    pushes = Pushes(
        coordinator.pusher,
        node.trace,
        partitions=options.partitions,
        hint_queue=node.refs.hint_queue,
        anti_entropy=node.refs.anti_entropy,
    )
    metrics = ReplicatorMetrics(node, coordinator.counters, coordinator.output.early_sessions)
    spans = None if node.spans is None else RequestSpans(node.spans)
    reply_routes = ReplyRoutes()
    held = replicas.disk = None if ledger is None else HeldReplies(ledger, time, node.registry)
    outbox = ReplicatorOutbox(
        node,
        time,
        coordinator.output,
        links=links,
        reply_routes=reply_routes,
        pushes=pushes,
        metrics=metrics,
        spans=spans,
        held=held,
        own_saved=coordinator.own_saved,
    )

    # Components that handle messages from the journal, clients, peers and other actors.
    journal = flush_answers = disk_account = None
    if ledger is not None:
        assert held is not None, "a node with a disk holds replies"
        assert node.refs.journal is not None, "and has the actor that writes to it"
        assert dispatcher.recovery.disk is not None, "and recovers from it"
        flush_answers = FlushAnswers(ledger, dispatcher.recovery.disk)
        disk_account = DiskAccount(node.registry, ledger, replicas, dispatcher.recovery, refusals)
        journal = JournalExchange(
            flush_answers,
            node.refs.journal,
            held,
            time,
            node.trace,
            on_saved=recovering.on_saved,
            on_disk=disk_account.on_flush,
            send_released=outbox.send_released,
        )
    clients = ClientFrames(dispatcher, links, reply_routes, metrics, spans, held, node.trace)
    peers = PeerFrames(
        node,
        dispatcher,
        links=links,
        outbox=outbox,
        digests=digests,
        recovering=recovering,
        readiness=readiness,
        popular=popular,
        spans=spans,
    )
    ring = RingFollower(coordinator, links, digests, recovering, readiness, journal)
    followers = Followers(replicas.table, node.registry)
    queries = RecordQueries(
        coordinator, dispatcher.replica, digests, dispatcher.recovery.counters, voting, held
    )

    parts = ReplicatorParts(
        clients=clients,
        peers=peers,
        ring=ring,
        links=links,
        outbox=outbox,
        timers=timers,
        pushes=pushes,
        digests=digests,
        recovering=recovering,
        memory=memory,
        memory_watch=MemoryWatch(
            node, time, replicas, options.machine, dispatcher.recovery.follow_size, refusals
        ),
        rows=RowAccount(
            replicas,
            dispatcher.recovery.sizes,
            node.refs.ordered,
            options.machine,
            disk_account,
            has_caches=bool(options.settings.ordered_caches),
        ),
        popular=popular,
        followers=followers,
        queries=queries,
        metrics=metrics,
        journal=journal,
    )
    actor = Replicator(node, coordinator, parts)
    return BuiltReplicator(actor, ReplicaReader(coordinator, metrics, ledger), flush_answers)


def _build_coordinator(
    node: NodeContext, options: ReplicatorOptions, refusals: Counter
) -> Coordinator:
    """Build the coordinator from the restored table, clock and known boots."""
    ledger = options.journal
    settings = buggified(options.settings, node.environment)
    memory_limit = make_memory_limit(
        options.table,
        settings.memory_max,
        evicts=settings.evicts,
        uncounted_bytes_max=options.tombstone_max_bytes,
        refusals=refusals,
    )
    return Coordinator(
        settings,
        options.clock,
        options.table,
        node.new_id,
        memory_limit,
        known_boots=None if ledger is None else ledger.known_boots,
        on_fenced=options.on_fenced,
    )
