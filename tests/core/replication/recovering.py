"""An owner that has restarted without its records, and gets its votes back as a test says."""

from cluster.core.owners.voting_copies import VotingCopies
from cluster.core.requests.paxos_replica import PaxosReplica
from cluster.core.requests.replica import Replica


class RecoveringOwner:
    """Restarts a node of a `coordination.Cluster`; none of its copies votes."""

    def __init__(self, cluster, name, boot=9000):
        self._cluster, self._name = cluster, name
        self.node = node = cluster.start(name, boot=boot)
        cluster.meet(node)
        self._voting = VotingCopies(name, cluster.view.virtual_nodes)
        self._voting.enter_ring(cluster.view, boot, {})
        context = node.coordinator.context
        node.replica = Replica(context, self._voting)
        node.registers = PaxosReplica(context, node.coordinator.acceptor, node.replica)
        node.coordinator.set_warming(name, self._voting.recovering_bits)

    def recover(self, *keys, sources=()):
        """Pull the partitions of these keys from the sources, and let them vote; none: all."""
        view = self._cluster.view
        for partition in map(view.partition_of, keys) if keys else range(view.virtual_nodes):
            for other in map(self._cluster.nodes.get, sources or self._cluster.nodes):
                for key, record in list(other.table.partition(partition).items()):
                    self.node.table.apply(key, record)
            self._voting.set_votes(1 << partition, votes=True)
        self.node.coordinator.set_warming(self._name, self._voting.recovering_bits)

    def announce(self):
        """Tell the others which copies vote."""
        for node in self._cluster.nodes.values():
            node.coordinator.set_warming(self._name, self._voting.recovering_bits)
            self._cluster.pump(node)
