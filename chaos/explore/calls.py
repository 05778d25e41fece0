"""Turns operations into the calls of the product, and its answers into their outcomes."""

import itertools
from collections.abc import Callable, Sequence
from typing import Any, Final

from chaos.explore.history import ATOMICS, WRITES, KeyOperation
from cluster.client.machine import operation as batch
from cluster.core.messages import operations as messages
from cluster.core.messages.operations import AtomicKind, FailureCode
from cluster.core.storage import record as rec
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.values import Level, partition_of, partition_shift
from cluster.errors import InternalError, Timeout

PARTITIONS: Final = 2
PARTITION_OF: Final = {"x": 0, "y": 1, "z": 0}
LEVELS: Final = {level.name[0]: level for level in Level}
TOUCH_MS: Final = 7_200_000

_ATOMIC_KINDS: Final = {
    "incr": AtomicKind.INCREMENT,
    "add": AtomicKind.ADD,
    "replace": AtomicKind.REPLACE,
    "remove": AtomicKind.DELETE,
}


def _key(name: str) -> bytes:
    keys, shift = (f"{name}{n}".encode() for n in itertools.count()), partition_shift(PARTITIONS)
    return next(key for key in keys if partition_of(key, shift) == PARTITION_OF[name])


KEYS: Final = {name: _key(name) for name in PARTITION_OF}


def value_in(record: bytes | None) -> int | None:
    """Return the integer that a record holds; None if it has no value."""
    return integer_of_body(rec.body_of(record)) if record and rec.value_of(record) else None


class PlayedCall:
    """Operations of one kind that are requested together; `on_end` gets each one that ends."""

    def __init__(
        self,
        operations: Sequence[KeyOperation],
        deadline: float,
        ttl_ms: int,
        on_end: Callable[[KeyOperation], None],
    ) -> None:
        self.operations: Final = operations
        self.batch: Final = _batch_of(operations, deadline, ttl_ms)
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
            operation.error = cause.name if isinstance(cause, FailureCode) else cause.__name__
        else:
            stamp, record = outcome if operation.kind in ATOMICS else (outcome, outcome)
            operation.outcome, operation.stamp = "ok", rec.stamp_of(stamp or b"")
            if operation.kind in ("get", "incr"):
                operation.result = value_in(record)
            elif operation.kind not in WRITES:
                operation.result = bool(stamp)
        self._on_end(operation)


def _batch_of(some: Sequence[KeyOperation], deadline: float, ttl_ms: int) -> batch.BatchOperation:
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
            return batch.TouchOperation(*head, TOUCH_MS)
        case "expire":
            return batch.ExpireOperation(*head, TOUCH_MS)
    conditions = [body_of_integer(each.expected) if each.expected else b"" for each in some]
    conditions = conditions if any(conditions) else []
    return batch.AtomicOperation(*head, _ATOMIC_KINDS[kind], bodies, conditions, ttl_ms)
