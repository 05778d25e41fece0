"""Turns operations into the calls of the product, and its answers into their outcomes."""

import itertools
from collections.abc import Callable, Container, Sequence
from math import inf
from typing import Any, Final

from chaos._selftest.explore.history import ATOMICS, VARIANTS, WRITES, KeyOperation
from cluster.client.machine import operation as batch
from cluster.client.values import has_stamp
from cluster.core.messages import operations as messages
from cluster.core.messages.operations import AtomicKind, FailureCode, Purpose
from cluster.core.storage import record as rec
from cluster.core.storage.claims import token_of
from cluster.core.storage.integers import body_of_integer, count_of_body
from cluster.core.types import Level, partition_of, partition_shift
from cluster.errors import InternalError, Timeout
from cluster.redis.core.commands.calls import answers_in, body_of_calls

PARTITIONS: Final = 2
PARTITION_OF: Final = {"x": 0, "y": 1, "z": 0}
LEVELS: Final = {level.name[0]: level for level in Level}
TOUCH_MS: Final = 7_200_000
"""The time to live that `touch` and `expire` give, unless a step has set one."""

EPOCH_MS: Final = 1_700_000_000_000
"""The true wall clock at time 0."""

ASK_AGAIN: Final = "ask again"
"""The error of a key for which a node has no answer yet. Clients hide it from users."""

_VALUE_MAX: Final = 4096

_ATOMIC_KINDS: Final = {
    "incr": AtomicKind.INCREMENT,
    "add": AtomicKind.ADD,
    "fill": AtomicKind.ADD,
    "replace": AtomicKind.REPLACE,
    "remove": AtomicKind.DELETE,
    "update": AtomicKind.UPDATE,
    "renew": AtomicKind.REPLACE,
    "release": AtomicKind.DELETE,
    "claim": AtomicKind.CLAIM,
    "store": AtomicKind.REPLACE,
    "abandon": AtomicKind.DELETE,
}


def _key(name: str) -> bytes:
    keys, shift = (f"{name}{n}".encode() for n in itertools.count()), partition_shift(PARTITIONS)
    return next(key for key in keys if partition_of(key, shift) == PARTITION_OF[name])


KEYS: Final = {name: _key(name) for name in PARTITION_OF}


def value_in(record: bytes | None) -> int | None:
    """Return the integer that a record holds; None if it has no value."""
    return count_of_body(rec.body_of(record)) if record and rec.value_of(record) else None


class PlayedCall:
    """Operations of one kind that are requested together; `on_end` gets each one that ends.

    `texts` are the values that were written as digits, which a condition has to name as such.
    """

    def __init__(
        self,
        operations: Sequence[KeyOperation],
        deadline: float,
        texts: Container[int],
        on_end: Callable[[KeyOperation], None],
    ) -> None:
        self.operations: Final = operations
        self.batch: Final = _batch_of(operations, deadline, texts)
        self._on_end: Final = on_end

    def take_reply(self, reply: messages.ClientReply) -> None:
        """End the operations that a coordinator has answered."""
        count = len(self.operations)
        outcomes: dict[int, Any]
        match reply:
            case messages.Refused():
                outcomes = dict.fromkeys(range(count), FailureCode(reply.code))
            case messages.EarlyWriteReply():
                outcomes = dict(reply.restamped)
            case messages.WriteReply():
                outcomes = dict.fromkeys(range(count), reply.stamp) | dict(reply.restamped)
            case messages.ReadReply():
                outcomes = dict(enumerate(reply.records))
            case messages.TouchReply():
                outcomes = dict(enumerate(reply.stamps))
            case messages.AtomicReply():
                outcomes = dict(enumerate(zip(reply.stamps, reply.records, strict=True)))
        for failure in getattr(reply, "failures", ()):
            outcomes[failure.index] = FailureCode(failure.code)
            if failure.message.startswith("the reply is full"):
                self.operations[failure.index].error = ASK_AGAIN
        for index, outcome in outcomes.items():
            self.end(self.operations[index], outcome)

    def end(self, operation: KeyOperation, outcome: Any) -> None:
        """End an open operation with a `FailureCode`, or an outcome of a `BatchOperation`."""
        if operation.outcome != "open":
            return
        if isinstance(outcome, FailureCode | Exception):
            cause = outcome if isinstance(outcome, FailureCode) else type(outcome)
            is_unknown = cause in (
                FailureCode.TIMEOUT,
                FailureCode.INTERNAL,
                Timeout,
                InternalError,
            )
            operation.outcome = "unknown" if is_unknown else "failed"
            name = cause.name if isinstance(cause, FailureCode) else cause.__name__
            operation.error = operation.error or name
        elif operation.kind == "claim" and outcome[1] is None:
            operation.outcome = "failed"
            operation.error = ASK_AGAIN
        else:
            operation.outcome = "ok"
            _note_result(operation, outcome)
        self._on_end(operation)


def _note_result(operation: KeyOperation, outcome: Any) -> None:
    kind = operation.kind
    stamp, record = outcome if kind in ATOMICS or kind in VARIANTS else (outcome, outcome)
    operation.stamp = rec.stamp_of(stamp or b"")
    if operation.action in WRITES:
        return
    if kind.isupper():
        answer = answers_in(record)[0]
        assert isinstance(answer, int), f"{kind} is answered with {answer!r}"
        operation.result = answer
    elif kind == "claim":
        operation.result = value_in(record)
        operation.token = token_of(record) if operation.result is None else rec.stamp_of(record)
    elif kind in ("get", "incr"):
        operation.result = value_in(record)
    else:
        operation.result = bool(stamp)
    if kind == "get" and operation.result is not None:
        operation.expires_ms = (rec.expiry_of(record) or inf) - EPOCH_MS


def _commands_of(operation: KeyOperation) -> list[list[bytes]]:
    """Return the commands of Redis for an operation. The first one answers with its result."""
    value = b"%d" % operation.value
    ttl = b"%d" % operation.ttl_ms
    match operation.kind:
        case "DEL":
            return [[b"del"]]
        case "EXPIRE":
            return [[b"pexpire", ttl]] if operation.ttl_ms else [[b"exists"], [b"persist"]]
        case "INCR":
            return [[b"incrby", value]]
    return [[b"set", value, b"KEEPTTL"]]


def _condition_of(operation: KeyOperation, texts: Container[int]) -> bytes:
    if operation.kind == "fill":
        return messages.CACHED
    if operation.claim is not None:
        return has_stamp(operation.claim.token)
    expected = operation.expected
    if expected is None:
        return b""
    return b"%c%d" % (rec.BYTES, expected) if expected in texts else body_of_integer(expected)


def _batch_of(
    some: Sequence[KeyOperation], deadline: float, texts: Container[int]
) -> batch.BatchOperation:
    ttl_ms = some[0].ttl_ms
    head = LEVELS[some[0].level], deadline, [KEYS[each.key] for each in some]
    bodies = [body_of_integer(each.value) for each in some if each.value]
    match kind := some[0].kind:
        case "get":
            return batch.ReadOperation(*head)
        case "set":
            return batch.WriteOperation(*head, bodies, ttl_ms)
        case "delete":
            return batch.DeleteOperation(*head)
        case "touch":
            return batch.TouchOperation(*head, ttl_ms)
        case "expire":
            return batch.ExpireOperation(*head, ttl_ms)
    if kind.isupper():
        bodies = [body_of_calls(_commands_of(each), _VALUE_MAX) for each in some]
        return batch.AtomicOperation(*head, AtomicKind.COMMAND, bodies)
    conditions = [_condition_of(each, texts) for each in some]
    conditions = conditions if any(conditions) else []
    purpose = Purpose.STATE if kind in ("replace", "update") else Purpose.UNCHANGED
    return batch.AtomicOperation(*head, _ATOMIC_KINDS[kind], bodies, conditions, ttl_ms, purpose)
