"""One task reads from all connections that wait for their next command.

Most clients send one command and wait for its answer. Waking the task of each connection for that
costs more than the command. So this task reads what has arrived, and begins it if it is

* a command that reads one key, or some GETs;
* a command that stores a value whatever its key holds, or some SETs without options;
* another write with a short answer, such as INCR, if this node coordinates its key and has no
  step under way for that;
* or, in an ordered database, a command on keys, or a short transaction of those (`ordered`).

The calls of all connections leave together (`local_requests`), and each is answered when its reply
comes. This task never waits for a reply or for a client. Everything else goes back to the task of
the connection, with the part of the work that is done (`Leftover`).

A connection has one call under way at most, and nothing is read from it meanwhile: that keeps its
commands in order. It gets one short read before all others have had theirs, so none can starve
them. Towards pipelines and the other ports, this task takes turns like one client.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final

import attrs
import trio

from cluster.core.identity.identity import Identity, Scope
from cluster.core.messages.operations import Atomic, Read
from cluster.core.scheduling.fair_queue import (
    READ_WORK,
    REFUSAL_WORK,
    TURN_WORK,
    FairAccount,
    LinePlace,
)
from cluster.core.storage.record import BYTES, HEADER_BYTES
from cluster.errors import ClusterError, Unauthorized
from cluster.gateway.access.access_control import Principal
from cluster.redis.core.commands.answers import OK, Answer, Problem, bytes_in, encoded
from cluster.redis.core.commands.calls import execute
from cluster.redis.core.commands.cell import cell_of
from cluster.redis.core.commands.table import (
    READ,
    READS,
    REPLACE,
    STEP,
    WRITES,
    Join,
    Trait,
    plan_of,
)
from cluster.redis.core.ordered.sending.pending import LATE_START_S
from cluster.redis.core.ordered.transactions import Words
from cluster.redis.port.batches import (
    FIRST_READS,
    LARGE_BYTES,
    SMALL_BYTES,
    SPELLED,
    KeyStep,
    is_simple,
    replaced,
)
from cluster.redis.port.client import RespClient
from cluster.redis.port.command_log import RunningCall
from cluster.redis.port.connection.executor import RespConnection
from cluster.redis.port.handlers import Services
from cluster.redis.port.keyspace import prefix_of
from cluster.redis.port.ordered import OrderedCall, OrderedCommands
from cluster.redis.port.parsing import AT_ONCE_BYTES_MAX, Parsed, RequestParser
from cluster.redis.port.pipelines import PORT, PipelineStream, work_of
from cluster.redis.port.port import Poller, RespStream
from cluster.redis.port.records.local_requests import LocalCall
from cluster.redis.port.records.repeats import PACKET_BYTES, as_loading
from cluster.redis.port.records.shared_steps import StepOutcome
from cluster.redis.port.records.store import problem_of
from cluster.services.stalls import DELAY_S, Stalls

LONG_COMMANDS: Final = 32
"""So many commands in one read may be the start of a long pipeline, whose rest is worth a look."""

_READS_AND_WRITES: Final = READS | WRITES
_GETS: Final = frozenset((b"GET", b"get"))
_GET_WORDS: Final = 2
_SETS: Final = frozenset((b"SET", b"set"))
_SET_WORDS: Final = 3
_STRING: Final = bytes((BYTES,))
_STORED: Final = encoded(OK)


@attrs.define
class Leftover:
    """What the task of a connection has to do.

    Attributes:
        parsed: commands to execute.
        read: the finished read of their keys, if there was one.
        write: finishes them instead, if they are writes that have failed; returns their answers.
        executed: their finished call to the leader of an ordered database; they only need answers.
        unsent: answers to send; if empty, the stream may still have to send the rest of some.
        is_slow: whether further commands have waited behind a slow one, which has its answer.
        is_end: whether the client has closed the connection, or the port stops.
    """

    parsed: Parsed = attrs.field(factory=lambda: Parsed([]))
    read: LocalCall | None = None
    write: Callable[[], Awaitable[list[bytes]]] | None = None
    executed: OrderedCall | None = None
    unsent: bytes = b""
    is_slow: bool = False
    is_end: bool = False


@attrs.define(eq=False)
class _Served:
    """A connection whose task waits; meanwhile, no command can change the state of its client."""

    call: RunningCall
    client: RespClient
    stream: RespStream
    pipeline: PipelineStream
    ordered: OrderedCommands | None
    parser: RequestParser
    prefix: bytes
    own_since: float | None
    is_over: trio.Event = attrs.field(factory=trio.Event)
    outcome: Leftover | Exception | None = None
    parsed: Parsed | None = None
    """The commands that are under way."""
    free: Identity | None = None
    """Its identity, once that is known to have the right to all keys."""

    @property
    def principal(self) -> Principal:
        """Who its client is."""
        principal = self.client.principal
        assert principal is not None, "only clients that have authenticated are served"
        return principal

    def may(self, scopes: frozenset[Scope], keys: Iterable[bytes]) -> bool:
        """Whether it may use keys. If not, its task refuses it, or checks its password again."""
        principal = self.principal
        try:
            identity = principal.identity
        except Unauthorized:
            return False
        if identity is not self.free and identity.is_free:
            self.free = identity
        return identity is self.free or principal.may(scopes, keys)


class LoneCommands:
    """Serves the connections of one incarnation of the port; see the module.

    Args:
        services: of the node.
        poller: tells which connections have data; it is closed when `run` ends.
        stalls: detects delayed commands, which are left to the task of their connection.
    """

    def __init__(self, services: Services, poller: Poller, stalls: Stalls) -> None:
        self._services: Final = services
        self._local: Final = services.store.local
        self._activity: Final = services.reports.activity
        self._log: Final = services.reports.log
        self._poller: Final = poller
        self._served: Final[dict[RespStream, _Served]] = {}
        self._turns: Final = services.access_control.turns
        self._account: Final = FairAccount()
        self._place: Final = LinePlace()
        self._found_at = 0.0
        """When the poller has reported the connections that are read now."""
        self._is_stopping = False
        self._stalls: Final = stalls

    async def serve(self, connection: RespConnection, pipeline: PipelineStream) -> Leftover:
        """Have commands executed until there is work for the caller. Raises what the stream does.

        Args:
            connection: which `is_plain`, and holds no part of a command.
            pipeline: is idle, and no other task uses it. Its stream stays with the poller,
                which saves system calls, so call `forget` at its end.
        """
        parser = connection.parser
        call = connection.call
        stream = pipeline.stream
        parser.is_known = True
        ordered = connection.ordered if connection.ordered.is_selected else None
        prefix = prefix_of(call.client.database)
        own_since = connection.own_since()
        served = _Served(call, call.client, stream, pipeline, ordered, parser, prefix, own_since)
        self._poller.add(stream)
        self._served[stream] = served
        try:
            await served.is_over.wait()
        except trio.Cancelled:
            if served.parsed is not None:  # so that the connection's end records them as lost
                self._log.add(call, served.parsed.commands)
            raise
        finally:
            self._served.pop(stream, None)
        if isinstance(served.outcome, Exception):
            raise served.outcome
        assert served.outcome is not None, "it is set before the event"
        return served.outcome

    def forget(self, stream: RespStream) -> None:
        """Stop to watch a connection that ends."""
        self._poller.remove(stream)

    def is_busy(self, stream: RespStream) -> bool:
        """Whether a command of this connection is under way here."""
        served = self._served.get(stream)
        return served is not None and served.parsed is not None

    def stop(self) -> None:
        """End each connection that is served here, after the answer that it waits for."""
        self._is_stopping = True
        for stream in [*self._served]:
            self.dismiss(stream)

    def dismiss(self, stream: RespStream) -> None:
        """End a connection if it waits here for its next command."""
        served = self._served.get(stream)
        if served and served.parsed is None:
            self._give_back(served, Leftover(is_end=True))

    async def run(self) -> None:
        """Read and begin commands until cancelled."""
        line = self._turns.line
        is_behind = False
        try:
            while True:
                ready = deque(await self._poller.wait())
                self._found_at = self._log.now()
                is_behind = is_behind and line.room <= 0
                line.note_pass()  # so a calm port never waits in the line
                while ready:
                    if line.room <= 0:
                        await self._turns.wait(self._account, self._place, is_again=is_behind)
                        is_behind = True
                    self._take_turn(ready, has_waited=is_behind)
        finally:
            self._poller.close()

    def _take_turn(self, ready: deque[RespStream], *, has_waited: bool) -> None:
        """Read from connections while the cycle has room: their calls are cheapest together."""
        work = 0
        work_max = max(self._turns.line.room, TURN_WORK)
        with self._local:
            while ready and work < work_max:
                stream = ready.popleft()
                served = self._served.get(stream)
                if served is None or served.parsed is not None:
                    self._poller.remove(stream)  # or it would be reported again and again
                    continue
                try:
                    work += self._receive(served, has_waited=has_waited)
                except Exception as error:  # noqa: BLE001 - the task of the connection raises it
                    self._give_back(served, error)
        self._services.ordered.send()
        self._turns.use(self._place, work)

    def _give_back(self, served: _Served, outcome: Leftover | Exception) -> None:
        """Stop serving a connection, and wake its own task with work to do or an error to raise."""
        self._served.pop(served.stream, None)
        served.outcome = outcome
        served.is_over.set()

    # ------------------------------------------------------------------ commands

    def _receive(self, served: _Served, *, has_waited: bool) -> int:
        """Begin what a client has sent; returns the work of that."""
        data = served.stream.receive_now(AT_ONCE_BYTES_MAX)
        if not data:
            if data is not None:
                self._give_back(served, Leftover(is_end=True))
            return READ_WORK
        self._activity.input_bytes += len(data)
        served.parsed = parsed = served.parser.feed(data)
        commands = parsed.commands
        is_whole = not (parsed.problem or parsed.has_more or served.parser.unfinished_bytes)
        now = self._log.begin(served.call)
        call = None
        may_be_late = now >= (served.call.started or now) + DELAY_S or self._stalls.is_resuming(now)
        if may_be_late and self._stalls.has_delayed(served.stream, served.call.replied_at):
            is_whole = is_whole and served.pipeline.is_open() and served.pipeline.is_idle
            served.pipeline.is_held_up = not is_whole  # the task of the connection looks at it
        if is_whole and commands:
            if has_waited and self._is_overdue(commands, len(data), now):
                self._refuse(served, commands)
                return READ_WORK + REFUSAL_WORK
            if not served.call.context:
                call = self._begin(served, commands)
        if call is None:
            self._give_back(served, Leftover(parsed))
            return READ_WORK
        self._turns.note_begun(PORT, served.client, len(commands), self._found_at)
        if isinstance(call, OrderedCall):
            call.on_done = partial(self._on_done, served, call)
        elif call.outcomes is None:
            call.on_done = partial(self._on_done, served)
        else:
            self._on_done(served, call)
        return work_of(commands, len(data))

    def _is_overdue(self, commands: Sequence[Words], size_bytes: int, now: float) -> bool:
        """Whether this is a single command on keys that has waited for half of its time.

        No part of a pipeline is refused: its client would repeat the parts that were done.
        """
        if len(commands) > 1 or size_bytes >= PACKET_BYTES or commands[0][0] not in SPELLED:
            return False
        deadline = self._found_at + self._services.store.timeout_s
        return self._turns.line.is_overdue(self._found_at, deadline, now)

    def _refuse(self, served: _Served, commands: Sequence[Words]) -> None:
        """Answer that the node is overloaded, and count and log the refusal."""
        self._turns.note_refused(PORT, served.client, 1, self._found_at)
        refusal = self._turns.refusal()
        problem = problem_of(refusal)
        data = encoded(problem if served.ordered is None else as_loading(problem))
        self._activity.commands += 1
        self._log.add(served.call, commands)
        served.call.fail("overloaded", str(refusal))
        self._send(served, None, data)

    def _begin(self, served: _Served, commands: Sequence[Words]) -> LocalCall | OrderedCall | None:
        """Begin commands; None if they are not for this task, and nothing was done."""
        words, prefix = commands[0], served.prefix
        if served.ordered is not None:
            return (
                served.ordered.begin_lone(commands)
                if served.may(_READS_AND_WRITES, [prefix])
                else None
            )
        if len(words) == _SET_WORDS and words[0] in _SETS:
            sets = [each for each in commands if len(each) == _SET_WORDS and each[0] in _SETS]
            values = {prefix + key: _STRING + value for _, key, value in sets}
            is_short = len(sets) == len(commands) < LONG_COMMANDS
            return self._begin_write(served, values, 0) if is_short else None
        if len(words) == _GET_WORDS and words[0] in _GETS:
            if len(commands) == 1:
                return self._begin_read(served, [prefix + words[1]])
            keys = [
                prefix + each[1]
                for each in commands
                if len(each) == _GET_WORDS and each[0] in _GETS
            ]
            is_short = len(keys) == len(commands) <= FIRST_READS
            return self._begin_read(served, keys) if is_short else None
        return self._begin_other(served, words) if len(commands) == 1 else None

    def _begin_other(self, served: _Served, words: Sequence[bytes]) -> LocalCall | None:
        """Begin a command on one key that is no plain GET or SET; returns as `_begin`."""
        command = SPELLED.get(words[0])
        if command is None or command.join is not Join.ONE or not command.takes(len(words)):
            return None
        services = self._services
        plan = plan_of(command, words)
        key = served.prefix + plan.keys[0]
        if plan.kind is READ:
            return None if Trait.PICKS in command.traits else self._begin_read(served, [key])
        call = [command.word, *words[2:]]
        if plan.kind is not REPLACE:
            may_begin = plan.kind is STEP and served.may(plan.scopes, [key])
            return services.store.begin_step(key, call) if may_begin else None
        step = KeyStep(key, [call])
        new = replaced(step, services.wall_ms, services.value_max)
        if new is None:
            return None
        assert step.answers[0] == OK, "so do all commands that ignore what the key holds"
        ttl_ms, body = new
        return self._begin_write(served, {key: body}, ttl_ms)

    def _begin_read(self, served: _Served, keys: list[bytes]) -> LocalCall | None:
        if not served.may(READS, keys):
            return None
        return self._services.store.begin_read(keys, own_since=served.own_since)

    def _begin_write(
        self, served: _Served, values: dict[bytes, bytes], ttl_ms: int
    ) -> LocalCall | None:
        """Begin a plain write; None if a key is contended, or the client may not write it."""
        is_contended = self._local.contended and any(map(self._local.is_contended, values))
        if is_contended or not served.may(WRITES, values):
            return None
        return self._services.store.begin_write(values, ttl_ms)

    # ------------------------------------------------------------------ answers

    def _on_done(self, served: _Served, call: LocalCall | OrderedCall) -> None:
        try:
            if isinstance(call, OrderedCall):
                self._answer_ordered(served, call)
            elif call.kind is Atomic:
                self._answer_step(served, call, self._services.store.end_step(call))
            elif self._served.get(served.stream) is served:
                self._answer(served, call)
        except Exception as error:  # noqa: BLE001 - the task of the connection raises it
            self._give_back(served, error)

    def _answer_ordered(self, served: _Served, call: OrderedCall) -> None:
        parsed, ordered = served.parsed, served.ordered
        if self._served.get(served.stream) is not served or parsed is None or ordered is None:
            return  # its task was cancelled
        answer = ordered.plain_answer(call)
        if answer and self._log.may_end_lone(served.call, parsed.commands[0]):
            self._activity.commands += 1
            self._send(served, call, answer)
            return
        if not (answers := ordered.end_lone(call, is_followed=served.pipeline.has_more())):
            self._give_back(served, Leftover(parsed, executed=call))
            return
        self._activity.commands += len(parsed.commands)
        self._log.add(served.call, parsed.commands)
        self._log.trace_keys(served.call, parsed.commands)
        served.call.note_errors(answers[:1])
        self._send(served, None, b"".join(answers))

    def _answer_step(self, served: _Served, call: LocalCall, outcome: StepOutcome | None) -> None:
        """Answer a command that ran as an atomic step; without an outcome, it is given back."""
        assert served.parsed is not None, "its command is under way"
        if self._served.get(served.stream) is not served:  # its task was cancelled
            return
        if outcome is None:
            if call.steps:
                served.call.steps.append(call.steps)
            self._give_back(served, Leftover(served.parsed))
            return
        self._activity.commands += 1
        if isinstance(outcome, ClusterError):
            self._leave_write(served, call)
        else:
            data = encoded(outcome[0], served.client.protocol)
            if isinstance(outcome[0], Problem):
                served.call.note_errors([data])
                refusals = self._services.reports.refusals
                refusals.note(served.client, served.parsed.commands[0], outcome[0])
            self._send(served, call, data)

    def _leave_write(self, served: _Served, call: LocalCall) -> None:
        """Leave a write that has not fully succeeded to the task of its connection."""
        assert served.parsed is not None, "its commands are under way"
        write = partial(self._finish_write, served, call)
        self._give_back(served, Leftover(served.parsed, write=write))

    def _answer(self, served: _Served, call: LocalCall) -> None:
        """Answer the reads or plain writes of a finished call, or leave them to the connection."""
        parsed, outcomes = served.parsed, call.outcomes
        assert parsed is not None, "its commands are under way"
        assert outcomes is not None, "the call is done"
        commands, data = parsed.commands, None
        if call.kind is Read:
            data = self._read_answers(commands[0], outcomes, served.client.protocol)
            if data is None:
                self._give_back(served, Leftover(parsed, call))
                return
        self._activity.commands += len(commands)
        if data is None:
            if not call.has_all:
                self._leave_write(served, call)
                return
            data = _STORED * len(commands)
        self._send(served, call, data)

    def _send(self, served: _Served, call: LocalCall | OrderedCall | None, data: bytes) -> None:
        """Send answers and log their call; then poll the connection again, or give it back."""
        stream, parsed, served.parsed = served.stream, served.parsed, None
        assert parsed is not None, "its commands were under way"
        running, is_slow = served.call, False
        now = running.replied_at = self._log.now()
        if call is not None:  # before the reply, after which new commands may arrive
            served.pipeline.is_held_up = is_slow = (
                now >= (running.started or now) + LATE_START_S
                and now >= running.read_at + LATE_START_S
                and served.pipeline.has_more()
            )
        is_sent = stream.send_now(data)
        if call is None:
            self._log.end(running)
        else:
            self._log.end_lone(running, parsed.commands, call.steps)
        if not is_sent:
            self._give_back(served, Leftover(unsent=data, is_slow=is_slow))
            return
        self._activity.output_bytes += len(data)
        if stream.has_unsent or not served.pipeline.is_idle or self._is_stopping:
            self._give_back(served, Leftover(is_slow=is_slow))
        else:
            self._poller.add(stream)

    async def _finish_write(self, served: _Served, call: LocalCall) -> list[bytes]:
        """Answer writes of which some have failed. Only those that never began are sent again."""
        parsed = served.parsed
        assert parsed is not None, "its commands are under way"
        outcomes = await self._services.store.finish(call)
        answers = {
            key: problem_of(outcome) if isinstance(outcome, ClusterError) else OK
            for key, outcome in zip(call.keys, outcomes, strict=True)
        }
        for words in parsed.commands:
            answer = answers[served.prefix + words[1]]
            self._services.reports.refusals.note(served.client, words, answer)
        return [encoded(answers[served.prefix + words[1]]) for words in parsed.commands]

    def _read_answers(
        self, words: Sequence[bytes], records: Sequence[Any], protocol: int
    ) -> bytes | None:
        """Answer reads like `words`, one for each record; None if one failed or they are large."""
        services, is_get = self._services, words[0] in _GETS
        parts: list[bytes] = []
        left_bytes = LARGE_BYTES if is_get else SMALL_BYTES
        for record in records:
            if record is not None:
                if type(record) is not bytes:
                    return None
                left_bytes -= len(record)
                if left_bytes <= 0:
                    return None
            answer: Answer
            if is_get and is_simple(record):  # nearly all are such
                answer = record and record[HEADER_BYTES:]
            else:
                seed = next(services.store.seeds)
                cell = cell_of(record, services.wall_ms(), services.value_max, seed)
                (answer,) = execute([[words[0].lower(), *words[2:]]], cell).answers
                if type(answer) is Problem or bytes_in(answer) >= LARGE_BYTES:
                    return None
            parts.append(encoded(answer, protocol))
        return b"".join(parts)
