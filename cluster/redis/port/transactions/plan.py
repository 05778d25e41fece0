"""The plan of a transaction: its commands by key, and the order in which keys are written.

All commands and scripts on a key are one step, whatever stands between them. Commands without a key
run after the writes. Only FLUSHDB and FLUSHALL divide a transaction into parts.

Several keys cannot be written at one moment. So they are written in waves, and a wave begins only
if the one before it has succeeded. A transaction on several keys may therefore read them or write
them, but not both. This module does no I/O.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.types import KEY_BYTES_MAX
from cluster.redis.core.commands.answers import Answer, ErrorCause, Problem
from cluster.redis.core.commands.calls import (
    CALLS_MAX,
    OVERHEAD_BYTES_MAX,
    WORDS_MAX,
    Call,
    body_of_calls,
)
from cluster.redis.core.commands.table import (
    SEVERAL_KEYS,
    Join,
    RedisCommand,
    Trait,
    names_with,
    reads_value,
)
from cluster.redis.port.batches import Job, KeyStep, Place, Several
from cluster.redis.port.keyspace import prefix_of
from cluster.redis.port.scripts import Script, ScriptRun

FLUSHES: Final = names_with(Trait.FLUSHES)
LISTINGS: Final = names_with(Trait.LISTS_KEYS)

USAGE: Final = (b"memory",)
"""Stands for MEMORY USAGE among the calls of a step."""
OBJECT: Final = b"object"
"""Begins a call of OBJECT, which goes on with the subcommand."""
ACROSS_KEYS: Final = Problem(
    f"ERR WATCH protects only one key here, and its transaction can use no other; {SEVERAL_KEYS}",
    cause=ErrorCause.NEEDS_ORDER,
)

_TYPE: Final = (b"type",)
_SCRIPT: Final = (b"eval",)
"""Stands for a script among the calls of a step."""


@attrs.define(eq=False)
class TransactionStep(KeyStep):
    """The calls of a transaction on one key.

    Attributes:
        database: of the key.
        name: the key without the prefix of its database.
        is_local: whether this node executes the calls, and sends only what they have written.
        is_heavy: whether it sends their outcome instead, since even that is too much for one step.
        scripts: by their positions among the calls.
        runs: the latest runs of those that have messages to publish, by the same positions.
        types: for each added call of TYPE, how many listings stand before it, and its position.
        sent: the calls that the coordinator has to execute; empty if it has nothing to do.
        value: the time to live and the body, if a plain write can store the outcome.
        version: that the key must have when it is written; empty for any.
        size_bytes: of the value afterwards, as far as that is known.
        growth_bytes: by how much the value grows; all of its size if the old one was not read.
    """

    database: int = 0
    name: bytes = b""
    is_local: bool = False
    is_heavy: bool = False
    scripts: dict[int, Script] = attrs.field(factory=dict)
    runs: dict[int, ScriptRun] = attrs.field(factory=dict)
    types: Sequence[tuple[int, int]] = ()
    sent: Sequence[Call] = ()
    value: tuple[int, bytes] | None = None
    version: bytes = b""
    size_bytes: int = 0
    growth_bytes: int = 0


@attrs.frozen
class Keyless:
    """A command without a key, and the database that was selected at its place."""

    name: str
    arguments: Sequence[bytes]
    database: int


@attrs.frozen
class Answered:
    """A command that has its answer already."""

    answer: Answer


@attrs.frozen
class Scripted:
    """A script, by its position among the calls of a step."""

    step: TransactionStep
    at: int

    async def finish(self) -> Answer:
        """Publish its messages, once the writes are stored; returns its answer."""
        run = self.step.runs.get(self.at)
        return self.step.answers[self.at] if run is None else await run.publish()


Entry: TypeAlias = Job | Keyless | Answered | Scripted


@attrs.define(eq=False)
class Part:
    """Commands that are executed together: usually all those of a transaction.

    Attributes:
        entries: one for each command, in order.
        steps: by key.
        scripts: those without a key.
        listings: how many of the commands are `LISTINGS`.
    """

    entries: list[Entry] = attrs.field(factory=list)
    steps: dict[bytes, TransactionStep] = attrs.field(factory=dict)
    scripts: list[TransactionStep] = attrs.field(factory=list)
    listings: int = 0

    def place(
        self, database: int, name: bytes, call: Call, *, is_write: bool
    ) -> tuple[TransactionStep, int]:
        """Add a call on a key. Before it, ask for the type that earlier listings have to see."""
        key = prefix_of(database) + name
        step = self.steps.get(key)
        if step is None:
            step = self.steps[key] = TransactionStep(key, database=database, name=name)
        listings_served, _ = step.types[-1] if step.types else (0, None)
        if is_write and self.listings > listings_served:
            step.types = [*step.types, (self.listings, len(step.calls))]
            step.calls.append(_TYPE)
        step.calls.append(call)
        step.is_write |= is_write
        return step, len(step.calls) - 1

    def types_at(self, listing: int, database: int) -> dict[bytes, str]:
        """The types that keys had at a listing, if they were written after it; 0 is the first."""
        found = {}
        for step in self.steps.values():
            at = next((at for before, at in step.types if before > listing), None)
            if at is not None and step.database == database:
                found[step.name] = str(step.answers[at])
        return found


class TransactionPlan:
    """The parts of a transaction, while its commands are added."""

    def __init__(self) -> None:
        self.parts: Final = [Part()]
        self.reader = ""
        """The name of the last command that reads a stored value; empty if none does."""

    def add_answer(self, answer: Answer) -> None:
        """Add a command that needs no execution any more."""
        self.parts[-1].entries.append(Answered(answer))

    def add_keyless(self, name: str, arguments: Sequence[bytes], database: int) -> None:
        """Add a command that concerns no single key."""
        part = self.parts[-1]
        part.entries.append(Keyless(name, arguments, database))
        if name in LISTINGS:
            part.listings += 1
        if name in FLUSHES:
            self.parts.append(Part())

    def add_script(self, script: Script, database: int) -> Scripted:
        """Add a script with at most one key."""
        part = self.parts[-1]
        if script.keys:
            self.reader = "eval"
            step, at = part.place(database, script.keys[0], _SCRIPT, is_write=script.writes)
        else:
            step = TransactionStep(b"", [_SCRIPT])
            at = 0
            part.scripts.append(step)
        step.scripts[at] = script
        step.is_local = True
        entry = Scripted(step, at)
        part.entries.append(entry)
        return entry

    def add_inspection(self, name: bytes, call: Call, database: int) -> None:
        """Add MEMORY USAGE or OBJECT for a key. Only the client's own node executes these."""
        self.reader = call[0].decode()
        step, at = self.parts[-1].place(database, name, call, is_write=False)
        step.is_local = True
        self.parts[-1].entries.append((step, at))

    def add(self, command: RedisCommand, words: Sequence[bytes], database: int) -> Iterator[None]:
        """Add a command on keys; yields after each key, so that the caller can pause."""
        part = self.parts[-1]
        if reads_value(command, words):
            self.reader = command.name
        places = list[Place]()
        for key, call in command.calls_of(words):
            places.append(part.place(database, key, call, is_write=command.is_write))
            yield
        is_one = command.join is Join.ONE
        part.entries.append(places[0] if is_one else Several(command, places))

    def has_one_key(self, watched: Collection[bytes]) -> bool:
        """Whether the transaction uses at most one key, including a watched one."""
        steps = self.parts[0].steps
        return len(self.parts) == 1 and len(steps) <= 1 and len({*steps, *watched}) <= 1

    def why_refused(self, watched: Collection[bytes]) -> Problem | None:
        """The error for a transaction that needs an atomic step over several keys."""
        if self.has_one_key(watched):
            return None
        if watched:
            return ACROSS_KEYS
        writes = len(self.parts) > 1 or any(each.is_write for each in self.parts[0].steps.values())
        if not (self.reader and writes):
            return None
        return Problem(
            "ERR a transaction on several keys is not atomic here, so it cannot both write and "
            f"use stored values ({self.reader.upper()}); to send a batch, use "
            f"pipeline(transaction=False) or omit MULTI; {SEVERAL_KEYS}",
            cause=ErrorCause.NEEDS_ORDER,
        )


def why_invalid(step: TransactionStep, value_max: int) -> Problem | None:
    """The limit for which a coordinator would refuse a step, if any."""
    if not 0 < len(step.key) <= KEY_BYTES_MAX:
        text = f"a key has 1 to {KEY_BYTES_MAX} bytes here, not {len(step.key)}"
        return Problem(text, is_limit=True, cause=ErrorCause.NEEDS_ORDER)
    if not step.sent or step.value is not None:
        return None
    if len(step.sent) > CALLS_MAX or sum(map(len, step.sent)) > WORDS_MAX:
        text = f"one key has at most {CALLS_MAX} commands with {WORDS_MAX} words here"
        return Problem(text, is_limit=True)
    bytes_max = value_max + OVERHEAD_BYTES_MAX
    if len(body_of_calls(step.sent, value_max, step.version)) - 1 > bytes_max:
        text = f"the commands on one key have at most {bytes_max} bytes here (--value-max)"
        return Problem(text, is_limit=True, cause=ErrorCause.VALUE_MAX)
    return None


def waves(steps: Collection[TransactionStep]) -> list[list[TransactionStep]]:
    """The order in which steps are written.

    Deletes come last, so that a value is not lost if its replacement is refused.
    """
    kept, deleted = list[TransactionStep](), list[TransactionStep]()
    for step in steps:
        if step.sent:
            (kept if step.size_bytes else deleted).append(step)
    return [wave for wave in (kept, deleted) if wave]
