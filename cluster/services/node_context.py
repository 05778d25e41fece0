"""What every actor of a node is given: ids, environment, metrics, log, and refs to other actors."""

from collections.abc import Callable
from typing import Any, Protocol

import attrs

from actors import Context
from actors.tracing import TraceLog
from cluster.core.telemetry.metrics import Registry
from cluster.core.values import BootId, NodeId
from cluster.services.decisions import record_decision
from cluster.services.inboxes import NodeRefs
from cluster.services.node_clock import NodeClock
from cluster.services.spans import Spans


class SayLine(Protocol):
    """Writes a line to the log of a node. Returns False if it only counted a repeated line."""

    def __call__(self, level: str, text: str, *, peer: str = "") -> bool: ...  # noqa: D102


@attrs.frozen(kw_only=True)
class NodeContext:
    """Shared by all actors of one node.

    Attributes:
        node_id: id of this node.
        boot: id of its current boot.
        environment: clocks, randomness and network.
        registry: the node's metrics.
        refs: the other actors.
        new_id: makes numbers that are unique in this node.
        trace: the node's trace.
        log: writes a log line; takes its level (`info`, `warning`, `error`) and text, and as `peer`
            the id or address of the other node that it is about.
        happened: records an event of the cluster; takes its kind, subject and text.
        spans: makes and emits spans of traced requests; None: tracing is off.
        token: returns the token with which this node sends requests to other nodes as a client;
            None: the cluster has no identities.
    """

    node_id: NodeId
    boot: BootId
    environment: NodeClock
    registry: Registry
    refs: NodeRefs
    new_id: Callable[[], int]
    trace: TraceLog
    log: SayLine
    happened: Callable[[str, str, str], None]
    spans: Spans | None = None
    token: Callable[[], str | None] = lambda: None

    def announce(
        self, ctx: Context[Any], level: str, text: str, *, kind: str, decision: str, peer: str = ""
    ) -> None:
        """Tell of a rare change of this node's state in the log, the events and the story.

        Args:
            ctx: of the actor that has noticed it.
            level: of the log line.
            text: of the log line and of the event.
            kind: of the event.
            decision: the phrase for the story; see `decisions`.
            peer: id or address of the other node, which completes the phrase; empty: none.
        """
        self.log(level, text, peer=peer)
        self.happened(kind, self.node_id, text)
        record_decision(self.trace, ctx, decision, [peer])
