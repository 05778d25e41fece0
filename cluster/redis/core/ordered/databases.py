"""All ordered databases at one node. One that no client of the node has used costs nothing."""

from typing import Final

from cluster.core.messages.ordered import OrderedPart
from cluster.core.values import NodeId
from cluster.redis.core.ordered.flows import Flow, Flows
from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.leading.checkpoints import LoadedTree
from cluster.redis.core.ordered.leading.queues import SEARCH_S, DatabaseQueues, QueueWatch
from cluster.redis.core.ordered.names import register_key
from cluster.redis.core.ordered.parts import PartJoiner, parts_of
from cluster.redis.core.ordered.sending.checks import CHECK_S
from cluster.redis.core.ordered.sending.relays import DIRECT
from cluster.redis.core.ordered.sending.sender import DatabaseSender
from cluster.redis.core.ordered.storing import (
    DatabaseStore,
    StoreFailedError,
    recent_heads,
    used_databases,
)
from cluster.redis.core.ordered.transactions import (
    CheckRecords,
    LeaderProbe,
    LeaderProbed,
    LeadInstead,
    NotLeading,
    OrderedMessage,
    Relayed,
    TransactionBatch,
)


class OrderedDatabases:
    """Passes messages to the databases, and collects theirs.

    Attributes:
        flows: see there for the clocks, the requests to the store and the lines for the log.
        used: the databases that clients of this node have used, or that it may have to lead.
    """

    def __init__(self, flows: Flows) -> None:
        self.flows: Final = flows
        self.used: Final[dict[int, DatabaseSender]] = {}
        self._joiner: Final = PartJoiner()
        self._search: Flow[None] | None = None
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
                self._leaderless[database] = known
                found.append((yield from known[1].look(None, until)))
                known[1].close()  # it remembers the queues, so it needs no page again
            else:
                found.append((yield from look))
        return found

    def check_leaders(self) -> None:
        """See to it that databases have leaders: only these remove expired keys, and undo pops."""
        if self._search is not None:
            self.flows.cancel(self._search)
        self._search = self.flows.start(self._check_leaders())

    def _check_leaders(self) -> Flow[None]:
        flows, found = self.flows, None
        while found is None:
            try:
                found = yield from used_databases(flows)
            except StoreFailedError:  # none can lead until a majority is back
                yield from flows.sleep(CHECK_S[1])
        for database in found:
            owners = flows.owners_of(register_key(database))
            if database in self.used or flows.node in owners or not owners:
                self.sender(database).checks.schedule()

    def on_part(self, node: NodeId, part: OrderedPart) -> None:
        """Take a message of another node; raises `UnpackError` if it is none."""
        if (message := self._joiner.add(node, part)) is not None:
            self._route(node, part.database, message)
        elif sender := self.used.get(part.database):
            sender.heard(node, is_long=True)

    def _route(self, node: NodeId, database: int, message: OrderedMessage) -> None:
        flows = self.flows
        if not isinstance(message, Relayed):
            self._take(node, database, message, DIRECT)
        elif message.target == flows.node:
            relay = DIRECT if node == message.origin else node
            self._take(message.origin, database, message.message, relay)
        elif message.target in flows.reachable:
            flows.counts.relayed += 1
            flows.send(message.target, database, message)
        elif isinstance(message.message, LeaderProbe):
            answer = LeaderProbed(is_reached=False)
            flows.send(node, database, Relayed(message.target, node, answer))

    def _take(self, node: NodeId, database: int, message: OrderedMessage, relay: NodeId) -> None:
        flows, sender = self.flows, self.used.get(database)
        leader = sender.leader if sender and sender.leader and not sender.leader.has_ended else None
        if isinstance(message, TransactionBatch):
            self.sender(database).relays.use(node, relay)
            if leader:
                leader.take(node, message)
            else:
                flows.send(node, database, NotLeading())
        elif isinstance(message, LeaderProbe):
            answer = LeaderProbed(is_reached=True)
            flows.send(relay or node, database, Relayed(flows.node, node, answer))
            if leader:
                leader.renew(node, message.tickets)
        elif isinstance(message, LeadInstead):
            has_room = flows.limits.value_max >= message.value_max
            if flows.may_lead and has_room and flows.has_lua >= message.has_lua:
                self.sender(database).route.lead_instead(node)
        elif sender or isinstance(message, CheckRecords):
            self.sender(database).on_message(node, message, relay)

    def on_down(self, node: NodeId) -> None:
        """Note that a node cannot be reached."""
        self._joiner.forget(node)
        for sender in self.used.values():
            sender.route.on_down(node)

    def run(self) -> dict[NodeId, list[OrderedPart]]:
        """Do all that can be done now; returns the messages for other nodes."""
        flows, parts = self.flows, dict[NodeId, list[OrderedPart]]()
        flows.run()
        while flows.messages:
            messages, flows.messages = flows.messages, []
            for node, database, message in messages:
                if node == flows.node:
                    self._route(node, database, message)
                elif relay := self._relay_for(node, database, message):
                    flows.send(relay, database, Relayed(flows.node, node, message))
                else:
                    parts.setdefault(node, []).extend(parts_of(database, message))
            flows.run()
        return parts

    def _relay_for(self, node: NodeId, database: int, message: OrderedMessage) -> NodeId:
        """Return the relay for a message to a node, or `DIRECT`. No message is relayed twice."""
        return DIRECT if type(message) is Relayed else self.used[database].relays.way_to(node)
