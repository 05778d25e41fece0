"""All ordered databases at one node. One that no client of the node has used costs nothing."""

from collections.abc import Sequence
from typing import Any, Final

from cluster.core.messages.ordered import OrderedPart
from cluster.core.types import NodeId
from cluster.redis.core.event_setting import EventSetting
from cluster.redis.core.ordered.chunking import PartJoiner, parts_of
from cluster.redis.core.ordered.events.survey import EventSurvey, setting_in_force, survey_events
from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.leading.checkpoints import LoadedTree
from cluster.redis.core.ordered.leading.queues import SEARCH_S, DatabaseQueues, QueueWatch
from cluster.redis.core.ordered.leading.shared import SharedLeaderState
from cluster.redis.core.ordered.runtime.flows import Flow, answer_in
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import NodeScheduler
from cluster.redis.core.ordered.runtime.tracing import CommitTracer
from cluster.redis.core.ordered.sending.checks import CHECK_S
from cluster.redis.core.ordered.sending.relays import DIRECT
from cluster.redis.core.ordered.sending.sender import DatabaseSender
from cluster.redis.core.ordered.storing import (
    DatabaseStore,
    EventSettingStore,
    StoreFailedError,
    recent_heads,
    register_key,
    used_databases,
)
from cluster.redis.core.ordered.transactions import (
    CheckRecords,
    EventsCommitted,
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
        scheduler: takes the time and the replies of the store, and has the requests to it.
        common: runs the flows that no sender or leader has, such as reads for backups and reports.
        used: the databases that clients of this node have used, or that it may have to lead.
    """

    def __init__(self, host: OrderedHost) -> None:
        tracer = CommitTracer(host)
        self._host: Final = host
        self.scheduler: Final = NodeScheduler(host.clock, host.limits.timeout_s, tracer)
        self.common: Final = self.scheduler.new_scheduler()
        self._shared: Final = SharedLeaderState(self.common, host, tracer)
        self.used: Final[dict[int, DatabaseSender]] = {}
        self._joiner: Final = PartJoiner()
        self._search: Flow[None] | None = None
        self._leaderless: Final[dict[int, tuple[Head, QueueWatch]]] = {}
        """The databases without a leader whose queues this node reports."""

    def sender(self, database: int) -> DatabaseSender:
        """The part of this node in a database."""
        if database not in self.used:
            scheduler = self.scheduler.new_scheduler()
            self.used[database] = DatabaseSender(scheduler, self._host, self._shared, database)
        return self.used[database]

    def store(self, database: int) -> DatabaseStore:
        """The flows that read and write the register and the pages of a database."""
        return DatabaseStore(self.common, self._host, database)

    def event_setting(self) -> Flow[EventSetting]:
        """The setting of keyspace events; raises `StoreFailedError`, as the next two do."""
        return setting_in_force(self.common, self._host)

    def store_event_setting(self, setting: EventSetting) -> Flow[None]:
        """Replace that setting. Databases that exist follow it once their leaders load it."""
        return EventSettingStore(self.common, self._host).write(setting)

    def survey_events(self) -> Flow[EventSurvey]:
        """The state of the keyspace events in all databases."""
        return survey_events(self.common, self._host)

    def queues(self) -> Flow[list[DatabaseQueues]]:
        """The queues of the databases that this node reports; raises `StoreFailedError`."""
        found = list[DatabaseQueues]()
        until = self.scheduler.now + SEARCH_S
        for database, head in (yield from recent_heads(self.common, self._host)).items():
            known = self._leaderless.pop(database, None)
            if self._reporter_of(database, head) != self._host.node:
                continue
            leader = self.used[database].leader if database in self.used else None
            look = leader.queues(until) if leader and head.leader == self._host.node else None
            if look is None:
                if known is None or known[0] != head:
                    tree = LoadedTree(
                        self.common, self._host, self._shared, self.store(database), head
                    )
                    known = head, QueueWatch(self.common, database, tree)
                self._leaderless[database] = known
                _, watch = known
                found.append((yield from watch.look(None, until)))
                watch.close()  # it remembers the queues, so it needs no page again
            else:
                found.append((yield from look))
        return found

    def _reporter_of(self, database: int, head: Head) -> NodeId:
        """The node that reports the queues: the leader, or else an owner, or else this one."""
        host = self._host
        nodes = head.leader, *host.owners_of(register_key(database)), host.node
        return next(each for each in nodes if each == host.node or each in host.reachable)

    def check_leaders(self) -> None:
        """See to it that databases have leaders: only these remove expired keys, and undo pops."""
        if self._search is not None:
            self.common.cancel(self._search)
        self._search = self.common.start(self._check_leaders())

    def _check_leaders(self) -> Flow[None]:
        found = None
        while found is None:
            try:
                found = yield from used_databases(self.common)
            except StoreFailedError:  # none can lead until a majority is back
                yield from self.common.sleep(CHECK_S[1])
        for database in found:
            owners = self._host.owners_of(register_key(database))
            if database in self.used or self._host.node in owners or not owners:
                self.sender(database).checks.schedule()

    def on_store_replies(self, replies: Sequence[Any]) -> None:
        """Take replies of the store."""
        for reply in replies:
            if answer_in(reply) in ("timeout", "unavailable"):
                self._shared.failed_at = self.scheduler.now
            self.scheduler.on_reply(reply)

    def on_part(self, node: NodeId, part: OrderedPart) -> None:
        """Take a message of another node; raises `UnpackError` if it is none."""
        if (message := self._joiner.add(node, part)) is not None:
            self._route(node, part.database, message)
        elif sender := self.used.get(part.database):
            sender.heard(node, is_long=True)

    def on_progress(self, node: NodeId) -> None:
        """Note that a large message to or from a node makes progress."""
        for sender in self.used.values():
            sender.on_progress(node)

    def _route(self, node: NodeId, database: int, message: OrderedMessage) -> None:
        """Handle a message for this node, or relay it. A probe that cannot be relayed fails."""
        if not isinstance(message, Relayed):
            self._take(node, database, message, DIRECT)
        elif message.target == self._host.node:
            relay = DIRECT if node == message.origin else node
            self._take(message.origin, database, message.message, relay)
        elif message.target in self._host.reachable:
            self._host.counts.relayed += 1
            self._host.outbox.send(message.target, database, message)
        elif isinstance(message.message, LeaderProbe):
            answer = LeaderProbed(is_reached=False)
            self._host.outbox.send(node, database, Relayed(message.target, node, answer))

    def _take(self, node: NodeId, database: int, message: OrderedMessage, relay: NodeId) -> None:
        """Handle a message of a node that has come by this relay, or `DIRECT`."""
        sender = self.used.get(database)
        leader = sender.leader if sender and sender.leader and not sender.leader.has_ended else None
        if isinstance(message, TransactionBatch):
            self.sender(database).relays.use(node, relay)
            if leader:
                leader.take(node, message)
            else:
                self._host.outbox.send(node, database, NotLeading())
        elif isinstance(message, LeaderProbe):
            answer = LeaderProbed(is_reached=True)
            self._host.outbox.send(relay or node, database, Relayed(self._host.node, node, answer))
            if leader:
                leader.renew(node, message.tickets)
        elif isinstance(message, LeadInstead):
            is_willing = self._host.may_lead()
            has_room = self._host.limits.value_max >= message.value_max
            runs_scripts_too = self._host.has_lua >= message.has_lua
            if is_willing and has_room and runs_scripts_too and not self._host.is_degraded():
                self.sender(database).route.lead_instead(node)
        elif isinstance(message, EventsCommitted):
            self._host.on_events(database, message)
        elif sender or isinstance(message, CheckRecords):
            self.sender(database).on_message(node, message, relay)

    def on_down(self, node: NodeId) -> None:
        """Note that a node cannot be reached."""
        self._joiner.forget(node)
        for sender in self.used.values():
            sender.route.on_down(node)

    def run(self) -> dict[NodeId, list[OrderedPart]]:
        """Do all that can be done now; returns the messages for other nodes."""
        parts = dict[NodeId, list[OrderedPart]]()
        while True:
            # Messages come first, so that the flows are woken once for them and for other news.
            self._pass_messages(parts)
            self.scheduler.run()
            if not self._host.outbox.has_messages:
                return parts

    def _pass_messages(self, parts: dict[NodeId, list[OrderedPart]]) -> None:
        """Deliver the messages for this node, and add those for other nodes to `parts`."""
        for node, database, message in self._host.outbox.take_messages():
            if node == self._host.node:
                self._route(node, database, message)
            elif relay := self._relay_for(node, database, message):
                self._host.outbox.send(relay, database, Relayed(self._host.node, node, message))
            else:
                parts.setdefault(node, []).extend(parts_of(database, message))

    def take_log_lines(self) -> list[tuple[str, str]]:
        """Remove and return the lines for the log, each after its level."""
        return self._host.outbox.take_lines()

    def _relay_for(self, node: NodeId, database: int, message: OrderedMessage) -> NodeId:
        """Return the relay for a message to a node, or `DIRECT`. No message is relayed twice."""
        return DIRECT if type(message) is Relayed else self.used[database].relays.way_to(node)
