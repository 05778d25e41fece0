"""The cluster as commands use it: records of keys, and calls that a key's coordinator executes.

This node coordinates plain reads and writes, and calls on the keys whose first owner it is
(`local_requests`). Everything else, and requests that it cannot execute now, go through an ordinary
client of the cluster (`own_client`), which finds the owners of each key. So the same rules apply as
for all other clients.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from itertools import count
from typing import Any, Final

from cluster.client import Consistency
from cluster.client.drivers.base import Driver
from cluster.client.machine.operation import (
    AtomicOperation,
    ControlOperation,
    DeleteOperation,
    ReadOperation,
    WriteOperation,
)
from cluster.core.key_limits import REDIS_REQUEST_KEYS_MAX
from cluster.core.messages.operations import AtomicKind
from cluster.core.redis.answers import Answer, AnswerError, Problem, decoded
from cluster.core.redis.calls import Call, body_of_calls
from cluster.core.storage.record import value_of
from cluster.errors import (
    ClusterError,
    Draining,
    Forbidden,
    Overloaded,
    StoreFull,
    Unauthorized,
    Unavailable,
    ValueTooLarge,
)
from cluster.gateway.redis.records.local_requests import (
    ELSEWHERE,
    LEFT_OUT,
    LocalCall,
    LocalRequests,
)
from cluster.gateway.redis.records.shared_steps import SharedSteps, StepOutcome
from cluster.services.messages.peers import Members

LOOKED_AT_ONCE: Final = 16
"""Keys that are read at a time, if only something about each value matters."""
_ANY_SIZE: Final = 1 << 62
"""The largest value, if the coordinator knows no lower limit."""

CODES: Final[Mapping[type[ClusterError], str]] = {
    Draining: "CLUSTERDOWN",
    Forbidden: "NOPERM",
    Overloaded: "TRYAGAIN",
    StoreFull: "OOM",
    Unauthorized: "NOAUTH",
    Unavailable: "CLUSTERDOWN",
}
"""The first word of an error, by which Redis clients distinguish errors; `ERR` for all others."""


def problem_of(error: ClusterError) -> Problem:
    """The answer to a command that the cluster could not execute."""
    if isinstance(error, ValueTooLarge):
        return Problem(f"ERR string exceeds maximum allowed size (proto-max-bulk-len): {error}")
    return Problem(f"{CODES.get(type(error), 'ERR')} {error}")


class RecordStore:
    """Executes operations; each outcome is a result or a `ClusterError`.

    Args:
        driver: returns the driver of a connected client.
        timeout_s: for each operation.
        read_level: consistency of reads.
        write_level: consistency of writes that do not depend on what a key holds.
        local: coordinates requests at this node; None: the client does everything.
        members: returns the nodes that this one knows, so that those outside the ring can be asked.
    """

    def __init__(
        self,
        driver: Callable[[], Awaitable[Driver]],
        timeout_s: float,
        read_level: Consistency = Consistency.QUORUM,
        write_level: Consistency = Consistency.QUORUM,
        local: LocalRequests | None = None,
        members: Callable[[], Awaitable[Members]] | None = None,
    ) -> None:
        self._members: Final = members
        self._driver: Final = driver
        self.timeout_s: Final = timeout_s
        self._read_level: Final = read_level
        self._write_level: Final = write_level
        self._local: Final = local
        self._for_steps: Final = None if read_level is Consistency.ONE else local
        """A read at ONE sees only the writes that the session of the client knows."""
        self._steps: Final = SharedSteps(self._execute_step)
        self.seeds: Final = count()
        """For the cells of keys that are read here; see `KeyCell.seed`."""

    async def read(self, keys: Sequence[bytes]) -> Sequence[Any]:
        """The record of each key, or None; keys are distinct."""
        records = list[Any]()
        for some in self._pieces(keys):
            records += await self.records(some, self.begin_read(some))
        return records

    async def read_to_change(self, keys: Sequence[bytes]) -> Sequence[Any]:
        """The same for scripts and transactions: their clients never read anything older again."""
        records = await self.read(keys)
        if self._local is not None:
            self._local.own.saw(keys, records)
        return records

    def expect_own_reads(self) -> None:
        """Note that a client wants to read the own copy of this node; see `LocalReads.expect`."""
        if self._local is not None:
            self._local.own.expect()

    def together(self) -> AbstractContextManager[None]:
        """Return a block whose reads and writes share one round of messages."""
        return self._local or nullcontext()

    async def look_at(self, keys: Sequence[bytes]) -> AsyncGenerator[tuple[bytes, Any], None]:
        """The record of each key, or None; few are held at a time, since values may be large.

        Raises:
            ClusterError: a key cannot be read.
        """
        for at in range(0, len(keys), LOOKED_AT_ONCE):
            some = keys[at : at + LOOKED_AT_ONCE]
            records = await self.records(some, self.begin_read(some))
            for key, record in zip(some, records, strict=True):
                if isinstance(record, ClusterError):
                    raise record
                yield key, record

    async def write(self, values: Mapping[bytes, bytes], ttl_ms: int) -> Sequence[Any]:
        """Store a value for each key; returns stamps."""
        stamps = list[Any]()
        for some in self._pieces([*values]):
            piece = {key: values[key] for key in some}
            stamps += await self.stamps(piece, ttl_ms, self.begin_write(piece, ttl_ms))
        return stamps

    def begin_read(
        self, keys: Sequence[bytes], *, is_alone: bool = False, own_since: float | None = None
    ) -> LocalCall | None:
        """Begin to read keys at this node, if it can coordinate that; see `records`.

        Args:
            keys: those of one request, as for `begin_write`.
            is_alone: whether their records are large, so that small ones should not wait for them.
            own_since: when the client has connected, if the own copy may answer it.
        """
        if self._local is None:
            return None
        if own_since is not None and (call := self._local.read_own(keys, own_since)) is not None:
            return call
        read = self._local.read_alone if is_alone else self._local.read
        return read(keys, self._read_level)

    def begin_write(self, values: Mapping[bytes, bytes], ttl_ms: int) -> LocalCall | None:
        """Begin to store values at this node, if it can coordinate that; see `stamps`."""
        if self._local is None:
            return None
        return self._local.write([*values], [*values.values()], ttl_ms, self._write_level)

    @property
    def has_contended(self) -> bool:
        """Whether `is_contended` may hold for any key."""
        return self._local is not None and self._local.has_contended

    def is_contended(self, key: bytes) -> bool:
        """Whether the coordinator of a key should store its values, since others write it, too."""
        return self._local is not None and self._local.is_contended(key)

    async def records(
        self, keys: Sequence[bytes], begun: LocalCall | None, *, leaves_out: bool = False
    ) -> Sequence[Any]:
        """Wait for a call of `begin_read`; the driver reads the keys that this node could not.

        Args:
            keys: as passed to `begin_read`.
            begun: the call; None: this node cannot coordinate it.
            leaves_out: whether some outcomes may be `LEFT_OUT`. If not, these keys are read again.
        """
        outcomes = () if begun is None else begun.outcomes or await begun.wait()
        if begun is not None and not begun.has_all and not leaves_out and LEFT_OUT in outcomes:
            outcomes = await self._with_left_out(begun, outcomes)
        if _is_done(begun, outcomes):
            return outcomes
        driver = await self._driver()
        deadline = driver.deadline(self.timeout_s)
        operation = ReadOperation(self._read_level, deadline, _left(keys, outcomes))
        await driver.run(operation)
        return _filled(outcomes, operation.outcomes)

    async def _with_left_out(self, begun: LocalCall, outcomes: Sequence[Any]) -> Sequence[Any]:
        """Read the records for which the reply had no room, one after the other."""
        found = list(outcomes)
        for at, key in enumerate(begun.keys):
            if found[at] is LEFT_OUT and self._local is not None:
                call = self._local.read_alone((key,), self._read_level, begun.deadline)
                (found[at],) = await call.wait()
        return found

    async def stamps(
        self, values: Mapping[bytes, bytes], ttl_ms: int, begun: LocalCall | None
    ) -> Sequence[Any]:
        """Wait for a call of `begin_write`; the driver stores what this node could not."""
        outcomes = () if begun is None else begun.outcomes or await begun.wait()
        if _is_done(begun, outcomes):
            return outcomes
        keys = _left([*values], outcomes)
        try:
            driver = await self._driver()
        except ClusterError as error:  # this node does not take part now
            return _filled(outcomes, [error] * len(keys))
        deadline = driver.deadline(self.timeout_s)
        bodies = [values[key] for key in keys]
        operation = WriteOperation(self._write_level, deadline, keys, bodies, ttl_ms)
        await driver.run(operation)
        self._wrote(keys, operation.outcomes)
        return _filled(outcomes, operation.outcomes)

    def begin_delete(self, keys: Sequence[bytes]) -> LocalCall | None:
        """Begin to delete the keys of one request at this node, if it can coordinate that."""
        return None if self._local is None else self._local.delete(keys, self._write_level)

    async def delete(self, keys: Sequence[bytes], begun: LocalCall | None = None) -> Sequence[Any]:
        """Wait for a call of `begin_delete`; the driver deletes what this node could not.

        Returns stamps, whether or not the keys existed.
        """
        outcomes = () if begun is None else begun.outcomes or await begun.wait()
        if _is_done(begun, outcomes):
            return outcomes
        driver = await self._driver()
        deadline = driver.deadline(self.timeout_s)
        operation = DeleteOperation(self._write_level, deadline, _left(keys, outcomes))
        await driver.run(operation)
        self._wrote(operation.keys, operation.outcomes)
        return _filled(outcomes, operation.outcomes)

    def _wrote(self, keys: Sequence[bytes], stamps: Sequence[Any]) -> None:
        if self._local is not None:
            self._local.own.wrote(keys, stamps)

    def _pieces(self, keys: Sequence[bytes]) -> Sequence[Sequence[bytes]]:
        """Split keys into as many as this node coordinates at a time; the driver takes all."""
        if self._local is None or len(keys) <= REDIS_REQUEST_KEYS_MAX:
            return (keys,)
        return [
            keys[at : at + REDIS_REQUEST_KEYS_MAX]
            for at in range(0, len(keys), REDIS_REQUEST_KEYS_MAX)
        ]

    async def execute(
        self, bodies: Mapping[bytes, bytes], conditions: Sequence[bytes] = ()
    ) -> list[list[Answer] | ClusterError | None]:
        """Execute the calls for each key in one step of the key's order.

        Args:
            bodies: the calls, see `calls.body_of_calls`, by key.
            conditions: for each key what it must hold, see `operations.Atomic`; none: anything.

        Returns:
            The answers or the error for each key; None if it does not meet its condition.
        """
        keys = [*bodies]
        local = self._for_steps
        begun = None if local is None else local.execute(bodies, conditions)
        outcomes = () if begun is None else begun.outcomes or await begun.wait()
        if not _is_done(begun, outcomes):
            left = _left(keys, outcomes)
            try:
                driver = await self._driver()
            except ClusterError as error:  # this node does not take part now
                outcomes = _filled(outcomes, [error] * len(left))
            else:
                operation = AtomicOperation(
                    Consistency.LINEARIZABLE,
                    driver.deadline(self.timeout_s),
                    left,
                    AtomicKind.COMMAND,
                    [bodies[key] for key in left],
                    _left(conditions, outcomes) if conditions else [],
                )
                await driver.run(operation)
                outcomes = _filled(outcomes, operation.outcomes)
        return self._answers_of(keys, outcomes)

    def _answers_of(
        self, keys: Sequence[bytes], outcomes: Sequence[Any]
    ) -> list[list[Answer] | ClusterError | None]:
        self._wrote(keys, [each[0] if type(each) is tuple else each for each in outcomes])
        return [_answers(outcome) for outcome in outcomes]

    async def execute_together(self, key: bytes, calls: Sequence[Call]) -> StepOutcome:
        """Execute calls on a key in one step, maybe with those of other clients."""
        return await self._steps.execute(key, calls)

    def begin_step(self, key: bytes, call: Call) -> LocalCall | None:
        """Begin a call as a step of its own, if this node coordinates the key and has none for it.

        Pass the result to `end_step` once it has outcomes.
        """
        local = self._for_steps
        if local is None or not (
            local.own.reader.is_first_owner(key) and self._steps.try_begin(key)
        ):
            return None
        return local.execute({key: body_of_calls([call], _ANY_SIZE)}, ())

    def end_step(self, begun: LocalCall) -> StepOutcome | None:
        """Let the next step of the key begin; returns the outcome, or None if nothing was done."""
        assert begun.outcomes is not None, "the call is done"
        self._steps.let_next_begin(begun.keys[0])
        if begun.outcomes[0] is ELSEWHERE:
            return None
        return self._answers_of(begun.keys, begun.outcomes)[0]

    async def _execute_step(self, key: bytes, calls: Sequence[Call]) -> StepOutcome:
        (outcome,) = await self.execute({key: body_of_calls(calls, _ANY_SIZE)})
        assert outcome is not None, "it has no condition"
        return outcome

    async def ask(
        self,
        topic: str,
        node: str | None = None,
        *,
        timeout_s: float | None = None,
        **arguments: str | int,
    ) -> Any:
        """Ask a node a control topic, or any node.

        Raises:
            ClusterError: there is no answer.
        """
        driver = await self._driver()
        if node is not None and self._members is not None and not driver.core.seeks(node):
            for each in await self._members():
                if each.id == node:
                    driver.core.seek(node, each.address, driver.deadline(0.0))
        deadline = driver.deadline(self.timeout_s if timeout_s is None else timeout_s)
        operation = ControlOperation(
            Consistency.ONE, deadline, [b"control"], topic, arguments, node
        )
        await driver.run(operation)
        outcome = operation.outcomes[0]
        if isinstance(outcome, ClusterError):
            raise outcome
        return outcome


def _is_done(begun: LocalCall | None, outcomes: Sequence[Any]) -> bool:
    """Whether this node has executed a call for all keys."""
    return begun is not None and (begun.has_all or ELSEWHERE not in outcomes)


def _left(keys: Sequence[bytes], outcomes: Sequence[Any]) -> list[bytes]:
    """The keys without an outcome: all if there are no outcomes."""
    if not outcomes:
        return list(keys)
    return [key for key, outcome in zip(keys, outcomes, strict=True) if outcome is ELSEWHERE]


def _filled(outcomes: Sequence[Any], rest: Sequence[Any]) -> Sequence[Any]:
    """The outcomes of all keys, given those of the keys that had none."""
    others = iter(rest)
    return [next(others) if each is ELSEWHERE else each for each in outcomes] or rest


def _answers(outcome: Any) -> list[Answer] | ClusterError | None:
    if isinstance(outcome, ClusterError):
        return outcome
    _, record = outcome
    answers = None if record is None else decoded(value_of(record))
    if answers is None or isinstance(answers, list):
        return answers
    raise AnswerError("a node answered calls without a list")
