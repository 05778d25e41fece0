"""The context passed to every actor: ids, environment, metrics, logging and actor refs."""

from collections.abc import Callable
from typing import Never, Protocol

import attrs

from actors import Context, Ref
from actors.tracing import TraceLog
from cluster.core.telemetry.metrics import Registry
from cluster.core.telemetry.plugin_failures import PluginFailures
from cluster.core.types import BootId, NodeId
from cluster.services.client_failures import ClientFailures
from cluster.services.decisions import StoryEntry, record_decision
from cluster.services.inboxes import NodeRefs
from cluster.services.incidents import Incidents
from cluster.services.messages.peers import MembersChanged, PeerNews
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_clock import NodeClock
from cluster.services.spans import Spans
from cluster.services.subscribers import Subscribers


class LogFunction(Protocol):
    """Writes a message to the node's log. Returns False if it was suppressed as a repeat."""

    def __call__(self, level: str, text: str, *, peer: str = "", depth: int = 1) -> bool: ...  # noqa: D102


class BugListeners(list[Callable[[str], None]]):
    """Each is told of a bug that the node survives without a crash, so that tests fail."""


@attrs.frozen(kw_only=True)
class NodeContext:
    """Shared by all actors of one node.

    Attributes:
        node_id: id of this node.
        boot: id of its current boot.
        journal_ends: each boot in the loaded journal, with an upper bound on when it was last
            written; see `Hello`.
        journal_position: the position of the loaded journal; see `Hello`.
        environment: clocks, randomness and network.
        registry: the node's metrics.
        refs: the other actors.
        new_id: returns an id that is unique within this node.
        trace: the node's trace.
        log: logs a message, given its level (`info`, `warning` or `error`) and text. The optional
            `peer` is the id or address of the peer concerned.
        happened: adds an entry to the event log, given its kind, subject and text. Actors use
            `announce` instead.
        spans: creates and emits the spans of traced requests; None if spans are disabled.
        token: returns the token that this node uses when it acts as a client, or None if the
            cluster has no identities.
        is_stopping: returns whether the node's actors are being stopped, also after a crash.
        plugin_failures: the latest error of each plug-in.
        ring_changes: the subscribers to the ring; see `FollowedRing`.
        peer_changes: the subscribers to the reachability of peers; see `FollowedPeers`.
        member_changes: the subscribers to the whole member list.
        on_bug: see `BugListeners`.
        client_failures: records the refusals, failed calls and disconnects on all ports.
        incidents: records the problems of applications.
    """

    node_id: NodeId
    boot: BootId
    journal_ends: tuple[tuple[BootId, int], ...] = ()
    journal_position: tuple[tuple[BootId, int, bool], ...] = ()
    environment: NodeClock
    registry: Registry
    refs: NodeRefs
    new_id: Callable[[], int]
    trace: TraceLog
    log: LogFunction
    happened: Callable[[str, str, str], None]
    spans: Spans | None = None
    token: Callable[[], str | None] = lambda: None
    is_stopping: Callable[[], bool] = lambda: False
    plugin_failures: PluginFailures = attrs.field(factory=PluginFailures)
    ring_changes: Subscribers[RingChanged] = attrs.field(factory=Subscribers)
    peer_changes: Subscribers[PeerNews] = attrs.field(factory=Subscribers)
    member_changes: Subscribers[MembersChanged] = attrs.field(factory=Subscribers)
    on_bug: BugListeners = attrs.field(factory=BugListeners)
    client_failures: ClientFailures = attrs.field()
    incidents: Incidents = attrs.field()

    @client_failures.default
    def _new_client_failures(self) -> ClientFailures:
        return ClientFailures(self.trace, self.registry, self.environment)

    @incidents.default
    def _new_incidents(self) -> Incidents:
        return Incidents(self.trace, self.registry, self.environment.now)

    def announce(
        self,
        actor: Context[Never] | Ref[Never],
        level: str,
        text: str,
        *decisions: StoryEntry,
        kind: str,
        peer: str = "",
        subject: str | None = None,
    ) -> None:
        """Report an infrequent change in the log, the console's event log and the `story` timeline.

        Args:
            actor: the actor that observed the change.
            level: the log level.
            text: the message for both the log and the event.
            decisions: the entries for the timeline.
            kind: the event's kind.
            peer: id or address of the peer concerned, if any.
            subject: the event's subject. Defaults to the peer, or to this node if there is none.
        """
        self.log(level, text, peer=peer, depth=2)
        self.happened(kind, (peer or self.node_id) if subject is None else subject, text)
        for each in decisions:
            record_decision(
                self.trace,
                actor,
                each.decision,
                each.peers,
                each.amount,
                subject=each.subject,
                why=each.why,
            )
