"""A cluster with all parts that level LINEARIZABLE needs: `coordination`, and recovery of replicas.

A restarted node has lost all records. It pulls its partitions from the others, page by page, over
the same bad network, and votes again when `VotingReplicas` allows it. The test does the work of the
actors: it delivers messages, and the boots that each message names.
"""

from typing import Any

import attrs

from cluster.core.messages.operations import ReplicaRead, ReplicaWrite
from cluster.core.messages.paxos import RegisterAccept, RegisterPrepare
from cluster.core.messages.transfer import TransferRead, TransferReply, WarmBits, WarmBitsHeard
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas
from cluster.core.rebalancer.pulls import Pulls
from cluster.core.rebalancer.wanted import Pulled
from cluster.core.replicator.recovery.recovery import Recovery
from cluster.core.replicator.requests.paxos_replica import PaxosReplica
from tests.core.replicator.replication.coordination import (
    BOOTS_APART,
    Cluster,
    Node,
    paxos_replica_of,
    replica_of,
)

NEWER = 100
"""The difference between the boot ids of two successive boots of a node."""


@attrs.define(eq=False)
class Store(Node):
    """A node whose replicas can be lost and recovered."""

    recovery: Recovery
    voting: VotingReplicas
    registers: PaxosReplica
    pulls: Pulls


class RegisterCluster(Cluster):
    """A cluster that all of its nodes have bootstrapped together, so that every replica votes at
    once.
    """

    page_bytes = 200

    def __init__(self, nodes: int = 3, seed: int = 0, *, replication_factor: int = 3) -> None:
        self.founders = {f"n{number}": number * BOOTS_APART for number in range(1, nodes + 1)}
        super().__init__(nodes, seed, replication_factor=replication_factor)
        heard = {node: PulledFrom(boot, recovering=True) for node, boot in self.founders.items()}
        for node in self.nodes.values():
            everything = [(each, heard) for each in range(self.view.virtual_nodes)]
            node.recovery.try_complete(everything)
            assert node.voting.recovering_bits == 0

    def start(self, node_id: str, boot: int, skew_ms: int = 0) -> Store:
        plain = super().start(node_id, boot, skew_ms)
        clock, table, coordinator = plain.clock, plain.table, plain.coordinator
        voting = VotingReplicas(node_id, self.view.virtual_nodes)
        replica = replica_of(coordinator, voting)
        recovery = Recovery(voting, coordinator)
        registers = paxos_replica_of(coordinator, replica)
        pulls = Pulls(node_id, lambda: next(self._ids), page_bytes=self.page_bytes)
        node = Store(
            node_id,
            boot,
            skew_ms,
            clock,
            table,
            coordinator,
            replica,
            recovery,
            voting,
            registers,
            pulls,
        )
        self.nodes[node_id] = node
        recovery.enter_ring(self.view, self.founders)
        return node

    def restart(self, node_id: str) -> None:
        """Restart a node at once, with empty memory."""
        old = self.nodes[node_id]
        node = self.start(node_id, old.boot + NEWER, old.skew_ms)
        node.pulls.set_wanted(self.view, range(self.view.virtual_nodes))
        self.meet(node)
        for other in self.nodes.values():
            self.pump(other)

    @property
    def is_warm(self) -> bool:
        """Whether every replica votes."""
        return not any(node.voting.recovering_bits for node in self.nodes.values())

    def meet(self, node: Any) -> None:
        super().meet(node)
        for other in self.nodes.values():
            if other is not node:
                for one, two in ((node, other), (other, node)):
                    one.recovery.announcer.peer_up(two.id, two.boot)
                    one.pulls.peer_up(two.id, two.boot, self.now)

    # ------------------------------------------------------------------ what shells carry

    def pump(self, node: Any) -> None:
        if node.recovery.announcer.has_news:
            node.recovery.announcer.refresh()
        for other, news in node.recovery.announcer.due():
            self.send(node, other, news)
        for other, request in node.pulls.requests(self.now):
            self.send(node, other, request)
        super().pump(node)

    def wake_at(self, node: Any) -> float | None:
        waits = (super().wake_at(node), node.recovery.announcer.wake_at, node.pulls.wake_at)
        return min((at for at in waits if at is not None), default=None)

    def send(self, source: Any, target: str, message: object) -> None:
        clock = source.clock.last
        super().send(source, target, (clock, message))

    def deliver(self, source: Any, target: str, frame: Any) -> None:
        if (source.id, target) in self.cut:
            return
        clock, message = frame
        node = self.nodes[target]
        node.clock.observe(clock, self.wall_ms(node))
        node.coordinator.learn_boot(source.id, source.boot)
        for answer in self._serve(node, source, message):
            self.send(node, source.id, answer)
        self.pump(node)

    def _serve(self, node: Store, source: Store, message: Any) -> list[Any]:
        recovery = node.recovery
        if isinstance(message, TransferRead):
            return [recovery.giver.answer(message, same_ring=True)]
        if isinstance(message, WarmBits):
            return recovery.on_bits(source.id, source.boot, message)
        if isinstance(message, WarmBitsHeard):
            recovery.announcer.on_heard(source.id, source.boot, message)
            return []
        if isinstance(message, TransferReply):
            self._merge(node, source.id, message)
            return []
        if isinstance(message, ReplicaWrite):
            answer: Any = node.replica.write(message, same_ring=True, sender=source.id)
        elif isinstance(message, ReplicaRead):
            answer = node.replica.read(message, same_ring=True)
        elif isinstance(message, RegisterPrepare | RegisterAccept):
            answer = node.registers.serve(message, same_ring=True)
        else:
            node.coordinator.on_reply(source.id, message)
            return []
        if answer is None:
            return []
        answer.boots = recovery.announcer.unheard_boots(source.id)
        return [answer]

    def _merge(self, node: Store, source: str, reply: TransferReply) -> None:
        page = node.pulls.on_reply(source, reply, self.now)
        if page is None:
            return
        why = node.recovery.receiver.merge(source, page)
        pulled: list[Pulled] = node.pulls.merged(source, self.now, ok=not why)
        if pulled:
            rows = [(each.partition, each.heard) for each in pulled]
            done = node.recovery.try_complete(rows)
            node.pulls.stop_pulling(done.whole)
            for other, boot in done.boots:
                node.pulls.learn_boot(other, boot)
