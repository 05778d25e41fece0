"""All ordered databases at one node. One that no client of the node has used costs nothing."""

from typing import Final

from cluster.core.messages.ordered import OrderedPart
from cluster.core.ordered.flows import Flow, Flows
from cluster.core.ordered.head import Head
from cluster.core.ordered.leading.checkpoints import LoadedTree
from cluster.core.ordered.leading.queues import SEARCH_S, DatabaseQueues, QueueWatch
from cluster.core.ordered.names import register_key
from cluster.core.ordered.parts import PartJoiner, parts_of
from cluster.core.ordered.sender import DatabaseSender
from cluster.core.ordered.storing import DatabaseStore, recent_heads
from cluster.core.ordered.transactions import LeadInstead, NotLeading, TransactionBatch
from cluster.core.values import NodeId


class OrderedDatabases:
    """Passes messages to the databases, and collects theirs.

    Attributes:
        flows: see there for the clocks, the requests to the store and the lines for the log.
        used: the databases that clients of this node have used, or that it was asked to lead.
    """

    def __init__(self, flows: Flows) -> None:
        self.flows: Final = flows
        self.used: Final[dict[int, DatabaseSender]] = {}
        self._joiner: Final = PartJoiner()
        self._leaderless: Final[dict[int, tuple[Head, QueueWatch]]] = {}
        """The databases without a leader whose queues this node reports."""

    def sender(self, database: int) -> DatabaseSender:
        """The part of this node in a database."""
        if database not in self.used:
            self.used[database] = DatabaseSender(self.flows, database)
        return self.used[database]

    def queues(self) -> Flow[list[DatabaseQueues]]:
        """The queues of the databases that this node reports; raises `StoreFailedError`."""
        flows, found = self.flows, list[DatabaseQueues]()
        until = flows.now + SEARCH_S
        for database, head in (yield from recent_heads(flows)).items():
            known = self._leaderless.pop(database, None)
            nodes = head.leader, *flows.owners_of(register_key(database)), flows.node
            if next(x for x in nodes if x == flows.node or x in flows.reachable) != flows.node:
                continue
            leader = self.used[database].leader if database in self.used else None
            look = leader.queues(until) if leader and head.leader == flows.node else None
            if look is None:
                if known is None or known[0] != head:
                    tree = LoadedTree(flows, DatabaseStore(flows, database), head)
                    known = head, QueueWatch(flows, database, tree)
                self._leaderless[database], look = known, known[1].look(None, until)
            found.append((yield from look))
        return found

    def on_part(self, node: NodeId, part: OrderedPart) -> None:
        """Take a message of another node; raises `UnpackError` if it is none."""
        message, sender = self._joiner.add(node, part), self.used.get(part.database)
        if isinstance(message, LeadInstead):
            flows = self.flows
            has_room = flows.limits.value_max >= message.value_max
            if flows.may_lead and has_room and flows.has_lua >= message.has_lua:
                self.sender(part.database).lead_instead(node)
        elif sender is None:
            if isinstance(message, TransactionBatch):
                self.flows.send(node, part.database, NotLeading())
        elif message is None:
            sender.heard(node)
        else:
            sender.on_message(node, message)

    def on_down(self, node: NodeId) -> None:
        """Note that a node cannot be reached."""
        self._joiner.forget(node)
        for sender in self.used.values():
            sender.on_down(node)

    def run(self) -> dict[NodeId, list[OrderedPart]]:
        """Do all that can be done now; returns the messages for other nodes."""
        flows, parts = self.flows, dict[NodeId, list[OrderedPart]]()
        flows.run()
        while flows.messages:
            messages, flows.messages = flows.messages, []
            for node, database, message in messages:
                if node == flows.node:
                    self.used[database].on_message(node, message)
                else:
                    parts.setdefault(node, []).extend(parts_of(database, message))
            flows.run()
        return parts
