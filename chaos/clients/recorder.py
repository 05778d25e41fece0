"""Records the operations of clients.

Each operation is recorded in the history with its invocation, its end as the caller sees it, and
what the caller may conclude: `ok`, `failed` (certainly not executed) or `unknown`. A read that
raised counts as `failed`, since it has no effect.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import attrs
import trio

from chaos.checkers.channels import Publication, Subscription
from chaos.errors import ScenarioError
from chaos.history.counter_values import COUNT_SPAN
from chaos.history.operations import Action, History, OperationOutcome
from chaos.history.transactions import RecordedTransaction
from chaos.history.violation import Violation
from cluster.core.values import Consistency
from cluster.errors import BatchError, ClusterError

CHAIN_HALF_BITS: Final = 32
NUMBERS_MAX: Final = 100_000
"""Most values that one client writes."""
ATOMIC: Final = Consistency.LINEARIZABLE.name
LEVELS: Final = ", ".join(Consistency.__members__)


@attrs.define(eq=False)
class Recorder:
    """Takes the operations of all clients of a run.

    Attributes:
        history: receives the operations.
        now_s: returns the seconds since the start of the run.
        transactions: of the clients of ordered databases, in order of invocation.
        sessions: the upper half of the trace ids of each client that has sent something.
        published: the messages of Redis clients, by their text.
        proofs: by the text of a message, what records the writes that came before it.
        subscriptions: of Redis clients.
        wrong: answers that are wrong whatever the history is.
    """

    history: History
    now_s: Callable[[], float]
    transactions: list[RecordedTransaction] = attrs.field(factory=list)
    sessions: dict[str, int] = attrs.field(factory=dict)
    published: dict[str, Publication] = attrs.field(factory=dict)
    proofs: dict[str, Callable[[], None]] = attrs.field(factory=dict)
    subscriptions: list[Subscription] = attrs.field(factory=list)
    wrong: list[Violation] = attrs.field(factory=list)
    _batches: int = 0

    def heard(self, text: str) -> None:
        """Record that the writes before a message are done, if their client still waits."""
        if prove := self.proofs.pop(text, None):
            prove()

    def next_batch(self) -> int:
        """Return a new batch number."""
        self._batches += 1
        return self._batches


class RecordingClient:
    """A session with a name in the history, and with values that no other one writes.

    Calls without a level or timeout use those of the client.
    """

    def __init__(
        self, name: str, recorder: Recorder, level: str, timeout_s: float, host: str = ""
    ) -> None:
        self.name: Final = name
        self._host: Final = host
        self._recorder: Final = recorder
        self._level: Final = level
        self._timeout_s: Final = timeout_s
        self._values = 0

    def _last_chain(self) -> int:
        """Return the trace id of the last request; 0: unknown."""
        return 0

    def _connection(self) -> int:
        """Return the number of the open connection, if each one is a session; else 0."""
        return 0

    def _evictable(self) -> bool | None:
        """Return `Operation.evictable` for the calls that do not give it themselves."""
        return None

    def new_value(self) -> str:
        """Return a value that no other call writes."""
        self._values += 1
        return f"{self.name}-{self._values}"

    def new_number(self) -> str:
        """Return a counter value that no other call writes or reaches."""
        self._values += 1
        client_number = int(self.name[1:])
        return str((client_number * NUMBERS_MAX + self._values) * COUNT_SPAN)

    @contextmanager
    def _calls(
        self, action: Action, keys: Sequence[str], level: str = "", timeout_s: float = 0.0, *,
        values: Sequence[str] = (), **asked: Any,
    ) -> Iterator["RecordedCall"]:  # fmt: skip
        """Record an operation for each key.

        If the block raises, those without an outcome get the error.
        """
        level = level or self._level
        if level not in Consistency.__members__:
            raise ScenarioError(f"unknown level {level!r:.80}; choose from {LEVELS}")
        if not all(isinstance(value, str) for value in values):
            raise ScenarioError(
                "values must be strings, so that they can be told apart in the history"
            )
        recorder = self._recorder
        timeout_s = timeout_s or self._timeout_s
        calls = RecordedCall(
            self.name, self._last_chain, recorder, action, Consistency[level], timeout_s
        )
        asked |= {"connection": self._connection(), "host": self._host}
        asked.setdefault("evictable", self._evictable())
        written: Sequence[str | None] = values or [None] * len(keys)
        for key, value in zip(keys, written, strict=True):
            fields = {"at_s": recorder.now_s(), "level": level, "value": value, **asked}
            try:
                calls.open[key] = recorder.history.begin(self.name, action, key, **fields)
            except ValueError as error:
                raise ScenarioError(f"{self.name}: {error}") from None
        try:
            yield calls
        except BaseException as error:
            calls.ended_by(error)
            raise


@attrs.define(eq=False)
class RecordedCall:
    """One call of a client.

    `open` has the numbers of its operations that have not ended, by key.
    """

    client: str
    last_chain: Callable[[], int]
    recorder: Recorder
    action: Action
    level: Consistency
    timeout_s: float
    open: dict[str, int] = attrs.field(factory=dict)

    @property
    def how(self) -> dict[str, Any]:
        """Level and timeout as arguments for the cache."""
        return {"consistency": self.level, "timeout": self.timeout_s}

    def ok(self, key: str, **answer: Any) -> None:
        """Record that the operation on this key succeeded, and what it answered.

        Nothing happens if its success is known already, by `Recorder.heard`.
        """
        if key in self.open:
            self._end(key, OperationOutcome.OK, **answer)

    def failed(self, key: str, why: BaseException) -> None:
        """Record that the operation on this key has ended with an error."""
        is_refused = isinstance(why, ClusterError) and why.executed is False
        is_certain = self.action is Action.GET or is_refused
        outcome = OperationOutcome.FAILED if is_certain else OperationOutcome.UNKNOWN
        self._end(key, outcome, error=_error_text(why))

    def ended_by(self, error: BaseException) -> None:
        """Record how the remaining operations ended, according to an error."""
        is_read = self.action is Action.GET
        for key in list(self.open):
            why = error.errors.get(key) if isinstance(error, BatchError) else error
            if why is not None:
                self.failed(key, why)
            elif isinstance(error, BatchError):
                answer = error.results.get(key) if is_read else error.results[key]
                self.ok(key, **{"value" if is_read else "stamp": text_of(answer)})

    def _end(self, key: str, outcome: OperationOutcome, **fields: Any) -> None:
        """Record the end of an operation, as its caller learns it."""
        if chain := self.last_chain():
            self.recorder.sessions[self.client] = chain >> CHAIN_HALF_BITS
        number = self.open.pop(key)
        now_s = self.recorder.now_s()
        self.recorder.history.end(number, now_s, outcome, chain=chain, **fields)


def _error_text(error: BaseException) -> str:
    """Describe an error in words that are the same in each run of a seed."""
    name = type(error).__name__
    if isinstance(error, trio.Cancelled):  # its message may hold the memory address of a task
        return f"{name}: the caller stopped waiting"
    return f"{name}: {error}"


def text_of(value: Any) -> str | None:
    """Convert a stored value to text for the history; counters are ints, Redis writes bytes."""
    if type(value) is bytes:  # a stamp is bytes, too
        return value.decode()
    return None if value is None else str(value)
