"""Executes the commands of one client in order, and sends the answers.

Commands on keys that have arrived together are executed as one batch (`batches`). Each other
command waits until those before it are done. Between MULTI and EXEC, commands are only noted
(`transactions`). Most commands that arrive alone never get here (`lone_commands`). In an ordered
database, `ordered` takes the place of `batches`.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import chain
from typing import Final

import trio

from cluster.core.identity.identity import shown
from cluster.core.redis.answers import OK, RESP2, Answer, Problem, bytes_in, encoded, pieces
from cluster.core.redis.cell import CommandError
from cluster.core.redis.syntax import help_of, misuse_of
from cluster.core.redis.table import (
    COMMANDS,
    NEEDS_ORDER,
    READS,
    SCRIPT,
    CommandPlan,
    RedisCommand,
    kind_of,
    plan_of,
)
from cluster.errors import ClusterError, Forbidden, Unauthorized
from cluster.gateway.access.access_control import Principal
from cluster.gateway.access.buffer_limit import REMEDY, Held, Holding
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
from cluster.gateway.redis.parsing import Parsed, RequestParser, TooLarge, bytes_max, exceeds
from cluster.gateway.redis.pipelines import PipelineStream
from cluster.gateway.redis.publisher import NO_MAJORITY
from cluster.gateway.redis.records.repeats import (
    AFTER_REFUSAL,
    REPEATED_STARTS,
    PipelineState,
    RepeatGuard,
    has_repeated,
    without_repeat,
)
from cluster.gateway.redis.records.store import problem_of
from cluster.gateway.redis.transactions.commands import (
    HANDLED_AT_ONCE,
    SUBSCRIBING,
    UNQUEUED,
    TransactionCommands,
)
from cluster.gateway.redis.transactions.execution import Transactions

SENT_AT_BYTES: Final = 64 * 1024
"""Answers of this size are sent before the next commands are executed."""
CHANNEL_BYTES: Final = 512
PATTERN_BYTES: Final = 32 * 1024
"""What subscriptions count beside their names. Each message is compared with all patterns."""
WORDS_MAX: Final = 10_000
"""Most words of a question about the server."""
POPS_FIRST_S: Final = 15.0
"""Without a majority, subscribers of ordered databases are closed so much later. A worker of Celery
5.7 that has tasks exits if it loses its subscription first, and then its pop fails."""

SLOW: Final = "it took its answers slowly, and others needed the room"
NO_ROOM_TO_LISTEN: Final = Problem(f"OOM this node has no room for more subscriptions: {REMEDY}")
LISTENS_TO_MOST: Final = f"its subscriptions took the room that other clients needed: {REMEDY}"
LEFT: Final = "it has left"
SAID: Final = "said"
"""Stands for answers that were written already."""
_WHILE_LISTENING: Final = SUBSCRIBING | {"ping", "quit", "reset"}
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

    Attributes:
        reader: how its batches read.
        call: its commands that are not answered yet.
        ordered: its commands in ordered databases.
    """

    def __init__(
        self,
        services: Services,
        transactions: Transactions,
        client: RespClient,
        stream: PipelineStream,
        start: Callable[[], object],
    ) -> None:
        self._services: Final = services
        self._client: Final = client
        self._stream: Final = stream
        self._start: Callable[[], object] | None = start
        self._out: list[bytes] = []
        self._out_bytes = 0
        self._is_followed = False
        """Whether more had arrived when the last answers were sent: the pipeline goes on."""
        self._confirmed_by = 0
        """The number of the last answer to `SUBSCRIBING` among the messages."""
        self._answers: Holding | None = None
        """Counts the answer that is being sent, if that cannot be made again."""
        self._log: Final = services.reports.log
        self._activity: Final = services.reports.activity
        self._refusals: Final = services.reports.refusals
        self.call: Final = RunningCall(client)
        kept = services.access_control.kept
        self.parser: Final = RequestParser(services.value_max, services.request_max, kept.budget)
        self.reader: Final = Reader(self.own_since)
        self._batch = self._new_batch()
        self._messages: list[Sequence[bytes]] = []
        """Those of a run of PUBLISH; they come before the commands of the batch."""
        self._repeats: Final = RepeatGuard()
        self.ordered: Final = OrderedCommands(
            services.ordered,
            self.call,
            stream.is_open,
            self._refusal,
            self._repeats,
            partial(services.reports.serves_as_master, client.port),
            self._refusals,
        )
        self._transaction: Final = TransactionCommands(
            services, transactions, client, self.ordered, self._refusal, self._handle
        )
        self._listener: Final = ChannelListener(lambda: client.protocol, kept, client.party)
        self._subscriptions: Final = kept.holding(
            Held.SUBSCRIPTIONS, client.party, partial(self._listener.lose_room, LISTENS_TO_MOST)
        )
        self._listens_within: tuple[bytes, ...] = ()
        """Prefixes with which all its subscriptions are known to begin."""
        client.subscriptions = lambda: (len(self._listener.channels), len(self._listener.patterns))
        self._queued_bytes_max: Final = bytes_max(services.value_max)
        self._turn: Final = trio.Lock()
        """A lock for sending, since a stream takes the bytes of one task at a time."""
        self._whole: Final = trio.Lock()
        """Held while an answer is sent in pieces, so that no message of a channel gets into it."""
        self._own: Final[dict[str, Callable[[Sequence[bytes]], Awaitable[Answer]]]] = {
            "discard": self._transaction.discard,
            **dict.fromkeys(SUBSCRIBING, self._subscribe),
            "exec": self._exec,
            "multi": self._transaction.multi,
            "unwatch": self._transaction.unwatch,
            "watch": self._transaction.watch,
        }

    @property
    def is_plain(self) -> bool:
        """Whether commands on keys mean what they say, and no other task sends to the client."""
        if self.ordered.is_selected and self._transaction.has_watched:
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

    def feed(self, data: bytes, *, is_short: bool = False) -> Parsed:
        """Pass received bytes to `parser`."""
        self.parser.is_known = self._client.principal is not None
        self._activity.input_bytes += len(data)
        return self.parser.feed(data, is_short=is_short)

    async def answer(self, requests: Sequence[Sequence[bytes]] = ()) -> None:
        """Execute the commands that `take` has left, and then these, and send the answers."""
        if requests:
            await self.take(requests)
        await self._flush(answers_follow=False)
        self.reader.begun = None
        await self._send_out(is_answered=True)
        if not (self.parser.unfinished_bytes or (self._is_followed and self._stream.held_bytes)):
            self._repeats.end_pipeline()
        has_failed = self.call.outcome in ("timeout", "unavailable")
        self._log.end(self.call)
        if has_failed and await self._services.reports.is_master_no_longer(self._client.port):
            self._client.is_leaving = True  # so that it asks its sentinels again

    async def execute_taken(self) -> None:
        """Execute the commands that `take` has left, without waiting for further ones."""
        await self._flush(answers_follow=False)

    async def finish(
        self, commands: Sequence[Sequence[bytes]], write: Callable[[], Awaitable[list[bytes]]]
    ) -> None:
        """Send the answers to commands that `lone_commands` has begun."""
        self._log.add(self.call, commands)
        self._repeats.note_commands(commands)
        answers = await write()
        if not all(each.startswith(REPEATED_STARTS) for each in answers):
            self._repeats.note_write()
        self._out += answers
        await self.answer()

    async def take(self, requests: Sequence[Sequence[bytes]]) -> None:
        """Begin commands. The last ones on keys wait for further ones, or for `answer`."""
        self._activity.commands += len(requests)
        self._log.add(self.call, requests)
        self._repeats.note_commands(requests)
        self.ordered.moves_on()
        self._services.ordered.send()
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
        if self._out_bytes >= SENT_AT_BYTES or not has_repeated(self._out):
            await self._send_out()  # else the code of an error depends on the commands to come

    async def _answer_checked(self, words: Sequence[bytes]) -> None:
        """Execute, note or refuse a command, after all checks."""
        name = words[0].lower().decode("latin-1")
        if name in _ATTACKS:
            self._client.is_leaving = True
            return
        command = COMMANDS.get(name)
        if isinstance(words, TooLarge):
            self._refuse(words.name, [words.name.encode("latin-1")], words.problem)
        elif command is None:
            self._refuse(name, words, unknown(words))
        elif (problem := self._refusal(command, words)) and not self._fails_later(command, words):
            self._refuse(name, words, problem)
        elif self._transaction.is_open and name not in UNQUEUED:
            if len(self._batch):  # of commands that were refused
                await self._flush()
            answer = self._transaction.add(command, words)
            self._refusals.note(self._client, words, answer)
            self._say(answer)
        else:
            await self._execute(command, words)

    def _refuse(self, name: str, words: Sequence[bytes], problem: Problem) -> None:
        self._refusals.note(self._client, words, problem)
        self._batch.refuse(self._transaction.refuse(name, problem))

    def _fails_later(self, command: RedisCommand, words: Sequence[bytes]) -> bool:
        """Whether a transaction takes a command with a key without its value; EXEC refuses it."""
        count = len(words)
        return self._transaction.is_open and command.has_arity(count) and not command.takes(count)

    def _is_free(self) -> bool:
        """Whether commands on keys can be executed without a further look at the client."""
        client = self._client
        if client.principal is None or client.is_leaving or self._transaction.is_open:
            return False
        if self.ordered.is_selected or (len(self._listener) and client.protocol == RESP2):
            return False
        try:
            return client.identity.is_free and not self._repeats.is_refused
        except Unauthorized:
            return False

    async def _execute(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        if self.ordered.takes(command):
            await self._add_ordered(command, words)
            return
        if command.function is not None:
            await self._add(command, words)
            return
        if command.name == "publish":
            if len(self._batch) or self.ordered.waiting:
                await self._flush()
            self._messages.append(words[1:])
            return
        await self._flush(answers_follow=command.name not in SUBSCRIBING)
        own = self._own.get(command.name)
        if own is None:
            await self._tell_made(await self._answer_alone(command, words))
        elif (answer := await own(words)) is not SAID:
            self._refusals.note(self._client, words, answer)
            self._say(answer)
        await self._send_after_failure()

    async def _answer_alone(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        """Execute a script, or a command without a key."""
        if command.is_write and self._repeats.is_refused:
            return AFTER_REFUSAL
        if kind_of(command.word) is SCRIPT:
            answer = await self._transaction.evaluate(command, words)
        else:
            answer = await self._handle(command.name, words[1:], self._services)
        self._refusals.note(self._client, words, answer)
        if command.is_write:
            self._repeats.note_write(answer)
        return answer

    async def _add(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Add a command on keys to those that are executed together."""
        if self._repeats.is_refused:
            self._batch.refuse(AFTER_REFUSAL)
            return
        prefix = prefix_of(self._client.database)
        if is_large(command, words):
            await self._flush()
            async with self._making() as answers:  # those of writes do not count: see `run_large`
                room = AnswerRoom(self._queued_bytes_max, answers.grow)
                new_batch = partial(self._new_batch, room=room)
                answer = await run_large(new_batch, command, words, prefix)
                self._refusals.note(self._client, words, answer)
                if command.is_write:
                    self._repeats.note_write(answer)
                await self._tell(answer)
            await self._send_after_failure()
            return
        if not self._batch.add(command, words, prefix):
            await self._flush()
            self._batch.add(command, words, prefix)

    async def _add_ordered(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """The same in an ordered database; a blocking command is executed alone."""
        if "blocking" in command.flags:
            await self._flush()
            await self._send_out()
            await self._tell_written([await self.ordered.pop(command, words)])
            await self._send_after_failure()
            return
        if len(self._batch):  # of commands that were refused
            await self._flush()
        try:
            if self.ordered.add(await self.ordered.prepared(command, words)):
                await self._flush()
        except CommandError as error:
            self._batch.refuse(error.problem)

    async def _handle(self, name: str, arguments: Sequence[bytes], services: Services) -> Answer:
        if name == "ping" and len(self._listener) and self._client.protocol == RESP2:
            return [b"pong", *(arguments or [b""])]  # as messages of channels look
        if name == "reset":
            self._reset()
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

    async def _flush(self, *, answers_follow: bool = True) -> None:
        """Execute the commands on keys that wait, and note their answers."""
        if self._start is None and (
            answers_follow or self._messages or self.ordered.waiting or len(self._batch)
        ):
            await self._send_waiting()  # the answers to SUBSCRIBE are among them
            if self._listener.taken < self._confirmed_by:  # the next answers would pass for those
                raise trio.BrokenResourceError("answers were dropped with its messages")
        if self._messages:
            messages, self._messages = self._messages, []
            for each in await self.ordered.publish(messages):
                self._say(each)
            await self._send_after_failure()
        while self.ordered.waiting:
            await self._tell_written(await self.ordered.run_waiting())
            await self._send_after_failure()
        if len(self._batch):
            batch, self._batch = self._batch, self._new_batch()
            await self._run(batch)
            await self._send_after_failure()

    async def _send_after_failure(self) -> None:
        """Send the output once a command has failed, since each further one may take seconds.

        The waits would add up to the client's timeout, after which it repeats the whole pipeline.
        An error whose code depends on the commands to come has to wait for them.
        """
        if self.call.outcome and (self._repeats.has_written or not has_repeated(self._out)):
            await self._send_out()

    async def _run(self, batch: CommandBatch) -> None:
        answers = await batch.run()
        if answers is not None and Problem in map(type, answers):
            for call, problem in batch.problems():
                self._refusals.note(self._client, call, problem)
        if batch.may_have_written:
            self._repeats.note_write()
        if answers is not None:
            size_bytes = sum([bytes_in(answer) for answer in answers if answer is not OK])
            if size_bytes < LARGE_BYTES:
                protocol = self._client.protocol
                self._out += [_OK if each is OK else encoded(each, protocol) for each in answers]
                self._out_bytes += size_bytes
                if self._out_bytes >= SENT_AT_BYTES:
                    await self._send_out()
                return
            if self._services.access_control.kept.has_room(self.party, size_bytes):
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
        size_bytes += min(size_bytes, self._services.value_max)  # the piece that is being sent
        async with kept.keeping(self.party, min(size_bytes, self._queued_bytes_max)) as keeping:
            if isinstance(answers, CommandBatch):
                answers = await answers.run() or ()
            for answer in answers:
                await self._tell(answer)
            await self._send_out()
        if keeping.cancelled_caught:
            raise trio.BrokenResourceError(SLOW)

    @asynccontextmanager
    async def _making(self, size_bytes: int = 0) -> AsyncIterator[Holding]:
        """Count an answer that cannot be made again until it is sent; see `KeptBytes.making`.

        Raises:
            trio.BrokenResourceError: the node has no room for `size_bytes`, or as in `_tell_kept`.
        """
        with (
            trio.CancelScope() as scope,
            self._services.access_control.kept.making(self.party, scope) as answers,
        ):
            if size_bytes and not answers.grow(min(size_bytes, self._queued_bytes_max)):
                raise trio.BrokenResourceError("other answers take all the room")
            self._answers = answers
            try:
                yield answers
            finally:
                self._answers = None
        if scope.cancelled_caught:
            raise trio.BrokenResourceError(SLOW)

    async def _tell_made(self, answer: Answer) -> None:
        """Send an answer that cannot be made again; raises as `_making` does."""
        size_bytes = bytes_in(answer)
        if size_bytes < LARGE_BYTES:
            self._say(answer)
            return
        async with self._making(size_bytes):
            await self._tell(answer)

    async def _tell_written(self, answers: Sequence[bytes]) -> None:
        """Send answers of an ordered database; raises as `_tell_made` does."""
        size_bytes = sum(map(len, answers))
        self._out += answers
        self._out_bytes += size_bytes
        if size_bytes >= LARGE_BYTES:
            async with self._making(size_bytes):
                await self._send_out()
        elif self._out_bytes >= SENT_AT_BYTES:
            await self._send_out()

    @property
    def party(self) -> str:
        """The identity or address for which its bytes count in `KeptBytes`."""
        return self._client.party()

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

    async def _send_out(self, *, is_answered: bool = False) -> None:
        """Send the output. `is_answered`: it ends with the answer to the last command taken."""
        if not self._out:
            return
        out = b"".join(self._out)
        invites_repeat = False
        if _ERROR in out:
            self.call.note_errors(self._out)
            invites_repeat = has_repeated(self._out)
        must_look = invites_repeat or self._repeats.state is not PipelineState.UNWRITTEN
        self._is_followed = must_look and self._stream.has_more()
        if invites_repeat and not self._may_be_repeated(is_answered=is_answered):
            out = b"".join(map(without_repeat, self._out))
        self._out = []
        self._out_bytes = 0
        await self.send(out)
        if self._answers is not None:
            self._answers.note_progress()
        if len(out) >= SENT_AT_BYTES:  # copying it has taken a while
            await trio.lowlevel.checkpoint()

    def _may_be_repeated(self, *, is_answered: bool) -> bool:
        if self._client.principal is None:  # its further commands are refused, too
            return not self._repeats.has_written
        is_followed = self._is_followed or bool(self.parser.unfinished_bytes)
        return self._repeats.may_be_repeated(is_answered=is_answered, is_followed=is_followed)

    async def send(self, data: bytes) -> None:
        """Send answers or messages; waits only if the client is slow."""
        self._activity.output_bytes += len(data)
        stream = self._stream
        if data and not self._turn.locked() and stream.send_now(data):
            data = b""
        if data or stream.has_unsent:
            async with self._turn:
                await stream.send_all(data)

    async def pass_on(self) -> str:
        """Send messages of channels as they come; returns why the client gets no further ones."""
        listener = self._listener
        with listener.room:
            while await listener.wait():
                async with self._whole:
                    await self._client.reauthenticate()
                    if not self._may_listen():
                        return "it may no longer hear its channels"
                    await self._send_messages()
            if listener.why_cut_off == NO_MAJORITY and self.ordered.is_selected:
                await trio.sleep(POPS_FIRST_S)
        return listener.why_cut_off

    async def _send_waiting(self) -> None:
        """Send the messages that wait now, so that further answers stand behind them."""
        listener, last = self._listener, self._listener.told
        while listener.has_waiting and listener.taken < last and self._may_listen():
            await self._send_messages()

    async def _send_messages(self) -> None:
        """Send the first messages that wait, behind the answers that were made before."""
        with self._listener.sending() as data:
            if data:
                self._out.append(data)
                self._out_bytes += len(data)
            await self._send_out()

    def _may_listen(self) -> bool:
        """Whether the rules still allow the client all that it listens to."""
        principal, listener = self._client.principal, self._listener
        if not len(listener) or principal is None or not principal.may(READS):
            return not len(listener)
        prefixes, names = (
            principal.identity.key_prefixes,
            chain(listener.channels, listener.patterns),
        )
        if prefixes != self._listens_within and principal.may(READS, names):
            self._listens_within = prefixes
        return prefixes == self._listens_within

    def close(self) -> None:
        """Free all that is held for a client that has left; cycles keep this object for a while."""
        self._reset()
        self._listener.cut_off(LEFT)
        self.parser.close()
        self._out = []
        self._batch = self._new_batch()

    def _reset(self) -> None:
        """End the client's subscriptions, its transaction and its watch."""
        self._transaction.reset()
        self.ordered.close()
        self._services.publisher.channels.forget(self._listener)
        self._subscriptions.clear()

    # ------------------------------------------------------------------ channels

    async def _subscribe(self, words: Sequence[bytes]) -> Answer:
        """Execute one of `SUBSCRIBING`. Its answers wait among the messages.

        So further subscriptions begin even while the client reads nothing, as Celery expects.
        """
        word, listener = words[0].lower(), self._listener
        is_pattern, leaves = word.startswith(b"p"), b"un" in word
        names = words[1:] or [*(listener.patterns if is_pattern else listener.channels)]
        if self._start is not None:
            self._start()
            self._start = None
        if not leaves:
            await self._services.publisher.prepare_to_listen()
        if not names:
            self._confirm(word, None)
        try:
            for number, name in enumerate(names, 1):
                self._listen(name, is_pattern=is_pattern, leaves=leaves)
                self._confirm(word, name)
                if not number % HANDLED_AT_ONCE:
                    await trio.lowlevel.checkpoint()
        except CommandError as error:
            await self._send_waiting()
            return error.problem
        return SAID

    def _confirm(self, word: bytes, name: bytes | None) -> None:
        self._listener.tell(word, name, len(self._listener))
        self._confirmed_by = self._listener.told

    def _listen(self, name: bytes, *, is_pattern: bool, leaves: bool) -> None:
        channels, listener = self._services.publisher.channels, self._listener
        size_bytes = len(name) + (PATTERN_BYTES if is_pattern else CHANNEL_BYTES)
        listens = name in (listener.patterns if is_pattern else listener.channels)
        if leaves and listens:
            channels.leave(listener, name, is_pattern=is_pattern)
            self._subscriptions.shrink(size_bytes)
        elif not (leaves or listens):
            request_max = self._services.request_max
            if self._subscriptions.size_bytes + size_bytes > request_max:
                raise CommandError(exceeds("the subscriptions of a client", request_max))
            if not self._subscriptions.grow(size_bytes):
                raise CommandError(NO_ROOM_TO_LISTEN)
            channels.listen(listener, name, is_pattern=is_pattern)
        if not name.startswith(self._listens_within):
            self._listens_within = ()

    # ------------------------------------------------------------------ transactions

    async def _exec(self, _: Sequence[bytes]) -> Answer:
        self.call.commands = self._transaction.queued
        if self._repeats.is_refused:
            self._transaction.abort()
            return AFTER_REFUSAL
        may_write = self._transaction.may_write
        if self.ordered.is_selected:
            answer = await self._transaction.execute_ordered()
            await self._tell_made(answer)
        else:
            async with self._making() as answers:
                room = AnswerRoom(self._queued_bytes_max, answers.grow)
                with answers.pinned():  # their loss would cancel it between its writes
                    answer = await self._transaction.execute(room)
                await self._tell(answer)
        if may_write:
            self._repeats.note_write(answer)
        return SAID

    # ------------------------------------------------------------------ what is refused

    def _refusal(self, command: RedisCommand, words: Sequence[bytes]) -> Problem | None:
        """Why a command is not executed; None if it is."""
        if self.ordered.begun is not None:  # it was allowed when it was executed
            return None
        if not command.takes(len(words)):
            return wrong_number(command.name)
        if len(words) > WORDS_MAX and command.name in HANDLERS:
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
        if command.needs_order and not self.ordered.is_selected:
            return Problem(NEEDS_ORDER.format(command.name))
        return misuse_of(command.name, words, 1) or self._lack_of_rights(principal, command, words)

    def _lack_of_rights(
        self, principal: Principal, command: RedisCommand, words: Sequence[bytes]
    ) -> Problem | None:
        client, check = self._client, self._services.access_control.check
        try:
            if command.name not in _NO_AUTH and not client.identity.is_free:  # it may be revoked
                plan, prefix = plan_of(command, words), prefix_of(client.database)
                names = [*plan.channels, *(prefix + key for key in plan.keys)]
                check(principal, command.name.upper(), Permission(plan.scopes, Keys.ONE), names)
        except Unauthorized as error:
            return problem_of(error)
        except Forbidden as error:
            return Problem(problem_of(error) + self._why_forbidden(principal, plan))
        return None

    def _why_forbidden(self, principal: Principal, plan: CommandPlan) -> str:
        """The end of an error that lists the prefixes of an identity."""
        if not principal.may(plan.scopes):
            return ""
        for name in plan.channels:
            if not principal.may((), [name]):
                return f"; the channel {shown([name[:TEXT_CHARS_MAX]])} does not"
        client = self._client
        if client.selected == client.database:
            return ""
        prefix = shown([prefix_of(client.database)])
        return f"; at this port, the keys of database {client.selected} begin with {prefix}"


def unknown(words: Sequence[bytes]) -> Problem:
    """The answer to a command that is not supported."""
    name = words[0][:TEXT_CHARS_MAX].decode(errors="replace")
    first = ""
    for word in words[1:]:
        if len(first) >= TEXT_CHARS_MAX:
            break
        first += f"'{word[: TEXT_CHARS_MAX - len(first)].decode(errors='replace')}' "
    return Problem(f"ERR unknown command '{name}', with args beginning with: {first}")
