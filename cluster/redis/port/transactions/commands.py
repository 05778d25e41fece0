"""MULTI, EXEC, DISCARD, WATCH, UNWATCH and EVAL: the transactions of one connection."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import count
from math import inf
from typing import Final, TypeAlias

import attrs
import trio

from cluster.core.reserved_keys import DATABASES
from cluster.core.types import KEY_BYTES_MAX
from cluster.errors import ClusterError
from cluster.gateway.scheduling.buffer_limit import REMEDY, Held
from cluster.redis.core.commands.answers import NO_LIST, OK, Answer, ErrorCause, Problem
from cluster.redis.core.commands.calls import discarded
from cluster.redis.core.commands.cell import CommandError, keys_of_script
from cluster.redis.core.commands.syntax import measured_key
from cluster.redis.core.commands.table import SCRIPT, RedisCommand, Trait, kind_of, names_with
from cluster.redis.core.ordered.leading.tasks import RecordOutline
from cluster.redis.port.batches import AnswerRoom, answer_of
from cluster.redis.port.client import RespClient
from cluster.redis.port.handlers import Services
from cluster.redis.port.keyspace import prefix_of
from cluster.redis.port.ordered import OTHER_DATABASE, OrderedCommands
from cluster.redis.port.parsing import WORD_BYTES, exceeds
from cluster.redis.port.records.repeats import is_repeated
from cluster.redis.port.records.store import problem_of
from cluster.redis.port.scripts import Script, not_one_key
from cluster.redis.port.transactions.execution import (
    Execution,
    ScriptExecution,
    StoppedError,
    Transactions,
)
from cluster.redis.port.transactions.plan import (
    ACROSS_KEYS,
    OBJECT,
    USAGE,
    Answered,
    Keyless,
    Scripted,
    TransactionPlan,
)
from cluster.redis.port.transactions.watches import Watch

WATCHED_BYTES: Final = 4 * 1024
"""What a watched key counts against the limit of a request."""
HANDLED_AT_ONCE: Final = 500
"""Commands and keys that are planned or answered before other tasks run."""

NO_ROOM: Final = Problem(
    "OOM this node has no room for this transaction because other clients are using the memory: "
    f"{REMEDY}",
    cause=ErrorCause.CLIENT_MEMORY_MAX,
)
NO_ROOM_TO_WATCH: Final = Problem(
    f"OOM this node has no room for more watched keys: {REMEDY}", cause=ErrorCause.CLIENT_MEMORY_MAX
)

_AT_ONCE: Final = names_with(Trait.PREPARES)

_Queue: TypeAlias = list[tuple[RedisCommand, Sequence[bytes]]]

_ENTRY_WORDS: Final = 8
"""A queued command and its plan take as much memory as so many further words."""


@attrs.define
class _Queued:
    """The commands since MULTI.

    Attributes:
        is_spoilt: whether one of them was refused.
        is_dropped: whether they were dropped for lack of room, as all further ones are.
        record: knows the task that they record, even if they were dropped or refused.
    """

    commands: _Queue = attrs.field(factory=list)
    is_spoilt: bool = False
    is_dropped: bool = False
    size_bytes: int = 0
    record: RecordOutline = attrs.field(factory=RecordOutline)


class TransactionCommands:
    """The transaction and the watched keys of one client.

    Args:
        services: of the node.
        shared: by its transactions.
        client: its database and identity.
        ordered: its commands in ordered databases.
        refusal: returns why the client may not execute a command; None if it may.
        handle: executes a command without a key, given its name, arguments and services.

    Attributes:
        is_open: whether MULTI was sent, and the transaction has not ended.
    """

    def __init__(
        self,
        services: Services,
        shared: Transactions,
        client: RespClient,
        ordered: OrderedCommands,
        refusal: Callable[[RedisCommand, Sequence[bytes]], Problem | None],
        handle: Callable[[str, Sequence[bytes], Services], Awaitable[Answer]],
    ) -> None:
        self._services: Final = services
        self._shared: Final = shared
        self._client: Final = client
        self._ordered: Final = ordered
        self._refusal: Final = refusal
        self._handle: Final = handle
        self._bytes_max = services.request_max
        self._reservation: Final = services.access_control.kept.reservation(
            Held.TRANSACTION, client.tenant, self._drop
        )
        self._watch = Watch()
        self.reset()

    def reset(self) -> None:
        """End the transaction, and forget the watched keys."""
        self._close()
        self._reservation.clear()

    def abort(self) -> None:
        """End a transaction whose EXEC is refused. A task that it records is redelivered."""
        self._ordered.note_failed_record(self._queued.record.tag)
        self.reset()

    def _close(self) -> None:
        self.is_open = False
        self._queued = _Queued()
        self._forget_watched()

    def _drop(self) -> None:
        """Free the commands and watched keys for lack of room. The next EXEC does nothing."""
        self._reservation.clear()
        self._queued.commands = []
        self._queued.is_dropped = self.is_open
        self._forget_watched()
        self._watch.until = -inf

    def _forget_watched(self) -> None:
        self._shared.watches.end(self._watch)
        self._ordered.watched = {}
        self._watch = Watch()

    @property
    def is_watching(self) -> bool:
        """Whether any key is watched."""
        return bool(self._watch.versions)

    @property
    def has_watched(self) -> bool:
        """Whether a WATCH in any database concerns the next EXEC, even one that has failed."""
        return bool(self._watch.versions or self._ordered.watched) or self._watch.until == -inf

    @property
    def queued(self) -> list[Sequence[bytes]]:
        """The first commands since MULTI."""
        return [words for _, words in self._queued.commands[:HANDLED_AT_ONCE]]

    @property
    def may_write(self) -> bool:
        """Whether a command since MULTI may change a key or publish a message."""
        return any(
            each.is_write or Trait.PUBLISHES in each.traits for each, _ in self._queued.commands
        )

    def refuse(self, name: str, problem: Problem) -> Problem:
        """Take note of a command that was refused; returns its answer."""
        if name == "exec":
            self.abort()
            return discarded(problem)
        if name == "watch" and not self.is_open:
            self._watch.until = -inf
        if self.is_open:
            self._queued.is_spoilt = True
            self._queued.record.add(name)
        return problem

    def add(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        """Note a command of the open transaction.

        Only EXEC reports a lack of room. An error for each further command would take room, too.
        """
        queued = self._queued
        size_bytes = sum(map(len, words)) + WORD_BYTES * (len(words) + _ENTRY_WORDS)
        queued.size_bytes += size_bytes
        if Trait.SUBSCRIBES in command.traits:
            problem = Problem(
                f"ERR {command.name.upper()} is not allowed in transactions here",
                cause=ErrorCause.UNKNOWN_COMMAND,
            )
        elif command.name == "select" and self._crosses_ordered(words[1]):
            problem = OTHER_DATABASE
        elif queued.size_bytes > self._bytes_max:
            problem = exceeds("a transaction", self._bytes_max)
        else:
            queued.record.add(command.name, words)
            self._queue(command, words, size_bytes)
            return "QUEUED"
        return self.refuse(command.name, problem)

    def _queue(self, command: RedisCommand, words: Sequence[bytes], size_bytes: int) -> None:
        if self._queued.is_dropped:
            return
        if self._reservation.grow(size_bytes):
            self._queued.commands.append((command, words))
        else:
            self._drop()

    def _crosses_ordered(self, database: bytes) -> bool:
        """Whether SELECT would enter or leave an ordered database."""
        is_ordered = self._ordered.is_selected or database in [b"%d" % each for each in DATABASES]
        return is_ordered and database != b"%d" % self._client.selected

    async def multi(self, _: Sequence[bytes]) -> Answer:
        """MULTI."""
        if self.is_open:
            return Problem("ERR MULTI calls can not be nested")
        self.is_open = True
        return OK

    async def discard(self, _: Sequence[bytes]) -> Answer:
        """DISCARD."""
        if not self.is_open:
            return Problem("ERR DISCARD without MULTI")
        self.reset()
        return OK

    async def unwatch(self, _: Sequence[bytes]) -> Answer:
        """UNWATCH, outside of a transaction."""
        self.reset()
        return OK

    async def watch(self, words: Sequence[bytes]) -> Answer:
        """WATCH key [key ...]. If it fails, so does the next EXEC, which may have been sent."""
        if self.is_open:
            return Problem("ERR WATCH inside MULTI is not allowed")
        before = self._count_watched()
        if (before + len(words) - 1) * WATCHED_BYTES > self._bytes_max:
            return self.refuse("watch", exceeds("the watched keys of a client", self._bytes_max))
        long_bytes = sum([len(key) for key in words if len(key) > KEY_BYTES_MAX])  # until EXEC
        if not self._reservation.grow((len(words) - 1) * WATCHED_BYTES + long_bytes):
            return self.refuse("watch", NO_ROOM_TO_WATCH)
        with self._reservation.pinned():
            answer = await self._read_watched(words)
        self._reservation.shrink((before + len(words) - 1 - self._count_watched()) * WATCHED_BYTES)
        return answer

    def _count_watched(self) -> int:
        return len(self._watch.versions) + len(self._ordered.watched)

    async def _read_watched(self, words: Sequence[bytes]) -> Answer:
        """WATCH key [key ...]: remember the versions of the keys that are not watched yet."""
        if self._ordered.is_selected:
            problem = await self._ordered.watch(words)
            return OK if problem is None else self.refuse("watch", problem)
        prefix = prefix_of(self._client.database)
        key = prefix + words[1]
        if len({*words[1:]}) > 1 or self._watch.versions.keys() - {key}:
            return self.refuse("watch", ACROSS_KEYS)
        try:
            await self._shared.watches.add(self._watch, key)
        except ClusterError as error:
            return self.refuse("watch", problem_of(error))
        return OK

    def _why_not_executed(self) -> Problem | None:
        """The answer to EXEC if the transaction cannot even begin."""
        if not self.is_open:
            return Problem("ERR EXEC without MULTI")
        if self._queued.is_spoilt:
            problem = Problem("EXECABORT Transaction discarded because of previous errors.")
        elif self._queued.is_dropped:
            problem = discarded(NO_ROOM)
        elif self._ordered.watched_in not in (None, self._client.database) or (
            self._ordered.is_selected and self.is_watching
        ):
            problem = discarded(OTHER_DATABASE)
        else:
            return None
        self._services.reports.refusals.note(self._client, [b"exec"], problem)
        self.abort()
        return problem

    async def execute_ordered(self) -> Answer:
        """EXEC in an ordered database."""
        if problem := self._why_not_executed():
            return problem

        async def handle(name: str, arguments: Sequence[bytes]) -> Answer:
            answer = await self._handle(name, arguments, _without_waits(self._services, name))
            self._services.reports.refusals.note(self._client, [name.encode(), *arguments], answer)
            return _after_execution(answer)

        try:
            if self._watch.until == -inf:
                return NO_LIST
            with self._reservation.pinned():
                for number, each in enumerate(self._queued.commands, 1):
                    if problem := self._refusal(*each):  # its rights have changed
                        self.abort()
                        return discarded(problem)
                    if not number % HANDLED_AT_ONCE:
                        await trio.lowlevel.checkpoint()
                return await self._ordered.execute(self._queued.commands, handle)
        finally:
            self.reset()

    async def execute(self, room: AnswerRoom) -> Answer:
        """EXEC, with this room for the answers."""
        if problem := self._why_not_executed():
            return problem
        try:
            with self._reservation.pinned():
                return await self._execute(room)
        finally:
            self._reservation.clear()

    async def _execute(self, room: AnswerRoom) -> Answer:
        """Run the queued commands. A SELECT among them lasts only if they are not stopped."""
        queued = self._queued
        watched = self._watch.versions
        until = self._watch.until
        self._close()
        client = self._client
        plan = TransactionPlan()
        database = client.database
        try:
            if trio.current_time() > until:
                raise StoppedError(NO_LIST)  # noqa: TRY301 - counted as all others
            await self._plan(plan, queued.commands)
            if problem := plan.why_refused(watched):
                raise StoppedError(discarded(problem))  # noqa: TRY301 - as above
            selected = client.database
            answer: Answer = await self._run(plan, watched, room)
            database = selected
        except StoppedError as stopped:
            answer = stopped.answer
        client.database = database
        names = [command.name for command, _ in queued.commands]
        scope = "one_key" if plan.has_one_key(watched) else "several_keys"
        self._shared.note(scope, answer, client.remote, names)
        self._note_refusals(queued.commands, answer)
        return answer

    def _note_refusals(self, queue: _Queue, answer: Answer) -> None:
        refusals = self._services.reports.refusals
        if not isinstance(answer, list):
            refusals.note(self._client, [b"exec"], answer)
        elif Problem in map(type, answer):
            for (_, words), each in zip(queue, answer, strict=True):
                refusals.note(self._client, words, each)

    async def evaluate(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        """EVAL or a similar command, outside of MULTI."""
        try:
            script = await self._script_of(command, words)
            entry = TransactionPlan().add_script(script, self._client.database)
            return await ScriptExecution(self._shared, AnswerRoom(inf)).evaluate(entry)
        except CommandError as error:
            return error.problem
        except StoppedError as stopped:
            return stopped.answer

    async def _plan(self, plan: TransactionPlan, queue: _Queue) -> None:
        handled = count(1)
        for command, words in queue:
            database = self._client.database
            plan.note(command, words)
            if problem := self._refusal(command, words):  # another database may be selected now
                plan.add_answer(problem)
            elif command.function is not None:
                for _ in plan.add(command, words, database):
                    if not next(handled) % HANDLED_AT_ONCE:
                        await trio.lowlevel.checkpoint()
            elif kind_of(command.word) is SCRIPT:
                try:
                    plan.add_script(await self._script_of(command, words), database)
                except CommandError as error:
                    if error.problem.is_limit:
                        raise StoppedError(discarded(error.problem)) from None
                    plan.add_answer(error.problem)
            else:
                await self._plan_other(plan, command.name, words[1:])
            if not next(handled) % HANDLED_AT_ONCE:
                await trio.lowlevel.checkpoint()

    async def _script_of(self, command: RedisCommand, words: Sequence[bytes]) -> Script:
        """Raises `CommandError` if the arguments are wrong, or no such script was loaded."""
        source = await self._services.scripts.source_of(command, words[1])
        keys, others = keys_of_script(words[2:])
        if len(keys) > 1:
            raise CommandError(not_one_key(f"not {len(keys)}"))
        publisher = self._services.publisher
        return Script(source, keys, others, self._refusal, publisher, command.is_write)

    async def _plan_other(
        self, plan: TransactionPlan, name: str, arguments: Sequence[bytes]
    ) -> None:
        if name == "memory":
            try:
                plan.add_inspection(measured_key(arguments), USAGE, self._client.database)
            except CommandError:  # the answer is that error, or the help
                plan.add_answer(await self._handle(name, arguments, self._services))
        elif name == "object" and arguments[1:]:
            plan.add_inspection(arguments[1], (OBJECT, arguments[0]), self._client.database)
        elif name in _AT_ONCE:
            plan.add_answer(await self._handle(name, arguments, self._services))
        elif name == "unwatch":
            plan.add_answer(OK)
        else:
            plan.add_keyless(name, arguments, self._client.database)

    async def _run(
        self, plan: TransactionPlan, watched: Mapping[bytes, bytes], room: AnswerRoom
    ) -> list[Answer]:
        """Execute the commands on keys, and then those without a key."""
        await Execution(self._shared, room).run(plan, watched)
        answers = list[Answer]()
        for number, entry in enumerate(plan.entries, 1):
            if isinstance(entry, Keyless):
                answers.append(await self._answer(entry, room))
            elif isinstance(entry, Scripted):
                answers.append(await entry.finish())
            else:
                answers.append(entry.answer if isinstance(entry, Answered) else answer_of(entry))
            if not number % HANDLED_AT_ONCE:
                await trio.lowlevel.checkpoint()
        return [*map(_after_execution, answers)]

    async def _answer(self, entry: Keyless, room: AnswerRoom) -> Answer:
        self._client.database = entry.database
        services = _without_waits(self._services, entry.name)
        answer = await self._handle(entry.name, entry.arguments, services)
        room.add(answer)
        is_short = isinstance(answer, int | str)  # as are those of all commands with an effect
        return answer if is_short or room.problem is None else room.problem


def _without_waits(services: Services, name: str) -> Services:
    """The services for a command within a transaction, where nothing blocks."""
    return attrs.evolve(services, may_block=False) if name in ("wait", "waitaof") else services


def _after_execution(answer: Answer) -> Answer:
    """The answer to one command, as it stands among those of an executed transaction."""
    if isinstance(answer, Problem) and is_repeated(answer):
        return answer.after("ERR the transaction was executed, but not this command: ")
    return answer
