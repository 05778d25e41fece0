"""Clients that set keys which expire, and clients that subscribe to their keyspace events.

See `chaos.checkers.ordered.events` for these keys, the stamps.
"""

import random
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import trio

from chaos.checkers.channels import Publication
from chaos.checkers.ordered.events import EXPIRED, SET, EventHistory, EventSubscription
from chaos.clients.ordered.client import FIRST_ORDERED, OrderedClient, Sending
from chaos.clients.ordered.keys import Piece
from chaos.clients.redis.client import SCRIPT, TRANSACTION
from chaos.clients.redis.link import Command, ErrorReply, RedisLink
from chaos.clients.redis.subscriber import PING_S, SILENT_S, subscribe
from cluster.config.redis_ports import PortKind
from cluster.errors import ClusterError, Unavailable

STAMP: Final = "stamp:"
STAMPS: Final = "stamps"
"""How the keys of stamps begin, and the list of their names."""
SETTINGS: Final = "K$x", "KEA", "KAnm"
"""Each has the events of stamps. Loads of several databases may send different ones."""
WIDE_PATTERN: Final = "*:*"
"""It matches all events, but not the channels on which other clients count their subscribers."""
STAMP_EVERY_S: Final = 0.15
LIFE_MS: Final = 20, 1500
AGAIN_S: Final = 0.2


class StampWriter:
    """Asks for events, and then sets stamps.

    Args:
        client: of the database.
        history: takes the transactions.
        now_s: returns the seconds since the start of the run.
    """

    def __init__(
        self, client: OrderedClient, history: EventHistory, now_s: Callable[[], float]
    ) -> None:
        self._client: Final = client
        self._history: Final = history
        self._now_s: Final = now_s

    async def work(self, is_set: trio.Event, stopping: trio.Event) -> None:
        """Set stamps until `stopping`, from when CONFIG SET has succeeded, which `is_set` tells."""
        while not stopping.is_set():
            with suppress(ClusterError):  # it tries again; stamps are recorded with their outcome
                if not is_set.is_set():
                    await self.ask_for_events()
                    is_set.set()
                await self.stamp()
            await trio.sleep(self._client.rng.uniform(0.0, 2 * STAMP_EVERY_S))

    async def ask_for_events(self) -> None:
        """Send CONFIG SET; raises `ClusterError`, as the other methods do."""
        await self._ask(
            "CONFIG", "SET", "notify-keyspace-events", self._client.rng.choice(SETTINGS)
        )

    async def stamp(self) -> str:
        """Set a new stamp, and return its name."""
        client = self._client
        rng = self._client.rng
        await client.connect()
        stamp = client.new_element()
        commands: list[Command] = [
            ["SET", STAMP + stamp, 1, "PX", rng.randint(*LIFE_MS)],
            ["RPUSH", STAMPS, stamp],
        ]
        sent = Publication(connection=(client.name, client.link.count), invoke_s=self._now_s())
        self._history.sent[stamp] = sent
        done = await client.send(Sending([Piece(commands)], rng.choice((TRANSACTION, SCRIPT))))
        sent.complete_s = self._now_s()
        sent.outcome = done.outcome
        client.raise_error()
        return stamp

    async def read_history(self) -> None:
        """Set a last stamp, and learn which ones were committed, and had expired before it."""
        earlier = {*await self._ask("LRANGE", STAMPS, 0, -1)}
        living = {key.removeprefix(STAMP) for key in await self._ask("KEYS", f"{STAMP}*")}
        await self.stamp()
        self._history.committed = await self._ask("LRANGE", STAMPS, 0, -1)
        self._history.expired = frozenset(earlier - living)

    async def _ask(self, *command: str | int) -> Any:
        await self._client.connect()
        (answer,) = await self._client.link.ask([command], self._client.timeout_s)
        if isinstance(answer, ErrorReply):
            raise Unavailable(answer.text)
        return answer


class EventSubscriber:
    """Records the events of the stamps in one database, at either port and by various patterns.

    Args:
        name: of the client.
        link: its connection.
        database: the number of that.
        history: takes the subscriptions.
        now_s: returns the seconds since the start of the run.
        rng: chooses the patterns.

    Attributes:
        own: its latest subscription; None before the first.
    """

    def __init__(
        self,
        name: str,
        link: RedisLink,
        database: int,
        history: EventHistory,
        now_s: Callable[[], float],
        rng: random.Random,
    ) -> None:
        self._name: Final = name
        self._link: Final = link
        self._database: Final = database
        self._history: Final = history
        self._now_s: Final = now_s
        self._rng: Final = rng
        self.own: EventSubscription | None = None

    def has_heard_all_of(self, stamp: str) -> bool:
        """Whether its latest connection has heard that a stamp was set, and has expired."""
        latest = self.own
        return (
            latest is not None and stamp in latest.stamps(SET) and stamp in latest.stamps(EXPIRED)
        )

    async def listen(self, stopping: trio.Event, node: str = "") -> None:
        """Listen at this node or at random ones, and connect again whenever that ends."""
        while not stopping.is_set():
            with suppress(ClusterError):  # the checker decides whether it was allowed to end
                await self._listen_once(stopping, node)
            await self._link.close()
            await trio.sleep(AGAIN_S)

    async def _listen_once(self, stopping: trio.Event, node: str) -> None:
        await self._link.open(node, self._link.ports)
        first = FIRST_ORDERED if self._link.port is PortKind.ORDERED else 0
        prefix = f"__keyspace@{self._database - first}__:{STAMP}"
        pattern = self._rng.choice((f"{prefix}*", f"__keyspace*:{STAMP}*", WIDE_PATTERN))
        await subscribe(self._link, "PSUBSCRIBE", pattern, 2 * SILENT_S)
        self.own = subscription = EventSubscription(client=self._name, since_s=self._now_s())
        self._history.subscriptions.append(subscription)
        try:
            await self._hear(subscription, prefix, stopping)
        except ClusterError:
            subscription.lost_s = self._now_s()
            raise

    async def _hear(
        self, subscription: EventSubscription, prefix: str, stopping: trio.Event
    ) -> None:
        """Record the events of keys with this prefix, and ping the node while it is quiet."""
        pinged_s = 0.0  # 0 while no ping is unanswered
        while not stopping.is_set():
            with trio.move_on_after(PING_S) as quiet:
                message = await self._link.receive()
            if not quiet.cancelled_caught and message[0] == "pong":
                subscription.alive_s = pinged_s
                pinged_s = 0.0
            elif not quiet.cancelled_caught:
                *_, channel, name = message
                if channel.startswith(prefix) and name in (SET, EXPIRED):
                    subscription.heard.append((self._now_s(), name, channel.removeprefix(prefix)))
            elif not pinged_s:
                pinged_s = self._now_s()
                await self._link.send(["PING"])
            elif self._now_s() > pinged_s + SILENT_S:
                raise Unavailable("the node does not answer")
