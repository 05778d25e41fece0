"""A toy application of the log: a map of bytes that also records the order of its writes.

A write sets one key, and adds a row with its token under the next number. A node serves
operations only while it leads, and takes over only when it is told to.
"""

from contextlib import suppress
from math import inf

import attrs

from cluster.core.log.messages import (
    AskToLead,
    LogAppend,
    LogCopy,
    LogStatus,
    LogStep,
    LogStepped,
    LogSurvey,
    LogSurveyed,
    message_in,
    written,
)
from cluster.core.log.register_store import DatabaseStore, StoreFailedError
from cluster.core.log.relays import DIRECT, Relayed, send_by
from cluster.core.log.replica import LogReplica
from cluster.core.log.scheduler import NodeScheduler
from cluster.core.log.stored import StoredLog
from cluster.core.log.table import RowTable
from cluster.core.log.takeover import CandidateSearch, take_over
from tests.core.log.kit.world import DATABASE

ORDER, ORDER_END = b"#", b"$"
"""The rows with the tokens lie between these keys."""


class ToyApplication:
    """See `LogApplication`."""

    abilities = ()
    loss_advice = "start again"

    def rows_after_loss(self, why):
        return {b"lost": why.encode()}


class ToyTable:
    """See `LentTable`. A transaction consists of calls of `put`, and ends with `keep`."""

    def __init__(self, table, uncommitted):
        self.table, self.uncommitted, self._replaced = table, uncommitted, {}

    @property
    def is_in_transaction(self):
        return bool(self._replaced)

    def put(self, key, value):
        self._replaced = dict(self.table.change({key: value})) | self._replaced

    def keep(self):
        rows = {key: self.table.get(key) for key in self._replaced}
        self.uncommitted.add(rows, self._replaced, sum(len(x or b"") for x in rows.values()))
        self._replaced = {}

    def abort(self):
        self.table.change(self._replaced)
        self._replaced = {}


@attrs.define
class Operation:
    """A read of a key, or with a token, a write.

    Attributes:
        value: what a write stores; None deletes the key.
        takes_s: how long a write pauses in the middle of its transaction.
        ended: when it was answered; infinite if it never was.
        answer: the number of writes before it, and the value that they left in the key.
    """

    key: bytes
    token: bytes | None = None
    value: bytes | None = None
    takes_s: float = 0.0
    began: float = 0.0
    ended: float = inf
    answer: tuple[int, bytes | None] | None = None


class _NoTracer:
    def note_request(self, flow, request):
        pass

    note_reply = note_request


class ToyNode:
    """One node with one log.

    Attributes:
        replication: of its term; None unless it believes that it leads.
        rows: its view of the table; None unless that term has had its first commit.
        first_rows: with which it would begin a new log.
    """

    def __init__(self, host):
        self._host = host
        self.scheduler = NodeScheduler(host.clock, host.limits.timeout_s, _NoTracer())
        log = host.logs.setdefault(DATABASE, StoredLog())
        self.replica = LogReplica(self.scheduler.new_scheduler(), host, DATABASE, log)
        self.replicas = {DATABASE: self.replica}
        self._flows = self.scheduler.new_scheduler()
        self._search = CandidateSearch(self._flows, host, DATABASE, self.replicas.get)
        self.replication, self.rows, self.first_rows = None, None, {}
        self._waiting, self._is_candidate = [], False

    def submit(self, operation):
        """Take an operation. It is never answered unless this node leads."""
        if self.rows:
            self._waiting.append(operation)
            self._flows.nudge()

    def campaign(self, avoided=None, asked_in=None):
        """Try once to take over, or to make a better candidate do so."""
        if not self._is_candidate:
            self._is_candidate = True
            self._flows.start(self._campaign(avoided, asked_in))

    def _campaign(self, avoided, asked_in):
        with suppress(StoreFailedError):  # this is how every term ends
            store = DatabaseStore(self._flows, self._host, DATABASE)
            stamp, registration = yield from store.read()
            if asked_in in (None, registration.term):
                is_asked = asked_in is not None
                best = yield from self._search.choose(
                    stamp, registration, avoided, is_asked=is_asked
                )
                if best.node == self._host.node:
                    yield from self._lead(best)
                elif not is_asked:
                    self._search.ask_to_lead(best)
        if self.replication:
            self.replication.end()
        self.replication, self.rows, self._waiting = None, None, []
        yield from self.replica.take_back()
        self._is_candidate = False

    def _lead(self, candidate):
        replica, table = self.replica, RowTable()
        table.change(self.first_rows)
        replication = yield from take_over(self._flows, self._host, replica, candidate, table)
        self.replication = replication
        yield from replication.commit(())
        while replica.log.apply_some():
            yield from self._flows.pause()
        yield from replication.confirm()
        self.rows = replica.log.lend(ToyTable)
        while True:
            replication.raise_if_replaced()
            if replication.is_review_due:
                yield from replication.review()
            elif self._waiting:
                yield from self._serve()
            else:
                yield inf

    def _serve(self):
        rows, answers = self.rows, []
        operations, self._waiting = self._waiting, []
        for each in operations:
            number = rows.table.count(ORDER, ORDER_END)
            answers.append((number, rows.table.get(each.key)))
            if each.token:
                rows.put(each.key, each.value)
                yield from self._flows.sleep(each.takes_s)
                rows.put(ORDER + b"%04d" % number, each.token)
                rows.keep()
        if chunks := rows.uncommitted.take_chunks():
            yield from self.replication.commit(chunks)
        else:
            yield from self.replication.confirm()
        for each, answer in zip(operations, answers, strict=True):
            each.answer, each.ended = answer, self._flows.now

    # ------------------------------------------------------------------ for the world

    def on_part(self, node, part):
        """Take what `packed` has made of a message, or relay it."""
        if not isinstance(part, Relayed):
            self.take(node, message_in(part), DIRECT)
        elif part.target == self._host.node:
            self.take(part.origin, message_in(part.message), node)
        elif part.target in self._host.reachable:
            message = attrs.evolve(part, message=message_in(part.message))
            self._host.outbox.send(part.target, DATABASE, message)

    def take(self, node, message, way):
        match message:
            case LogAppend():
                self.replica.on_append(node, message, way)
            case LogStep():
                self.replica.on_step(node, message)
            case LogStepped() if self.replication:
                self.replication.on_stepped(node, message)
            case LogCopy():
                self.replica.on_copy(node, message, way)
            case LogStatus() if self.replication:
                self.replication.on_status(node, message, way)
            case LogSurvey():
                send_by(self._host, way, node, DATABASE, self.replica.surveyed(message))
            case LogSurveyed():
                self._search.on_surveyed(node, message, way)
            case AskToLead():
                self.campaign(asked_in=message.term)

    def on_link_changed(self, node):
        if self.replication:
            self.replication.on_link_changed(node)
        self.scheduler.nudge_all()

    on_down = on_link_changed

    def on_ring_changed(self):
        if self.replication:
            self.replication.on_ring_changed()
        self.scheduler.nudge_all()

    def run(self):
        """Do all that can be done now; returns the packed messages by their receivers."""
        self.scheduler.run()
        parts = {}
        for node, _, message in self._host.outbox.take_messages():
            parts.setdefault(node, []).append(packed(message))
        return parts


def packed(message):
    """Encode a message, but not the envelope of a relayed one."""
    if isinstance(message, Relayed):
        return attrs.evolve(message, message=written(message.message))
    return written(message)
