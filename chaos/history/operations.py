"""The operations of all clients and their answers, by which checkers judge a run.

A `History` is filled during a run: `begin` when a client invokes an operation, `end` when it learns
the outcome or gives up. A completed operation is an `Operation`, plain data.

**Time.** Moments are seconds since the start of the run. The order of the calls of `begin` and
`end` is the order in which things happened, so each moment is later than the one recorded before,
if need be by the smallest step of a float. If an operation begins at the virtual instant at which
another one ends, their order is therefore known. Only operations of one batch share the moment at
which they begin.

**Values.** Every set, add and replace writes a value that no other operation of the history writes.
So a checker knows which write a read has seen, and which one a replace has followed.

**Counters.** A key that is incremented holds numbers. Amounts are above 0, and each sum shows which
set it was counted from: see `chaos.history.counter_values`.

Nothing here judges; that is `chaos.checkers`.
"""

import enum
import math
from collections.abc import Iterable, Mapping
from typing import Any, Final, Self

import attrs

from chaos.history.counter_values import is_settable


class OperationOutcome(enum.StrEnum):
    """What a client knows about an operation when it stops waiting for it."""

    OK = "ok"
    """It took effect, or was answered."""
    FAILED = "failed"
    """It was certainly not executed, and never will be."""
    UNKNOWN = "unknown"
    """A write may have taken effect, may do so later, or never."""


class Action(enum.StrEnum):
    """The kind of an operation."""

    GET = "get"
    SET = "set"
    DELETE = "delete"
    TOUCH = "touch"
    """Prolong the time to live, never shorten it."""
    EXPIRE = "expire"
    """Set the time to live, or remove it."""
    ADD = "add"
    """Set the key if it is absent."""
    REPLACE = "replace"
    """Set the key if it holds the expected value."""
    INCR = "incr"
    """Add to the number that the key holds."""


WRITERS: Final = frozenset((Action.SET, Action.ADD, Action.REPLACE))
"""Actions that write a value of their own."""

LIFE: Final = frozenset((Action.TOUCH, Action.EXPIRE))
"""Actions that change when a value expires, and answer whether there is one."""


@attrs.frozen(kw_only=True)
class Operation:
    """One operation of a client on one key, from its invocation to its outcome.

    Attributes:
        number: position in the history, in order of invocation, from 1.
        client: its session: "c1", ...
        action: the kind of operation.
        key: the key.
        value: the value that a set, add or replace writes; what a successful get read, None if
            absent; the sum after a successful incr.
        invoke_s: when the client invoked it, in seconds since the start of the run.
        complete_s: when the client learnt the outcome or gave up.
        outcome: what the client learnt.
        level: "ONE", "QUORUM", "ALL" or "LINEARIZABLE".
        expected: the value that a replace or delete requires; None: any value, and for a delete
            also an absent key.
        expected_stamp: the version that the condition named; empty if it named the value.
        applied: whether the condition of a successful add, replace or delete was met, so that it
            wrote; None: it has no condition, or that is unknown.
        amount: what an incr adds.
        ttl_s: time to live in seconds that the operation gives; None: no expiry. An incr gives it
            only to an absent key.
        keep_ttl: whether a set or replace keeps the expiry of the value that it finds.
        evictable: whether the caller declared what it writes to be cache, or state; None: neither.
        stamp: the version as text, if one was answered. Texts order as versions do.
        found: whether a successful touch or expire found the key; None: unknown.
        existed: whether a successful delete without a condition removed a value; None: unknown.
        error: class name and message of the exception.
        chain: trace id in the trace; 0: unknown.
        batch: number of the batch call that it was part of; 0: it was a single call.
        final: whether it is a read made after the faults ended and the cluster had time to settle.
        near_s: how long the client keeps values in its own memory, in seconds, if this read may
            have been served from there; else 0.
        watched_s: when WATCH was answered, if it is a write of a transaction that watched the key.
        connection: the number of the connection of a Redis client, from 1; each is a session.
        host: the name of the near cache that the client shares with others; empty if there is none.
    """

    number: int
    client: str
    action: Action
    key: str
    value: str | None = None
    invoke_s: float
    complete_s: float
    outcome: OperationOutcome
    level: str
    expected: str | None = None
    expected_stamp: str = ""
    applied: bool | None = None
    amount: int = 0
    ttl_s: float | None = None
    keep_ttl: bool = False
    evictable: bool | None = None
    stamp: str = ""
    found: bool | None = None
    existed: bool | None = None
    error: str = ""
    chain: int = 0
    batch: int = 0
    final: bool = False
    near_s: float = 0.0
    watched_s: float = 0.0
    connection: int = 0
    host: str = ""

    @property
    def is_write(self) -> bool:
        """Whether it wrote or may have written: not a read, and no condition that was not met."""
        is_writer = self.action is not Action.GET and self.action not in LIFE
        return is_writer and self.applied is not False

    @property
    def is_answer(self) -> bool:
        """Whether it shows if the key has a value: a get, or an answered touch or expire."""
        return self.action is Action.GET or self.found is not None

    @property
    def effect_end_s(self) -> float:
        """When it can no longer take effect for the first time: never, for an unknown write."""
        if self.outcome is OperationOutcome.UNKNOWN and self.action is not Action.GET:
            return math.inf
        return self.complete_s


class History:
    """The operations of one run, in order of invocation."""

    def __init__(self) -> None:
        self._open: dict[int, dict[str, Any]] = {}
        self._closed: dict[int, Operation] = {}
        self._written: set[str] = set()
        self._counted: set[str] = set()
        """Keys that are incremented."""
        self._texts: set[str] = set()
        """Keys that hold values that cannot be incremented."""
        self._batch = 0
        self._batch_invoke_s = 0.0
        self._last_s = -math.inf
        self._count = 0
        self._sorted: list[Operation] | None = None

    def begin(
        self,
        client: str,
        action: Action,
        key: str,
        *,
        at_s: float,
        level: str,
        value: str | None = None,
        expected: str | None = None,
        expected_stamp: str = "",
        amount: int = 0,
        ttl_s: float | None = None,
        keep_ttl: bool = False,
        evictable: bool | None = None,
        batch: int = 0,
        final: bool = False,
        near_s: float = 0.0,
        watched_s: float = 0.0,
        connection: int = 0,
        host: str = "",
    ) -> int:
        """Record that a client invokes an operation, and return its number.

        Raises:
            ValueError: a set has no value, or one that was written before; or an incremented key
                holds other values than numbers.
        """
        if action in WRITERS:
            if value is None:
                raise ValueError(f"the {action.value} of {key!r} needs a value")
            if value in self._written:
                raise ValueError(f"values must be unique: {value!r} is written twice")
            self._written.add(value)
        elif value is not None:
            raise ValueError(f"the {action.value} of {key!r} writes no value")
        self._check_counted(action, key, value, amount)
        self._count += 1
        self._open[self._count] = {
            "number": self._count,
            "client": client,
            "action": action,
            "key": key,
            "value": value,
            "invoke_s": self._invoked(at_s, batch),
            "level": level,
            "expected": expected,
            "expected_stamp": expected_stamp,
            "amount": amount,
            "ttl_s": ttl_s,
            "keep_ttl": keep_ttl,
            "evictable": evictable,
            "batch": batch,
            "final": final,
            "near_s": near_s,
            "watched_s": watched_s,
            "connection": connection,
            "host": host,
        }
        return self._count

    def end(
        self,
        number: int,
        at_s: float,
        outcome: OperationOutcome,
        *,
        value: str | None = None,
        stamp: str = "",
        found: bool | None = None,
        existed: bool | None = None,
        applied: bool | None = None,
        error: str = "",
        chain: int = 0,
    ) -> Operation:
        """Record the outcome of an operation, or that its client gave up.

        Returns:
            The completed operation.

        Raises:
            ValueError: it was never begun or has already ended; or the answer has a value, though
                it was no get or incr, or says whether a key was found, though it was no touch or
                expire.
        """
        begun = self._open.get(number)
        if begun is None:
            raise ValueError(f"operation {number} is not in progress")
        if value is not None:
            if begun["action"] not in (Action.GET, Action.INCR):
                raise ValueError(f"operation {number} is not a get: it reads no value")
            begun["value"] = value
        if found is not None and begun["action"] not in LIFE:
            raise ValueError(f"operation {number} is not a touch: it does not say what it found")
        del self._open[number]
        operation = Operation(
            **begun,
            complete_s=self.moment(at_s),
            outcome=outcome,
            stamp=stamp,
            found=found,
            existed=existed,
            applied=applied,
            error=error,
            chain=chain,
        )
        self._closed[number] = operation
        self._sorted = None
        return operation

    def close(self, at_s: float) -> None:
        """End the run: operations still under way get an unknown outcome."""
        for number in list(self._open):
            self.end(
                number, at_s, OperationOutcome.UNKNOWN, error="still in progress when the run ended"
            )

    def closed_copy(self, at_s: float) -> "History":
        """Return the history as if the run ended now; this one stays open."""
        copy = History()
        copy._open = self._open.copy()
        copy._closed = self._closed.copy()
        copy._count = self._count
        copy._last_s = self._last_s
        copy.close(at_s)
        return copy

    @property
    def operations(self) -> list[Operation]:
        """The completed operations, in order of invocation. Do not change the list."""
        if self._sorted is None:
            self._sorted = [self._closed[number] for number in sorted(self._closed)]
        return self._sorted

    def of_key(self, key: str) -> list[Operation]:
        """Return the completed operations on a key, in order of invocation."""
        return [operation for operation in self.operations if operation.key == key]

    def keys(self) -> list[str]:
        """Return the keys of all completed operations, in the order of first use."""
        return list(dict.fromkeys(operation.key for operation in self.operations))

    def as_json(self) -> list[dict[str, Any]]:
        """Return the completed operations as plain rows, which `from_json` reads back exactly."""
        return [attrs.asdict(operation, value_serializer=_plain) for operation in self.operations]

    @classmethod
    def from_json(cls, rows: Iterable[Mapping[str, Any]]) -> Self:
        """The history that `as_json` wrote; a chain may be text, hexadecimal.

        Raises:
            ValueError: two operations write one value, a number occurs twice, a name is wrong, or
                a key is incremented that holds something else than numbers.
            TypeError: a row has a field too many or too few.
        """
        history = cls()
        for row in rows:
            kinds = {"action": Action(row["action"]), "outcome": OperationOutcome(row["outcome"])}
            chain = row.get("chain", 0)
            if isinstance(chain, str):
                chain = int(chain, 16)
            operation = Operation(**{**row, **kinds, "chain": chain})
            if operation.number in history._closed:
                raise ValueError(f"operation {operation.number} occurs twice")
            history._closed[operation.number] = operation
            history._count = max(history._count, operation.number)
            history._last_s = max(history._last_s, operation.complete_s)
        check_unique_values(history.operations)
        writers = (one for one in history.operations if one.action in WRITERS)
        history._written = {one.value for one in writers if one.value is not None}
        for one in history.operations:
            history._check_counted(one.action, one.key, one.value, one.amount)
        return history

    def _check_counted(self, action: Action, key: str, value: str | None, amount: int) -> None:
        """Note how a key is used, and raise if increments cannot be judged on it."""
        if action is Action.INCR:
            if amount < 1:
                raise ValueError(f"the incr of {key!r} adds at least 1, not {amount}")
            self._counted.add(key)
        elif action in WRITERS and not is_settable(value or ""):
            self._texts.add(key)
        else:
            return
        if key in self._counted and key in self._texts:
            raise ValueError(f"{key!r} is incremented: it takes only numbers of new_number()")

    def _invoked(self, at_s: float, batch: int) -> float:
        """Return the moment of an invocation; the operations of a batch share one."""
        if batch and batch == self._batch:
            return self._batch_invoke_s
        moment_s = self.moment(at_s)
        if batch:
            self._batch = batch
            self._batch_invoke_s = moment_s
        return moment_s

    def moment(self, at_s: float) -> float:
        """Return `at_s`, moved behind the last moment that was recorded."""
        if at_s <= self._last_s:
            at_s = math.nextafter(self._last_s, math.inf)
        self._last_s = at_s
        return at_s


def check_unique_values(operations: Iterable[Operation]) -> None:
    """Check that no value is written twice.

    Raises:
        ValueError: two operations write the same value, or one writes none.
    """
    seen: set[str] = set()
    for operation in operations:
        if operation.action in WRITERS:
            if operation.value is None:
                raise ValueError(f"the {operation.action.value} of {operation.key!r} needs a value")
            if operation.value in seen:
                raise ValueError(f"values must be unique: {operation.value!r} is written twice")
            seen.add(operation.value)


def _plain(_instance: object, _field: object, value: Any) -> Any:
    return value.value if isinstance(value, enum.Enum) else value
