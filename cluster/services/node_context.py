"""What every actor of a node is given: ids, environment, metrics, log, and refs to other actors."""

from collections.abc import Callable
from typing import Never, Protocol

import attrs

from actors import Context, Ref
from actors.tracing import TraceLog
from cluster.core.telemetry.metrics import Registry
from cluster.core.telemetry.plugin_failures import PluginFailures
from cluster.core.values import BootId, NodeId
from cluster.services.decisions import Decision, record_decision
from cluster.services.inboxes import NodeRefs
from cluster.services.node_clock import NodeClock
from cluster.services.spans import Spans


class SayLine(Protocol):
    """Writes a line to the log of a node. Returns False if it only counted a repeated line."""

    def __call__(self, level: str, text: str, *, peer: str = "", depth: int = 1) -> bool: ...  # noqa: D102


@attrs.frozen(kw_only=True)
class NodeContext:
    """Shared by all actors of one node.

    Attributes:
        node_id: id of this node.
        boot: id of its current boot.
        journal_ends: the boots of the journal that it has loaded, each with its end; see `Hello`.
        journal_position: see `Hello`.
        environment: clocks, randomness and network.
        registry: the node's metrics.
        refs: the other actors.
        new_id: makes numbers that are unique in this node.
        trace: the node's trace.
        log: writes a log line; takes its level (`info`, `warning`, `error`) and text, and as `peer`
            the id or address of the other node that it is about.
        happened: records an event of the cluster; takes its kind, subject and text. Actors call
            `announce` instead.
        spans: makes and emits spans of traced requests; None: tracing is off.
        token: returns the token with which this node sends requests to other nodes as a client;
            None: the cluster has no identities.
        plugin_failures: the latest error of each plug-in.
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
    log: SayLine
    happened: Callable[[str, str, str], None]
    spans: Spans | None = None
    token: Callable[[], str | None] = lambda: None
    plugin_failures: PluginFailures = attrs.field(factory=PluginFailures)

    def announce(
        self,
        actor: Context[Never] | Ref[Never],
        level: str,
        text: str,
        *decisions: Decision,
        kind: str,
        peer: str = "",
        subject: str | None = None,
    ) -> None:
        """Tell of a rare change in the log, the events of the console, and the story.

        Args:
            actor: the actor that has noticed it.
            level: of the log line.
            text: of the log line and of the event.
            decisions: its lines in the story.
            kind: of the event.
            peer: id or address of the other node that it is about; empty: none.
            subject: of the event; None: the peer, or this node if there is no peer.
        """
        self.log(level, text, peer=peer, depth=2)
        self.happened(kind, (peer or self.node_id) if subject is None else subject, text)
        for each in decisions:
            record_decision(self.trace, actor, each.what, each.peers, each.amount)
