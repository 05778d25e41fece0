"""The plan of a transaction: its commands by key, and the order in which keys are written.

All commands and scripts on a key are one step, whatever stands between them. Commands without a key
run after the writes.

Several keys cannot be read or written at one moment. A transaction on several keys is therefore
accepted only if all its commands have the same `KeyAccess`, other than `ATOMIC`. It is then as weak
as MGET, MSET or FLUSHDB. Its keys are written in waves, and a wave begins only if the one before it
has succeeded. This module does no I/O.
"""

import enum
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
    is_plain_write,
)
from cluster.redis.port.batches import Job, KeyStep, Place, Several
from cluster.redis.port.keyspace import prefix_of
from cluster.redis.port.scripts import Script, ScriptRun

USAGE: Final = (b"memory",)
"""Stands for MEMORY USAGE among the calls of a step."""
OBJECT: Final = b"object"
"""Begins a call of OBJECT, which goes on with the subcommand."""
ACROSS_KEYS: Final = Problem(
    f"ERR WATCH protects only one key here, and its transaction can use no other; {SEVERAL_KEYS}",
    cause=ErrorCause.NEEDS_ORDER,
)

_SCRIPT: Final = (b"eval",)
"""Stands for a script among the calls of a step."""


class KeyAccess(enum.Enum):
    """What a command needs from its transaction."""

    READ = enum.auto()
    PLAIN_WRITE = enum.auto()
    FLUSH = enum.auto()
    ATOMIC = enum.auto()
    """Any other write, or a message. It must take effect together with the other commands."""


def _access_of(command: RedisCommand, words: Sequence[bytes]) -> KeyAccess | None:
    """Classify a command; None if it uses neither keys nor channels, as PING and SELECT."""
    if "readonly" in command.flags:
        return KeyAccess.READ
    if is_plain_write(command, words):
        return KeyAccess.PLAIN_WRITE
    if Trait.FLUSHES in command.traits:
        return KeyAccess.FLUSH
    return KeyAccess.ATOMIC if command.is_write or Trait.PUBLISHES in command.traits else None


@attrs.define(eq=False)
class TransactionStep(KeyStep):
    """The calls of a transaction on one key.

    Attributes:
        is_local: whether this node executes the calls, and sends only what they have written.
        is_heavy: whether it sends their outcome instead, since even that is too much for one step.
        scripts: by their positions among the calls.
        runs: the latest runs of those that have messages to publish, by the same positions.
        sent: the calls that the coordinator has to execute; empty if it has nothing to do.
        value: the time to live and the body, if a plain write can store the outcome.
        version: that the key must have when it is written; empty for any.
        size_bytes: of the value afterwards, as far as that is known.
        growth_bytes: by how much the value grows; all of its size if the old one was not read.
    """

    is_local: bool = False
    is_heavy: bool = False
    scripts: dict[int, Script] = attrs.field(factory=dict)
    runs: dict[int, ScriptRun] = attrs.field(factory=dict)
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


class TransactionPlan:
    """The commands of a transaction, grouped by key.

    Attributes:
        entries: one for each command, in order.
        steps: by key.
        scripts: those without a key.
    """

    def __init__(self) -> None:
        self.entries: Final = list[Entry]()
        self.steps: Final = dict[bytes, TransactionStep]()
        self.scripts: Final = list[TransactionStep]()
        self._accesses: Final = dict[KeyAccess, str]()
        """The name of the first command with each kind of access."""
        self._uses_all_keys = False

    def note(self, command: RedisCommand, words: Sequence[bytes]) -> None:
        """Record what a command needs, for `why_refused`. Call this before adding the command."""
        if access := _access_of(command, words):
            name = command.name.upper()
            is_conditional = access is KeyAccess.ATOMIC and name == "SET"
            self._accesses.setdefault(access, "a conditional SET" if is_conditional else name)
        self._uses_all_keys |= command.uses_all_keys

    def add_answer(self, answer: Answer) -> None:
        """Add a command that needs no execution any more."""
        self.entries.append(Answered(answer))

    def add_keyless(self, name: str, arguments: Sequence[bytes], database: int) -> None:
        """Add a command that concerns no single key."""
        self.entries.append(Keyless(name, arguments, database))

    def add_script(self, script: Script, database: int) -> Scripted:
        """Add a script with at most one key."""
        if script.keys:
            step, at = self._place(database, script.keys[0], _SCRIPT, is_write=script.writes)
        else:
            step = TransactionStep(b"", [_SCRIPT])
            at = 0
            self.scripts.append(step)
        step.scripts[at] = script
        step.is_local = True
        entry = Scripted(step, at)
        self.entries.append(entry)
        return entry

    def add_inspection(self, name: bytes, call: Call, database: int) -> None:
        """Add MEMORY USAGE or OBJECT for a key. Only the client's own node executes these."""
        step, at = self._place(database, name, call, is_write=False)
        step.is_local = True
        self.entries.append((step, at))

    def add(self, command: RedisCommand, words: Sequence[bytes], database: int) -> Iterator[None]:
        """Add a command on keys; yields after each key, so that the caller can pause."""
        places = list[Place]()
        for key, call in command.calls_of(words):
            places.append(self._place(database, key, call, is_write=command.is_write))
            yield
        is_one = command.join is Join.ONE
        self.entries.append(places[0] if is_one else Several(command, places))

    def _place(
        self, database: int, name: bytes, call: Call, *, is_write: bool
    ) -> tuple[TransactionStep, int]:
        """Add a call to the step of its key."""
        key = prefix_of(database) + name
        step = self.steps.get(key)
        if step is None:
            step = self.steps[key] = TransactionStep(key)
        step.calls.append(call)
        step.is_write |= is_write
        return step, len(step.calls) - 1

    def has_one_key(self, watched: Collection[bytes]) -> bool:
        """Whether the transaction uses at most one key, including a watched one."""
        steps = self.steps
        return not self._uses_all_keys and len(steps) <= 1 and len({*steps, *watched}) <= 1

    def why_refused(self, watched: Collection[bytes]) -> Problem | None:
        """The error for a transaction that needs an atomic step over several keys."""
        if self.has_one_key(watched):
            return None
        if watched:
            return ACROSS_KEYS
        atomic = self._accesses.get(KeyAccess.ATOMIC)
        if not atomic and len(self._accesses) == 1:
            return None
        return Problem(
            "ERR a transaction on several keys is not atomic here, so it must either only read, or "
            "only SET, DEL and EXPIRE without conditions, but this one uses "
            f"{atomic or ' and '.join(self._accesses.values())}; to send a batch, use "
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
