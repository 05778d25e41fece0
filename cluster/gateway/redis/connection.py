"""Executes the commands of one client in order, and sends the answers.

Commands on keys that have arrived together are executed as one batch (`batches`). Each other
command waits until those before it are done. Between MULTI and EXEC, commands are only noted
(`transactions`). Most commands that arrive alone never get here (`lone_commands`). In an ordered
database, `ordered` takes the place of `batches`.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import trio

from cluster.core.redis.answers import OK, RESP2, Answer, Problem, Push, bytes_in, encoded, pieces
from cluster.core.redis.cell import CommandError
from cluster.core.redis.syntax import help_of
from cluster.core.redis.table import (
    COMMANDS,
    NEEDS_ORDER,
    READS,
    SCRIPT,
    RedisCommand,
    kind_of,
    plan_of,
)
from cluster.errors import ClusterError, Forbidden, Unauthorized
from cluster.gateway.access.permissions import Keys, Permission
from cluster.gateway.control.channels import ChannelListener
from cluster.gateway.redis.batches import (
    BATCH_WEIGHT_MAX,
    LARGE_BYTES,
    SPELLED,
    AnswerRoom,
    CommandBatch,
    Reader,
    is_large,
    run_large,
)
from cluster.gateway.redis.client import RespClient
from cluster.gateway.redis.command_log import RunningCall
from cluster.gateway.redis.handlers import HANDLERS, TEXT_CHARS_MAX, Services, wrong_number
from cluster.gateway.redis.keyspace import prefix_of
from cluster.gateway.redis.ordered import OrderedCommands
from cluster.gateway.redis.parsing import bytes_max
from cluster.gateway.redis.port import SendingStream
from cluster.gateway.redis.records.store import problem_of
from cluster.gateway.redis.transactions.commands import UNQUEUED, TransactionCommands
from cluster.gateway.redis.transactions.execution import Transactions

SENT_AT_BYTES: Final = 64 * 1024
"""Answers of this size are sent before the next commands are executed."""
CHANNELS_MAX: Final = 1_000
"""Most channels and patterns of one client: each message is compared with all patterns."""
WORDS_MAX: Final = 10_000
"""Most words of a command that does not execute a part for each of its keys."""

SLOW: Final = "it took its answers slowly, and others needed the room"
SAID: Final = "said"
"""Stands for answers that were written already."""
_WHILE_LISTENING: Final = frozenset(
    ("ping", "psubscribe", "punsubscribe", "quit", "reset", "subscribe", "unsubscribe")
)
"""Commands for clients that listen to channels by version 2 of the protocol."""
_NO_AUTH: Final = frozenset(("auth", "hello", "quit", "reset"))
"""Commands for clients that have not authenticated."""
_OK: Final = encoded(OK)
_ERROR: Final = ord("-")
_ATTACKS: Final = frozenset(("post", "host:"))
"""Words by which Redis recognises that a web page makes a browser talk to it."""


class RespConnection:
    """Executes the commands of one client.

    Args:
        services: of the node.
        transactions: executes those of all its clients.
        client: its protocol, database and identity.
        stream: takes the answers.
        start: runs `pass_on`; called when the client listens to its first channel.
        is_open: returns whether the client has not closed the connection.

    Attributes:
        reader: how its batches read.
        call: its commands that are not answered yet.
    """

    def __init__(
        self,
        services: Services,
        transactions: Transactions,
        client: RespClient,
        stream: SendingStream,
        start: Callable[[], object],
        is_open: Callable[[], bool],
    ) -> None:
        self._services: Final = services
        self._client: Final = client
        self._stream: Final = stream
        self._start: Callable[[], object] | None = start
        self._out: list[bytes] = []
        self._out_bytes = 0
        self._log: Final = services.reports.log
        self.call: Final = RunningCall(client)
        self.reader: Final = Reader(self.own_since)
        self._batch = self._new_batch()
        self._messages: list[Sequence[bytes]] = []
        """Those of a run of PUBLISH; they come before the commands of the batch."""
        self._ordered: Final = OrderedCommands(services.ordered, client, is_open)
        self._transaction: Final = TransactionCommands(
            services, transactions, client, self._ordered, self._refusal, self._handle
        )
        self._listener: Final = ChannelListener(lambda: client.protocol)
        client.subscriptions = lambda: (len(self._listener.channels), len(self._listener.patterns))
        self._queued_bytes_max: Final = bytes_max(services.value_max)
        self._turn: Final = trio.Lock()
        """A lock for sending, since a stream takes the bytes of one task at a time."""
        self._whole: Final = trio.Lock()
        """Held while an answer is sent in pieces, so that no message of a channel gets into it."""
        self._own: Final[dict[str, Callable[[Sequence[bytes]], Awaitable[Answer]]]] = {
            "discard": self._transaction.discard,
            "psubscribe": self._subscribe,
            "punsubscribe": self._unsubscribe,
            "subscribe": self._subscribe,
            "unsubscribe": self._unsubscribe,
            "exec": self._exec,
            "multi": self._transaction.multi,
            "unwatch": self._transaction.unwatch,
            "watch": self._transaction.watch,
        }

    @property
    def is_plain(self) -> bool:
        """Whether commands on keys mean what they say, and no other task sends to the client."""
        if self._ordered.is_selected:
            return False
        has_listened = self._start is None
        return not (has_listened or self._client.principal is None or self._transaction.is_open)

    def own_since(self) -> float | None:
        """When the client has connected, if the own copy of this node may answer its reads.

        It may not after WATCH, or a transaction would be based on an older value than it watches.
        """
        client = self._client
        return (
            client.connected_at if client.reads_own and not self._transaction.is_watching else None
        )

    async def answer(self, requests: Sequence[Sequence[bytes]] = ()) -> None:
        """Execute the commands that `take` has left, and then these, and send the answers."""
        if requests:
            await self.take(requests)
        await self._flush()
        self.reader.begun = None
        await self._send_out()
        self._log.end(self.call)

    async def finish(
        self, commands: Sequence[Sequence[bytes]], write: Callable[[], Awaitable[list[bytes]]]
    ) -> None:
        """Send the answers to commands that `lone_commands` has begun."""
        self._log.add(self.call, commands)
        self._out += await write()
        await self.answer()

    async def take(self, requests: Sequence[Sequence[bytes]]) -> None:
        """Begin commands. The last ones on keys wait for further ones, or for `answer`."""
        self._services.reports.commands += len(requests)
        self._log.add(self.call, requests)
        self._ordered.moves_on()
        if self._client.has_password:
            await self._client.reauthenticate()
        is_free, prefix = False, b""
        for words in requests:
            command = SPELLED.get(words[0])
            if not is_free and command is not None:
                is_free, prefix = self._is_free(), prefix_of(self._client.database)
            if is_free and command is not None and command.takes(len(words)):
                if command.last < 0 or not self._batch.add(command, words, prefix):
                    await self._add(command, words)
            elif self._client.is_leaving:
                break
            else:
                await self._answer_checked(words)
                is_free = False
        if self._messages or len(self._batch) > BATCH_WEIGHT_MAX:  # refused commands weigh nothing
            await self._flush()
        if self._out:
            await self._send_out()

    async def _answer_checked(self, words: Sequence[bytes]) -> None:
        """Execute, note or refuse a command, after all checks."""
        name = words[0].lower().decode("latin-1")
        if name in _ATTACKS:
            self._client.is_leaving = True
            return
        command = COMMANDS.get(name)
        if command is None:
            self._batch.refuse(self._transaction.refuse(name, unknown(words)))
        elif (problem := self._refusal(command, words)) and not self._fails_later(command, words):
            self._batch.refuse(self._transaction.refuse(name, problem))
        elif self._transaction.is_open and name not in UNQUEUED:
            if len(self._batch):  # of commands that were refused
                await self._flush()
            self._say(self._transaction.add(command, words))
        else:
            await self._execute(command, words)

    def _fails_later(self, command: RedisCommand, words: Sequence[bytes]) -> bool:
        """Whether a transaction takes a command with a key without its value; EXEC refuses it."""
        count = len(words)
        return self._transaction.is_open and command.has_arity(count) and not command.takes(count)

    def _is_free(self) -> bool:
        """Whether commands on keys can be executed without a further look at the client."""
        client = self._client
        if client.principal is None or client.is_leaving or self._transaction.is_open:
            return False
        if self._ordered.is_selected or (len(self._listener) and client.protocol == RESP2):
            return False
        try:
            return client.identity.is_free
        except Unauthorized:
            return False

    async def _execute(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        if self._ordered.takes(command):
            await self._add_ordered(command, words)
            return
        if command.function is not None:
            await self._add(command, words)
            return
        if command.name == "publish":
            if len(self._batch):
                await self._flush()
            self._messages.append(words[1:])
            return
        await self._flush()
        own = self._own.get(command.name)
        if kind_of(command.word) is SCRIPT:
            await self._tell_made(await self._transaction.evaluate(command, words))
        elif own is None:
            await self._tell_made(await self._handle(command.name, words[1:], self._services))
        elif (answer := await own(words)) is not SAID:
            self._say(answer)

    async def _add(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Add a command on keys to those that are executed together."""
        prefix = prefix_of(self._client.database)
        if is_large(command, words):
            await self._flush()
            async with self._making() as keep:
                room = AnswerRoom(self._queued_bytes_max, keep)
                new_batch = partial(self._new_batch, room=room)
                await self._tell(await run_large(new_batch, command, words, prefix))
            return
        if not self._batch.add(command, words, prefix):
            await self._flush()
            self._batch.add(command, words, prefix)

    async def _add_ordered(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """The same in an ordered database; a blocking command is executed alone."""
        if "blocking" in command.flags:
            await self._flush()
            await self._send_out()
            answer = await self._ordered.pop(
                command, words, lambda: not self._refusal(command, words)
            )
            await self._tell_written([answer])
            return
        if len(self._batch):  # of commands that were refused
            await self._flush()
        try:
            if self._ordered.add(await self._ordered.prepared(command, words)):
                await self._flush()
        except CommandError as error:
            self._batch.refuse(error.problem)

    async def _handle(self, name: str, arguments: Sequence[bytes], services: Services) -> Answer:
        if name == "ping" and len(self._listener) and self._client.protocol == RESP2:
            return [b"pong", *(arguments or [b""])]  # as messages of channels look
        if name == "reset":
            self._say_messages()
            self.close()
        if (text := help_of(name, arguments)) is not None:
            return text
        try:
            return await HANDLERS[name](services, self._client, arguments)
        except CommandError as error:
            return error.problem
        except ClusterError as error:
            return problem_of(error)

    # ------------------------------------------------------------------ answers

    def _new_batch(self, *, room: AnswerRoom | None = None) -> CommandBatch:
        services = self._services
        return CommandBatch(
            services.store, services.value_max, services.wall_ms, self.reader, room=room
        )

    def _say(self, answer: Answer) -> None:
        data = _OK if answer is OK else encoded(answer, self._client.protocol)
        self._out.append(data)
        self._out_bytes += len(data)

    async def _flush(self) -> None:
        """Execute the commands on keys that wait, and note their answers."""
        if self._messages:
            messages, self._messages = self._messages, []
            for each in await self._services.publisher.publish_all(messages):
                self._say(problem_of(each) if isinstance(each, ClusterError) else each)
        while self._ordered.waiting:
            await self._tell_written(await self._ordered.run_waiting())
        if len(self._batch):
            batch, self._batch = self._batch, self._new_batch()
            await self._run(batch)

    async def _run(self, batch: CommandBatch) -> None:
        answers = await batch.run()
        if answers is not None:
            size_bytes = sum([bytes_in(answer) for answer in answers if answer is not OK])
            if size_bytes < LARGE_BYTES:
                protocol = self._client.protocol
                self._out += [_OK if each is OK else encoded(each, protocol) for each in answers]
                self._out_bytes += size_bytes
                if self._out_bytes >= SENT_AT_BYTES:
                    await self._send_out()
                return
            if self._services.access_control.kept.has_room(self._party, size_bytes):
                await self._tell_kept(answers, size_bytes)
                return
        del answers
        for each, part_bytes in batch.apart():
            await (self._run(each) if part_bytes is None else self._tell_kept(each, part_bytes))
            await trio.lowlevel.checkpoint()  # others may get the room

    async def _tell_kept(self, answers: Sequence[Answer] | CommandBatch, size_bytes: int) -> None:
        """Send answers, or those to a batch, once the node has room for this many bytes.

        Raises:
            trio.BrokenResourceError: the client takes them slowly, and others need the room.
        """
        kept = self._services.access_control.kept
        async with kept.keeping(self._party, min(size_bytes, self._queued_bytes_max)) as keeping:
            if isinstance(answers, CommandBatch):
                answers = await answers.run() or ()
            for answer in answers:
                await self._tell(answer)
            await self._send_out()
        if keeping.cancelled_caught:
            raise trio.BrokenResourceError(SLOW)

    @asynccontextmanager
    async def _making(self) -> AsyncIterator[Callable[[int], bool]]:
        """Count an answer that cannot be made again until it is sent; see `KeptBytes.making`.

        Raises:
            trio.BrokenResourceError: as in `_tell_kept`.
        """
        with (
            trio.CancelScope() as scope,
            self._services.access_control.kept.making(self._party, scope) as keep,
        ):
            yield keep
        if scope.cancelled_caught:
            raise trio.BrokenResourceError(SLOW)

    async def _tell_made(self, answer: Answer) -> None:
        """Send an answer that cannot be made again.

        Raises:
            trio.BrokenResourceError: the node has no room for it, or as in `_tell_kept`.
        """
        size_bytes = bytes_in(answer)
        if size_bytes < LARGE_BYTES:
            self._say(answer)
            return
        async with self._making() as keep:
            if not keep(min(size_bytes, self._queued_bytes_max)):
                raise trio.BrokenResourceError("other answers take all the room")
            await self._tell(answer)

    async def _tell_written(self, answers: Sequence[bytes]) -> None:
        """Send answers of an ordered database; raises as `_tell_made` does."""
        size_bytes = sum(map(len, answers))
        self._out += answers
        self._out_bytes += size_bytes
        if size_bytes >= LARGE_BYTES:
            async with self._making() as keep:
                if not keep(min(size_bytes, self._queued_bytes_max)):
                    raise trio.BrokenResourceError("other answers take all the room")
                await self._send_out()
        elif self._out_bytes >= SENT_AT_BYTES:
            await self._send_out()

    @property
    def _party(self) -> str:
        principal = self._client.principal
        return self._client.remote if principal is None else principal.party

    async def _tell(self, answer: Answer) -> None:
        """Add an answer to the output, and send that whenever it reaches `SENT_AT_BYTES`.

        Once a piece is sent, all are, before messages of channels follow.
        """
        async with self._whole:
            is_first, is_begun = True, False
            for piece in pieces(answer, self._client.protocol):
                if not is_first:
                    await trio.lowlevel.checkpoint()
                is_first = False
                self._out.append(piece)
                self._out_bytes += len(piece)
                if self._out_bytes >= SENT_AT_BYTES:
                    await self._send_out()
                    is_begun = True
            if is_begun:
                await self._send_out()

    async def _send_out(self) -> None:
        if self._out:
            out = b"".join(self._out)
            if _ERROR in out:
                self.call.note_errors(self._out)
            self._out, self._out_bytes = [], 0
            await self.send(out)
            if len(out) >= SENT_AT_BYTES:  # copying it has taken a while
                await trio.lowlevel.checkpoint()

    async def send(self, data: bytes) -> None:
        """Send answers or messages; waits only if the client is slow."""
        stream = self._stream
        if data and not self._turn.locked() and stream.send_now(data):
            data = b""
        if data or stream.has_unsent:
            async with self._turn:
                await stream.send_all(data)

    async def pass_on(self) -> str:
        """Send messages of channels as they come; returns why the client gets no further ones."""
        while await self._listener.wait():
            async with self._whole:
                await self._client.reauthenticate()
                if not self._may_listen():
                    return "it may no longer hear its channels"
                self._say_messages()
                await self._send_out()
        return self._listener.why_cut_off

    def _say_messages(self) -> None:
        """Add the messages that wait to the output, behind the answers that were made before."""
        if self._may_listen() and (data := self._listener.take()):
            self._out.append(data)
            self._out_bytes += len(data)

    def _may_listen(self) -> bool:
        """Whether the rules still allow the client all that it listens to."""
        principal, listener = self._client.principal, self._listener
        names = [*listener.channels, *listener.patterns]
        return not names or (principal is not None and principal.may(READS, names))

    def close(self) -> None:
        """End the client's subscriptions, its transaction and its watch."""
        self._transaction.reset()
        self._ordered.close()
        self._services.publisher.channels.forget(self._listener)

    # ------------------------------------------------------------------ channels

    async def _subscribe(self, words: Sequence[bytes]) -> Answer:
        is_pattern = words[0].lower() == b"psubscribe"
        if self._start is not None:
            self._start()
            self._start = None
        await self._services.publisher.prepare_to_listen()
        for name in words[1:]:
            if len(self._listener) >= CHANNELS_MAX:
                return Problem(f"ERR a client listens to at most {CHANNELS_MAX} channels here")
            try:
                self._services.publisher.channels.listen(
                    self._listener, name, is_pattern=is_pattern
                )
            except CommandError as error:
                return error.problem
            self._say(Push([words[0].lower(), name, len(self._listener)]))
        return SAID

    async def _unsubscribe(self, words: Sequence[bytes]) -> Answer:
        is_pattern = words[0].lower() == b"punsubscribe"
        held = self._listener.patterns if is_pattern else self._listener.channels
        names: list[bytes | None] = [*words[1:]] or [*held] or [None]
        self._say_messages()
        for name in names:
            if name is not None:
                self._services.publisher.channels.leave(self._listener, name, is_pattern=is_pattern)
            self._say(Push([words[0].lower(), name, len(self._listener)]))
        return SAID

    # ------------------------------------------------------------------ transactions

    async def _exec(self, _: Sequence[bytes]) -> Answer:
        self.call.commands = self._transaction.queued
        if self._ordered.is_selected:
            await self._tell_made(await self._transaction.execute_ordered())
            return SAID
        async with self._making() as keep:
            room = AnswerRoom(self._queued_bytes_max, keep)
            await self._tell(await self._transaction.execute(room))
        return SAID

    # ------------------------------------------------------------------ what is refused

    def _refusal(self, command: RedisCommand, words: Sequence[bytes]) -> Problem | None:
        """Why a command is not executed; None if it is."""
        if not command.takes(len(words)):
            return wrong_number(command.name)
        if len(words) > WORDS_MAX and command.function is None and not command.needs_order:
            return Problem(f"ERR '{command.name}' has at most {WORDS_MAX} words here")
        if (principal := self._client.principal) is None:
            is_open = command.name in _NO_AUTH
            return None if is_open else Problem("NOAUTH Authentication required.")
        if (
            self._start is None
            and len(self._listener)
            and self._client.protocol == RESP2
            and command.name not in _WHILE_LISTENING
        ):
            return Problem(
                f"ERR Can't execute '{command.name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / "
                "PING / QUIT / RESET are allowed in this context"
            )
        if command.needs_order and not self._ordered.is_selected:
            return Problem(NEEDS_ORDER.format(command.name))
        client, check = self._client, self._services.access_control.check
        try:
            if command.name not in _NO_AUTH and not client.identity.is_free:  # it may be revoked
                plan, prefix = plan_of(command, words), prefix_of(client.database)
                names = [*plan.channels, *(prefix + key for key in plan.keys)]
                check(principal, command.name.upper(), Permission(plan.scopes, Keys.ONE), names)
        except (Unauthorized, Forbidden) as error:
            return problem_of(error)
        return None


def unknown(words: Sequence[bytes]) -> Problem:
    """The answer to a command that is not supported."""
    name = words[0][:TEXT_CHARS_MAX].decode(errors="replace")
    shown = ""
    for word in words[1:]:
        if len(shown) >= TEXT_CHARS_MAX:
            break
        shown += f"'{word[: TEXT_CHARS_MAX - len(shown)].decode(errors='replace')}' "
    return Problem(f"ERR unknown command '{name}', with args beginning with: {shown}")
