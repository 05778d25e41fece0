"""Executes the commands on keys that a client has sent together.

Commands on the same key are executed in order, as one step. Those on different keys run at the same
time, so a pipeline takes one round of messages, not one for each command. How a key is asked
depends on the kinds of its commands alone (`CommandKind`):

* they only read: the key is read, and the commands run here, on its record;
* the first one replaces the value: its outcome does not depend on what the key holds, so the new
  value is computed here and written like a `set` of any client;
* otherwise they are executed by the coordinator of the key, in the key's one order.

A batch takes up to 1,000 plain writes, and as many reads if the client's last answers were small.
It takes fewer commands that a coordinator executes: they cost more, and their answers have to be
kept. If the answers of commands that only read are large, they are dropped, and each command reads
its keys again when the node has room for its answer (`CommandBatch.apart`).
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final, TypeAlias

import attrs
import trio

from cluster.core.key_limits import REDIS_REQUEST_KEYS_MAX
from cluster.core.replicator.replication.admission import TTL_MS_MAX
from cluster.core.storage.record import BYTES, FIXED_EXPIRY, FLAGS_AT, HEADER_BYTES, STR
from cluster.errors import ClusterError, Effect
from cluster.redis.core.commands.answers import (
    OK,
    Answer,
    ErrorCause,
    Problem,
    SetMembers,
    bytes_in,
)
from cluster.redis.core.commands.calls import (
    TOO_MUCH,
    Call,
    body_of_calls,
    condition_of,
    execute,
    modifies,
)
from cluster.redis.core.commands.cell import CommandError, KeyCell, cell_of
from cluster.redis.core.commands.hyperloglog.commands import count_of, merged
from cluster.redis.core.commands.table import (
    COMMANDS,
    JOINS_OF_SKETCHES,
    READ,
    REPLACE,
    STEP,
    TAKE,
    Join,
    RedisCommand,
    kind_of,
)
from cluster.redis.port.records.local_requests import LEFT_OUT, LocalCall
from cluster.redis.port.records.repeats import is_repeated
from cluster.redis.port.records.store import RecordStore, problem_of

BATCH_WEIGHT_MAX: Final = REDIS_REQUEST_KEYS_MAX
EXECUTED_WEIGHT: Final = 8
KEPT_WEIGHT: Final = 16
"""A plain write of a key weighs 1. These are the weights of a call that a coordinator executes, and
of one whose answer may be large and cannot be made again."""
BATCH_WORDS_MAX: Final = 8_000
"""With their lengths, these still fit into one step of a key."""

KEYS_AT_ONCE: Final = 500
"""Most keys of a command that are asked for at the same time, so that others have their turn."""

READS_AT_ONCE: Final = 64
SMALL_BYTES: Final = 4 * 1024
"""Only `READS_AT_ONCE` keys are read at once, unless their values were seen to be this small."""
FIRST_READS: Final = 125
"""Keys that are read at once before any value was seen."""

HANDLED_AT_ONCE: Final = 5_000
READ_AT_ONCE_BYTES: Final = 1 << 20
"""Members that commands sort or answer, and bytes that they read, before other tasks run."""

LARGE_BYTES: Final = 256 * 1024
"""Answers with fewer bytes do not count among what the node keeps for clients."""
ANSWERED_AT_ONCE_BYTES: Final = 2 << 20
"""Most bytes of the answers to the reads of a pipeline, if they are not to be made one by one."""

SPELLED: Final[Mapping[bytes, RedisCommand]] = {
    word: each
    for each in COMMANDS.values()
    if each.function is not None
    for word in (each.word, each.word.upper())
}
"""Commands on keys, as nearly all clients write them."""

IN_PART: Final = "ERR the command was executed in part, so that some keys are written: "
TOO_LONG: Final = Problem(
    "ERR the answer would exceed 64 MiB and 64 times --value-max: ask for fewer keys",
    is_limit=True,
    cause=ErrorCause.VALUE_MAX,
)
NO_ROOM: Final = Problem(
    "TRYAGAIN this node holds too many answers for clients that have not read them yet",
    cause=ErrorCause.CLUSTER,
)


@attrs.define(eq=False)
class KeyStep:
    """The calls on one key, and their answers once there are any."""

    key: bytes
    calls: list[Call] = attrs.field(factory=list)
    is_write: bool = False
    answers: Sequence[Answer] = ()


Place: TypeAlias = tuple[KeyStep, int]
"""A call, as its position among those on the key."""


@attrs.define(eq=False)
class Several:
    """The calls of a command that takes several keys."""

    command: RedisCommand
    places: list[Place]


Job: TypeAlias = Place | Several | Problem
"""A command, or its answer if it is refused."""


@attrs.define(eq=False)
class AnswerRoom:
    """How many bytes the answers to a transaction, or a command with many keys, may still have.

    Attributes:
        left_bytes: these bytes.
        keep: counts answers among those that the node holds; returns whether it has room for them.
        keys_at_once: how many keys are read at a time; 0: it is not known yet whether their values
            are small.
        problem: the answer to all further commands; None while there is room.
    """

    left_bytes: float
    keep: Callable[[int], bool] = lambda _: True
    keys_at_once: int = 0
    problem: Problem | None = None
    _unkept_bytes: int = 0

    def add(self, answer: Answer) -> None:
        """Count an answer."""
        size_bytes = bytes_in(answer)
        self.left_bytes -= size_bytes
        self._unkept_bytes += size_bytes
        if self.left_bytes < 0:
            self.problem = TOO_LONG
        elif self._unkept_bytes >= LARGE_BYTES:
            if not self.keep(self._unkept_bytes):
                self.problem = NO_ROOM
            self._unkept_bytes = 0


@attrs.define(eq=False)
class Reader:
    """How the batches of one client read.

    Attributes:
        own_since: returns the argument of `RecordStore.begin_read`.
        weight: of a read in a batch, by the size of the last answers.
        begun: a read of the keys of the next batch that is done already.
    """

    own_since: Callable[[], float | None] = lambda: None
    weight: int = BATCH_WEIGHT_MAX // FIRST_READS
    begun: LocalCall | None = None

    def note(self, records: Sequence[Any]) -> None:
        """Let the next batch take as many reads as fill half of the room for their answers."""
        largest = max([len(each) for each in records if type(each) is bytes], default=0)
        weight = 1 + 2 * largest * BATCH_WEIGHT_MAX // ANSWERED_AT_ONCE_BYTES
        self.weight = KEPT_WEIGHT if LEFT_OUT in records else min(weight, KEPT_WEIGHT)


class CommandBatch:
    """Commands that are executed together; see the module.

    Args:
        store: the cluster; None if the batch only gets refused commands.
        value_max: most bytes of a value.
        wall_ms: the wall clock.
        reader: of the client; None: a new one.
        room: for the answers to commands that read; None if the batch is small.
        is_apart: whether this is one of the batches that `apart` returns.
    """

    def __init__(
        self,
        store: RecordStore | None,
        value_max: int,
        wall_ms: Callable[[], int],
        reader: Reader | None = None,
        *,
        room: AnswerRoom | None = None,
        is_apart: bool = False,
    ) -> None:
        self._reader: Final = reader or Reader()
        self._room: Final = room
        self._is_apart: Final = is_apart
        self._leaves_out: Final = room is None and not is_apart
        """Whether the commands get no answers if these are large."""
        self._records: Final = store
        self._value_max: Final = value_max
        self._wall_ms: Final = wall_ms
        self._steps: Final[dict[bytes, KeyStep]] = {}
        self._jobs: Final[list[Job]] = []
        self._size_bytes = self._words = self._weight = 0
        self._left_out: dict[bytes, int] = {}
        """Keys whose commands have no answers, since all would be too large, and the sizes of their
        records."""

    @property
    def _store(self) -> RecordStore:
        assert self._records is not None, "a server without a store has only the ordered port"
        return self._records

    def __len__(self) -> int:
        return len(self._jobs)

    @property
    def may_have_written(self) -> bool:
        """Whether `run` may have changed a key: not every write got an error that clients retry."""
        steps = self._steps.values()
        return any(not all(map(is_repeated, step.answers)) for step in steps if step.is_write)

    def refuse(self, problem: Problem) -> None:
        """Add a command that is answered without being executed."""
        self._jobs.append(problem)

    def add(self, command: RedisCommand, words: Sequence[bytes], prefix: bytes = b"") -> bool:
        """Add a command, if there is room for it; there always is for the first one.

        Args:
            command: that has a function.
            words: its name and arguments.
            prefix: of its keys, for the database that the client has chosen.

        Returns:
            Whether it was added.
        """
        if command.last < 0:
            return self._add_several(command, words, prefix)
        key, call = prefix + words[1], [command.word, *words[2:]]
        if not self._takes(words, self._weigh(command, key, call)):
            return False
        self._jobs.append(self._place(command, key, call))
        return True

    def _add_several(self, command: RedisCommand, words: Sequence[bytes], prefix: bytes) -> bool:
        calls = [(prefix + key, call) for key, call in command.calls_of(words)]
        if not self._takes(words, sum([self._weigh(command, *each) for each in calls])):
            return False
        self._jobs.append(Several(command, [self._place(command, *each) for each in calls]))
        return True

    def _takes(self, words: Sequence[bytes], weight: int) -> bool:
        """Count a command if there is room for it."""
        size_bytes = self._size_bytes + sum(map(len, words))
        count = self._words + len(words)
        weight += self._weight
        is_full = weight > BATCH_WEIGHT_MAX or count > BATCH_WORDS_MAX
        if (is_full or size_bytes > self._value_max) and self._jobs:
            return False
        self._size_bytes = size_bytes
        self._words = count
        self._weight = weight
        return True

    def _weigh(self, command: RedisCommand, key: bytes, call: Call) -> int:
        """How much a call on a key adds to this batch, which is full at `BATCH_WEIGHT_MAX`."""
        step = self._steps.get(key)
        if not command.is_write:
            return KEPT_WEIGHT if step is not None and step.is_write else self._reader.weight
        is_plain = len(call) == _PLAIN and call[0] in _SETS_ALWAYS
        kind = REPLACE if is_plain else kind_of(call[0], call)
        if kind is REPLACE:
            weight = 1
        elif kind is STEP:
            weight = EXECUTED_WEIGHT
        else:
            weight = KEPT_WEIGHT
        if step is not None and not step.is_write:  # the reads before it cannot be repeated now
            weight += KEPT_WEIGHT * len(step.calls)
        return weight

    def _place(self, command: RedisCommand, key: bytes, call: Call) -> Place:
        """Add a call of a command on one key."""
        step = self._steps.get(key)
        if step is None:
            self._steps[key] = step = KeyStep(key, [call], command.is_write)
            return step, 0
        step.calls.append(call)
        step.is_write = step.is_write or command.is_write
        return step, len(step.calls) - 1

    async def run(self) -> list[Answer] | None:
        """Execute the commands; returns their answers in order, or None if they are large.

        In that case, see `apart`.
        """
        steps = [(key, step) for key, step in self._steps.items() if not step.answers]
        while steps:
            room = self._room
            size = REDIS_REQUEST_KEYS_MAX if room is None else room.keys_at_once or FIRST_READS
            await self._run_some(steps[:size])
            steps = steps[size:]
        if self._left_out:
            return None
        return [
            # The first case is `answer_of` for a `Place`, without the cost of a call.
            job[0].answers[job[1]] if type(job) is tuple else answer_of(job)
            for job in self._jobs
        ]

    def calls(self) -> Iterator[Call]:
        """The calls that were added."""
        for step in self._steps.values():
            yield from step.calls

    def problems(self) -> Iterator[tuple[Call, Problem]]:
        """The executed calls that have failed, each with its answer."""
        for step in self._steps.values():
            if Problem in map(type, step.answers):
                pairs = zip(step.calls, step.answers, strict=False)
                yield from ((call, each) for call, each in pairs if isinstance(each, Problem))

    def apart(self) -> Iterator[tuple["CommandBatch", int | None]]:
        """Drop all answers that can be made again.

        Yields:
            For each command, a batch that has yet to run, and about how many bytes it answers.
            For very many commands, shorter batches with None, which may have to go apart again.
        """
        jobs, batches = self._jobs, deque[tuple[CommandBatch, int | None]]()
        if len(jobs) > READS_AT_ONCE:
            for at in range(0, len(jobs), READS_AT_ONCE):
                shorter, _ = self._again(jobs[at : at + READS_AT_ONCE], is_apart=False)
                batches.append((shorter, None))
        else:
            batches += (self._again([job], is_apart=True) for job in jobs)
        jobs.clear()
        self._steps.clear()
        while batches:
            yield batches.popleft()  # so that its answer is not held any longer than needed

    def _again(self, jobs: Sequence[Job], is_apart: bool) -> tuple["CommandBatch", int]:
        """Return a new batch for some commands, and about how many bytes it answers.

        Written keys keep their answers. All other keys are read again.
        """
        batch = CommandBatch(
            self._store, self._value_max, self._wall_ms, self._reader, is_apart=is_apart
        )
        size_bytes = 0

        def moved(place: Place) -> Place:
            nonlocal size_bytes
            step, at = place
            is_made = at < len(step.answers)
            size_bytes += bytes_in(step.answers[at]) if is_made else self._left_out[step.key]
            if step.is_write:
                return place
            own = batch._steps.setdefault(step.key, KeyStep(step.key))
            own.calls.append(step.calls[at])
            return own, len(own.calls) - 1

        for job in jobs:
            if isinstance(job, Several):
                batch._jobs.append(Several(job.command, list(map(moved, job.places))))
            else:
                batch._jobs.append(job if isinstance(job, Problem) else moved(job))
        return batch, size_bytes

    async def _run_some(self, steps: Sequence[tuple[bytes, KeyStep]]) -> None:
        """Execute the calls on some keys."""
        reads, executed = list[bytes](), list[bytes]()
        writes: dict[int, dict[bytes, bytes]] = {}
        """By time to live: keys and their new values."""
        local = self._store.local
        for key, step in steps:
            if not step.is_write:
                reads.append(key)
            elif (
                not (local.contended and local.is_contended(key))
                and (new := replaced(step, self._wall_ms, self._value_max)) is not None
            ):
                ttl_ms, body = new
                writes.setdefault(ttl_ms, {})[key] = body
            elif not step.answers:
                executed.append(key)
        with local:
            reading = self._begin_read(reads) if reads else None
            writing = [self._store.begin_write(new, ttl_ms) for ttl_ms, new in writes.items()]
        if executed:
            await self._execute(executed)
        if reading is not None:
            await self._read(reading)
        for begun in writing:
            await self._write(begun)

    # ------------------------------------------------------------------ how keys are asked

    def _begin_read(self, keys: Sequence[bytes]) -> LocalCall:
        reader = self._reader
        begun, reader.begun = reader.begun, None
        if begun is not None and begun.keys == keys:
            return begun
        return self._store.begin_read(keys, is_alone=self._is_apart, own_since=reader.own_since())

    async def _read(self, begun: LocalCall) -> None:
        """Wait for the records of keys, and execute the calls on them, unless that is too much."""
        keys, records = begun.keys, await self._store.finish(begun, skips_large=self._leaves_out)
        self._reader.note(records)
        if not begun.has_all and LEFT_OUT in records:
            self._leave_out(keys, records)
        else:
            await self._answer_from(keys, records)

    async def _answer_from(self, keys: Sequence[bytes], records: Sequence[Any]) -> None:
        """Execute the calls on keys, given the record or error of each."""
        room, leaves_out = self._room, self._leaves_out
        wall_ms = self._wall_ms()
        read_bytes = 0
        if room is not None:
            sizes = [len(each) for each in records if isinstance(each, bytes)]
            is_small = max(sizes, default=0) <= SMALL_BYTES
            room.keys_at_once = KEYS_AT_ONCE if is_small else READS_AT_ONCE
        for key, record in zip(keys, records, strict=True):
            step = self._steps[key]
            has_room = leaves_out or room is None or room.problem is None
            if has_room and step.calls in _GET_CALLS and is_simple(record):  # nearly all are such
                step.answers = [record and record[HEADER_BYTES:]]
                if room is not None and not leaves_out:
                    room.add(step.answers[0])
                    step.answers = step.answers if room.problem is None else [room.problem]
                continue
            if isinstance(record, ClusterError):
                step.answers = [problem_of(record)] * len(step.calls)
                continue
            if room is not None and room.problem is not None:
                step.answers = [room.problem] * len(step.calls)
                continue
            if leaves_out and room is None and len(record or b"") > SMALL_BYTES:
                room = AnswerRoom(ANSWERED_AT_ONCE_BYTES)
            cell = cell_of(record, wall_ms, self._value_max, next(self._store.seeds))
            step.answers = await read_with(step.calls, cell, room)
            del cell  # it has a copy of the value, which no budget counts
            if leaves_out and room is not None and room.problem is not None:
                self._leave_out(keys, records)
                return
            # Answers that may be left out count in no budget yet, so every client could hold some
            # during a pause. They are no reason for one, since `room` limits that work.
            answered_bytes = sum(map(bytes_in, step.answers)) if leaves_out and room else 0
            read_bytes += len(record or b"") - answered_bytes
            if read_bytes > READ_AT_ONCE_BYTES:
                read_bytes = 0
                await trio.lowlevel.checkpoint()

    def _leave_out(self, keys: Sequence[bytes], records: Sequence[Any]) -> None:
        """Drop the answers to the commands on these keys, since all together are too large."""
        for key, record in zip(keys, records, strict=True):
            self._steps[key].answers = ()
            size_bytes = len(record) if isinstance(record, bytes) else 0
            self._left_out[key] = self._value_max if record is LEFT_OUT else size_bytes

    async def _write(self, begun: LocalCall) -> None:
        """Wait until values are stored; the steps have their answers already."""
        outcomes = await self._store.finish(begun)
        if begun.has_all:
            return
        for key, outcome in zip(begun.keys, outcomes, strict=True):
            if isinstance(outcome, ClusterError):
                step = self._steps[key]
                step.answers = [problem_of(outcome)] * len(step.calls)

    async def _execute(self, keys: Sequence[bytes]) -> None:
        """Have the coordinators of keys execute the calls."""
        while keys:
            steps = [self._steps[key] for key in keys]
            rests = {step.key: step.calls[len(step.answers) :] for step in steps}
            outcomes: Sequence[Any]
            if len(keys) == 1:
                outcomes = [await self._store.steps.execute(keys[0], rests[keys[0]])]
            else:
                outcomes = await execute_each(self._store, rests, self._value_max)
            for step, outcome in zip(steps, outcomes, strict=True):
                if isinstance(outcome, ClusterError):
                    rest = len(step.calls) - len(step.answers)
                    step.answers = [*step.answers, *([problem_of(outcome)] * rest)]
                else:
                    step.answers = [*step.answers, *_done(outcome)]
                    if self._room is not None:
                        for answer in outcome:
                            self._room.add(answer)
            keys = [step.key for step in steps if len(step.answers) < len(step.calls)]


def replaced(step: KeyStep, clock: Callable[[], int], value_max: int) -> tuple[int, bytes] | None:
    """The time to live and the new value of a key, if they do not depend on the old value.

    In that case, or if the only command fails, this also sets the answers. A time to live of 0
    means none; see also `FIXED_EXPIRY`.
    """
    call = step.calls[0]
    if len(call) == _PLAIN and len(step.calls) == 1 and call[0] in _SETS_ALWAYS:
        if len(call[1]) <= value_max:  # nearly all are such
            step.answers = _STORED
            return 0, _BYTES + call[1]
    elif kind_of(call[0], call) is not REPLACE or any(map(modifies, step.calls[1:])):
        return None  # only a coordinator can record that a key is state
    wall_ms = clock()
    outcome = execute(step.calls, KeyCell(None, 0, wall_ms, value_max))
    if isinstance(outcome.answers[0], Problem):
        if len(step.calls) == 1:
            step.answers = outcome.answers
        return None
    ttl_ms = outcome.expiry_ms - wall_ms if outcome.expiry_ms else 0
    if outcome.body is None or ttl_ms > TTL_MS_MAX or outcome.answers[-1] is TOO_MUCH:
        return None  # the coordinator executes it, in several steps if need be
    step.answers = outcome.answers
    # The coordinator adds a duration to a later reading of the clock. That would shift an expiry
    # that the client has named, or that a further call on the key may have set or returned.
    if ttl_ms and (len(step.calls) > 1 or (call[0] == b"set" and call[-2].upper() in _AT)):
        return FIXED_EXPIRY + outcome.expiry_ms, outcome.body
    return ttl_ms, outcome.body


async def execute_each(
    store: RecordStore,
    calls: Mapping[bytes, Sequence[Call]],
    value_max: int,
    versions: Mapping[bytes, bytes] | None = None,
) -> Sequence[Any]:
    """Execute the calls on each key in a step of its own; see `RecordStore.execute`.

    Keys whose answers may be large are asked for one by one, at the same time: a reply has no room
    for several, and what they have taken out would be lost.

    Args:
        store: the cluster.
        calls: by key.
        value_max: most bytes of a value.
        versions: that some keys must have; None if the calls are not those of a transaction.
    """
    outcomes: dict[bytes, Any] = {}

    async def ask(keys: Sequence[bytes]) -> None:
        wanted = {} if versions is None else {key: versions.get(key, b"") for key in keys}
        bodies = {key: body_of_calls(calls[key], value_max, wanted.get(key)) for key in keys}
        found = await store.execute(bodies, [*map(condition_of, wanted.values())])
        outcomes.update(zip(bodies, found, strict=True))

    large_kinds = READ, TAKE
    apart = {
        key: None for key in calls for call in calls[key] if kind_of(call[0], call) in large_kinds
    }
    if len(calls) == 1:
        await ask([*calls])
    else:
        async with trio.open_nursery() as nursery:
            for key in apart:
                nursery.start_soon(ask, (key,))
            if together := [key for key in calls if key not in apart]:
                await ask(together)
    return [outcomes[key] for key in calls]


def _done(answers: list[Answer]) -> list[Answer]:
    """Drop the answers of calls that were too much for this step: the next step executes them."""
    return answers[: answers.index(TOO_MUCH)] if answers[-1] is TOO_MUCH else answers


def is_simple(record: Any) -> bool:
    """Whether there is no record, or that of a small string without an expiry."""
    return record is None or (
        type(record) is bytes and len(record) <= SMALL_BYTES and record[FLAGS_AT] in _STRINGS
    )


async def read_with(
    calls: Sequence[Call], cell: KeyCell, room: AnswerRoom | None
) -> Sequence[Answer]:
    """Execute calls that only read; others run while they handle much."""
    if len(calls) == 1 and room is None:
        return execute(calls, cell).answers
    answers = list[Answer]()
    for call in calls:
        if room is not None and room.problem is not None:
            answers.append(room.problem)
            continue
        (answer,) = execute([call], cell).answers
        if room is not None:
            room.add(answer)
            answer = answer if room.problem is None else room.problem
        answers.append(answer)
        if cell.handled > HANDLED_AT_ONCE:
            cell.handled = 0
            await trio.lowlevel.checkpoint()
    return answers


# ---------------------------------------------------------------------- answers


def is_large(command: RedisCommand, words: Sequence[bytes]) -> bool:
    """Whether a command has too many keys to handle them all at the same time."""
    return command.last < 0 and len(words) > (KEYS_AT_ONCE if command.is_write else READS_AT_ONCE)


async def run_large(
    new_batch: Callable[..., CommandBatch],
    command: RedisCommand,
    words: Sequence[bytes],
    prefix: bytes,
) -> Answer:
    """Execute a command with very many keys, some of them at a time; see `CommandBatch.add`."""
    original = command
    join = command.join
    answers = list[Answer]()
    words_at_once = KEYS_AT_ONCE * command.step
    if join not in (Join.SUM, Join.LIST, Join.OK):  # a repeated set does not change the result
        words = [*words[:2], *dict.fromkeys(words[2:])]
    if join is Join.ESTIMATE:  # the counts of parts cannot be added, and a union takes long
        command = attrs.evolve(command, join=Join.SKETCH)
        words_at_once = READS_AT_ONCE
    for at in range(command.first, len(words), words_at_once):
        if answers:
            await trio.lowlevel.checkpoint()  # without other owners, the keys before took no wait
        if answers and join is Join.DIFFERENCE:  # of all further sets nothing may be left
            command = attrs.evolve(command, join=Join.UNION)
        batch = new_batch(room=None) if command.is_write else new_batch()  # writes answer little
        batch.add(command, [words[0], *words[at : at + words_at_once]], prefix)
        answers += await batch.run() or ()
        if answers[-1] is TOO_LONG or answers[-1] is NO_ROOM:
            return answers[-1]
    if join is not Join.LIST:
        return joined(original, answers)
    problem = next((each for each in answers if isinstance(each, Problem)), None)
    return problem or [each for part in answers if isinstance(part, list) for each in part]


def answer_of(job: Job) -> Answer:
    """The answer to one command, once all keys have theirs."""
    if isinstance(job, Problem):
        return job
    if isinstance(job, Several):
        return joined(job.command, [step.answers[at] for step, at in job.places])
    step, at = job
    return step.answers[at]


def joined(command: RedisCommand, answers: Sequence[Answer]) -> Answer:
    """The answer to a command, given those for each of its keys."""
    join = command.join
    problems = [each for each in answers if isinstance(each, Problem)]
    if join in JOINS_OF_SKETCHES:
        return _of_sketches(join, answers)
    if problems and command.is_write:
        return _failure_of_write(problems, answers)
    if join is Join.LIST:  # as Redis: no string, no value
        problems = [each for each in problems if each.code != "WRONGTYPE"]
        if not problems:
            return [None if isinstance(each, Problem) else each for each in answers]
    if problems:
        return problems[0]
    return _of_successes(join, answers)


def _of_successes(join: Join, answers: Sequence[Answer]) -> Answer:
    if join is Join.OK:
        return OK
    if join is Join.SUM:
        return sum(each for each in answers if isinstance(each, int))
    return _of_sets(join, [each for each in answers if isinstance(each, SetMembers)])


def _of_sets(join: Join, sets: Sequence[SetMembers]) -> SetMembers:
    """Join sets. The members keep the order in which they first occur."""
    if join is Join.UNION:
        return SetMembers(chain.from_iterable(sets))
    first, *others = sets
    kept = first.intersection(*others) if join is Join.INTERSECTION else first.difference(*others)
    return SetMembers(filter(kept.__contains__, first))


def _of_sketches(join: Join, answers: Sequence[Answer]) -> Answer:
    """Join the values of HyperLogLogs. The first key that has an error decides, as in Redis."""

    def strings() -> Iterator[bytes]:
        for answer in answers:
            if isinstance(answer, Problem):
                raise CommandError(answer)
            if isinstance(answer, bytes):
                yield answer

    try:
        return count_of(strings()) if join is Join.ESTIMATE else merged(strings())
    except CommandError as error:
        return error.problem


def _failure_of_write(problems: Sequence[Problem], answers: Sequence[Answer]) -> Problem:
    """The error of a write of several keys. It says that nothing was done only if that is so."""
    worst = max(problems, key=lambda each: (each.effect, each.code == "ERR"))
    is_partial = any(each and not isinstance(each, Problem) for each in answers)
    if is_partial and worst.effect is not Effect.PARTIAL:
        return worst.after(IN_PART, Effect.PARTIAL)
    return worst


_BYTES: Final = bytes((BYTES,))
"""With what the body of a string begins."""
_SETS_ALWAYS: Final = frozenset((b"mset", b"set"))
"""Commands that store their argument, if that is the only one."""
_AT: Final = (b"EXAT", b"PXAT")
_PLAIN: Final = 2
"""Words of such a call."""
_STORED: Final[Sequence[Answer]] = (OK,)
_GET_CALLS: Final = ([[b"get"]], [[b"mget"]])
_STRINGS: Final = frozenset((BYTES, STR))
"""Flags of records that hold a string and have no expiry."""
