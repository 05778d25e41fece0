"""The commands of a connection that has selected an ordered database.

They are checked here, and executed by the leader of the database (`core.ordered`), which also
writes their answers. Messages are published here, after the commit.
"""

from collections.abc import Awaitable, Callable, Sequence
from math import inf
from typing import Any, Final, TypeAlias

import attrs
import trio

from cluster.client.machine.trace_context import ASKED_IN
from cluster.core.identity.identity import Identity
from cluster.core.ordered.commands.blocking import wait_of
from cluster.core.ordered.commands.database import runs
from cluster.core.ordered.commands.streams import read_in
from cluster.core.ordered.leading.redelivery import PUSHES
from cluster.core.ordered.leading.tasks import recorded_by
from cluster.core.ordered.names import DATABASES
from cluster.core.ordered.transactions import (
    Ending,
    Transaction,
    TransactionKind,
    TransactionOutcome,
    Words,
    command_of,
)
from cluster.core.redis.answers import (
    NO_LIST,
    OK,
    RESP3,
    Answer,
    Problem,
    Written,
    decoded,
    encoded,
)
from cluster.core.redis.calls import discarded
from cluster.core.redis.cell import CommandError
from cluster.core.redis.table import SCRIPT, RedisCommand, kind_of
from cluster.core.values import KEY_BYTES_MAX
from cluster.errors import ClusterError, Draining, Timeout
from cluster.gateway.redis.client import RespClient
from cluster.gateway.redis.command_log import RUNNING, add_steps
from cluster.gateway.redis.keyspace import prefix_of
from cluster.gateway.redis.publisher import Publisher
from cluster.gateway.redis.records.store import problem_of
from cluster.gateway.redis.scripts import Scripts
from cluster.services.asking import ask
from cluster.services.messages.ordered import (
    AbandonPop,
    ConfirmPop,
    ListDatabases,
    RecordFailed,
    RunTransaction,
)
from cluster.services.node_context import NodeContext

PIPELINE_COMMANDS_MAX: Final = 500
PIPELINE_BYTES_MAX: Final = 128 * 1024
"""Commands that have arrived together go to the leader once they are so many, or so large."""
SHARED_MAX: Final = 64
SHARED_BYTES_MAX: Final = 4 * 1024
"""Most single commands of different clients in one pipeline, and most bytes of each."""
WATCHED_MAX: Final = 10_000
"""Most keys that a client watches."""
KOMBU_MARK: Final = b"\x06\x16"
"""Stands between the name of a queue and its priority in the keys that kombu waits for, by
default. A leader of 0.2.0 does not recognize tasks, so it has to be told."""

OTHER_DATABASE: Final = "ERR a transaction of an ordered database has all its keys in that one"
FLUSH_OTHERS: Final = "flush others"
"""The name of the handler for the rest of FLUSHALL, once the client's own database is flushed."""
_INTERRUPTED: Final = (
    "another client's command was interrupted: it may or may not have taken effect"
)
_TICKET_BYTES: Final = 8

Handle: TypeAlias = Callable[[str, Sequence[bytes]], Awaitable[Answer]]
"""Executes a command that concerns no key, given its name and arguments."""


@attrs.define(eq=False)
class _SharedPipeline:
    """Single commands of several clients that leave as one pipeline, which costs far less."""

    request: RunTransaction
    commands: list[Words]
    is_done: trio.Event = attrs.field(factory=trio.Event)
    outcome: TransactionOutcome | ClusterError | None = None


@attrs.frozen
class OrderedAccess:
    """The way of all connections to the ordered databases.

    Attributes:
        node: this node.
        scripts: knows the scripts by their names.
        publisher: passes messages on.
        redeliver: the pops whose elements may be put back: `kombu`, `all` or `none`.
        port_closed: set when this node stops, and refuses connections.
    """

    node: NodeContext
    scripts: Scripts
    publisher: Publisher
    redeliver: str
    port_closed: trio.Event = attrs.field(factory=trio.Event, init=False)
    _shared: dict[tuple[int, int, bool], _SharedPipeline] = attrs.field(factory=dict, init=False)
    """The latest one for each database, protocol, and whether it writes."""

    async def run(self, request: RunTransaction) -> TransactionOutcome:
        """Execute a transaction; raises `ClusterError`."""
        request.chain, request.trace = self.node.new_id(), ASKED_IN.get()
        since = self.node.environment.now()
        try:
            return await ask(self.node, "ordered", request, inf)
        finally:
            self._add_steps(request, since)

    def _add_steps(self, request: RunTransaction, since: float) -> None:
        if (blocked_s := request.blocked_s) and (call := RUNNING.get()):
            call.blocked_s += blocked_s
            add_steps([(since + blocked_s, "wait", "blocked", "", 0, blocked_s)])
        node, chain = self.node.node_id, request.chain
        attempt = since + blocked_s, "attempt", "Transaction", node, chain, 0.0
        add_steps(
            [attempt, (self.node.environment.now(), "answer", request.ending, node, chain, 0.0)]
        )

    async def run_shared(
        self, database: int, protocol: int, words: Words, *, is_write: bool
    ) -> TransactionOutcome:
        """Execute a command as a pipeline, with those that other clients send at the same moment.

        The outcome has no answer if it has to be sent again. Raises `ClusterError`.
        """
        slot = database, protocol, is_write
        shared = self._shared.get(slot)
        if shared is None or shared.request.is_taken or len(shared.commands) >= SHARED_MAX:
            commands, at = [words], 0
            pipeline = Transaction(commands, TransactionKind.PIPELINE, protocol)
            shared = self._shared[slot] = _SharedPipeline(
                RunTransaction(database, pipeline), commands
            )
            try:
                shared.outcome = await self.run(shared.request)
            except ClusterError as error:
                shared.outcome = error
            finally:
                shared.request.is_taken = True
                shared.is_done.set()
        else:
            at, since = len(shared.commands), self.node.environment.now()
            shared.commands.append(words)
            await shared.is_done.wait()
            self._add_steps(shared.request, since)
        outcome = shared.outcome or Timeout(_INTERRUPTED)
        if isinstance(outcome, ClusterError):
            raise outcome
        if outcome.ending is Ending.DONE:
            return TransactionOutcome(Ending.DONE, outcome.answers[at : at + 1])
        return outcome

    async def used(self) -> list[int]:
        """The databases that have ever been used; raises `ClusterError`."""
        return await ask(self.node, "ordered", ListDatabases(), inf)

    def blocked(self) -> int:
        """How many clients of this node wait in a pop."""
        family = self.node.registry.find("hypercache_dist_ordered_blocked")
        series: Any = None if family is None else family.labels()
        return int(series.value) if series else 0

    async def flush_all(self, identity: Identity, but: int | None = None) -> None:
        """Empty all ordered databases, or all but one, as far as an identity may."""
        flush = Transaction([[b"flushdb"]], key_prefixes=identity.key_prefixes)
        for database in await self.used():
            if database != but and identity.within(prefix_of(database)):
                (answer,) = (await self.run(RunTransaction(database, flush))).answers
                if answer != encoded(OK):
                    raise Timeout(str(decoded(answer)))


class OrderedCommands:
    """The commands of one client in ordered databases.

    Args:
        access: of the node.
        client: its database, protocol and identity.
        is_there: returns whether the client has not closed its connection.

    Attributes:
        waiting: the commands that have arrived together, until `run_waiting`.
    """

    def __init__(
        self, access: OrderedAccess, client: RespClient, is_there: Callable[[], bool]
    ) -> None:
        self._access: Final = access
        self._client: Final = client
        self._is_there: Final = is_there
        self.waiting: list[Words] = []
        self._waiting_bytes = 0
        self._watched: dict[bytes, bytes] = {}
        self._watched_in = 0
        self._popped: ConfirmPop | None = None
        self._may_record_here = False
        """After RPOP, kombu records the task on the same connection. So only a pop moves on."""

    @property
    def is_selected(self) -> bool:
        """Whether the client's database is an ordered one."""
        return self._client.database in DATABASES

    def takes(self, command: RedisCommand) -> bool:
        """Whether the leader executes a command of the client."""
        return self.is_selected and (runs(command) or kind_of(command.word) is SCRIPT)

    def moves_on(self, *, pops: bool = False) -> None:
        """Note that the client has sent more commands, so that it has read earlier answers."""
        if self._popped is not None and (pops or not self._may_record_here):
            self._access.node.actor("ordered").tell(self._popped)
            self._popped = None

    def close(self) -> None:
        """Note that the connection has ended."""
        if (popped := self._popped) is not None:
            self._access.node.actor("ordered").tell(AbandonPop(popped.database, popped.ticket))
            self._popped = None

    def _transaction(
        self, commands: Sequence[Words], kind: TransactionKind, **more: Any
    ) -> RunTransaction:
        client = self._client
        prefixes = client.identity.key_prefixes
        transaction = Transaction(commands, kind, client.protocol, key_prefixes=prefixes, **more)
        return RunTransaction(client.database, transaction)

    async def _run(self, request: RunTransaction) -> TransactionOutcome:
        """Execute a transaction. At a node that stops, end the connection without an answer.

        Clients then go to another node, whereas an error would end a worker of Celery.
        """
        transaction, access = request.transaction, self._access
        try:
            if not ASKED_IN.get() and (command := _shareable(transaction)):
                (words,), protocol = transaction.commands, transaction.protocol
                return await access.run_shared(
                    request.database, protocol, words, is_write=command.is_write
                )
            return await access.run(request)
        except ClusterError as error:
            if tag := recorded_by(transaction):  # it may not have reached the database
                access.node.actor("ordered").tell_control(RecordFailed(request.database, tag))
            if not isinstance(error, Draining):
                raise
            await access.port_closed.wait()
            raise trio.ClosedResourceError from error

    async def _run_pop(self, request: RunTransaction) -> TransactionOutcome:
        """The same for a pop, which may have to be confirmed."""
        access, pop = self._access, request.transaction
        pop.ticket = int.from_bytes(access.node.environment.entropy(_TICKET_BYTES)) | 1
        pop.redelivers_tasks = access.redeliver != "none"
        self.moves_on(pops=True)
        outcome = await self._run(request)
        if outcome.ending is Ending.HELD:
            self._popped = ConfirmPop(request.database, pop.ticket)
            self._may_record_here = pop.kind is TransactionKind.PIPELINE
        return outcome

    async def prepared(self, command: RedisCommand, words: Words) -> Words:
        """A command as the leader gets it: a script with its source. Raises `CommandError`."""
        if kind_of(command.word) is not SCRIPT:
            return words
        source = await self._access.scripts.source_of(command, words[1])
        return [b"eval" if command.is_write else b"eval_ro", source, *words[2:]]

    async def _answers_of(
        self, commands: Sequence[Words], outcome: TransactionOutcome
    ) -> list[bytes]:
        """The answers of executed commands, once their messages are published."""
        answers, messages = [*outcome.answers], outcome.messages
        if not messages:
            return answers
        pairs, problem = zip(messages[::2], messages[1::2], strict=True), b""
        try:
            counts = [await self._access.publisher.publish(*pair) for pair in pairs]
        except ClusterError as error:
            problem = encoded(Problem(f"ERR it was executed, but messages may be lost: {error}"))
        for at, (words, answer) in enumerate(zip(commands, outcome.answers, strict=False)):
            name = words[0].lower()
            if problem and name in (b"eval", b"publish"):
                answers[at] = problem
            elif name == b"publish" and isinstance(place := decoded(answer), int):
                answers[at] = encoded(counts[place])
        return answers

    # ------------------------------------------------------------------ pipelines

    def add(self, words: Words) -> bool:
        """Let a command wait for others; returns whether they should be executed now."""
        self.waiting.append(words)
        self._waiting_bytes += sum(map(len, words))
        is_large = self._waiting_bytes >= PIPELINE_BYTES_MAX
        return is_large or len(self.waiting) >= PIPELINE_COMMANDS_MAX

    async def run_waiting(self) -> list[bytes]:
        """Execute the first commands that wait; returns their answers, which may be none yet."""
        commands = self.waiting
        try:
            request = self._transaction(commands, TransactionKind.PIPELINE)
            is_rpop = len(commands) == 1 and commands[0][0].lower() == b"rpop"
            outcome = await (self._run_pop if is_rpop and not commands[0][2:] else self._run)(
                request
            )
            answers = await self._answers_of(commands, outcome)
            if outcome.ending is not Ending.DONE:
                answers *= len(commands)
        except ClusterError as error:
            answers = [encoded(problem_of(error))] * len(commands)
        self.waiting, self._waiting_bytes = commands[len(answers) :], 0
        return answers

    # ------------------------------------------------------------------ pops that block

    async def pop(
        self, command: RedisCommand, words: Words, is_allowed: Callable[[], bool]
    ) -> bytes:
        """Execute a blocking command; returns its answer, or nothing if the client has left."""
        access, was_allowed = self._access, True

        def is_there() -> bool:
            nonlocal was_allowed
            was_allowed = is_allowed()
            return was_allowed and self._is_there()

        try:
            keys, seconds = wait_of(command, words)
            words = await self._from_last_entries(words) if command.name == "xread" else words
            is_kombu = access.redeliver == "kombu" and any(KOMBU_MARK in key for key in keys)
            redelivers = command.word in PUSHES and (is_kombu or access.redeliver == "all")
            kind = TransactionKind.POP if keys else TransactionKind.WHOLE
            blocks_s = seconds or inf
            until = trio.current_time() + blocks_s
            while True:
                request = self._transaction([words], kind, redelivers=redelivers)
                request.blocks_s, request.is_there, was_allowed = blocks_s, is_there, True
                outcome = await self._run_pop(request)
                if outcome.ending is not Ending.BLOCKED or was_allowed:
                    break
                await self._client.reauthenticate()  # the answer of a verifier may have expired
                if not is_allowed():
                    break
                blocks_s = max(0.0, until - trio.current_time())
        except CommandError as error:
            return encoded(error.problem)
        except ClusterError as error:
            return encoded(problem_of(error))
        self._client.is_leaving |= outcome.ending is Ending.BLOCKED
        return b"".join(outcome.answers)

    async def _from_last_entries(self, words: Words) -> Words:
        """XREAD with the id of the last entry in place of `$`, since it is executed many times."""
        read = read_in(words[1:])
        if b"$" not in read.ids or read.block_ms is None:
            return words
        request = self._transaction(
            [[b"xrevrange", key, b"+", b"-", b"count", b"1"] for key in read.keys],
            TransactionKind.WHOLE,
        )
        request.transaction.protocol = RESP3
        outcome = await self._run(request)
        found: list[Any] = [*map(decoded, outcome.answers)]
        if problems := [each for each in found if isinstance(each, Problem)]:
            raise CommandError(problems[0])
        ids = [
            given if given != b"$" else entries[0][0] if entries else b"0-0"
            for given, entries in zip(read.ids, found, strict=True)
        ]
        return [*words[: -len(ids)], *ids]

    # ------------------------------------------------------------------ transactions

    @property
    def watched_in(self) -> int | None:
        """The database in which the client watches keys; None: it watches none."""
        return self._watched_in if self._watched else None

    def unwatch(self) -> None:
        """Forget the watched keys."""
        self._watched = {}

    async def watch(self, words: Words) -> Problem | None:
        """WATCH; returns the error if it fails."""
        keys = [key for key in dict.fromkeys(words[1:]) if key not in self._watched]
        if self.watched_in not in (None, self._client.database):
            return Problem(OTHER_DATABASE)
        if len(self._watched) + len(keys) > WATCHED_MAX or max(map(len, words)) > KEY_BYTES_MAX:
            return Problem(
                f"ERR a client watches at most {WATCHED_MAX} keys of {KEY_BYTES_MAX} bytes here"
            )
        try:
            request = self._transaction([[b"watch", *keys]], TransactionKind.WATCH)
            outcome = await self._run(request)
        except ClusterError as error:
            return problem_of(error)
        if outcome.ending is not Ending.DONE:
            return Problem(decoded(outcome.answers[0]))
        self._watched.update(zip(keys, outcome.answers, strict=True))
        self._watched_in = request.database
        return None

    async def execute(self, queue: Sequence[tuple[RedisCommand, Words]], handle: Handle) -> Answer:
        """EXEC. Commands that concern no key are executed after the commit."""
        watched, self._watched = self._watched, {}
        has_scripts = any(kind_of(command.word) is SCRIPT for command, _ in queue)
        commands, early = await self._divided(queue, handle, has_scripts=has_scripts)
        try:
            request = self._transaction(commands, TransactionKind.WHOLE, watched=watched)
            outcome = await self._run(request)
        except ClusterError as error:
            return problem_of(error)
        if outcome.ending is Ending.CHANGED:
            return NO_LIST
        if outcome.ending is not Ending.DONE:
            return discarded(str(decoded(outcome.answers[0])))
        executed, answers = iter(await self._answers_of(commands, outcome)), Written()
        for at, (command, words) in enumerate(queue):
            if at in early:
                answer = encoded(early[at], self._client.protocol)
            elif self.takes(command) or (command.name == "publish" and has_scripts):
                answer = next(executed)
            elif command.name == "flushall":
                answer = next(executed)
                if answer == encoded(OK):
                    answer = encoded(await handle(FLUSH_OTHERS, ()))
            else:
                answer = encoded(await handle(command.name, words[1:]), self._client.protocol)
            answers.add_written(answer)
        return answers

    async def _divided(
        self, queue: Sequence[tuple[RedisCommand, Words]], handle: Handle, *, has_scripts: bool
    ) -> tuple[list[Words], dict[int, Answer]]:
        """The commands for the leader, and by position the answers that are known before."""
        commands, early = list[Words](), dict[int, Answer]()
        for at, (command, words) in enumerate(queue):
            if self.takes(command):
                try:
                    commands.append(await self.prepared(command, words))
                except CommandError as error:
                    early[at] = error.problem
            elif command.name == "flushall":
                commands.append([b"flushdb", *words[1:]])
            elif command.name == "publish" and has_scripts:  # it keeps its place among theirs
                commands.append(words)
            elif command.name == "script":  # those behind it may need the script
                early[at] = await handle(command.name, words[1:])
            elif command.name == "unwatch":
                early[at] = OK
        return commands, early


def _shareable(transaction: Transaction) -> RedisCommand | None:
    """The only command of a pipeline, if it is small, and has keys that need no check."""
    if transaction.kind is not TransactionKind.PIPELINE or len(transaction.commands) > 1:
        return None
    command = command_of(transaction.commands[0])
    is_plain = not transaction.key_prefixes and transaction.size_bytes <= SHARED_BYTES_MAX
    is_plain &= not transaction.redelivers_tasks
    return command if is_plain and command is not None and command.first else None
