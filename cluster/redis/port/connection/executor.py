"""Executes the commands of one client in order.

Commands that have arrived together wait to be executed together. They are of three kinds, which
run in this order: PUBLISH, commands of an ordered database (`ordered`), and other commands on keys
(`batches`). A refused command waits in the batch, so that its error keeps its place. Each other
command is executed alone, after all that wait. Between MULTI and EXEC, commands are only queued
(`transactions`). Most commands that arrive alone never get here (`fast_path`).
"""

import enum
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

import trio

from cluster.core.telemetry.large_writes import LARGE_WRITE_BYTES
from cluster.errors import ClusterError, Unauthorized
from cluster.redis.core.channel_names import full_name
from cluster.redis.core.commands.answers import OK, Answer, Problem, bytes_in
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.syntax import help_of
from cluster.redis.core.commands.table import COMMANDS, SCRIPT, RedisCommand, Trait, kind_of
from cluster.redis.core.ordered.transactions import TransactionKind
from cluster.redis.port.batches import (
    BATCH_WEIGHT_MAX,
    LARGE_BYTES,
    SPELLED,
    AnswerRoom,
    CommandBatch,
    Reader,
    is_large,
    run_large,
)
from cluster.redis.port.client import RespClient
from cluster.redis.port.command_log import RunningCall, command_and_keys
from cluster.redis.port.connection.checks import refusal_of, unknown
from cluster.redis.port.connection.subscriptions import ClientSubscriptions
from cluster.redis.port.connection.writer import AnswerWriter
from cluster.redis.port.handlers import HANDLERS, Services
from cluster.redis.port.keyspace import prefix_of
from cluster.redis.port.ordered import OrderedCall, OrderedCommands
from cluster.redis.port.parsing import Parsed, RequestParser, TooLarge
from cluster.redis.port.pipelines import PipelineStream
from cluster.redis.port.records.repeats import AFTER_REFUSAL, REPEATED_STARTS, RepeatGuard
from cluster.redis.port.records.store import problem_of
from cluster.redis.port.reports.config import note_subscription
from cluster.redis.port.transactions.commands import HANDLED_AT_ONCE, TransactionCommands
from cluster.redis.port.transactions.execution import Transactions

_HTTP_WORDS: Final = frozenset(("post", "host:"))
"""Words by which Redis recognises that a web page makes a browser talk to it."""
_BEHIND_POP: Final = Problem(
    "ERR this node is shutting down and cancelled a blocking pop: nothing was done"
)


class _State(enum.Enum):
    """What becomes of the client's next command on keys."""

    UNAUTHENTICATED = enum.auto()
    """It is refused, since the client has no identity."""
    IN_TRANSACTION = enum.auto()
    """It is queued until EXEC."""
    SUBSCRIBED = enum.auto()
    """It is refused, since the client listens to channels by RESP2."""
    READY = enum.auto()
    """It is executed, if the client has the right to its keys."""


class RespConnection:
    """Executes the commands of one client.

    The task of the connection calls `feed` and `take` for each part of a pipeline, then `answer`.

    Args:
        services: of the node.
        transactions: executes the transactions of all clients of the node.
        client: its protocol, database and identity.
        stream: takes the answers.
        start: runs `subscriptions.pass_on` in a new task; called at most once.
        repeats: decides which errors may make the client repeat a pipeline.

    Attributes:
        call: the commands that are not answered yet.
        parser: splits the client's bytes into commands.
        reader: how the client's batches read.
        writer: collects and sends the answers.
        subscriptions: the channels that the client listens to.
        ordered: the client's commands in ordered databases.
    """

    def __init__(
        self,
        services: Services,
        transactions: Transactions,
        client: RespClient,
        stream: PipelineStream,
        start: Callable[[], object],
        repeats: RepeatGuard | None = None,
    ) -> None:
        kept = services.access_control.kept
        parser = RequestParser(services.value_max, services.request_max, kept.budget)
        self._services: Final = services
        self._client: Final = client
        self._repeats: Final = repeats or RepeatGuard()
        self.call: Final = RunningCall(client, stream.stream)
        self.parser: Final = parser
        self.reader: Final = Reader(self.own_since)
        self.writer: Final = AnswerWriter(
            stream,
            self.call,
            self._repeats,
            lambda: parser.unfinished_bytes,
            kept=kept,
            value_max=services.value_max,
            activity=services.reports.activity,
            now=services.reports.log.now,
        )
        self.subscriptions: Final = ClientSubscriptions(
            client,
            self.writer,
            start,
            publisher=services.publisher,
            kept=kept,
            bytes_max=services.request_max,
        )
        self.ordered: Final = OrderedCommands(
            services.ordered,
            self.call,
            stream,
            self._refusal,
            self._repeats,
            partial(services.reports.serves_as_master, client.port),
            services.reports.refusals,
        )
        self._transaction: Final = TransactionCommands(
            services, transactions, client, self.ordered, self._refusal, self._handle
        )
        self._to_publish: list[Sequence[bytes]] = []
        """The channel and the message of each PUBLISH that waits."""
        self._batch = self._new_batch()
        self._held_back: Sequence[Sequence[bytes]] = ()
        """The command that begins once those that wait are executed, if there is one."""
        self._untaken: Iterator[Sequence[bytes]] = iter(())
        """The commands behind it that were given to `take`."""
        self._is_behind_ended_pop = False
        """Whether a stop has failed a pop. Later commands were meant to wait for its element."""

    @property
    def _state(self) -> _State:
        if self._client.principal is None:
            return _State.UNAUTHENTICATED
        if self._transaction.is_open:
            return _State.IN_TRANSACTION
        if self.subscriptions.excludes_commands:
            return _State.SUBSCRIBED
        return _State.READY

    @property
    def is_plain(self) -> bool:
        """Whether `fast_path` may serve the client, as the only task that writes to it."""
        if self.ordered.is_selected and self._transaction.has_watched:
            return False
        return self._state is _State.READY and not self.subscriptions.is_started

    def own_since(self) -> float | None:
        """Return when the client connected, if the local copy may answer its reads; else None.

        It may not after WATCH, or a transaction would be based on an older value than it watches.
        """
        if self._client.reads_own and not self._transaction.is_watching:
            return self._client.connected_at
        return None

    # ------------------------------------------------------------------ the steps of a pipeline

    def feed(self, data: bytes, *, is_short: bool = False) -> Parsed:
        """Count received bytes, and pass them to `parser`."""
        self.parser.is_known = self._client.principal is not None
        self._services.reports.activity.input_bytes += len(data)
        size_bytes = self.parser.unfinished_bytes
        parsed = self.parser.feed(data, is_short=is_short)
        if size_bytes >= LARGE_WRITE_BYTES and parsed.commands:  # a large command has ended
            self._note_large(parsed.commands[0])
        return parsed

    def _note_large(self, words: Sequence[bytes]) -> None:
        command, keys = command_and_keys(words)
        if command and keys and (principal := self._client.principal):
            key = prefix_of(self._client.database) + keys[0]
            size_bytes, now = sum(map(len, words)), self._services.reports.log.now()
            self._services.access_control.large_writes.add(principal.shown_as, key, size_bytes, now)

    async def take(self, requests: Sequence[Sequence[bytes]]) -> None:
        """Begin commands. The last ones on keys wait for further ones, or for `answer`."""
        await self._note_arrival(requests)
        await self._take_each(requests)
        # Refused commands weigh nothing, so a batch of them never says that it is full.
        if self._to_publish or len(self._batch) > BATCH_WEIGHT_MAX:
            await self._execute_waiting()
        await self.writer.flush_within_pipeline()

    async def _note_arrival(self, requests: Sequence[Sequence[bytes]]) -> None:
        """Count and log commands, confirm the client's last pop, and renew its identity."""
        reports = self._services.reports
        reports.activity.commands += len(requests)
        reports.log.add(self.call, requests)
        self._repeats.note_commands(requests)
        self.ordered.moves_on()
        self._services.ordered.send()
        if self._client.has_password:
            await self._client.reauthenticate()

    async def execute_taken(self) -> None:
        """Execute the commands that `take` has left, without waiting for further ones."""
        await self._execute_waiting(answer_follows=False)

    async def answer(self, requests: Sequence[Sequence[bytes]] = ()) -> None:
        """Execute the commands that `take` has left, and then these, and send the answers."""
        if requests:
            await self.take(requests)
        await self._execute_waiting(answer_follows=False)
        self.reader.begun = None
        await self.writer.flush_last()
        has_failed = self.call.outcome in ("timeout", "unavailable")
        reports = self._services.reports
        reports.log.end(self.call)
        if has_failed and await reports.is_master_no_longer(self._client.port):
            self._client.is_leaving = True  # so that it asks its sentinels again

    async def finish(
        self, commands: Sequence[Sequence[bytes]], write: Callable[[], Awaitable[list[bytes]]]
    ) -> None:
        """Complete by `write` the commands that `fast_path` has begun, and answer them."""
        self._services.reports.log.add(self.call, commands)
        self._services.reports.log.trace_keys(self.call, commands)
        self._repeats.note_commands(commands)
        answers = await write()
        if not all(each.startswith(REPEATED_STARTS) for each in answers):
            self._repeats.note_write()
        for each in answers:
            self.writer.add_encoded(each)
        await self.answer()

    async def answer_executed(self, commands: Sequence[Sequence[bytes]], call: OrderedCall) -> None:
        """Answer the commands that `fast_path` has checked, and has sent to a leader.

        They are not checked again: a refusal would tell the client that nothing was done.

        Args:
            commands: one command, or some between MULTI and EXEC.
            call: their transaction, with its outcome.
        """
        await self._note_arrival(commands)
        self._services.reports.log.trace_keys(self.call, commands)
        match call.request.transaction.kind:
            case TransactionKind.WHOLE:
                await self._answer_executed_transaction(call)
            case TransactionKind.POP:
                (words,) = commands
                command = COMMANDS[words[0].lower().decode("latin-1")]
                await self.writer.write_encoded([await self.ordered.pop(command, words, call)])
            case _:
                (words,) = commands
                self.ordered.add(words)  # it goes on waiting if the leader has left it out
                await self.writer.write_encoded(await self.ordered.run_waiting(call))
        await self.answer()

    async def _answer_executed_transaction(self, call: OrderedCall) -> None:
        """Write the answers to MULTI, to each command of a finished transaction, and to EXEC."""
        transaction = call.request.transaction
        self.call.commands = list(transaction.commands[:HANDLED_AT_ONCE])
        self.writer.add(OK)
        for _ in transaction.commands:
            self.writer.add("QUEUED")
        answer = await self.ordered.answer_to_exec(call)
        await self.writer.write(answer)
        if transaction.may_write:
            self._repeats.note_write(answer)

    def unexecuted(self) -> Iterator[Sequence[bytes]]:
        """Yield the commands that were given to `take`, and that an error has kept from running."""
        for message in self._to_publish:
            yield b"publish", *message
        yield from self.ordered.waiting
        yield from self._batch.calls()
        if self._transaction.is_open:
            yield (b"multi",)
            yield from self._transaction.queued
        yield from self._held_back
        yield from self._untaken

    def close(self) -> None:
        """Free all that is held for a client that has left; cycles keep this object for a while."""
        self._reset()
        self.subscriptions.close()
        self.parser.close()
        self.writer.clear()
        self._held_back, self._untaken = (), iter(())
        self._batch = self._new_batch()

    def _reset(self) -> None:
        """End the client's transaction, watch and subscriptions, and abandon its last pop."""
        self._transaction.reset()
        self.ordered.close()
        self.subscriptions.leave_all()

    # ------------------------------------------------------------------ the way of each command

    async def _take_each(self, requests: Sequence[Sequence[bytes]]) -> None:
        """Put commands on keys straight into the batch where that is safe, and check all others."""
        skips_checks = False
        prefix = b""
        self._untaken = iter(requests)
        log = self._services.reports.log
        is_traced = log.node.trace.keys is not None
        for words in self._untaken:
            if is_traced and not self._transaction.is_open:  # EXEC records the queued commands
                log.trace_keys(self.call, (words,))
            command = SPELLED.get(words[0])  # has only commands on keys
            if not skips_checks and command is not None:
                skips_checks = self._may_skip_checks()
                prefix = prefix_of(self._client.database)
            if skips_checks and command is not None and command.takes(len(words)):
                # A command on several keys may be too large for a batch, or the batch may be full.
                if command.last < 0 or not self._batch.add(command, words, prefix):
                    await self._add_to_batch(command, words)
            elif self._client.is_leaving:
                break
            else:
                await self._take_checked(words)
                skips_checks = False  # the command may have changed the client's state

    def _may_skip_checks(self) -> bool:
        """Whether each well-formed command on keys would pass the checks, and join the batch."""
        if self.ordered.is_selected or self._client.is_leaving or self._state is not _State.READY:
            return False
        try:
            return self._client.identity.is_free and not self._repeats.is_refused
        except Unauthorized:  # the checks tell the client that its identity is revoked
            return False

    async def _take_checked(self, words: Sequence[bytes]) -> None:
        """Check a command, and then refuse, queue or begin it."""
        name = words[0].lower().decode("latin-1")
        command = COMMANDS.get(name)
        if name in _HTTP_WORDS:
            self._client.is_leaving = True
        elif self._is_behind_ended_pop:
            self._batch.refuse(_BEHIND_POP)
        elif isinstance(words, TooLarge):
            self._refuse(words.name, [words.name.encode("latin-1")], words.problem)
        elif command is None:
            self._refuse(name, words, unknown(words))
        elif (problem := self._refusal(command, words)) and not self._fails_at_exec(command, words):
            self._refuse(name, words, problem)
        elif self._transaction.is_open and Trait.UNQUEUED not in command.traits:
            if len(self._batch):  # the errors of refused commands come first
                await self._execute_before(words)
            self._reply(words, self._transaction.add(command, words))
        else:
            await self._begin(command, words)

    def _refusal(self, command: RedisCommand, words: Sequence[bytes]) -> Problem | None:
        """Return why the client may not execute a command now; None if it may."""
        return refusal_of(
            command,
            words,
            self._client,
            self._services.access_control,
            is_subscribed=self.subscriptions.excludes_commands,
        )

    def _fails_at_exec(self, command: RedisCommand, words: Sequence[bytes]) -> bool:
        """Whether a key lacks its value in a transaction. Redis queues that, and fails it later."""
        count = len(words)
        return self._transaction.is_open and command.has_arity(count) and not command.takes(count)

    def _refuse(self, name: str, words: Sequence[bytes], problem: Problem) -> None:
        """Put an error behind the commands that wait. It spoils an open transaction."""
        self._log_refusal(words, problem)
        self._batch.refuse(self._transaction.refuse(name, problem))

    def _reply(self, words: Sequence[bytes], answer: Answer) -> None:
        """Add the small answer to a command to the output."""
        assert not len(self._batch), "the answers to earlier commands come first"
        self._log_refusal(words, answer)
        self.writer.add(answer)

    def _log_refusal(self, words: Sequence[bytes], answer: Answer) -> None:
        """Log the answer to a command if it is a refusal that operators should know of."""
        self._services.reports.refusals.note(self._client, words, answer)

    async def _begin(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Let an allowed command wait with others of its kind, or execute it alone."""
        if self.ordered.takes(command):
            if "blocking" in command.flags:
                await self._execute_blocking(command, words)
            else:
                await self._add_to_ordered(command, words)
        elif command.function is not None:
            await self._add_to_batch(command, words)
        elif Trait.PUBLISHES in command.traits:
            await self._add_to_publish(command, words)
        elif Trait.SUBSCRIBES in command.traits:
            await self._execute_subscribing(words)
        else:
            await self._execute_alone(command, words)

    # ------------------------------------------------------------------ commands that run together

    def _new_batch(self, *, room: AnswerRoom | None = None) -> CommandBatch:
        services = self._services
        return CommandBatch(
            services.records, services.value_max, services.wall_ms, self.reader, room=room
        )

    async def _add_to_batch(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Add a command on keys to the batch, or to the next one. A large command runs alone."""
        prefix = prefix_of(self._client.database)
        if self._repeats.is_refused:
            self._batch.refuse(AFTER_REFUSAL)
        elif is_large(command, words):
            await self._execute_large(command, words, prefix)
        elif not self._batch.add(command, words, prefix):
            await self._execute_before(words)
            self._batch.add(command, words, prefix)

    async def _add_to_ordered(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Add a command to those that go to the leader of an ordered database together."""
        if len(self._batch):  # the errors of refused commands come first
            await self._execute_before(words)
        try:
            is_full = self.ordered.add(await self.ordered.prepared(command, words))
            if is_full:
                await self._execute_waiting()
        except CommandError as error:
            self._batch.refuse(error.problem)

    async def _add_to_publish(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Add a message to those that are published together."""
        if len(self._batch) or self.ordered.waiting:  # the message would overtake them
            await self._execute_before(words)
        is_sharded = Trait.SHARDED in command.traits
        try:
            channel = full_name(words[1], is_sharded=is_sharded)
        except CommandError as error:
            self._refuse(command.name, words, error.problem)
        else:
            self._to_publish.append((channel, words[2]))

    async def _execute_before(self, words: Sequence[bytes]) -> None:
        """Execute all commands that wait, so that this one can begin."""
        self._held_back = (words,)
        await self._execute_waiting()
        self._held_back = ()

    async def _execute_waiting(self, *, answer_follows: bool = True) -> None:
        """Execute all commands that wait, and write their answers.

        Args:
            answer_follows: whether the caller writes an answer next. Only for an answer does this
                task wait until the client has taken the confirmations of its subscriptions.
        """
        if self.subscriptions.is_started and (
            answer_follows or self._to_publish or self.ordered.waiting or len(self._batch)
        ):
            await self.subscriptions.catch_up()
        if self._to_publish:
            messages = self._to_publish
            self._to_publish = []
            for answer in await self.ordered.publish(messages):
                self.writer.add(answer)
            await self.writer.flush_after_failure()
        while self.ordered.waiting:
            await self.writer.write_encoded(await self.ordered.run_waiting())
            await self.writer.flush_after_failure()
        if len(self._batch):
            batch = self._batch
            self._batch = self._new_batch()
            await self._run_batch(batch)
            await self.writer.flush_after_failure()

    async def _run_batch(self, batch: CommandBatch) -> None:
        """Execute a batch and write its answers. If they are too large, its reads run in parts."""
        if await self._run_whole(batch):
            return
        for part, size_bytes in batch.apart():
            if size_bytes is None:
                await self._run_batch(part)
            else:
                async with self.writer.reserving(size_bytes):
                    await self._send_large(await part.run() or ())
            await trio.lowlevel.checkpoint()  # other clients may get the room

    async def _run_whole(self, batch: CommandBatch) -> bool:
        """Execute a batch; returns whether its answers have found room, and are written."""
        answers = await batch.run()
        if batch.may_have_written:
            self._repeats.note_write()
        if answers is None:
            return False
        if Problem in map(type, answers):
            for words, problem in batch.problems():
                self._log_refusal(words, problem)
        size_bytes = sum([bytes_in(answer) for answer in answers if answer is not OK])
        if size_bytes < LARGE_BYTES:
            await self.writer.write_small(answers, size_bytes)
            return True
        if not self.writer.has_room(size_bytes):
            return False
        async with self.writer.reserving(size_bytes):
            await self._send_large(answers)
        return True

    async def _send_large(self, answers: Sequence[Answer]) -> None:
        """Send answers to their last byte, so that the caller can give up their room."""
        for answer in answers:
            await self.writer.write_in_pieces(answer)
        await self.writer.flush()

    # ------------------------------------------------------------------ commands that run alone

    async def _execute_large(
        self, command: RedisCommand, words: Sequence[bytes], prefix: bytes
    ) -> None:
        """Execute a command that has too many keys for one batch."""
        await self._execute_before(words)
        # The answers of writes do not count: `run_large`.
        with self.writer.reservation() as reservation:
            room = AnswerRoom(self.writer.answer_bytes_max, reservation.grow)
            answer = await run_large(partial(self._new_batch, room=room), command, words, prefix)
            self._log_refusal(words, answer)
            if command.is_write:
                self._repeats.note_write(answer)
            await self.writer.write_in_pieces(answer)
        await self.writer.flush_after_failure()

    async def _execute_blocking(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Execute a command that may wait for an element. The earlier answers leave before it."""
        await self._execute_waiting()
        await self.writer.flush()
        answer = await self.ordered.pop(command, words)
        if answer.startswith(b"-") and self._services.ordered.is_stopping.is_set():
            self._is_behind_ended_pop = True
        await self.writer.write_encoded([answer])
        await self.writer.flush_after_failure()

    async def _execute_subscribing(self, words: Sequence[bytes]) -> None:
        """Begin or end subscriptions. Their confirmations leave with the messages of channels."""
        await self._execute_waiting(answer_follows=False)
        note_subscription(self._services.reports.refusals, self._client, words)
        if problem := await self.subscriptions.execute(words):
            self._reply(words, problem)
        await self.writer.flush_after_failure()

    async def _execute_alone(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Execute a command about the transaction, a script, or a command without a key."""
        await self._execute_before(words)
        match command.name:
            case "multi":
                self._reply(words, await self._transaction.multi(words))
            case "discard":
                self._reply(words, await self._transaction.discard(words))
            case "watch":
                self._reply(words, await self._transaction.watch(words))
            case "unwatch":
                self._reply(words, await self._transaction.unwatch(words))
            case "exec":
                await self._exec(words)
            case "waitaof":
                await self.writer.flush()  # the earlier answers do not wait for disks
                await self.writer.write(await self._answer_to(command, words))
            case _:
                await self.writer.write(await self._answer_to(command, words))
        await self.writer.flush_after_failure()

    async def _exec(self, words: Sequence[bytes]) -> None:
        """Execute the queued transaction, and write its answer."""
        self.call.commands = self._transaction.queued
        if self._repeats.is_refused:  # the client will send the whole pipeline again
            self._transaction.abort()
            self._reply(words, AFTER_REFUSAL)
            return
        self._services.reports.log.trace_keys(self.call, self._transaction.queued)
        may_write = self._transaction.may_write
        if self.ordered.is_selected:
            answer = await self._transaction.execute_ordered()
            await self.writer.write(answer)
        else:
            with self.writer.reservation() as reservation:
                room = AnswerRoom(self.writer.answer_bytes_max, reservation.grow)
                with reservation.pinned():  # a loss of the room would cancel it between its writes
                    answer = await self._transaction.execute(room)
                await self.writer.write_in_pieces(answer)
        if may_write:
            self._repeats.note_write(answer)

    async def _answer_to(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        """Execute a script or a command without a key, and return its answer."""
        if command.is_write and self._repeats.is_refused:
            return AFTER_REFUSAL
        if kind_of(command.word) is SCRIPT:
            answer = await self._transaction.evaluate(command, words)
        else:
            answer = await self._handle(command.name, words[1:], self._services)
        self._log_refusal(words, answer)
        if command.is_write:
            self._repeats.note_write(answer)
        return answer

    async def _handle(self, name: str, arguments: Sequence[bytes], services: Services) -> Answer:
        """Call the handler of a command without a key. An error becomes the answer."""
        if name == "ping" and self.subscriptions.excludes_commands:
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
