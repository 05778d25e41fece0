"""The channels and patterns that one client listens to, and the sending of their messages.

The answers to SUBSCRIBE and its kin, called confirmations, wait in one queue with the messages. So
further subscriptions begin even while the client reads nothing, as Celery expects.
"""

import enum
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Final

import trio

from cluster.core.reserved_keys import DATABASES
from cluster.errors import Unauthorized
from cluster.gateway.scheduling.buffer_limit import REMEDY, Held, KeptBytes
from cluster.redis.channels import ChannelListener
from cluster.redis.core.channel_names import client_name, full_name, is_shard
from cluster.redis.core.commands.answers import RESP2, ErrorCause, Problem
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.patterns import EVENT_CHANNELS, may_carry_events
from cluster.redis.core.commands.table import COMMANDS, READS, Trait
from cluster.redis.port.client import RespClient
from cluster.redis.port.connection.writer import AnswerWriter
from cluster.redis.port.parsing import exceeds
from cluster.redis.port.publisher import NO_MAJORITY, Publisher
from cluster.redis.port.transactions.commands import HANDLED_AT_ONCE

CHANNEL_BYTES: Final = 512
PATTERN_BYTES: Final = 32 * 1024
"""What subscriptions count beside their names. Each message is compared with all patterns."""
POPS_FIRST_S: Final = 15.0
"""Without a majority, subscribers of ordered databases are closed so much later. A worker of Celery
5.7 that has tasks exits if it loses its subscription first, and then its pop fails."""

NO_ROOM_TO_LISTEN: Final = Problem(
    f"OOM this node has no room for more subscriptions: {REMEDY}",
    cause=ErrorCause.CLIENT_MEMORY_MAX,
)
LISTENS_TO_MOST: Final = f"its subscriptions used memory that other clients needed: {REMEDY}"
LEFT: Final = "it has left"
NOT_ALLOWED: Final = "it is no longer allowed to subscribe to its channels"


class _State(enum.Enum):
    UNUSED = enum.auto()
    """The client has sent no command about subscriptions, so it needs no task for messages."""
    STARTED = enum.auto()
    """A task runs `pass_on`. That task stays when the client leaves its last channel."""
    CLOSED = enum.auto()
    """The connection has ended."""


class ClientSubscriptions:
    """The subscriptions of one client.

    Args:
        client: its protocol and identity.
        writer: sends the messages.
        start: runs `pass_on` in a new task; called at most once.
        publisher: has the channels of the node.
        kept: the node's room for clients, in which subscriptions and waiting messages count.
        bytes_max: most bytes that the subscriptions may count.
    """

    def __init__(
        self,
        client: RespClient,
        writer: AnswerWriter,
        start: Callable[[], object],
        *,
        publisher: Publisher,
        kept: KeptBytes,
        bytes_max: int,
    ) -> None:
        self._client: Final = client
        self._writer: Final = writer
        self._start: Final = start
        self._publisher: Final = publisher
        self._bytes_max: Final = bytes_max
        self._state = _State.UNUSED
        self._listener: Final = ChannelListener(
            lambda: client.protocol, kept, client.tenant, self._may_hear
        )
        self._reservation: Final = kept.reservation(
            Held.SUBSCRIPTIONS, client.tenant, partial(self._listener.lose_room, LISTENS_TO_MOST)
        )
        self._last_confirmation = 0
        """The number that the latest confirmation has among the messages."""
        self._checked_prefixes: tuple[bytes, ...] = ()
        """Each subscription is known to be allowed by these; empty stands for any name."""
        self._filtered_count = 0
        """How many subscriptions may bring messages that `_may_hear` has to allow."""
        self._filter: tuple[bytes, ...] = ()
        """The key prefixes that the client had at the first of these."""

    @property
    def is_started(self) -> bool:
        """Whether messages may wait, and a second task may write to the client."""
        return self._state is _State.STARTED

    @property
    def excludes_commands(self) -> bool:
        """Whether the client listens by RESP2, in which it cannot tell answers from messages."""
        listener = self._listener
        return bool(listener.channels or listener.patterns) and self._client.protocol == RESP2

    def counts(self) -> tuple[int, int, int]:
        """Return to how many ordinary channels, patterns and shard channels the client listens."""
        listener = self._listener
        ordinary_count = len(listener.channels) - listener.shard_count
        return ordinary_count, len(listener.patterns), listener.shard_count

    # ------------------------------------------------------------------ commands

    async def execute(self, words: Sequence[bytes]) -> Problem | None:
        """Execute SUBSCRIBE, UNSUBSCRIBE or their kin, and queue a confirmation for each name.

        Returns an error if a name is refused. The names before it stay, and are confirmed.
        """
        assert self._state is not _State.CLOSED, "nothing would end these subscriptions"
        word = words[0].lower()
        is_pattern = word.startswith(b"p")
        leaves = word.endswith(b"unsubscribe")
        is_sharded = Trait.SHARDED in COMMANDS[word.decode()].traits
        names = words[1:] or self._all_names(is_pattern=is_pattern, is_sharded=is_sharded)
        if self._state is _State.UNUSED:
            self._start()
            self._state = _State.STARTED
        if not leaves:
            with self._publisher.subscribing():
                await self._prepare_to_listen(names, is_pattern=is_pattern)
        if not names:
            self._confirm(word, None, is_sharded=is_sharded)
        change = self._leave if leaves else self._listen
        for number, name in enumerate(names, 1):
            try:
                change(full_name(name, is_sharded=is_sharded), is_pattern=is_pattern)
            except CommandError as error:
                await self._send_waiting()
                return error.problem
            if not name.startswith(self._checked_prefixes):
                self._checked_prefixes = ()  # so that `_may_listen` checks all names again
            self._confirm(word, name, is_sharded=is_sharded)
            if not number % HANDLED_AT_ONCE:
                await trio.lowlevel.checkpoint()
        return None

    async def _prepare_to_listen(self, names: Sequence[bytes], *, is_pattern: bool) -> None:
        if any(may_carry_events(name, is_pattern=is_pattern) for name in names):
            if not self._filtered_count:
                self._filter = self._key_prefixes()
            await self._publisher.events.prepare_to_listen()
        await self._publisher.prepare_to_listen()

    def _names(self, *, is_pattern: bool) -> Collection[bytes]:
        return self._listener.patterns if is_pattern else self._listener.channels

    def _all_names(self, *, is_pattern: bool, is_sharded: bool) -> list[bytes]:
        """Return the client's subscriptions of one kind, as it has named them."""
        names = self._names(is_pattern=is_pattern)
        return [client_name(name) for name in names if is_shard(name) == is_sharded]

    def _listen(self, name: bytes, *, is_pattern: bool) -> None:
        """Begin a subscription unless the client has it.

        Raises:
            CommandError: there is no room for it, or its pattern is refused.
        """
        if name in self._names(is_pattern=is_pattern):
            return
        size_bytes = _counted_bytes(name, is_pattern=is_pattern)
        if self._reservation.size_bytes + size_bytes > self._bytes_max:
            raise CommandError(exceeds("the subscriptions of a client", self._bytes_max))
        if not self._reservation.grow(size_bytes):
            raise CommandError(NO_ROOM_TO_LISTEN)
        try:
            self._publisher.channels.listen(self._listener, name, is_pattern=is_pattern)
        except CommandError:
            self._reservation.shrink(size_bytes)
            raise
        if may_carry_events(client_name(name), is_pattern=is_pattern):
            self._count_filtered(1)

    def _leave(self, name: bytes, *, is_pattern: bool) -> None:
        """End a subscription if the client has it."""
        if name in self._names(is_pattern=is_pattern):
            self._publisher.channels.leave(self._listener, name, is_pattern=is_pattern)
            self._reservation.shrink(_counted_bytes(name, is_pattern=is_pattern))
            if may_carry_events(client_name(name), is_pattern=is_pattern):
                self._count_filtered(-1)

    def _count_filtered(self, change: int) -> None:
        """Add to `_filtered_count`. While that is above 0, the client gets keyspace events."""
        self._filtered_count += change
        if self._filtered_count:
            self._publisher.events.subscribers[self._listener] = self._client.port
        else:
            del self._publisher.events.subscribers[self._listener]

    def _confirm(self, word: bytes, name: bytes | None, *, is_sharded: bool) -> None:
        """Queue the answer for one name, with the client's subscriptions in that namespace."""
        channels, patterns, shards = self.counts()
        self._listener.tell(word, name, shards if is_sharded else channels + patterns)
        self._last_confirmation = self._listener.told

    def leave_all(self) -> None:
        """End all subscriptions without confirming that."""
        self._publisher.channels.forget(self._listener)
        self._reservation.clear()
        if self._filtered_count:
            self._count_filtered(-self._filtered_count)

    def close(self) -> None:
        """End all subscriptions, drop the messages that wait, and let `pass_on` return."""
        self.leave_all()
        self._listener.cut_off(LEFT)
        self._state = _State.CLOSED

    # ------------------------------------------------------------------ messages

    async def pass_on(self) -> str:
        """Send messages as they come; returns why the client gets no further ones."""
        assert self._state is not _State.UNUSED, "the first command starts this task"
        listener = self._listener
        with listener.room:
            while await listener.wait():
                async with self._writer.between_answers():
                    await self._client.reauthenticate()
                    if not self._may_listen():
                        return NOT_ALLOWED
                    await self._send_some()
            if listener.why_cut_off == NO_MAJORITY and self._client.database in DATABASES:
                await trio.sleep(POPS_FIRST_S)
        return listener.why_cut_off

    async def catch_up(self) -> None:
        """Send the confirmations and messages that wait, so that further answers follow them.

        Raises:
            trio.BrokenResourceError: a confirmation cannot be sent. The client would take the next
                answer for it.
        """
        await self._send_waiting()
        if self._listener.taken < self._last_confirmation:
            raise trio.BrokenResourceError("answers were dropped with its messages")

    async def _send_waiting(self) -> None:
        """Send the messages that wait now. Later ones are left, since they may never cease."""
        listener = self._listener
        last = listener.told
        while listener.has_waiting and listener.taken < last and self._may_listen():
            await self._send_some()

    async def _send_some(self) -> None:
        """Send the first messages that wait, behind the answers that were made before."""
        with self._listener.sending() as data:
            if data:
                self._writer.add_encoded(data)
            await self._writer.flush()

    def _may_hear(self, name: bytes) -> bool:
        """Whether the client may hear of a key or channel. It is cut off if its prefixes change."""
        if self._filtered_count and self._key_prefixes() != self._filter:
            self._listener.cut_off(NOT_ALLOWED)
        return not self._filter or name.startswith(self._filter)

    def _key_prefixes(self) -> tuple[bytes, ...]:
        """Return those of its identity. While that is not valid, `_may_listen` holds all back."""
        if self._client.principal is not None:
            with suppress(Unauthorized):
                return self._client.identity.key_prefixes
        return self._filter

    def _may_listen(self) -> bool:
        """Whether the access rules still allow the client all that it listens to."""
        listener = self._listener
        if not len(listener):
            return True
        principal = self._client.principal
        if principal is None or not principal.may(READS):
            return False
        prefixes = principal.identity.key_prefixes
        if self._filtered_count and prefixes != self._filter:
            return False
        if prefixes == self._checked_prefixes:  # saves a look at all names for each message
            return True
        names = chain(map(client_name, listener.channels), listener.patterns)
        if not principal.may(READS, (x for x in names if not x.startswith(EVENT_CHANNELS))):
            return False
        self._checked_prefixes = prefixes
        return True


def _counted_bytes(name: bytes, *, is_pattern: bool) -> int:
    """Return how much a subscription takes of the node's room for clients."""
    return len(name) + (PATTERN_BYTES if is_pattern else CHANNEL_BYTES)
