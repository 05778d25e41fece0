"""Passes the keyspace events of ordered databases on to the subscribers at this node.

A subscriber gets every event in order, or loses its connection:

* The events of each commit name the commit before. A gap in that chain cuts off the subscribers.
* The last commit leaves no gap. So a node with subscribers reads the heads of all databases, which
  name their last commits with events. It cuts them off if it stays behind, or cannot read these.
* A database that does not follow the setting is told to. If that fails, they are cut off, too.

Each of these concerns only the subscribers that may listen to that database.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from math import inf
from typing import Final

import trio

from cluster.config.redis_ports import PortKind
from cluster.core.globs import fixed_prefix
from cluster.core.reserved_keys import DATABASES, database_label
from cluster.errors import ClusterError, Unavailable
from cluster.redis.channels import ChannelListener, Channels
from cluster.redis.core.commands.answers import OK, encoded
from cluster.redis.core.event_setting import BY_EVENT, BY_KEY, EventSetting
from cluster.redis.core.ordered.events.chains import ChainLink, EventChain
from cluster.redis.core.ordered.events.survey import EventSurvey
from cluster.redis.core.ordered.transactions import (
    LOAD_EVENT_SETTING,
    EventsCommitted,
    KeyEvent,
    Transaction,
)
from cluster.redis.messages import (
    ListDatabases,
    ReadEventSetting,
    RunTransaction,
    StoreEventSetting,
    SurveyEvents,
    TakeEvents,
    ordered_ref,
)
from cluster.services.asking import ask
from cluster.services.node_context import NodeContext

CHECK_S: Final = 1.0
"""How often a node with subscribers reads the heads."""
LATE_S: Final = 2.0
"""How long it then waits for the events that it lacks, or before it reads them again."""
ANSWER_S: Final = 5.0
"""How long it waits for the heads, or for a leader to load the setting."""
AGAIN_S: Final = 0.1
"""The pause after the actor `ordered` has failed to hand events over."""
DELIVERED_AT_ONCE: Final = 200
"""After so many events, the node does other work."""

WHY_CUT_OFF: Final = {
    "missed": "this node has missed keyspace events",
    "unreadable": "this node cannot check whether it has all keyspace events",
    "not_sent": "an ordered database sends no keyspace events: its leader does not answer",
}
"""By the label of the metric."""


class KeyspaceEvents:
    """See the module.

    Args:
        node: this node.
        channels: the subscriptions of its clients.

    Attributes:
        subscribers: the listeners that may get events, and their ports. They enter themselves.
    """

    def __init__(self, node: NodeContext, channels: Channels) -> None:
        self._node: Final = node
        self._channels: Final = channels
        self.subscribers: Final[dict[ChannelListener, PortKind]] = {}
        self._chains: Final[dict[int, EventChain]] = {}
        self._is_wanted: Final = trio.Event()
        """Set by the first subscriber. Until then, this node drops all events."""
        self._news: Final = trio.lowlevel.ParkingLot()
        self._were_on = False
        """Whether the last survey has found events on. If it is outdated, the next one tells."""
        self._checked_at = -inf
        self._cut_off: Final = node.registry.counter(
            "hypercache_dist_resp_event_subscribers_cut_off_total",
            "Subscribers disconnected because they may have missed keyspace events.",
            ("reason",),
        )

    # ------------------------------------------------------------------ the setting

    async def setting(self) -> EventSetting:
        """Read the setting; raises `ClusterError`."""
        return await ask(ordered_ref(self._node), ReadEventSetting(), inf)

    async def change_setting(self, setting: EventSetting) -> None:
        """Store the setting, and wait until all databases follow it; raises `ClusterError`.

        A database that is created after the list was made reads the setting itself.
        """
        await ask(ordered_ref(self._node), StoreEventSetting(setting), inf)
        for database in await ask(ordered_ref(self._node), ListDatabases(), inf):
            await self._let_load_setting(database, inf)

    async def _let_load_setting(self, database: int, timeout_s: float) -> None:
        request = RunTransaction(database, Transaction(LOAD_EVENT_SETTING))
        outcome = await ask(ordered_ref(self._node), request, timeout_s)
        if [*outcome.answers] != [encoded(OK)]:
            why = "its leader could not load the setting of keyspace events"
            raise Unavailable(f"database {database_label(database)}: {why}")

    # ------------------------------------------------------------------ events

    async def run(self) -> None:
        """Pass events on, and check that none is missing, until cancelled."""
        await self._is_wanted.wait()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._pass_on)
            while True:
                await trio.sleep(CHECK_S)
                if self.subscribers:
                    await self._check()

    async def _pass_on(self) -> None:
        while True:
            try:
                commits = await ask(ordered_ref(self._node), TakeEvents(), inf)
            except ClusterError:  # the actor is busy or restarts; the chains show what is lost
                await trio.sleep(AGAIN_S)
                continue
            for database, committed in commits:
                await self._take(database, committed)
            self._news.unpark_all()

    async def _take(self, database: int, committed: EventsCommitted) -> None:
        """Deliver the events of a commit if they are next; after a gap, cut off the subscribers."""
        chain = self._chains.setdefault(database, EventChain())
        link = chain.add(committed.previous, committed.mark)
        if link is ChainLink.AFTER_GAP:
            self._cut_off_from([database], "missed")
        if link is not ChainLink.NEXT:
            return
        for start in range(0, len(committed.events), DELIVERED_AT_ONCE):
            if start:
                await trio.lowlevel.checkpoint()
            self.deliver(database, committed.events[start : start + DELIVERED_AT_ONCE])

    def deliver(self, database: int, events: Sequence[KeyEvent] | None) -> None:
        """Tell the subscribers about events. None means that some were dropped."""
        if events is None:
            self._cut_off_from([database], "missed")
        for port in dict.fromkeys(self.subscribers.values()):
            for event in events or ():
                self._deliver(database, event, port)

    def _deliver(self, database: int, event: KeyEvent, port: PortKind) -> None:
        """Tell the subscribers at one port, with the number that the database has there."""
        number, name = port.databases.index(database), event.name.encode()
        is_for = partial(self._is_for, port, b"redis-db%d:%b" % (database, event.key))
        if BY_KEY in event.channels:
            self._channels.deliver_to(is_for, b"__keyspace@%d__:%b" % (number, event.key), name)
        if BY_EVENT in event.channels:
            self._channels.deliver_to(is_for, b"__keyevent@%d__:%b" % (number, name), event.key)

    def _is_for(self, port: PortKind, key: bytes, listener: ChannelListener) -> bool:
        return self.subscribers.get(listener) is port and listener.may_hear(key)

    # ------------------------------------------------------------------ missed events

    async def prepare_to_listen(self) -> None:
        """Learn which events are past, so that the first subscriber is not cut off for them.

        This waits for no events. Some clients rely on a subscription before it is confirmed.
        """
        self._is_wanted.set()
        if self.subscribers or trio.current_time() <= self._checked_at + CHECK_S:
            return
        survey = await self._survey()
        if survey is None or self.subscribers:
            return
        for database, mark in survey.marks.items():
            self._chains.setdefault(database, EventChain(mark))
        self._give_up(survey.marks)

    async def _check(self) -> None:
        """Cut off the subscribers if the heads show that events may be missing; see the module."""
        survey = await self._survey()
        if survey is None or survey.unreadable:
            await trio.sleep(LATE_S)
            survey = await self._survey()
        if self._were_on:
            self._cut_off_from(survey.unreadable if survey else DATABASES, "unreadable")
        if survey is None:
            return
        await self._catch_up(survey.marks)
        for database in survey.outdated:
            try:
                await self._let_load_setting(database, ANSWER_S)
            except ClusterError:
                self._cut_off_from([database], "not_sent")

    async def _survey(self) -> EventSurvey | None:
        """Read the state of all databases; None if that fails."""
        try:
            survey = await ask(ordered_ref(self._node), SurveyEvents(), ANSWER_S)
        except ClusterError:
            return None
        if survey.is_on is not None:
            self._were_on = survey.is_on
        return survey

    async def _catch_up(self, marks: Mapping[int, int]) -> None:
        """Wait for the events up to these marks, or give them up and cut off the subscribers."""
        with trio.move_on_after(LATE_S):
            while self._behind(marks):
                await self._news.park()
        self._give_up(marks)

    def _give_up(self, marks: Mapping[int, int]) -> None:
        """Go on from these marks. Subscribers are cut off if events up to them have not come."""
        for database in self._behind(marks):
            self._cut_off_from([database], "missed")
            self._chains[database].skip_to(marks[database])
        self._checked_at = trio.current_time()

    def _behind(self, marks: Mapping[int, int]) -> list[int]:
        """Return the databases whose events up to these marks have yet to come."""
        return [
            database
            for database, mark in marks.items()
            if mark not in self._chains.setdefault(database, EventChain())
        ]

    def _cut_off_from(self, databases: Sequence[int], reason: str) -> None:
        for listener, port in self.subscribers.items():
            numbers = [port.databases.index(each) for each in databases if each in port.databases]
            if not listener.why_cut_off and any(_may_hear(listener, each) for each in numbers):
                self._cut_off.labels(reason).add()
                listener.cut_off(WHY_CUT_OFF[reason])


def _may_hear(listener: ChannelListener, number: int) -> bool:
    """Whether a subscription can match a channel of the database with this number at its port."""
    heads = b"__keyspace@%d__:" % number, b"__keyevent@%d__:" % number
    starts = [*map(fixed_prefix, listener.patterns)]
    is_wider = any(head.startswith(start) for head in heads for start in starts)
    return is_wider or any(each.startswith(heads) for each in (*listener.channels, *starts))
