"""Redirects client requests to other nodes while an essential actor on this node is stuck.

Such a node still answers handshakes and probes, so clients consider it healthy. A write that it has
accepted cannot move to another node, and would time out with an unknown outcome.

The node therefore reports itself as degraded, and its Redis port becomes an ordinary client. If the
replicator is stuck and a peer is reachable, it also refuses new requests, which clients then retry
elsewhere. With a stuck detector it must not refuse them: the peers may have the same problem.
"""

from collections.abc import Callable
from typing import Final

from cluster.gateway.scheduling.turns import ClientTurns
from cluster.services.messages.replicator import ClientBatch
from cluster.services.node_context import NodeContext

ESSENTIAL_ACTORS: Final = ("replicator", "failure_detector")
"""Without the detector's answers, peers declare the node dead and stop replying to it."""


class RequestGate:
    """Passes client requests to the replicator of one node.

    Attributes:
        submit: queues a batch, or returns False. It is replaced while an actor is stuck, so that
            the requests of a healthy node need no check.
        submit_local: the same for the Redis port, which sends a refused batch to the best node.
        stuck: the name of a stuck essential actor; empty if there is none.
        has_peers: whether any peer is reachable; the front door sets it.
    """

    def __init__(self, node: NodeContext, turns: ClientTurns) -> None:
        self._node: Final = node
        self._turns: Final = turns
        self.submit: Callable[[ClientBatch], bool] = node.refs.replicator.tell
        self.submit_local: Callable[[ClientBatch], bool] = self.submit
        self.stuck = ""
        self.has_peers = False

    def review(self, is_stuck: Callable[[str], bool]) -> None:
        """Check the essential actors, and close or open the gate."""
        before, self.stuck = self.stuck, next(filter(is_stuck, ESSENTIAL_ACTORS), "")
        if self.stuck == before:
            return
        self._turns.set_stuck(is_stuck=bool(self.stuck))
        tell = self._node.refs.replicator.tell
        self.submit = self._submit_if_alone if self.stuck == "replicator" else tell
        self.submit_local = self._submit_if_alone if self.stuck else tell
        if self.stuck:
            self._node.log("error", f"actor {self.stuck} is stuck: clients prefer other nodes")
        else:
            self._node.log("info", f"actor {before} is no longer stuck")

    def _submit_if_alone(self, batch: ClientBatch) -> bool:
        return not self.has_peers and self._node.refs.replicator.tell(batch)
