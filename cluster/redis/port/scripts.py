"""The scripts that a node knows (EVAL and similar commands), and one run of a script.

A script runs at the node that its client is connected to, on the value that its key holds. It is a
transaction, or a part of one: `transactions.execution` stores its changes if no other client has
changed the key meanwhile, and otherwise runs it again. Its messages are published after that, once.

Each node remembers the scripts that its clients have sent. SCRIPT LOAD also stores a script in the
cluster, under a key made of its name, where the other nodes look for it.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import attrs

from cluster.core.storage.record import BYTES, value_of
from cluster.errors import ClusterError, Effect
from cluster.net.throttled_log import ThrottledLog
from cluster.redis.core.channel_names import full_name
from cluster.redis.core.commands.answers import Answer, ErrorCause, Problem
from cluster.redis.core.commands.calls import (
    Call,
    ScriptClock,
    command_in_script,
    execute,
    keyless_in_script,
)
from cluster.redis.core.commands.cell import CommandError, KeyCell
from cluster.redis.core.commands.shebang import flags_of
from cluster.redis.core.commands.syntax import help_of
from cluster.redis.core.commands.table import NEEDS_ORDER, SEVERAL_KEYS, Join, RedisCommand, Trait
from cluster.redis.core.object_command import inspect
from cluster.redis.core.script_cache import ScriptCache
from cluster.redis.core.versions import RedisVersion
from cluster.redis.port.batches import joined
from cluster.redis.port.keyspace import script_key
from cluster.redis.port.lua.bridge import ScriptLimits
from cluster.redis.port.lua.runner import MEMORY_VALUES, ON_ONE_KEY, run_script, sha_of
from cluster.redis.port.publisher import Publisher
from cluster.redis.port.records.store import RecordStore

SCRIPTS_BYTES_MAX: Final = 16 << 20
"""Most memory for the scripts that a node remembers; those used last stay."""

_NO_SCRIPT: Final = "NOSCRIPT No matching script. Please use EVAL."
_UNHEARD: Final = (
    "ERR the script was executed as if PUBLISH had answered 0: it may return that number here, but "
    "not write or publish depending on it"
)
_SEED_BITS: Final = 48


@attrs.frozen
class Script:
    """A script as a client has called it.

    Attributes:
        source: the script.
        keys: at most one.
        arguments: all others.
        refusal: returns why its client may not execute a command; None if it may.
        publisher: publishes its messages.
        writes: whether it may change the key, and publish.
    """

    source: bytes
    keys: Sequence[bytes]
    arguments: Sequence[bytes]
    refusal: Callable[[RedisCommand, Sequence[bytes]], Problem | None]
    publisher: Publisher
    writes: bool = True


class Scripts:
    """The scripts that one node knows, and shares in `store`. `rng` gives them random numbers."""

    def __init__(
        self, store: RecordStore | None, rng: random.Random, limits: ScriptLimits = ON_ONE_KEY
    ) -> None:
        self.limits: Final = limits
        self._store: Final = store
        self._rng: Final = rng
        self._sources: Final = ScriptCache(SCRIPTS_BYTES_MAX)
        self._clock: Final = ScriptClock(rng)
        self._log: Final = ThrottledLog()

    def load(self, source: bytes) -> str:
        """Remember a script at this node; returns its name."""
        name = sha_of(source)
        self._sources.add(name.encode(), source)
        return name

    async def share(self, source: bytes) -> None:
        """Store a script for all nodes. If that fails, their clients have to send it again."""
        if self._store is None:
            return
        value = {script_key(sha_of(source)): bytes((BYTES,)) + source}
        (outcome,) = await self._store.finish(self._store.begin_write(value, 0))
        if isinstance(outcome, ClusterError):
            self._log.say("share", f"resp: only this node knows a loaded script: {outcome}")

    async def find(self, name: bytes) -> bytes | None:
        """A script that was loaded at any node; None if there is none, or it cannot be read."""
        if (known := self._sources.get(name.lower())) is not None:
            return known
        sha = name.decode("latin-1").lower()
        if self._store is None or len(sha) != len(sha_of(b"")):
            return None
        (record,) = await self._store.read([script_key(sha)])
        if isinstance(record, ClusterError):  # clients react to NOSCRIPT, and send the script
            self._log.say("find", f"resp: a script cannot be looked up: {record}")
        elif record is not None and sha_of(source := value_of(record)) == sha:
            self.load(source)
            return source
        return None

    async def source_of(self, command: RedisCommand, word: bytes) -> bytes:
        """The script that a command has or names; raises `CommandError` if there is none."""
        if Trait.HAS_SOURCE in command.traits:
            self.load(word)
            return word
        source = await self.find(word)
        if source is None:
            raise CommandError(_NO_SCRIPT)
        return source

    def forget(self) -> None:
        """Forget the scripts that this node remembers."""
        self._sources.clear()

    def run_on(self, cell: KeyCell, script: Script) -> "ScriptRun":
        """Run a script once. It changes the cell, but nothing is stored or published yet."""
        time_us = self._clock.next_us(cell.wall_ms)
        seed = self._rng.getrandbits(_SEED_BITS)
        return ScriptRun(script, cell, time_us, seed, self.limits)


class ScriptRun:
    """Runs a script once, on the value of its key.

    Args:
        script: with its arguments.
        cell: the value, which it changes.
        time_us: the answer to TIME.
        seed: of its random numbers and members.
        limits: of the run.
        heard: the answers to PUBLISH, as far as they are known; the others are 0.

    Attributes:
        answer: its result or error.
        written: calls that make the same changes again.
        messages: the channel and text of each PUBLISH.
    """

    def __init__(
        self,
        script: Script,
        cell: KeyCell,
        time_us: int,
        seed: int,
        limits: ScriptLimits = ON_ONE_KEY,
        heard: Sequence[int] = (),
    ) -> None:
        self._script: Final = script
        self._cell: Final = cell
        self._time_us: Final = time_us
        self._heard: Final = iter(heard)
        self._left_bytes = MEMORY_VALUES * cell.value_max
        """Of messages."""
        self._again: Final = partial(ScriptRun, script, cell.copy(), time_us, seed, limits)
        self.written: Final[list[Call]] = []
        self.messages: Final[list[tuple[bytes, bytes]]] = []
        self._wanted_other_key = False
        """That fails the run, even if the script catches the error."""
        cell.reseed(seed)
        given = script.source, script.keys, script.arguments, self._call, cell.value_max
        try:
            flags = flags_of(script.source, may_write=script.writes)
            self._writes = script.writes and "no-writes" not in (flags or ())
            self.answer = run_script(*given, seed=seed, limits=limits, version=RedisVersion.CACHE)
        except CommandError as error:
            self.answer = error.problem
        if self._wanted_other_key:
            self.answer = _OTHER_KEY

    async def publish(self) -> Answer:
        """Publish the messages, once the changes are stored; returns the final answer.

        Only now is it known how many clients hear them. So the script runs again with these
        numbers, on the same value, for its answer alone.
        """
        try:
            heard = [await self._script.publisher.publish(*each) for each in self.messages]
        except ClusterError as error:
            text = f"ERR the script was executed, but its messages may be lost: {error}"
            return Problem(text, Effect.PARTIAL, cause=ErrorCause.CLUSTER)
        if not any(heard):
            return self.answer
        again = self._again(heard)
        is_same = (again.written, again.messages) == (self.written, self.messages)
        return again.answer if is_same else Problem(_UNHEARD, Effect.PARTIAL)

    def _call(self, words: list[bytes]) -> Answer:
        """Execute a command of the script."""
        command = command_in_script(words, writes=self._writes)
        if isinstance(command, Problem):
            return command
        keys = command.keys_of(words)
        if command.uses_all_keys or (keys and [*keys] != [*self._script.keys]):
            self._wanted_other_key = True
            return _OTHER_KEY
        if command.needs_order:
            text = NEEDS_ORDER.format(command.name)
            return Problem(text, is_limit=True, cause=ErrorCause.NEEDS_ORDER)
        if command.function is not None:
            return self._call_on_key(command, words)
        try:
            if command.name == "object":
                return help_of("object", words[1:]) or inspect(self._cell, words[1])
            if Trait.PUBLISHES in command.traits:
                return self._script.refusal(command, words) or self._note(command, *words[1:])
        except CommandError as error:
            return error.problem
        return keyless_in_script(command.name, words, lambda: self._time_us)

    def _call_on_key(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        answer, written = call_on(self._cell, [command.word, *words[2:]])
        self.written.extend(written)
        return joined(command, [answer]) if command.join is Join.LIST else answer

    def _note(self, command: RedisCommand, channel: bytes, message: bytes) -> Answer:
        """Note a message, to be published later. Raises `CommandError` for a refused channel."""
        name = full_name(channel, is_sharded=Trait.SHARDED in command.traits)
        size_bytes = len(channel) + len(message)
        value_max = self._cell.value_max
        if max(len(channel), len(message)) > value_max or size_bytes > self._left_bytes:
            limits = f"{MEMORY_VALUES * value_max} bytes of messages here, and {value_max} in one"
            return Problem(
                f"ERR a script has at most {limits} (--value-max)",
                is_limit=True,
                cause=ErrorCause.VALUE_MAX,
            )
        self._left_bytes -= size_bytes
        self.messages.append((name, message))
        return next(self._heard, 0)


def call_on(cell: KeyCell, call: Call) -> tuple[Answer, list[Call]]:
    """Execute a call; returns its answer, and calls that make the same change again."""
    was_changed = cell.is_changed
    cell.is_changed = False
    answer: Any = execute([call], cell).answers[0]
    is_changed = cell.is_changed
    cell.is_changed = is_changed or was_changed
    if is_changed and call[0] == b"spop":  # executed again, it would choose other members
        popped = [answer] if isinstance(answer, bytes) else sorted(answer)
        call = [b"srem", *popped]
    return answer, [call] if is_changed else []


def not_one_key(how: str) -> Problem:
    """The error of a script that would need an ordered database for its keys."""
    return Problem(
        f"ERR a script uses one key here, {how}; {SEVERAL_KEYS}",
        is_limit=True,
        cause=ErrorCause.NEEDS_ORDER,
    )


_OTHER_KEY: Final = not_one_key("which it gets in KEYS[1]")
