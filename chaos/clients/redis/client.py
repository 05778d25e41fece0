"""A Redis client that records its operations, with the calls of `chaos.clients.hypercache.Client`.

Each call draws one of the ways in which programs do the same: a plain command, a transaction, a
script, WATCH with a read and a transaction, a pipeline. Transactions and scripts often publish a
message, too. A subscriber that hears it proves the write, so the write counts as done from then on.

The history gets what docs/redis.md lets a program conclude from an answer. Nil and some errors say
that nothing was written: these are `failed`. Those that leave it open are `unknown`. Any other
answer is a violation. An error for which real clients repeat a pipeline fails all its commands.
"""

import hashlib
import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any, Final

import trio

from chaos.checkers.channels import Publication
from chaos.clients.recorder import ATOMIC, RecordedCall, Recorder, RecordingClient
from chaos.clients.redis.link import Command, ErrorReply, RedisLink
from chaos.clients.redis.subscriber import CHANNEL
from chaos.history.operations import Action, OperationOutcome
from chaos.history.violation import REDIS_ANSWERS, Violation
from cluster.errors import ClusterError, Timeout, Unavailable

PLAIN: Final = "plain"
TRANSACTION: Final = "transaction"
SCRIPT: Final = "script"
WATCH: Final = "watch"
PIPELINE: Final = "pipeline"

ORDINARY: Final = "QUORUM"
"""The level of reads, and of writes that do not depend on what a key holds."""
OWN_REPLICA: Final = "ONE"
"""The level of reads that the replica of the node may answer."""
MODES: Final = ("READONLY",) * 6 + ("READWRITE", "RESET")
MODE_RATE: Final = 0.3
"""Probability that a client with `readonly` sends one of these commands before a read."""
PUBLISH_RATE: Final = 0.4
MOVE_RATE: Final = 0.02
"""Probability that a client moves to another node before a call."""
RUSH_RATE: Final = 0.7
RUSH_EVERY_S: Final = 0.06
RUSH_S: Final = 0.006
"""Most calls wait for the next rush, and begin within this time: races need them to overlap."""
THINK_S: Final = (0.0, 0.0, 0.0, 0.0, 0.02, 0.1, 0.6)
"""Times between WATCH and EXEC."""
NOTHING_DONE: Final = ("CLUSTERDOWN", "LOADING", "TRYAGAIN", "OOM", "EXECABORT", "NOSCRIPT")
"""The first words of errors after which nothing was written."""
ONLY_THIS_FAILED: Final = "ERR this command has failed, but others of its pipeline may be done: "
"""Stands before such an error if clients must not repeat the pipeline."""
UNSURE: Final = ("may or may not", "in time", "is unknown", "gave no answer", "was executed")
"""Words in the other errors that faults may cause."""

_ANNOUNCE: Final = f"if ARGV[1] ~= '' then redis.call('publish', '{CHANNEL}', ARGV[1]) end "
_READ: Final = "return redis.call('get', KEYS[1])"
_SWAP: Final = (
    "if (redis.call('get', KEYS[1]) or '') ~= ARGV[2] then return 0 end "
    f"{_ANNOUNCE}"
    "if ARGV[3] == '' then redis.call('del', KEYS[1]) else redis.call('set', KEYS[1], ARGV[3]) end "
    "return 1"
)
_ADD: Final = (
    f"{_ANNOUNCE} redis.call('incrby', KEYS[1], ARGV[2]) return redis.call('get', KEYS[1])"
)
"""Scripts. The first argument of those that write is their message, or empty."""
_COUNT_IN_WINDOW: Final = (
    "local count = redis.call('incr', KEYS[1]) "
    "if count == 1 then redis.call('pexpire', KEYS[1], ARGV[1]) end "
    "return count"
)
"""The usual script of a rate limit. Its argument is the window in milliseconds."""


class RedisClient(RecordingClient):
    """A Redis client that records its operations. Errors reach the caller after they are recorded.

    Args:
        name: the client's name in the history.
        link: its connection.
        recorder: takes the operations.
        rng: chooses the ways.
        timeout_s: for each round of commands.
        readonly: whether it often asks for the replica of its node.
        begins_readonly: whether nodes treat new connections as if they had asked.
        writes_cache: whether `--resp-evict` lists its database, which is 0.
        is_plain: whether it sends only plain commands, at once, and stays with its node.
    """

    def __init__(
        self,
        name: str,
        link: RedisLink,
        recorder: Recorder,
        rng: random.Random,
        timeout_s: float,
        *,
        readonly: bool = False,
        begins_readonly: bool = False,
        writes_cache: bool = False,
        is_plain: bool = False,
    ) -> None:
        super().__init__(name, recorder, ORDINARY, timeout_s)
        self._link: Final = link
        self._rng: Final = rng
        self._seen: Final[dict[str, str]] = {}
        self._loaded: Final[set[str]] = set()
        self._is_watching = False
        self._asks_readonly: Final = readonly
        self._begins_readonly: Final = begins_readonly
        self._writes_cache: Final = writes_cache
        self._is_plain: Final = is_plain
        self._mode = 0, "RESET"
        """The last of `MODES` that it has sent, and on which connection."""

    def _last_chain(self) -> int:
        return self._link.chain

    def _connection(self) -> int:
        return self._link.count

    def _evictable(self) -> bool | None:
        return True if self._writes_cache else None

    async def _read_level(self, way: str) -> str:
        """Maybe change how the connection reads; returns the level of a read in this way."""
        if self._asks_readonly and self._rng.random() < MODE_RATE:
            mode = self._rng.choice(MODES)
            self._expect(await self._one([mode]), "OK", "RESET")
            if mode == "RESET":
                await self._link.log_in()
            self._mode = self._link.count, mode
        return self._level_of(way)

    def _level_of(self, way: str) -> str:
        connection, mode = self._mode
        is_as_new = connection != self._link.count or mode == "RESET"
        is_readonly = self._begins_readonly if is_as_new else mode == "READONLY"
        return OWN_REPLICA if is_readonly and way in (PLAIN, PIPELINE) else ORDINARY

    def forget_node(self) -> None:
        """Let a plain client choose any node when it connects again."""
        self._link.node = ""

    def seen(self, key: str) -> str | None:
        """Return the last value that this client has read by a single-key call."""
        return self._seen.get(key)

    # ------------------------------------------------------------------ one key

    async def get(self, key: str, **_: Any) -> str | None:
        """Read a key; None if it is absent."""
        way = await self._begin(PLAIN, PLAIN, TRANSACTION, SCRIPT)
        command = await self._script(_READ, key) if way == SCRIPT else ["GET", key]
        with self._calls(Action.GET, [key], await self._read_level(way)) as call:
            value: str | None = await self._one(command, is_queued=way == TRANSACTION)
            call.ok(key, value=value)
        if value is not None:
            self._seen[key] = value
        return value

    async def read_back(self, key: str) -> None:
        """Read a key at once, before the replica of the node may have the last write."""
        with self._calls(Action.GET, [key], self._level_of(PLAIN)) as call:
            call.ok(key, value=await self._one(["GET", key]))

    async def set(self, key: str, value: str, ttl_s: float | None = None, **_: Any) -> None:
        """Write a key."""
        way = await self._begin(PLAIN, TRANSACTION)
        with self._calls(Action.SET, [key], values=[value], ttl_s=ttl_s) as call:
            self._expect(await self._write(way, ["SET", key, value, *_expiry(ttl_s)], call), "OK")
            call.ok(key)

    async def delete(self, key: str, **_: Any) -> None:
        """Delete a key, whether or not it exists."""
        way = await self._begin(PLAIN, TRANSACTION)
        with self._calls(Action.DELETE, [key], ATOMIC) as call:
            count = await self._write(way, ["DEL", key], call)
            call.ok(key, existed=bool(self._expect(count, 0, 1)))

    async def expire(self, key: str, ttl_s: float | None, **_: Any) -> None:
        """Set the time to live of a key, or remove it with None."""
        way = await self._begin(PLAIN, TRANSACTION)
        change: Command = ["PERSIST", key] if ttl_s is None else ["PEXPIRE", key, _ms(ttl_s)]
        with self._calls(Action.EXPIRE, [key], ATOMIC, ttl_s=ttl_s) as call:
            if way == PLAIN and ttl_s is not None:
                count = await self._one(change)
            else:  # PERSIST answers 0 also for a value without expiry
                _, count = await self._transaction([change, ["EXISTS", key]])
            call.ok(key, found=bool(self._expect(count, 0, 1)))

    async def add(self, key: str, value: str, ttl_s: float | None = None) -> None:
        """Write a key if it is absent."""
        more_ways = (SCRIPT, WATCH) if ttl_s is None else ()
        way = await self._begin(PLAIN, TRANSACTION, *more_ways)
        if way == WATCH:
            await self._watch_and_set(key, value)
        elif way == SCRIPT:
            await self._swap(key, None, value)
        else:
            with self._calls(Action.ADD, [key], ATOMIC, values=[value], ttl_s=ttl_s) as call:
                answer = await self._write(way, ["SET", key, value, "NX", *_expiry(ttl_s)])
                call.ok(key, applied=self._expect(answer, "OK", None) is not None)

    async def replace(self, key: str, value: str, *, expected: str | None) -> None:
        """Write a key if it holds the expected value, or the one that a read after WATCH finds."""
        if await self._begin(WATCH, WATCH, SCRIPT) == WATCH:
            await self._watch_and_set(key, value)
        else:
            await self._swap(key, expected, value)

    async def delete_seen(self, key: str) -> None:
        """Delete a key if it still holds the value that this client has seen last, as locks do."""
        await self._begin(SCRIPT)
        await self._swap(key, self._seen[key], None)

    async def update(self, key: str, new_value: Callable[[], str], ttl_s: float) -> None:
        """Write a key and keep its expiry; if it is absent, add it with this time to live."""
        way = await self._begin(PLAIN, TRANSACTION)
        value = new_value()
        with self._calls(Action.REPLACE, [key], ATOMIC, values=[value], keep_ttl=True) as call:
            answer = await self._write(way, ["SET", key, value, "XX", "KEEPTTL"])
            call.ok(key, applied=self._expect(answer, "OK", None) is not None)
        if answer is None:
            await self.add(key, new_value(), ttl_s)

    async def incr(self, key: str, ttl_s: float | None = None) -> None:
        """Add to a key that is absent or holds a number of `new_number`.

        The TTL applies only to a new key.
        """
        if ttl_s is not None:
            await self._incr_in_window(key, ttl_s)
            return
        way = await self._begin(PLAIN, TRANSACTION, SCRIPT, WATCH, PIPELINE)
        if way == WATCH:
            found, watched_s = await self._watch(key)
            total = int(found or 0) + 1
            with self._calls(Action.INCR, [key], ATOMIC, amount=1, watched_s=watched_s) as call:
                await self._write(TRANSACTION, ["SET", key, total, "KEEPTTL"])
                call.ok(key, value=str(total))
        elif way == PIPELINE:
            await self._incr_in_pipeline(key)
        elif way == TRANSACTION:  # two commands in one step are one increment by 2
            with self._calls(Action.INCR, [key], ATOMIC, amount=2) as call:
                first, total = await self._transaction([["INCR", key]] * 2)
                call.ok(key, value=str(self._expect(total, first + 1)))
        else:
            script = await self._script(_ADD, key) if way == SCRIPT else ()
            with self._calls(Action.INCR, [key], ATOMIC, amount=1) as call:
                with self._message(is_wanted=bool(script)) as text:
                    total = await self._one([*script, text, 1] if script else ["INCR", key])
                call.ok(key, value=str(int(total)))

    async def _incr_in_window(self, key: str, ttl_s: float) -> None:
        way = await self._begin(TRANSACTION, SCRIPT)
        script = await self._script(_COUNT_IN_WINDOW, key) if way == SCRIPT else ()
        with self._calls(Action.INCR, [key], ATOMIC, amount=1, ttl_s=ttl_s) as call:
            if script:
                total = await self._one([*script, _ms(ttl_s)])
            else:
                begin: Command = ["SET", key, 0, "NX", *_expiry(ttl_s)]
                _, total = await self._transaction([begin, ["INCR", key]])
            call.ok(key, value=str(total))

    async def _incr_in_pipeline(self, key: str) -> None:
        with ExitStack() as stack:
            calls = [
                stack.enter_context(self._calls(Action.INCR, [key], ATOMIC, amount=1))
                for _ in range(self._rng.randint(2, 3))
            ]
            answers = await self._ask([["INCR", key]] * len(calls))
            for call, answer in zip(calls, answers, strict=True):
                self._end(call, key, answer, value=str(answer))

    async def _swap(self, key: str, expected: str | None, value: str | None) -> None:
        """Compare and set by a script; None stands for an absent key."""
        script = await self._script(_SWAP, key)
        if expected is None:
            action = Action.ADD
        elif value:
            action = Action.REPLACE
        else:
            action = Action.DELETE
        values = [value] if value else []
        with (
            self._calls(action, [key], ATOMIC, values=values, expected=expected) as call,
            self._message(call, applied=True) as text,
        ):
            answer = await self._one([*script, text, expected or "", value or ""])
            if not self._expect(answer, 0, 1) and text:
                self._recorder.published[text].outcome = OperationOutcome.FAILED
            call.ok(key, applied=bool(answer))

    # ------------------------------------------------------------------ several keys

    async def get_many(self, keys: Sequence[str], **_: Any) -> None:
        """Read several keys."""
        way = await self._begin(PLAIN, PIPELINE, TRANSACTION)
        level = await self._read_level(way)
        with self._calls(Action.GET, keys, level, batch=self._recorder.next_batch()) as call:
            if way == PLAIN:
                answers = await self._one(["MGET", *keys])
            else:
                answers = await self._each(way, [["GET", key] for key in keys])
            for key, answer in zip(keys, answers, strict=True):
                self._end(call, key, answer, value=answer)

    async def set_many(self, items: Mapping[str, str], **_: Any) -> None:
        """Write several keys."""
        way = await self._begin(PLAIN, PIPELINE, TRANSACTION)
        batch = self._recorder.next_batch()
        with self._calls(Action.SET, [*items], values=[*items.values()], batch=batch) as call:
            if way == PLAIN:
                words = [word for item in items.items() for word in item]
                answers = [await self._one(["MSET", *words])] * len(items)
            else:
                answers = await self._each(way, [["SET", *item] for item in items.items()])
            for key, answer in zip(items, answers, strict=True):
                self._end(call, key, answer)

    async def delete_many(self, keys: Sequence[str], **_: Any) -> None:
        """Delete several keys."""
        way = await self._begin(PLAIN, PIPELINE, TRANSACTION)
        with self._calls(Action.DELETE, keys, ATOMIC, batch=self._recorder.next_batch()) as call:
            if way == PLAIN:
                answers = [await self._one(["DEL", *keys])] * len(keys)
            else:
                answers = await self._each(way, [["DEL", key] for key in keys])
            for key, answer in zip(keys, answers, strict=True):
                self._end(call, key, answer)

    async def _each(self, way: str, commands: Sequence[Command]) -> list[Any]:
        return await (self._ask if way == PIPELINE else self._transaction)(commands)

    # ------------------------------------------------------------------ WATCH

    async def _watch(self, key: str) -> tuple[str | None, float]:
        """Watch a key, read it, and take some time; returns its value, and when it watched."""
        try:
            self._expect(await self._one(["WATCH", key]), "OK")
            watched_s = self._recorder.now_s()
            with self._calls(Action.GET, [key]) as call:
                found = await self._one(["GET", key])
                call.ok(key, value=found)
        except ClusterError:
            await self._link.close()  # so that later transactions watch nothing
            raise
        await trio.sleep(self._rng.choice(THINK_S))
        self._is_watching = True
        return found, watched_s

    async def _watch_and_set(self, key: str, value: str) -> None:
        """Write a key if it holds what a read has found."""
        found, watched_s = await self._watch(key)
        action = Action.ADD if found is None else Action.REPLACE
        with self._calls(
            action, [key], ATOMIC, values=[value], expected=found, watched_s=watched_s
        ) as call:
            (answer,) = await self._transaction([["SET", key, value]], call, applied=True)
            self._expect(answer, "OK")
            call.ok(key, applied=True)

    # ------------------------------------------------------------------ commands and answers

    async def _begin(self, *ways: str) -> str:
        """Connect if need be, often wait for the next rush, and draw a way."""
        if self._is_plain:
            await self._link.open(self._link.node)
            return PLAIN
        if self._rng.random() < MOVE_RATE:
            await self._link.close()
        await self._link.open()
        if self._rng.random() < RUSH_RATE:
            until_rush_s = RUSH_EVERY_S - self._recorder.now_s() % RUSH_EVERY_S
            await trio.sleep(until_rush_s + self._rng.uniform(0.0, RUSH_S))
        return self._rng.choice(ways)

    async def _script(self, source: str, key: str) -> Command:
        """Return the first words of a command that runs a script, maybe loaded at another node."""
        if prefix := self._link.use.prefix:  # SCRIPT LOAD would store a key outside the prefix
            return ["EVAL", source.replace(f"'{CHANNEL}'", f"'{prefix}{CHANNEL}'"), 1, key]
        if self._rng.getrandbits(1):
            return ["EVAL", source, 1, key]
        name = hashlib.sha1(source.encode(), usedforsecurity=False).hexdigest()
        if source not in self._loaded:
            self._expect(await self._one(["SCRIPT", "LOAD", source]), name)
            self._loaded.add(source)
        return ["EVALSHA", name, 1, key]

    async def _write(self, way: str, command: Command, *proven: RecordedCall) -> Any:
        if way == PLAIN:
            return await self._one(command)
        (answer,) = await self._transaction([command], *proven)
        return answer

    async def _one(self, command: Command, *, is_queued: bool = False) -> Any:
        """Return the answer to a command, or raise its error."""
        (answer,) = await (self._transaction if is_queued else self._ask)([command])
        return self._unless_error(answer)

    async def _ask(self, commands: Sequence[Command]) -> list[Any]:
        answers = await self._link.ask(commands, self._timeout_s)
        if reason := self._link.reason_to_repeat(answers):
            raise self._error_of(reason)
        return answers

    async def _transaction(
        self, commands: Sequence[Command], *proven: RecordedCall, **answer: Any
    ) -> list[Any]:
        """Return the answers to commands between MULTI and EXEC, or raise why there are none.

        A message may stand between them; see `_message`.
        """
        with self._message(*proven, **answer) as text:
            queued = list(commands)
            publish_at = self._rng.randint(0, len(commands))
            if text:
                queued.insert(publish_at, ["PUBLISH", CHANNEL, text])
            is_watching = self._is_watching
            self._is_watching = False
            *noted, answers = await self._ask([["MULTI"], *queued, ["EXEC"]])
            self._expect(noted, ["OK", *["QUEUED"] * len(queued)])
            if self._unless_error(answers) is None:
                make_error = Unavailable if is_watching else self._wrong
                raise make_error("EXEC returned nil")
            publish_answer = answers.pop(publish_at) if text else None
            if isinstance(publish_answer, ErrorReply):
                publication = self._recorder.published[text]
                publication.outcome = _outcome_of(self._error_of(publish_answer))
                publication.complete_s = self._recorder.now_s()
        if any(isinstance(each, ErrorReply) for each in answers):
            raise self._wrong(f"EXEC returned {answers}, but no command could fail")
        return list(answers)

    @contextmanager
    def _message(
        self, *proven: RecordedCall, is_wanted: bool = True, **answer: Any
    ) -> Iterator[str]:
        """Yield the text of a message that the block publishes, or often an empty one.

        Once it is heard, the operations of `proven` have succeeded with this answer.
        """
        if not is_wanted or self._rng.random() >= PUBLISH_RATE:
            yield ""
            return
        recorder = self._recorder
        text = self.new_value()
        publication = Publication(
            connection=(self.name, self._link.count), invoke_s=recorder.now_s()
        )
        recorder.published[text] = publication
        recorder.proofs[text] = _prove(proven, answer)
        try:
            yield text
        except ClusterError as error:
            publication.outcome = _outcome_of(error)
            raise
        else:
            if (
                publication.complete_s > recorder.now_s()
                and publication.outcome is OperationOutcome.UNKNOWN
            ):
                publication.outcome = OperationOutcome.OK
        finally:
            publication.complete_s = recorder.now_s()
            recorder.proofs.pop(text, None)

    def _end(self, call: RecordedCall, key: str, answer: Any, **fields: Any) -> None:
        """Record the answer to one command of a pipeline."""
        if isinstance(answer, ErrorReply):
            call.failed(key, self._error_of(answer))
        else:
            call.ok(key, **fields)

    def _unless_error(self, answer: Any) -> Any:
        if isinstance(answer, ErrorReply):
            raise self._error_of(answer)
        return answer

    def _error_of(self, answer: ErrorReply) -> ClusterError:
        """Return an error that says whether the command may have been executed."""
        if answer.text.startswith("NOSCRIPT"):
            self._loaded.clear()
        return error_of(answer) or self._wrong(f"a command failed with {answer.text!r}")

    def _expect(self, answer: Any, *possible: Any) -> Any:
        if answer not in possible:
            raise self._wrong(f"it got {answer!r}, where Redis answers one of {possible}")
        return answer

    def _wrong(self, what: str) -> ClusterError:
        """Record an answer that Redis never gives; the outcome of its command is unknown."""
        text = f"{self.name}: {what}."
        self._recorder.wrong.append(Violation(REDIS_ANSWERS, text, at_s=self._recorder.now_s()))
        return Timeout(what)


def error_of(answer: ErrorReply) -> ClusterError | None:
    """Return an error that says whether the command may have run; None if no fault causes it."""
    if answer.text.startswith(NOTHING_DONE) or answer.text.endswith("nothing was written"):
        return Unavailable(answer.text)
    if answer.text.startswith(ONLY_THIS_FAILED):
        return Unavailable(answer.text)
    if answer.text.startswith("ERR ") and any(x in answer.text for x in UNSURE):
        return Timeout(answer.text)
    return None


def _prove(calls: Sequence[RecordedCall], answer: Mapping[str, Any]) -> Callable[[], None]:
    def prove() -> None:
        for call in calls:
            for key in list(call.open):
                call.ok(key, **answer)

    return prove


def _outcome_of(error: ClusterError) -> OperationOutcome:
    return OperationOutcome.FAILED if error.executed is False else OperationOutcome.UNKNOWN


def _expiry(ttl_s: float | None) -> Command:
    return [] if ttl_s is None else ["PX", _ms(ttl_s)]


def _ms(seconds: float) -> int:
    return round(seconds * 1000)
