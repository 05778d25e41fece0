"""Reads and writes the keys of a transaction.

1. **Read** the watched key, those that are only read, and those of scripts.
2. **Rehearse** the commands here, if several keys are written or there are scripts. So a limit is
   met before the first write. Where nodes may be full, ask one of them for room, too.
3. **Write** in the waves of the plan. A watched key, which is the only key of its transaction, is
   written only if it still has its version. So is the key of a script, which runs again otherwise.

Commands on a key that are too much for one step of its coordinator are treated like a script: they
run here, and only their outcome is written.

The answer is nil only if nothing was written. A failure after a write is an error that says so.
A script outside of MULTI is a transaction of its own (`ScriptExecution`).
"""

import random
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Any, Final

import attrs
import trio

from cluster.core.backoff import RetryDelays
from cluster.core.storage.record import HEADER_BYTES
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.telemetry.metrics import Registry
from cluster.errors import ClusterError, Effect, StoreFull
from cluster.net.throttled_log import ThrottledLog
from cluster.redis.core.commands.answers import NO_LIST, OK, Answer, ErrorCause, Problem
from cluster.redis.core.commands.calls import (
    CALLS_MAX,
    DISCARDED,
    OVERHEAD_BYTES_MAX,
    TOO_MUCH,
    Call,
    calls_that_store,
    execute,
    has_version,
    limit_in,
    version_of,
    why_discarded,
)
from cluster.redis.core.commands.cell import KeyCell, cell_of
from cluster.redis.core.commands.table import Trait, words_with
from cluster.redis.port.batches import (
    KEYS_AT_ONCE,
    READ_AT_ONCE_BYTES,
    READS_AT_ONCE,
    SMALL_BYTES,
    AnswerRoom,
    execute_each,
    read_with,
    replaced,
)
from cluster.redis.port.handlers import Services, inspected, usage_of
from cluster.redis.port.records.store import problem_of
from cluster.redis.port.scripts import call_on
from cluster.redis.port.transactions.plan import (
    OBJECT,
    USAGE,
    Scripted,
    TransactionPlan,
    TransactionStep,
    waves,
    why_invalid,
)
from cluster.redis.port.transactions.watches import Watches

TRANSACTIONS_TOTAL: Final = "hypercache_dist_resp_transactions_total"
IN_PART: Final = "ERR the transaction was executed in part, so that some keys are written: "
PAUSE_FIRST_S: Final = 0.002
PAUSE_MAX_S: Final = 0.1
"""Pauses after others have changed the key of a script. The first is for each script that shares
the attempt, since the rival probably has as many to run."""
TOGETHER_MAX: Final = 32
"""Most scripts that share one read and one write of their key."""

_OUTCOMES: Final = {Effect.NONE: "refused", Effect.UNKNOWN: "unknown", Effect.PARTIAL: "partial"}
_INTERRUPTED: Final = Problem("ERR the script may or may not have taken effect", Effect.UNKNOWN)
_DELETES: Final = words_with(Trait.DELETES)


class StoppedError(Exception):
    """Raised with the answer of a transaction that cannot continue."""

    def __init__(self, answer: Answer) -> None:
        super().__init__(answer)
        self.answer: Final = answer


@attrs.frozen
class _ScriptQueue:
    """The steps of the scripts that wait for one key, and have not been executed yet."""

    lock: trio.StrictFIFOLock = attrs.Factory(trio.StrictFIFOLock)
    steps: dict[int, TransactionStep] = attrs.Factory(dict)


class Transactions:
    """What the transactions of one node share.

    Args:
        services: of the node.
        registry: for the metric.
        rng: for the pauses before scripts run again.
        may_fill: returns whether nodes refuse writes when their memory is full.
    """

    def __init__(
        self,
        services: Services,
        registry: Registry,
        rng: random.Random,
        *,
        may_fill: Callable[[], bool],
    ) -> None:
        self.services: Final = services
        self.rng: Final = rng
        self.may_fill: Final = may_fill
        self.watches: Final = Watches(services)
        self.queues: Final[dict[bytes, _ScriptQueue]] = {}
        """Scripts of this node on the same key run one after the other."""
        self._log: Final = ThrottledLog()
        self._ended: Final = registry.counter(
            TRANSACTIONS_TOTAL,
            "Redis transactions.",
            ("scope", "outcome"),
        )

    def note(self, scope: str, answer: Answer, remote: str, names: Sequence[str]) -> None:
        """Count a transaction, and log it if it was executed in part."""
        outcome = "changed" if answer is NO_LIST else "done"
        outcome = _OUTCOMES[answer.effect] if isinstance(answer, Problem) else outcome
        self._ended.labels(scope, outcome).add()
        if outcome == _OUTCOMES[Effect.PARTIAL]:
            what = f"a transaction of {remote} ({' '.join(dict.fromkeys(names)).upper():.100})"
            text = f'resp: {what} was executed in part; see "Transactions" in docs/redis.md'
            self._log.say(outcome, text, peer=remote)


class Execution:
    """The reads and writes of one transaction; see the module.

    Args:
        shared: of the node.
        room: for the answers.
    """

    _discarded, _in_part = DISCARDED, IN_PART
    _contended = "ERR other clients changed a key on every attempt"
    _is_one_script = False

    def __init__(self, shared: Transactions, room: AnswerRoom) -> None:
        self._shared: Final = shared
        self._services: Final = shared.services
        self._room: Final = room
        self._watched: Mapping[bytes, bytes] = {}
        self._has_written = False

    async def run(self, plan: TransactionPlan, watched: Mapping[bytes, bytes]) -> None:
        """Give all steps their answers.

        Args:
            plan: of the transaction.
            watched: the versions that keys must have.

        Raises:
            StoppedError: a watched key has changed, a limit was met, or the cluster has failed.
        """
        self._watched = watched
        await self._prepare(plan)
        order = waves(plan.steps.values())
        if self._shared.may_fill() and order:
            await self._ask_for_room(order)
        for wave in order:
            for at in range(0, len(wave), KEYS_AT_ONCE):
                if at:
                    await trio.lowlevel.checkpoint()
                await self._write(wave[at : at + KEYS_AT_ONCE])

    def _stop(self, why: Problem | None) -> StoppedError:
        """The error for a limit, a failure, or a watched key that has changed (None)."""
        if self._has_written:
            assert why, "a watched key is the only one, and is written once"
            return StoppedError(why.after(self._in_part, Effect.PARTIAL))
        return StoppedError(why.after(self._discarded) if why and why.is_limit else why or NO_LIST)

    def _check(self, why: Problem | None) -> None:
        """Stop if there is a problem."""
        if why:
            raise self._stop(why)

    # ------------------------------------------------------------------ before the first write

    async def _prepare(self, plan: TransactionPlan) -> None:
        """Answer the steps that only read, and find out what the others have to write."""
        services, watched, steps = self._services, self._watched, plan.steps
        is_alone = len(steps) == 1 and not plan.scripts
        unread = dict.fromkeys(watched)
        for number, step in enumerate(steps.values(), 1):
            self._check(why_invalid(step, services.value_max))
            step.version = watched.get(step.key, b"")
            if not step.is_write or step.is_local or not self._prepare_without_read(step, is_alone):
                unread[step.key] = None
            if not number % KEYS_AT_ONCE:
                await trio.lowlevel.checkpoint()
        await self._read([*unread], steps)
        for step in plan.scripts:
            await self._rehearse(step, None)
            self._count(step)

    def _prepare_without_read(self, step: TransactionStep, is_alone: bool) -> bool:
        """Prepare a step that writes; returns False if its key has to be read first."""
        services = self._services
        if step.version:
            return False
        if not services.store.local.is_contended(step.key):
            step.value = replaced(step, services.wall_ms, services.value_max)
        if step.answers:
            if step.answers != (OK,):  # else a plain SET, as most are
                self._check(limit_in(step.answers))
                self._count(step)
            if step.value is not None:
                step.sent = step.calls
                step.size_bytes = step.growth_bytes = len(step.value[1])
            return True
        if is_alone or all(call[0] in _DELETES for call in step.calls):
            step.sent = step.calls  # the coordinator sees to the limits
            return not why_invalid(step, services.value_max)
        return False

    async def _read(self, keys: Sequence[bytes], steps: Mapping[bytes, TransactionStep]) -> None:
        """Check and rehearse keys; few records are held at a time until they prove to be small."""
        at, size = 0, READS_AT_ONCE
        while batch := keys[at : at + size]:
            if at:
                await trio.lowlevel.checkpoint()
            records = await self._records(batch)
            read_bytes = 0
            for key, record in zip(batch, records, strict=True):
                if key in steps:
                    await self._rehearse(steps[key], record)
                    self._count(steps[key])
                read_bytes += len(record or b"")
                if read_bytes > READ_AT_ONCE_BYTES:
                    read_bytes = 0
                    await trio.lowlevel.checkpoint()
            at += size
            is_small = all(len(record or b"") <= SMALL_BYTES for record in records)
            size = KEYS_AT_ONCE if is_small else READS_AT_ONCE

    async def _records(self, keys: Sequence[bytes]) -> Sequence[bytes | None]:
        """Read keys, and check the watched ones. The client never reads anything older again."""
        records = await self._services.store.read(keys)
        self._services.store.local.own.saw(keys, records)
        for record in records:
            if isinstance(record, ClusterError):
                problem = problem_of(record)
                raise self._stop(Problem(problem, Effect.NONE, cause=problem.cause))
        for key, record in zip(keys, records, strict=True):
            version = self._watched.get(key)
            if version and not has_version(record, version, self._services.wall_ms()):
                raise self._stop(None)
        return records

    async def _rehearse(self, step: TransactionStep, record: bytes | None) -> None:
        """Execute the calls of a step here, on a record."""
        services = self._services
        wall_ms = self._services.wall_ms()
        cell = cell_of(record, wall_ms, services.value_max, next(services.store.seeds))
        before_bytes = len(cell.body or b"")
        if step.is_local:
            await self._execute_locally(step, cell)
            step.version = self._watched.get(step.key) or version_of(record, wall_ms)
        elif step.is_write:
            step.answers, step.sent = execute(step.calls, cell, is_sent=True).answers, step.calls
        else:
            step.answers = await read_with(step.calls, cell, self._room)
        invalid = why_invalid(step, services.value_max) if step.sent else None
        is_too_much = invalid or (not step.is_local and step.answers[-1] is TOO_MUCH)
        if is_too_much and _try_make_heavy(step):
            await self._rehearse(step, record)
            return
        self._check(limit_in(step.answers) or invalid)
        if step.sent:
            step.size_bytes = len(cell.body or b"")
            step.growth_bytes = step.size_bytes - before_bytes

    async def _execute_locally(self, step: TransactionStep, cell: KeyCell) -> None:
        """Execute calls and scripts one by one, each with the limits that it has alone."""
        before = cell.copy()
        room = AnswerRoom(self._room.left_bytes)
        answers = list[Answer]()
        written = list[Call]()
        written_bytes = 0
        for at in range(len(step.calls)):
            cell.handled = 0
            answer, calls = self._execute_one(step, at, cell)
            answers.append(answer)
            room.add(answer)
            self._check(room.problem)
            written_bytes += sum(len(word) for call in calls for word in call)
            step.is_heavy |= written_bytes > cell.value_max + OVERHEAD_BYTES_MAX
            if not step.is_heavy:
                written += calls
            if not self._is_one_script or at + 1 < len(step.calls):
                await trio.lowlevel.checkpoint()
        if step.is_heavy and cell.is_changed:
            written = calls_that_store(cell, before)
            self._check(None if written else TOO_MUCH)
        step.answers, step.sent = answers, written

    def _execute_one(
        self, step: TransactionStep, at: int, cell: KeyCell
    ) -> tuple[Answer, list[Call]]:
        """Execute the call at a position; returns as `call_on`."""
        if step.calls[at] is USAGE:
            return usage_of(step.key, cell), []
        if step.calls[at][0] == OBJECT:
            return inspected(cell, step.calls[at][1]), []
        if at not in step.scripts:
            return call_on(cell, step.calls[at])
        run = step.runs[at] = self._services.scripts.run_on(cell, step.scripts[at])
        if run.messages:  # they are held until the end, and so is a copy of the value
            self._room.add([cell.body, *(text for each in run.messages for text in each)])
            self._check(self._room.problem)
        else:
            del step.runs[at]
        return run.answer, run.written

    def _count(self, step: TransactionStep) -> None:
        """Find room for the answers of a step, unless `read_with` has."""
        if step.is_write or step.is_local:
            for answer in step.answers:
                self._room.add(answer)
        self._check(self._room.problem)

    async def _ask_for_room(self, order: Sequence[Sequence[TransactionStep]]) -> None:
        """Ask the owner of the value that grows most whether it has room for all that grow."""
        growing = [step for wave in order for step in wave if step.growth_bytes > 0]
        if not growing:
            return
        if len(growing) == 1 and growing == order[0]:  # it goes first and alone, so it asks itself
            return
        largest = max(growing, key=lambda step: step.growth_bytes)
        value_max = self._services.value_max
        size_bytes = largest.size_bytes + sum(
            step.growth_bytes + len(step.key) + HEADER_BYTES + RECORD_OVERHEAD_BYTES
            for step in growing
            if step is not largest
        )
        outcome = await self._services.store.ask_for_room(largest.key, min(size_bytes, value_max))
        if isinstance(outcome, StoreFull):  # the writes report other errors themselves
            raise self._stop(problem_of(outcome))

    # ------------------------------------------------------------------ writes

    async def _write(self, steps: Sequence[TransactionStep]) -> None:
        """Write steps at the same time; local ones run again while others change their keys."""
        first_s = PAUSE_FIRST_S * max([1, *(len(step.scripts) for step in steps)])
        delays = RetryDelays(min(first_s, PAUSE_MAX_S), PAUSE_MAX_S, self._shared.rng)
        until = trio.current_time() + self._services.store.timeout_s
        while overtaken := await self._attempt(steps):
            if trio.current_time() > until:
                raise self._stop(Problem(self._contended, cause=ErrorCause.CLUSTER))
            await trio.sleep(delays.next_delay())
            for step in overtaken:
                (record,) = await self._records([step.key])
                is_counted = bool(step.answers)
                await self._rehearse(step, record)
                if not is_counted:
                    self._count(step)
            steps = [step for step in overtaken if step.sent]

    async def _attempt(self, steps: Sequence[TransactionStep]) -> list[TransactionStep]:
        """Write steps once; returns those that have to be executed here again."""
        outcomes = await self._outcomes(steps)
        overtaken = list[TransactionStep]()
        failures = list[Problem | None]()
        for step in steps:
            outcome = outcomes[step.key]
            if outcome is None and step.key not in self._watched:
                overtaken.append(step)
            elif outcome is None or isinstance(outcome, ClusterError):
                failures.append(None if outcome is None else problem_of(outcome))
            elif step.value is None and (limit := why_discarded(outcome[0])):
                if limit is TOO_MUCH and _try_make_heavy(step):
                    overtaken.append(step)
                else:
                    failures.append(limit)
            else:
                self._has_written = True
                if step.value is None and not step.is_local:
                    for answer in () if step.answers else outcome:
                        self._room.add(answer)
                    step.answers = outcome
        if failures:  # a write that may have taken effect matters most
            raise self._stop(max(failures, key=lambda why: why.effect if why else Effect.NONE))
        return overtaken

    async def _outcomes(self, steps: Sequence[TransactionStep]) -> dict[bytes, Any]:
        """By key: the stamp of a plain write, or as `RecordStore.execute` says."""
        store = self._services.store
        outcomes = dict[bytes, Any]()
        values: dict[int, dict[bytes, bytes]] = {}
        for step in steps:
            if step.value is not None:
                ttl_ms, body = step.value
                values.setdefault(ttl_ms, {})[step.key] = body
        with store.local:
            begun = [store.begin_write(new, ttl_ms) for ttl_ms, new in values.items()]
        if calls := {step.key: step.sent for step in steps if step.value is None}:
            versions = {step.key: step.version for step in steps}
            found = await execute_each(store, calls, self._services.value_max, versions)
            outcomes.update(zip(calls, found, strict=True))
        for call in begun:
            outcomes.update(zip(call.keys, await store.finish(call), strict=True))
        return outcomes


class ScriptExecution(Execution):
    """A transaction of one script.

    As in Redis, the writes before an error stay. A limit, such as a second key, discards them.
    """

    _discarded = "ERR the script has written nothing: "
    _in_part = "ERR the script was executed in part: "
    _contended = "ERR other clients changed the key on every attempt; nothing was written"
    _is_one_script = True

    async def evaluate(self, entry: Scripted) -> Answer:
        """Return the answer of the script; raises as `run`."""
        step, queues = entry.step, self._shared.queues
        if not step.scripts[entry.at].keys:
            await self._rehearse(step, None)
            return await entry.finish()
        queue = queues[step.key] = queues.get(step.key) or _ScriptQueue()
        queue.steps[id(step)] = step
        try:
            async with queue.lock:
                if id(step) in queue.steps and len(queue.steps) > 1:
                    first = [*islice(queue.steps, TOGETHER_MAX)]
                    await self._run_together([*map(queue.steps.pop, first)])
                if not step.answers:
                    await self._run_step(step)
                return await entry.finish()
        finally:
            queue.steps.pop(id(step), None)
            if not queue.lock.locked():
                queues.pop(step.key, None)

    async def _run_step(self, step: TransactionStep) -> None:
        await self._rehearse(step, *await self._records([step.key]))
        if step.sent:
            await self._write([step])

    async def _run_together(self, steps: Sequence[TransactionStep]) -> None:
        """Answer scripts by one read and one write. If that is refused, each has to run alone."""
        joined = TransactionStep(steps[0].key, [each.calls[0] for each in steps], is_local=True)
        for at, step in enumerate(steps):
            joined.scripts[at] = step.scripts[0]
            step.answers = [_INTERRUPTED]
        try:
            await self._run_step(joined)
        except StoppedError as stopped:
            why = stopped.answer
            is_refused = isinstance(why, Problem) and why.effect is Effect.NONE
            for step in steps:
                step.answers = [] if is_refused else [why]
            return
        for at, step in enumerate(steps):
            step.answers = [joined.answers[at]]
            step.runs = {0: joined.runs[at]} if at in joined.runs else {}


def _try_make_heavy(step: TransactionStep) -> bool:
    """Let this node execute a step that is too much for a coordinator; False if that is no help."""
    if step.is_heavy or len(step.calls) > CALLS_MAX:
        return False
    step.is_local = step.is_heavy = True
    return True
