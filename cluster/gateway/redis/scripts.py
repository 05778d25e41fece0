"""Executes scripts (EVAL and similar commands), each on one key and in one atomic step.

A script runs at the node that its client is connected to, on the value that the key holds. The
commands by which it has changed the key are then executed by the coordinator of the key, but only
if no other client has changed it meanwhile; otherwise the script runs again. So a script sees one
value, and no other client sees half of its changes. Its messages are published after that, once.

Each node remembers the scripts that its clients have sent. SCRIPT LOAD also stores a script in the
cluster, under a key made of its name, where the other nodes look for it.
"""

import random
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

import attrs
import trio

from cluster.core.backoff import RetryDelays
from cluster.core.redis.answers import Answer, Problem
from cluster.core.redis.calls import (
    DISCARDED,
    TOO_MUCH,
    Call,
    body_of_calls,
    calls_that_store,
    command_in_script,
    discarded,
    execute,
    is_discarded,
    keyless_in_script,
    limit_in,
    unchanged,
)
from cluster.core.redis.cell import WRONG_TYPE, CommandError, KeyCell, cell_of, keys_of_script
from cluster.core.redis.table import NEEDS_ORDER, SEVERAL_KEYS, RedisCommand
from cluster.core.storage.record import BYTES, value_of
from cluster.errors import ClusterError, Contended
from cluster.gateway.redis.keyspace import script_key
from cluster.gateway.redis.lua.runner import MEMORY_VALUES, ScriptError, run_script, sha_of
from cluster.gateway.redis.records.store import RecordStore
from cluster.net.throttled_log import ThrottledLog

SCRIPTS_MAX: Final = 1_000
SCRIPTS_BYTES_MAX: Final = 16 << 20
"""Most scripts that a node remembers, and their bytes; those used last stay."""
PAUSE_FIRST_S: Final = 0.002
PAUSE_MAX_S: Final = 0.1
"""Pauses after others have changed the key."""

_NO_SCRIPT: Final = "NOSCRIPT No matching script. Please use EVAL."
_NO_LUA: Final = "ERR scripts need the extra `lua` at this node: pip install lupa"
_UNHEARD: Final = (
    "ERR the script was executed as if PUBLISH had answered 0: it may return that number here, but "
    "not write or publish depending on it"
)
_SEED_BITS: Final = 48
_FIRST_US_MAX: Final = 500
"""Latest microsecond that the first script of a millisecond sees."""


@attrs.frozen
class ScriptChannels:
    """The channels, as the scripts of one client use them.

    Attributes:
        refusal: returns why the client may not publish to a channel; None if it may.
        publish: publishes a message to a channel; returns how many times it was heard.
    """

    refusal: Callable[[bytes], Problem | None]
    publish: Callable[[bytes, bytes], Awaitable[int]]


@attrs.frozen
class Script:
    """A script as a client has called it.

    Attributes:
        source: the script.
        keys: at most one.
        arguments: all others.
        channels: for its messages.
        writes: whether it may change the key, and publish.
    """

    source: bytes
    keys: Sequence[bytes]
    arguments: Sequence[bytes]
    channels: ScriptChannels
    writes: bool = True


class Scripts:
    """The scripts that one node knows, and those that run.

    Args:
        store: the cluster.
        value_max: most bytes of a value.
        wall_ms: returns the wall clock.
        timeout_s: how long a script may try again while others change its key.
        rng: for the pauses between attempts, and the random numbers of scripts.
    """

    def __init__(
        self,
        store: RecordStore,
        value_max: int,
        wall_ms: Callable[[], int],
        timeout_s: float,
        rng: random.Random,
    ) -> None:
        self._store: Final = store
        self._value_max: Final = value_max
        self._wall_ms: Final = wall_ms
        self._timeout_s: Final = timeout_s
        self._rng: Final = rng
        self._known: Final[OrderedDict[str, bytes]] = OrderedDict()
        self._known_bytes = 0
        self._turns: Final[dict[bytes, trio.Lock]] = {}
        """Scripts of this node on the same key run one after the other."""
        self._time_us = 0
        self._log: Final = ThrottledLog()

    # ------------------------------------------------------------------ what is known

    def load(self, source: bytes) -> str:
        """Remember a script at this node; returns its name."""
        name = sha_of(source)
        if name not in self._known:
            self._known[name] = source
            self._known_bytes += len(source)
        self._known.move_to_end(name)
        while len(self._known) > SCRIPTS_MAX or self._known_bytes > SCRIPTS_BYTES_MAX:
            self._known_bytes -= len(self._known.popitem(last=False)[1])
        return name

    async def share(self, source: bytes) -> None:
        """Store a script for all nodes. If that fails, their clients have to send it again."""
        value = {script_key(sha_of(source)): bytes((BYTES,)) + source}
        (outcome,) = await self._store.write(value, 0)
        if isinstance(outcome, ClusterError):
            self._log.say("share", f"resp: only this node knows a loaded script: {outcome}")

    async def find(self, name: bytes) -> bytes | None:
        """A script that was loaded at any node; None if there is none, or it cannot be read."""
        sha = name.decode("latin-1").lower()
        if sha in self._known:
            self._known.move_to_end(sha)
            return self._known[sha]
        if len(sha) != len(sha_of(b"")):
            return None
        try:
            (record,) = await self._store.read([script_key(sha)])
        except ClusterError as error:  # as above
            record = error
        if isinstance(record, ClusterError):  # clients react to NOSCRIPT, and send the script
            self._log.say("find", f"resp: a script cannot be looked up: {record}")
        elif record is not None and sha_of(source := value_of(record)) == sha:
            self.load(source)
            return source
        return None

    async def named(self, name: bytes) -> bytes:
        """Return the source of a script; raises `CommandError` if there is no such script."""
        source = await self.find(name)
        if source is None:
            raise CommandError(_NO_SCRIPT)
        return source

    def forget(self) -> None:
        """Forget the scripts that this node remembers."""
        self._known.clear()
        self._known_bytes = 0

    def check(self, source: bytes) -> None:
        """Raise `CommandError` if a script cannot be compiled."""
        run_lua(source, (), (), lambda _: None, self._value_max, only_compiles=True)

    # ------------------------------------------------------------------ what runs

    async def evaluate(self, script: Script, prefix: bytes) -> Answer:
        """Run a script until it has seen the value that it changes; returns its answer.

        If it fails, the writes and messages before the failure stay, as in Redis.

        Args:
            script: with its arguments.
            prefix: of the key, for the database of the client.

        Raises:
            ClusterError: the cluster does not answer, or others changed the key all the time.
            CommandError: its writes have met a limit of the coordinator.
        """
        if not script.keys:
            return await self.run_on(self._cell(None), script).publish()
        key = prefix + script.keys[0]
        turn = self._turns.setdefault(key, trio.Lock())
        try:
            async with turn:
                return await (await self._attempts(script, key)).publish()
        finally:
            if not turn.locked():
                self._turns.pop(key, None)

    async def _attempts(self, script: Script, key: bytes) -> "ScriptRun":
        delays = RetryDelays(PAUSE_FIRST_S, PAUSE_MAX_S, self._rng)
        until = trio.current_time() + self._timeout_s
        while True:
            record = (await self._store.read_to_change([key]))[0]
            if isinstance(record, ClusterError):
                raise record
            cell = self._cell(record)
            before, condition = cell.copy(), unchanged(record, cell.wall_ms)
            run = self.run_on(cell, script)
            answers = await self._write(key, run.written, condition)
            if answers == [discarded(TOO_MUCH)] and (calls := calls_that_store(cell, before)):
                answers = await self._write(key, calls, condition)
            if answers is not None:
                _check_written(answers)
                return run
            if trio.current_time() > until:
                raise Contended("others changed the key at every attempt; nothing was written")
            await trio.sleep(delays.next_delay())

    async def _write(
        self, key: bytes, calls: Sequence[Call], condition: bytes
    ) -> list[Answer] | None:
        """Execute all calls or none; returns their answers, or None if the key has changed."""
        if not calls:
            return []
        body = body_of_calls(calls, self._value_max, b"")
        outcome = (await self._store.execute({key: body}, [condition]))[0]
        if isinstance(outcome, ClusterError):
            raise outcome
        return outcome

    def _cell(self, record: bytes | None) -> KeyCell:
        return cell_of(record, self._wall_ms(), self._value_max)

    def run_on(self, cell: KeyCell, script: Script) -> "ScriptRun":
        """Run a script once. It changes the cell, but nothing is stored or published yet."""
        # Limiters use the time as the name of a member, so scripts should not see the same one.
        if self._time_us // 1000 == cell.wall_ms:
            self._time_us += 1
        else:
            self._time_us = cell.wall_ms * 1000 + self._rng.randrange(_FIRST_US_MAX)
        return ScriptRun(script, cell, self._time_us, self._rng.getrandbits(_SEED_BITS))


class ScriptRun:
    """Runs a script once, on the value of its key.

    Args:
        script: with its arguments.
        cell: the value, which it changes.
        time_us: the answer to TIME.
        seed: of its random numbers and members.
        heard: the answers to PUBLISH, as far as they are known; the others are 0.

    Attributes:
        answer: its result or error.
        written: calls that make the same changes again.
        messages: the channel and text of each PUBLISH.
    """

    def __init__(
        self, script: Script, cell: KeyCell, time_us: int, seed: int, heard: Sequence[int] = ()
    ) -> None:
        self._script: Final = script
        self._cell: Final = cell
        self._time_us: Final = time_us
        self._heard: Final = iter(heard)
        self._left_bytes = MEMORY_VALUES * cell.value_max
        """Of messages."""
        self._again: Final = partial(ScriptRun, script, cell.copy(), time_us, seed)
        self.written: Final[list[Call]] = []
        self.messages: Final[list[tuple[bytes, bytes]]] = []
        self.answer: Answer
        cell.reseed(seed)
        given = script.source, script.keys, script.arguments
        try:
            self.answer = run_lua(*given, self._call, cell.value_max, seed=seed)
        except CommandError as error:
            self.answer = Problem(error)

    async def publish(self) -> Answer:
        """Publish the messages, once the changes are stored; returns the final answer.

        Only now is it known how many clients hear them. So the script runs again with these
        numbers, on the same value, for its answer alone.
        """
        try:
            heard = [await self._script.channels.publish(*each) for each in self.messages]
        except ClusterError as error:
            return Problem(f"ERR the script was executed, but its messages may be lost: {error}")
        if not any(heard):
            return self.answer
        again = self._again(heard)
        is_same = (again.written, again.messages) == (self.written, self.messages)
        return again.answer if is_same else Problem(_UNHEARD)

    def _call(self, words: list[bytes]) -> Answer:
        """Execute a command of the script."""
        command = command_in_script(words, writes=self._script.writes)
        if isinstance(command, Problem):
            return command
        if command.needs_order:
            return Problem(NEEDS_ORDER.format(command.name))
        if command.function is not None:
            return self._call_on_key(command, words)
        if command.name == "publish":
            return self._note(*words[1:])
        return keyless_in_script(command.name, words, lambda: self._time_us)

    def _call_on_key(self, command: RedisCommand, words: Sequence[bytes]) -> Answer:
        if [*command.keys_of(words)] != [*self._script.keys]:
            return Problem(
                f"ERR a script uses one key here, which it gets in KEYS[1]; {SEVERAL_KEYS}"
            )
        answer, written = call_on(self._cell, [command.word, *words[2:]])
        self.written.extend(written)
        return [None if answer == WRONG_TYPE else answer] if command.name == "mget" else answer

    def _note(self, channel: bytes, message: bytes) -> Answer:
        """Note a message, to be published later."""
        if problem := self._script.channels.refusal(channel):
            return problem
        size_bytes, value_max = len(channel) + len(message), self._cell.value_max
        if max(len(channel), len(message)) > value_max or size_bytes > self._left_bytes:
            most = f"{MEMORY_VALUES * value_max} bytes of messages here, and {value_max} in one"
            return Problem(f"ERR a script has at most {most}")
        self._left_bytes -= size_bytes
        self.messages.append((channel, message))
        return next(self._heard, 0)


def call_on(cell: KeyCell, call: Call) -> tuple[Answer, list[Call]]:
    """Execute a call; returns its answer, and calls that make the same change again."""
    was_changed, cell.is_changed = cell.is_changed, False
    answer: Any = execute([call], cell).answers[0]
    is_changed, cell.is_changed = cell.is_changed, cell.is_changed or was_changed
    if is_changed and call[0] == b"spop":  # executed again, it would choose other members
        call = [b"srem", *([answer] if isinstance(answer, bytes) else sorted(answer))]
    return answer, [call] if is_changed else []


def _check_written(answers: Sequence[Answer]) -> None:
    """Raise `CommandError` if the writes of a script have met a limit at the coordinator."""
    if answers and is_discarded(answers[0]):
        why = str(answers[0]).removeprefix(DISCARDED)
        raise CommandError(f"ERR the script has written nothing: {why}")
    if limit := limit_in(answers):  # a node of release 0.1.0 keeps the writes before it
        raise CommandError(f"ERR the script was executed in part: {limit.removeprefix('ERR ')}")


def run_lua(*arguments: Any, **options: Any) -> Answer:
    """Call `run_script`; raises its errors as `CommandError`."""
    try:
        return run_script(*arguments, **options)
    except ScriptError as error:
        raise CommandError(str(error)) from None
    except ImportError:
        raise CommandError(_NO_LUA) from None


def key_of_script(words: Sequence[bytes]) -> tuple[list[bytes], list[bytes]]:
    """Divide the arguments after a script of an ordinary database into its key and the others.

    Raises:
        CommandError: their number is wrong, or there are several keys.
    """
    keys, others = keys_of_script(words)
    if len(keys) > 1:
        raise CommandError(f"ERR a script uses one key here, not {len(keys)}; {SEVERAL_KEYS}")
    return keys, others
