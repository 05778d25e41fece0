"""Records the commands of clients: in traces and spans, for the slow lists, and for INFO.

The commands that arrive together are one *call*, from their arrival to their answers. Its chain is
made of its connection and the number of its last command. Of arguments, only keys are recorded.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextvars import ContextVar
from itertools import count, groupby
from math import inf
from operator import itemgetter
from typing import Final

import attrs

from actors.calls import KeyEffect
from cluster.client.machine.trace_context import ASKED_IN
from cluster.core.identity.identity import Identity, Scope
from cluster.core.messages.operations import chain_of
from cluster.core.reserved_keys import DATABASES
from cluster.core.telemetry.calls import (
    NO_CHAIN,
    OK,
    SLOW_S,
    STEP_CHAIN,
    STEP_NODE,
    STEPS_MAX,
    Call,
    Step,
)
from cluster.core.telemetry.client_failures import FailureKind, kind_of
from cluster.core.telemetry.hot_keys import HotKeys
from cluster.core.telemetry.slow_requests import KEPT_KEYS_MAX, SlowRequest, SlowRequests
from cluster.core.telemetry.spans import EndedSpan, SpanKind
from cluster.core.types import KEY_BYTES_MAX
from cluster.net.tcp.counters import UNREAD_MIN_S, counters_of, unread_s
from cluster.redis.core.commands.answers import OK as DONE
from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.cell import CommandError, integer
from cluster.redis.core.commands.syntax import wrong_subcommand
from cluster.redis.core.commands.table import COMMANDS, RedisCommand, plan_of
from cluster.redis.core.ordered.pieces import name_of
from cluster.redis.core.ordered.transactions import Words, command_of
from cluster.redis.port.client import RespClient
from cluster.redis.port.parsing import TooLarge
from cluster.services.call_records import RefusedConnections, record_call
from cluster.services.messages.front_door import KeysUsed
from cluster.services.node_context import NodeContext

SLOWLOG_MAX: Final = 128
SLOW_PER_S: Final = 20
"""Beyond so many slow calls in a second, only the slowest of their minute are listed."""
NAMES_MAX: Final = 3
"""Commands in the name of a pipeline or transaction."""
HIDDEN_ADDRESS: Final = "0.0.0.0:0"
"""Stands for a client that the asker may not see. Libraries split an address into host and port."""

_OUTCOMES: Final = {
    b"-CLUSTERDOWN": "unavailable",
    b"-TRYAGAIN": "overloaded",
    b"-OOM": "full",
    **{
        b"-" + code.encode(): code.lower()
        for code in ("EXECABORT", "NOAUTH", "NOPERM", "NOSCRIPT", "WRONGPASS", "WRONGTYPE")
    },
}
"""By the first word of an error. Any other error has the outcome `error`."""
_CODE_REASONS: Final = {
    b"-" + code.encode(): f"a command was answered with {code}; the rest of the error is not "
    "recorded, as it may quote keys or values"
    for code in ("ERR", "BUSYGROUP", "INVALIDOBJ", "LOADING", "NOGROUP", "NOPROTO", "NOTBUSY")
}
"""The node's other codes. No other word is recorded, since a script may put a value there."""
_REASONS: Final = {
    "unavailable": "too few nodes can be reached",
    "overloaded": "the node is overloaded",
    "full": "a node has no memory or disk space left for the command",
    "execabort": "the transaction was discarded, as one of its commands was refused",
    "noauth": "the client has not authenticated",
    "noperm": "the client's identity lacks the permission for this command or key",
    "noscript": "the node does not know the script",
    "wrongtype": "the key holds another type of value than the command needs",
    "error": "a script returned its own error, whose text may quote keys or values",
    "lost": "the connection ended before the answer was sent",
}
"""By outcome, for the failures that no error of the cluster explains."""
_UNEXPLAINED: Final = frozenset({_REASONS["error"], *_CODE_REASONS.values()})
_DROPPED: Final = "the client left before the command could begin: nothing was done"
GIVE_UP_MIN_S: Final = 0.05
"""A client that closes its side sooner after its commands may still read the answers."""
_FIRST: Final = itemgetter(0)
_SLOWLOG_DEFAULT: Final = 10
_SLOWLOG_ALL: Final = -1
"""Counts of SLOWLOG GET."""


@attrs.define(eq=False)
class _CommandTotals:
    name: str
    calls: int = 0
    seconds: float = 0.0


@attrs.define(eq=False)
class RunningCall:
    """The call of one connection, which is used again for the next one.

    Attributes:
        stream: the connection.
        session: tells the connection from all others of the cluster.
        received: how many commands it has sent so far.
        started: when the call's commands arrived, which may be long before they were read.
        read_at: when the last call that may have waited in the socket was read. That wait must not
            count as a slow command, or the commands of a client that has left would be dropped.
        ended: when the previous call ended.
        replied_at: the time just before the last reply was sent; see `Stalls.has_delayed`.
        commands: the first ones of the call, or those that its EXEC executes.
        counts: of all its commands by name; empty between calls.
        steps: see `Call`.
        context: of its span; empty if it has none.
        blocked_s: how long it has waited for an element, which is not slowness.
        reason: why it has failed; it holds only while there is an `outcome`.
        last_error: the message and the reason of the cluster's last error on this connection.
    """

    client: RespClient
    stream: object = None
    session: int = 0
    received: int = 0
    started: float | None = None
    read_at: float = -inf
    ended: float = -inf
    replied_at: float = -inf
    commands: Sequence[Words] = ()
    counts: dict[_CommandTotals, int] = attrs.Factory(dict)
    steps: list[list[Step]] = attrs.Factory(list)
    context: bytes = b""
    blocked_s: float = 0.0
    outcome: str = ""
    chain: int = 0
    reason: str = ""
    last_error: tuple[bytes, str] = b"", ""

    def fail(self, outcome: str, reason: str = "") -> int:
        """Note a failure, unless there was one before; returns the chain, which is final now."""
        if not self.outcome:
            self.outcome = outcome
            self.reason = reason or _REASONS.get(outcome, "")
        self.chain = self.chain or chain_of(self.session, self.received)
        return self.chain

    def note_errors(self, answers: Sequence[bytes]) -> None:
        """Note the first error among written answers; clients expect those of trying out CLIENT."""
        for each in answers:
            if each[:1] == b"-":
                code = each.split(maxsplit=1)[0]
                outcome = _OUTCOMES.get(code)
                if outcome or all(command.name != "CLIENT" for command in self.counts):
                    message, reason = self.last_error
                    # The cluster's last reason applies only if this answer quotes that error.
                    reason = reason if message in each else ""
                    if outcome == "wrongpass":
                        reason = self.client.login_refusal
                    self.fail(outcome or "error", reason or _CODE_REASONS.get(code, ""))

    def keys(self) -> Iterator[tuple[bytes, bool]]:
        """The full names of the keys in `commands`, each with whether it is written."""
        database = self.client.database
        names = {totals.name.encode() for totals in self.counts}
        names |= {words[0].upper() for words in self.commands}
        if names & {b"SELECT", b"RESET"}:
            return  # a key under the wrong database would be shown to the wrong identities
        if not self.client.principal:
            return
        for words in self.commands:
            command, keys = command_and_keys(words)
            for key in keys:
                name = name_of(database, key) if database else key
                yield name[: 2 * KEY_BYTES_MAX], bool(command and command.is_write)

    def note_giving_up(self, took_s: float) -> None:
        """Fail a slow call whose client closed the connection while it waited."""
        counters = counters_of(self.stream)
        if counters.is_broken or GIVE_UP_MIN_S <= counters.closed_after_s < took_s - GIVE_UP_MIN_S:
            self.fail("lost")


def command_and_keys(words: Words) -> tuple[RedisCommand | None, Sequence[bytes]]:
    """Return a well-formed command and its keys. Of a skipped one, only the first key is known."""
    if isinstance(words, TooLarge):
        command = COMMANDS.get(words.name)
        return command, words.read_words[1:] if command and command.first == 1 else ()
    command = command_of(words)
    if command is None or not command.takes(len(words)):
        return None, ()
    return command, plan_of(command, words).keys


RUNNING: Final = ContextVar[RunningCall | None]("hypercache_redis_call", default=None)
"""The call of the connection for which the present task works."""


def add_steps(*steps: list[Step]) -> None:
    """Make requests or waits a part of the running call, if there is one."""
    if (call := RUNNING.get()) is not None:
        call.steps += filter(None, steps)
        del call.steps[STEPS_MAX:-STEPS_MAX]


class CommandLog:
    """The calls at one port; `slow` has the slowest of the last ten minutes."""

    def __init__(self, node: NodeContext) -> None:
        self.node: Final = node
        self.now: Final = node.environment.now
        self._trace: Final = node.trace
        self._spans: Final = node.spans
        self._path: Final = f"/{node.node_id}/resp"
        self.refused: Final = RefusedConnections(node, "resp")
        self._totals: Final = {x.word: _CommandTotals(x.name.upper()) for x in COMMANDS.values()}
        self._spelled: Final = self._totals | {x.name.encode(): x for x in self._totals.values()}
        self._unknown: Final = _CommandTotals("UNKNOWN")
        self.slow: Final = SlowRequests(node.trace.kept)
        self._slowlog: Final = deque[tuple[int, SlowRequest]](maxlen=SLOWLOG_MAX)
        self._slow_ids: Final = count()
        self._second = self._listed = 0
        self._distances: Final = HotKeys()
        self._until_noted = 1
        """Calls in ordered databases until the next one whose keys count as hot keys."""

    def begin(self, call: RunningCall) -> float:
        """Start a call at the arrival of its commands, which a stall may have kept unread.

        Return the current time.
        """
        call.started = now = self.now()
        if now - call.replied_at > UNREAD_MIN_S:
            call.started = max(call.replied_at, now - unread_s(call.stream))
            call.read_at = now
        if self._spans is not None:
            call.context = self._spans.root() if self._spans.is_chosen() else b""
        return now

    def add(self, call: RunningCall, commands: Sequence[Words]) -> None:
        """Add commands to a call, in the task of its connection."""
        if call.started is None:
            self.begin(call)
        if call.context:
            ASKED_IN.set(call.context)
        call.commands, counts = call.commands or commands, call.counts
        call.received += len(commands)
        for word, same in groupby(commands, _FIRST):
            if not word:
                for words in same:
                    self._add_skipped(call, words)
                continue
            totals = self._spelled.get(word) or self._spelled.get(word.lower(), self._unknown)
            counts[totals] = counts.get(totals, 0) + len([*same])

    def _add_skipped(self, call: RunningCall, words: Words) -> None:
        """Add a command without a name, which usually stands for one that was too large."""
        totals = self._unknown
        if isinstance(words, TooLarge):
            # A copy of the totals keeps it out of `INFO commandstats`.
            totals = _CommandTotals(self._spelled.get(words.name.encode(), totals).name)
            call.fail("error", words.problem.partition(" ")[2])  # it quotes no key or value
        call.counts[totals] = call.counts.get(totals, 0) + 1

    def trace_keys(self, call: RunningCall, commands: Iterable[Words]) -> None:
        """Record the keys of commands that were added to a call, if a trace file is written."""
        if self._trace.keys:
            call.chain = call.chain or chain_of(call.session, call.received)
            self._trace_keys(call, call.chain, commands)

    def _trace_keys(self, call: RunningCall, chain: int, commands: Iterable[Words]) -> None:
        """Record each command that the client is permitted to use, with its keys."""
        log, principal = self._trace.keys, call.client.principal
        if log is None or principal is None or log.skips(chain):
            return
        ago = 0.0 if call.started is None else self.now() - call.started
        database = call.client.database
        for words in commands:
            command, keys = command_and_keys(words)
            if command is None:
                continue
            # In a transaction, SELECT applies to the following commands.
            if command.name == "select" and not isinstance(words, TooLarge):
                numbers = {b"%d" % at: each for at, each in enumerate(call.client.port.databases)}
                database = numbers.get(words[1], database)
            keys = [name_of(database, x) if database else x for x in keys]
            if principal.may((Scope.WRITE if command.is_write else Scope.READ,), keys):
                event = f"Redis {command.name.upper()}"
                log.add(event, keys, chain=chain, by=principal.traced_as, ago=ago)

    def trace_flush(
        self, event: str, client: RespClient, keys: Sequence[bytes], outcomes: Sequence[object]
    ) -> None:
        """Record the keys that a flush has deleted, with the stamps of their tombstones."""
        if (log := self._trace.keys) and client.principal:
            by = client.principal.traced_as
            for stamp, pairs in groupby(zip(outcomes, keys, strict=True), _FIRST):
                if isinstance(stamp, bytes):
                    same = (key for _, key in pairs)
                    log.add(event, same, by=by, outcome=OK, version=stamp, effect=KeyEffect.FLUSHED)

    def may_end_lone(self, call: RunningCall, words: Words) -> bool:
        """Whether `end_lone` suffices for a call in an ordered database; if so, call it next.

        It does not for a slow call, whose client may have given up, or one that is to be sampled.
        """
        is_slow = self.now() - call.started >= SLOW_S  # type: ignore[operator]  # it has begun
        if is_slow or self._until_noted == 1 or words[0] not in self._spelled:
            return False
        self._until_noted -= 1
        return True

    def end_lone(self, call: RunningCall, commands: Sequence[Words], steps: list[Step]) -> None:
        """Do `add` and `end` for commands of one name, more cheaply."""
        now = call.ended = call.replied_at
        times = len(commands)
        trace = self._trace
        took_s = now - call.started  # type: ignore[operator]  # it has begun
        if trace.keys:
            chain = call.chain or chain_of(call.session, call.received + times)
            self._trace_keys(call, chain, commands)
        if call.outcome or (took_s >= SLOW_S and self._is_listed(now, took_s)):
            self.add(call, commands)
            if steps:
                call.steps.append(steps)
            self.end(call)
            return
        totals = self._spelled[commands[0][0]]
        totals.calls += times
        totals.seconds += took_s
        call.received += times
        call.started = None
        request_chain = steps[-1][STEP_CHAIN] if steps else NO_CHAIN
        name = totals.name if times == 1 else f"PIPELINE {totals.name}"
        trace.append((
            trace.next_seq(), now, "call", self._path, 0, request_chain, 0,
            chain_of(call.session, call.received), name, 0, 0.0, took_s, OK, times,
        ))  # fmt: skip

    def end(self, call: RunningCall) -> None:
        """Record a call whose answers are sent, or never will be."""
        started = call.started
        call.started = None
        counts, steps = call.counts, call.steps
        if started is None or not counts:
            return
        now = call.ended = self.now()
        total = sum(counts.values())
        trace = self._trace
        busy_s = now - started - call.blocked_s
        # The node may stall after it has replied, and the client is free to leave by then.
        waited_s = (call.replied_at if call.replied_at > started else now) - started
        if waited_s - call.blocked_s >= 2 * GIVE_UP_MIN_S:
            call.note_giving_up(waited_s)
        for totals, times in counts.items():
            totals.calls += times
            totals.seconds += busy_s * times / total
        name = totals.name if total == 1 else _name_of([each.name for each in counts])
        chain = call.chain or chain_of(call.session, call.received)
        is_slow = busy_s >= SLOW_S and self._is_listed(now, busy_s)
        is_plain = not steps or (len(steps) == 1 and _is_one_request(steps[0], self.node.node_id))
        if is_slow or call.outcome or call.context or not is_plain:
            ended = Call(name, started, now, steps=steps, chain=chain, outcome=call.outcome or OK)
            self._record(call, ended, is_slow=is_slow)
        else:
            request_chain = steps[0][0][STEP_CHAIN] if steps else NO_CHAIN
            trace.append((
                trace.next_seq(), now, "call", self._path, 0, request_chain, 0,
                chain, name, 0, 0.0, now - started, OK, 0,
            ))  # fmt: skip
        if call.client.database in DATABASES:
            self._sample(call)
        call.commands = ()
        call.counts = {}
        call.steps = []
        call.blocked_s = 0.0
        call.outcome = ""
        call.chain = 0

    def record_dropped(self, call: RunningCall, commands: Sequence[Words]) -> None:
        """Record commands that never began, because their client has left, as a failed call."""
        if call.counts:  # the commands before them may have been executed
            call.fail("lost")
            self.end(call)
        self.add(call, commands)
        # Copies of the totals keep these commands out of `INFO commandstats`.
        call.counts = {_CommandTotals(each.name): times for each, times in call.counts.items()}
        call.fail("lost", _DROPPED)
        self.end(call)

    def record_unopened(self, commands: Sequence[Words]) -> None:
        """Record the dropped commands of an unopened connection, whose database is not known."""
        names = [self._spelled.get(words[0].lower(), self._unknown).name for words in commands]
        name = names[0] if len(names) == 1 else _name_of([*dict.fromkeys(names)])
        now = self.now()
        ended = Call(name, now, now, chain=self.node.new_id(), outcome="lost", reason=_DROPPED)
        record_call(self._trace, self._path, ended, now)

    def _is_listed(self, now: float, took_s: float) -> bool:
        """Whether a slow call goes into the slow lists. Each second begins a new count."""
        if self._second != int(now):
            self._second, self._listed = int(now), 0
        return self._listed < SLOW_PER_S or took_s > self.slow.floor_s

    def _record(self, call: RunningCall, ended: Call, *, is_slow: bool) -> None:
        """Write an ended call to the trace, and where it applies to the slow log and a span."""
        client, spans = call.client, self.node.spans
        keys = [*dict(call.keys())] if is_slow or call.outcome else []
        ended.key, ended.key_count = b"".join(keys[:1]), len(keys)
        ended.reason = call.reason if call.outcome else ""
        record_call(self._trace, self._path, ended, self.now())
        if call.outcome:
            is_explained = call.outcome == "error" and call.reason not in _UNEXPLAINED
            kind = FailureKind.CALL if is_explained else kind_of(ended)
            self.node.client_failures.add(kind, "resp", call.reason, client.traced_as)
        if is_slow:
            self._listed += 1
            row = SlowRequest(
                took_s=ended.took_s - call.blocked_s, at_ms=self.node.environment.wall_ms(),
                op=ended.name, level="", outcome=ended.outcome, chain=ended.chain,
                keys=keys[:KEPT_KEYS_MAX], key_count=len(keys), database=client.database,
                client=f"{client.remote} {client.short_name}".rstrip(),
                reason=ended.reason,
            )  # fmt: skip
            self.slow.add(row)
            self._slowlog.appendleft((next(self._slow_ids), row))
        if call.context and spans is not None:
            ASKED_IN.set(b"")
            attributes = {
                "db.system.name": "hypercache", "db.operation.name": ended.name,
                "db.namespace": str(client.database), "hypercache.chain": f"{ended.chain:x}",
            }  # fmt: skip
            spans.emit(EndedSpan(
                name=ended.name, context=call.context, kind=SpanKind.SERVER, started=ended.started,
                ended=ended.ended, attributes=attributes, error=call.outcome,
            ))  # fmt: skip

    def _sample(self, call: RunningCall) -> None:
        """Report the keys of an occasional call to the front door, to find hot keys."""
        self._until_noted -= 1
        if not self._until_noted:
            self._until_noted, used = self._distances.next_wait(), [*call.keys()]
            for is_write in (False, True):
                if keys := [key for key, writes in used if writes is is_write]:
                    self.node.refs.front_door.tell(KeysUsed(keys, is_write=is_write))

    async def commandstats(self) -> dict[str, object]:
        """This section of INFO. The commands of a pipeline share its time equally."""
        return {
            f"cmdstat_{each.name.lower()}": f"calls={each.calls},usec={each.seconds * 1e6:.0f},"
            f"usec_per_call={each.seconds * 1e6 / each.calls:.2f}"
            for each in self._totals.values()
            if each.calls
        }

    def reset(self) -> None:
        """Let `commandstats` begin again."""
        for each in self._totals.values():
            each.calls, each.seconds = 0, 0.0

    def slowlog(self, asker: Identity, arguments: Sequence[bytes]) -> Answer:
        """SLOWLOG GET [count] | LEN | RESET; the asker sees the calls whose keys it may read."""
        subcommand, rest = arguments[0].lower(), arguments[1:]
        rows = [(number, row) for number, row in self._slowlog if row.is_within(asker.key_prefixes)]
        if subcommand == b"reset" and not rest:
            for each in rows:
                self._slowlog.remove(each)
            return DONE
        if subcommand == b"len" and not rest:
            return len(rows)
        if subcommand != b"get" or rest[1:]:
            return wrong_subcommand("slowlog", arguments[0], ("get", "len", "reset"))
        count = integer(rest[0]) if rest else _SLOWLOG_DEFAULT
        if count < _SLOWLOG_ALL:
            raise CommandError("ERR count should be greater than or equal to -1")
        if count != _SLOWLOG_ALL:
            rows = rows[:count]
        return [_slowlog_entry(number, row, asker) for number, row in rows]


def _slowlog_entry(number: int, row: SlowRequest, asker: Identity) -> Answer:
    client = row.client if Scope.ADMIN in asker.scopes else HIDDEN_ADDRESS
    address, _, name = client.encode().partition(b" ")
    words = [*row.op.encode().split(), *row.keys]
    return [number, row.at_ms // 1000, round(row.took_s * 1e6), words, address, name]


def _is_one_request(steps: Sequence[Step], node: str) -> bool:
    """Whether the steps begin and end with the same request to `node`."""
    first, last = steps[0], steps[-1]
    return first[STEP_NODE] == last[STEP_NODE] == node and first[STEP_CHAIN] == last[STEP_CHAIN]


def _name_of(names: Sequence[str]) -> str:
    inner = [each for each in names if each not in ("MULTI", "EXEC")]
    return " ".join(["EXEC" if "EXEC" in names else "PIPELINE", *inner[:NAMES_MAX]])
