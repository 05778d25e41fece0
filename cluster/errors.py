"""All exceptions that HyperCache raises to its users, with one base class.

Each kind of failure has its own channel: bugs of HyperCache fail assertions, nodes refuse requests
by replies (`core.messages.operations.Failure`, `Refused`), and callers get these exceptions. A
message names what happened, at which level, how many replicas have answered, and what to do. It
names no key or value: programs log messages, and a key may be the id of a session.
"""

from collections.abc import Mapping
from typing import Any, Self

from cluster.core.messages.operations import Effect, FailureCode, FailureDetail
from cluster.core.telemetry.calls import CALLER_LEFT, REASON_CHARS_MAX

__all__ = [
    "BatchError",
    "ClockSkew",
    "ClusterError",
    "ConfigError",
    "ConnectionLost",
    "Contended",
    "Draining",
    "Effect",
    "Forbidden",
    "HandshakeRefused",
    "InternalError",
    "InvalidKey",
    "InvalidValue",
    "LevelConflict",
    "LockLost",
    "NodeFailed",
    "NotOwner",
    "Overloaded",
    "ProtocolError",
    "StoreFull",
    "Timeout",
    "TransientError",
    "Unauthorized",
    "Unavailable",
    "ValueTooLarge",
    "WrongContext",
    "WrongValue",
    "error_for",
]


class ClusterError(Exception):
    """The base class of all errors in this package."""

    effect: Effect = Effect.NONE
    """How much of the operation was done."""
    executed: bool | None = False
    """A shorter form of `effect`: False for `NONE`, else None."""
    detail: int = 0
    """The `FailureDetail` of a node's refusal; 0 for other errors."""
    chain: int = 0
    """The trace id of the failed call; 0 if no request has failed, as for a bad argument."""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        if vars(cls).get("effect"):
            cls.executed = None

    def with_detail(self, detail: int) -> Self:
        """Set `detail`, and return this error."""
        self.detail = detail
        return self

    def after(self, effect: Effect) -> Self:
        """Add the effect of the earlier steps of an operation, and return this error."""
        if effect > self.effect:
            self.effect = effect
            self.executed = None
        return self

    def with_chain(self, chain: int) -> Self:
        """Set the trace id unless it is set, name it in tracebacks, and return this error."""
        if chain and not self.chain:
            self.chain = chain
            self.add_note(f"chain {chain:x} in the traces of the nodes")
        return self


class TransientError(ClusterError):
    """The base class of the errors that faults, overload and other clients can cause.

    Catch it to handle an outage without hiding a mistake such as `InvalidValue`. Check `effect`
    before you retry a write.
    """


class Unavailable(TransientError):
    """No node is reachable, or too few replicas for the consistency level.

    It is also raised if contention on the key prevented the operation. The operation had no effect,
    except for multi-step ones such as `clear`; check `effect` for those.
    """


class Timeout(TransientError):
    """The deadline passed.

    A write may or may not have taken effect; read it back or write again.
    """

    effect = Effect.UNKNOWN


class Contended(TransientError):
    """The operation timed out while other clients were using the key.

    Other clients held the lock, kept changing the key, or were loading it. Nothing was done; try
    again, or set a longer timeout.
    """


class LockLost(TransientError):
    """A lock was lost before its block finished.

    It could not be renewed in time, or its key was deleted. An async block is cancelled, and
    another client may now hold the lock.
    """

    effect = Effect.UNKNOWN


class Overloaded(TransientError):
    """A node reached a limit and rejected the request.

    Nothing was attempted; retry after `retry_after_s`.
    """

    def __init__(self, message: str, retry_after_s: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class ClockSkew(TransientError):
    """A clock was further ahead than `--clock-offset-max`.

    Nothing was attempted; synchronize the nodes' clocks. Callers usually get a `Timeout` instead,
    which names the rejecting node.
    """


class Draining(TransientError):
    """The node is shutting down. Nothing was attempted; another node can take the request."""


class NotOwner(TransientError):
    """The node and the sender disagree about the ring.

    Nothing was attempted. Callers usually get a `Timeout` instead, as for `ClockSkew`.
    """


class InvalidKey(ClusterError):
    """A key is empty, longer than 1,024 bytes, or neither `str` nor `bytes`."""


class InvalidValue(ClusterError):
    """A value cannot be encoded, or a ttl, level or timeout is out of its range."""


class ValueTooLarge(ClusterError):
    """A value exceeds the node's `--value-max`."""


class StoreFull(ClusterError):
    """The node has no memory (`--memory-max`, `--eviction`) or disk space left for a write.

    Eviction is disabled or cannot keep up, or state has used up its share of the memory. Nothing
    was done. Reads, deletes and writes that shrink a value still work.
    """


class LevelConflict(ClusterError):
    """A node refused a write below level LINEARIZABLE to a key that was written at that level.

    You need not catch it. Nodes continue such writes at LINEARIZABLE instead.
    """

    effect = Effect.UNKNOWN


class WrongValue(ClusterError):
    """The value is not an integer, or the result would overflow.

    Nothing was changed.
    """


class WrongContext(ClusterError):
    """A client was used where it cannot work.

    Either it is the wrong kind of client (the message says what to import), or it was used in a
    different event loop, after a fork, or in a signal handler that interrupted it. Reusing a lock
    for a second block also raises this error. Nothing was attempted.
    """


class InternalError(TransientError):
    """A node failed while processing the request. A write may or may not have taken effect."""

    effect = Effect.UNKNOWN


class ProtocolError(ClusterError):
    """The other side violated the protocol.

    Only that connection is closed.
    """


class HandshakeRefused(ClusterError):
    """The other side refused the connection.

    Its cluster name, protocol version or partition count differs.
    """


class Unauthorized(HandshakeRefused):
    """The cluster rejects the token or certificate, or checks no tokens as it has no --auth-file.

    Nothing was attempted. Give `connect` a valid `token`, or none if the cluster is meant to be
    open; see docs/security.md.
    """


class Forbidden(ClusterError):
    """The client is authenticated but lacks permission. Nothing was attempted."""


class ConnectionLost(TransientError):
    """A connection ended. Raised inside the transport; users see `Timeout` or `Unavailable`."""

    effect = Effect.UNKNOWN


class ConfigError(ClusterError):
    """An option is unknown, has a bad value, or contradicts another. The message names it.

    The message omits text that may be a token or a password.
    """

    def __init__(self, message: str) -> None:
        from cluster.core.identity.masking import masked  # noqa: PLC0415 - for those who mistype

        super().__init__(masked(message))


class NodeFailed(ClusterError):
    """A component could not start or failed permanently, so the node stops."""


class BatchError(ClusterError):
    """Some keys of a batch failed. It is also a `TransientError` if all of their errors are.

    Attributes:
        results: the successful results, by key.
        errors: the error of each key that failed.
    """

    effect = Effect.UNKNOWN

    def __new__(cls, *arguments: Any, **named: Any) -> Any:
        """Choose the class by the errors of the keys."""
        if cls is not BatchError:
            return super().__new__(cls, *arguments)
        errors = arguments[2] if arguments[2:] else named.get("errors", {})
        is_transient = errors and all(isinstance(each, TransientError) for each in errors.values())
        return super().__new__(_TransientBatchError if is_transient else cls, *arguments)

    def __init__(
        self, message: str, results: Mapping[Any, Any], errors: Mapping[Any, ClusterError]
    ) -> None:
        super().__init__(message)
        self.results = dict(results)
        self.errors = dict(errors)
        self.effect = Effect.PARTIAL if results else Effect.UNKNOWN

    def __reduce__(self) -> tuple[Any, ...]:
        # Earlier releases lack the subclass, and `__new__` chooses it again.
        kind = BatchError if type(self) is _TransientBatchError else type(self)
        return kind, (str(self), self.results, self.errors), vars(self)


class _TransientBatchError(BatchError, TransientError):
    """Some keys of a batch failed."""


_TransientBatchError.__name__ = "BatchError"  # call outcomes and logs are named after the class


_BY_CODE: dict[FailureCode, type[ClusterError]] = {
    FailureCode.UNAVAILABLE: Unavailable,
    FailureCode.TIMEOUT: Timeout,
    FailureCode.OVERLOADED: Overloaded,
    FailureCode.CLOCK_SKEW: ClockSkew,
    FailureCode.DRAINING: Draining,
    FailureCode.NOT_OWNER: NotOwner,
    FailureCode.INVALID: InvalidValue,
    FailureCode.VALUE_TOO_LARGE: ValueTooLarge,
    FailureCode.INTERNAL: InternalError,
    FailureCode.TOO_OLD: Unavailable,
    FailureCode.WARMING: Unavailable,
    FailureCode.FULL: StoreFull,
    FailureCode.LEVEL_CONFLICT: LevelConflict,
    FailureCode.WRONG_VALUE: WrongValue,
    FailureCode.UNAUTHORIZED: Unauthorized,
    FailureCode.FORBIDDEN: Forbidden,
}


def error_for(
    code: FailureCode, message: str, retry_after_s: float = 0.0, detail: int = 0
) -> ClusterError:
    """Return the exception for a node's failure reply."""
    is_busy = code is FailureCode.OVERLOADED
    error = Overloaded(message, retry_after_s) if is_busy else _BY_CODE[code](message)
    return error.with_detail(detail or FailureDetail.OTHER)


_ABOUT_THE_CLUSTER = frozenset((
    ClockSkew, Contended, Draining, NotOwner, Overloaded, StoreFull, Timeout, Unauthorized,
    Unavailable, ValueTooLarge,
))  # fmt: skip
"""The errors whose messages are only about nodes, levels, sizes and times."""
_FIXED_REASONS: dict[type[BaseException], str] = {
    Forbidden: "the caller's identity lacks the permission for this operation or key",
    InternalError: "a node failed while handling the request",
    InvalidKey: "a key is not valid",
    InvalidValue: "a value or an argument is not valid",
    WrongValue: "the value of the key does not allow this operation",
}


def reason_for_trace(error: BaseException) -> str:
    """Return why a call has ended with an error, for traces. The text has no key and no value.

    Some messages may quote a bad argument, or come from the caller's own code. Their errors get
    a fixed text.
    """
    if isinstance(error, BatchError) and error.errors:
        return reason_for_trace(next(iter(error.errors.values())))
    if type(error) in _ABOUT_THE_CLUSTER:
        return str(error)[:REASON_CHARS_MAX]
    if not isinstance(error, Exception):
        return CALLER_LEFT
    return _FIXED_REASONS.get(type(error), f"the call ended with {type(error).__name__}")
