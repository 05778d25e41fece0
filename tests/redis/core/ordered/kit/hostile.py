"""Ordered databases in the hostile world of the log's tests."""

from cluster.core.replicator.paxos.atomic import Act
from cluster.core.types import VALUE_BYTES_MAX
from cluster.redis.core.commands.answers import decoded
from cluster.redis.core.ordered.databases import OrderedDatabases
from cluster.redis.core.ordered.runtime.counts import OrderedCounts
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from cluster.redis.core.ordered.sending.pending import PendingTransaction
from cluster.redis.core.ordered.transactions import Ending, Transaction
from cluster.redis.core.register_steps import KEY_COMMANDS
from cluster.redis.ordered.coroutine import as_coroutine
from tests.core.log.kit import checker
from tests.core.log.kit.world import LogWorld

LIMITS = OrderedLimits(
    value_max=2000, timeout_s=1.0, part_bytes=400, entries_bytes=4_000, hand_over_commits=3,
    slice_steps=3, stored_answer_bytes=20,
)  # fmt: skip


class World(LogWorld):
    """Nodes with ordered databases. They share `counts`."""

    def __init__(self, *arguments, **options):
        self.counts = OrderedCounts()
        super().__init__(*arguments, **options)

    def new_node(self, **host_fields):
        host = OrderedHost(
            limits=LIMITS,
            counts=self.counts,
            run_script=None,
            as_coroutine=as_coroutine,
            **host_fields,
        )
        return OrderedDatabases(host)

    def displace(self, name, leader):
        node = self.nodes[name]
        self.at(node, lambda: node.sender(16).route.lead_instead(leader))

    def step_of(self, request):
        step = super().step_of(request)
        if request.kind.name == Act.COMMAND.name:
            step.calls = KEY_COMMANDS.prepare(step.body, step.condition, VALUE_BYTES_MAX)
        return step

    def submit(self, name, *commands, database=16):
        return self.submit_transaction(name, Transaction(commands), database)

    def submit_transaction(self, name, transaction, database):
        """Submit a transaction at a node, and return its entry in the history.

        The entry gets "ending" and "ended" when it ends, and "answers" if it is done.
        """
        node = self.nodes[name]
        entry = {"commands": transaction.commands, "began": self.now, "node": name}
        self.history.append(entry)

        def end(outcome):
            entry.update(ending=outcome.ending, ended=self.now)
            if outcome.ending is Ending.DONE:
                entry["answers"] = [*map(decoded, outcome.answers)]

        pending = PendingTransaction(transaction, end)
        self.at(node, lambda: node.sender(database).submit(pending))
        return entry


def check_copies(world):
    """Check that all owners have the same rows, and that no other node has any."""
    leaders = [each.leader for each in world.nodes["n1"].states()] or [
        world.nodes["n1"].sender(16).route.target
    ]
    checker.check_copies(world, leaders)
