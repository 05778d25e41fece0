"""Assigns each call a trace ID (chain), and selects the calls to report to a node.

Only the client knows how long its caller waited and which requests belong together. Reporting every
call would be too expensive, so it reports the slowest calls and those whose trace ID the program
sees, in an error or through `last_chain`. During a flood of failures it still reports a few,
together with the number of omitted ones.

Any thread may call this module. At worst, a race loses a report or allows an extra one.
"""

import heapq
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Any, Final
from weakref import ref

from cluster.client.machine.operation import BatchOperation
from cluster.client.machine.trace_context import current_context, end_span, start_span
from cluster.core.messages.operations import CallReport, chain_of
from cluster.core.telemetry.calls import (
    CALLER_LEFT,
    FAR_S,
    LARGE_BYTES,
    NO_CHAIN,
    NO_NODE,
    NO_WAIT,
    OK,
    SLOW_S,
    STEP_KIND,
    STEP_NODE,
    STEP_TIME,
    STEPS_MAX,
    WAITING_CALLS,
    Call,
    Step,
)
from cluster.errors import ClusterError, reason_for_trace

if TYPE_CHECKING:
    from cluster.client.machine.links import ClientLink

PERIOD_S: Final = 10.0
SLOWEST: Final = 5
OTHERS_MAX: Final = 50
"""Per period, calls among the `SLOWEST` so far are reported, plus up to `OTHERS_MAX` others."""
REPORT_AFTER_S: Final = 0.5
"""How long a report waits for late answers and further reports."""
STALLS_MAX: Final = 16
"""Number of recent program stalls to remember for calls that are still in progress."""
SETTLED_AFTER_S: Final = 2.0
"""Round trips measured sooner after connecting are ignored: they may reflect program startup."""
LINKS_MAX: Final = 256
CANCELLED: Final = "cancelled"

_WHOLE: Final["ContextVar[ref[WholeCall] | None]"] = ContextVar("hypercache_call", default=None)
"""The current call. The reference is weak, since Ctrl-C may skip the end of its block."""


def begin(operation: BatchOperation, name: str, now: float) -> None:
    """Record the start of an operation. Must run in the caller's task or thread."""
    current, context, span = _WHOLE.get(), current_context(), None
    whole = None if current is None else current()
    if whole is not None and whole.call.outcome:  # this task has outlived the call that started it
        whole = None
    if whole is not None:
        context = whole.context or context
    elif context and name:
        span, context = start_span(name, context)
    operation.trace, operation.origin = context, (name, now, whole, span)


@contextmanager
def waiting_for(what: str) -> Iterator[None]:
    """Record the block as one wait step of the current call, hiding any nested calls."""
    whole = None if (current := _WHOLE.get()) is None else current()
    if whole is None or whole.call.outcome:
        yield
        return
    with WholeCall(Call(what, whole.now(), outcome=OK), whole.now, whole.add_wait):
        yield


class WholeCall:
    """A `with` block whose operations make up one call.

    Args:
        call: the started call. Operations are added to it until it has an outcome.
        now: returns the time on the call's clock.
        on_end: receives the finished call, and may assign it a trace ID.
    """

    __slots__ = ("__weakref__", "_on_end", "_outer", "_span", "call", "context", "failure", "now")

    def __init__(self, call: Call, now: Callable[[], float], on_end: Callable[[Call], Any]) -> None:
        self.call, self.now, self._on_end = call, now, on_end
        self._outer, self._span, self.context = _WHOLE.get(), None, current_context()
        self.failure: ClusterError | None = None
        """The error of the most recent failed operation."""

    def __enter__(self) -> None:
        if self.context and not self.call.outcome:
            self._span, self.context = start_span(self.call.name, self.context)
        _WHOLE.set(ref(self))

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        call = self.call
        if not call.outcome:
            note_outcome(call, error)
        if kind is not GeneratorExit:  # else the caller and its clock are gone
            _WHOLE.set(self._outer)
            call.ended = self.now()
            self._on_end(call)
            end_span(self._span, call)
            if isinstance(error, ClusterError):
                error.with_chain(call.chain)

    def add_operation(self, operation: BatchOperation, name: str) -> None:
        """Add a finished operation. The first named one provides the call's keys."""
        call = self.call
        if name and not call.key_count:
            call.key = operation.keys[0]
            call.key_count = len(operation.keys)
            call.level = operation.level
            call.chain = call.chain or operation.chain
        self.add(operation.steps)
        if operation.error:
            self.failure = operation.error

    def add_wait(self, wait: Call) -> None:
        """Add a finished `waiting_for` block as a single step."""
        self.add([[(wait.ended, "wait", wait.name, NO_NODE, NO_CHAIN, wait.took_s)]])

    def add(self, steps: Sequence[list[Step]]) -> None:
        """Add steps to the call, unless it has ended."""
        if not self.call.outcome:
            self.call.steps += steps
            del self.call.steps[STEPS_MAX // 2 : -STEPS_MAX // 2]


class CallLog:
    """The finished calls of one session.

    Attributes:
        on_call: if set, receives every call, and nothing is reported.
        on_due: called when a new report is scheduled.
        pending: calls to report.
        due_at: when to report them.
        unreported: number of calls that were not reported because of a limit.
    """

    def __init__(self, session_id: int) -> None:
        self.on_call: Callable[[Call], None] | None = None
        self.on_due: Callable[[], Any] = lambda: None
        self.pending: Final = deque[Call]()
        self.due_at = inf
        self.unreported = 0
        self.session_id = session_id
        self._left_out = 0
        """Number of unreported failed calls, to be included in the next report."""
        self._numbers: Final = count(start=-1, step=-1)  # request IDs are positive
        self._stalls: Final = deque[Step](maxlen=STALLS_MAX)
        self._links: Final[dict[str, tuple[ClientLink, float]]] = {}
        """The latest connection to each node, and when it was established."""
        self._first_up_at = self._setup_at = self._ticked_at = inf
        self._last: Call | None = None
        self._is_last_known = False
        """Whether the last call has its final trace ID."""
        self._begin_period(-inf)

    def _begin_period(self, now: float) -> None:
        """Reset the report limits."""
        self._slowest = [SLOW_S] * SLOWEST
        """Min-heap of the period's longest durations. A call is slow if it exceeds the root."""
        self._slowest_waiting = [SLOW_S] * SLOWEST
        self._others = 0
        self._until = now + PERIOD_S

    @property
    def pending_since(self) -> float:
        """The end time of the oldest pending call, or inf if there is none."""
        return self.pending[0].ended if self.pending else inf

    def last_chain(self) -> int:
        """Report the last finished call and return its trace ID, or 0 if there is no such call."""
        call = self._last
        if call is not None and not self._is_last_known:
            self.end(call, is_wanted=True)
        return NO_CHAIN if call is None else call.chain

    def connected(self, link: "ClientLink", now: float) -> None:
        """Record a new connection, which calls may have waited for."""
        self._first_up_at = min(self._first_up_at, now)
        self._links[link.node_id] = link, now
        if len(self._links) > LINKS_MAX:
            del self._links[next(iter(self._links))]

    def note_setup(self, operation: BatchOperation) -> None:
        """Record that this operation has to wait while the client loads its direct path."""
        if operation.origin is not None:
            _, self._setup_at, *_ = operation.origin

    def _add_link_steps(self, call: Call) -> None:
        """Add a call's wait for setup or a connection, and the round trips of distant nodes."""
        attempts = [step for step in call.kept_steps() if step[STEP_KIND] == "attempt"]
        for node in dict.fromkeys(step[STEP_NODE] for step in attempts):
            link, up_at = self._links.get(node, (None, -inf))
            sent_at = attempts[0][STEP_TIME]
            is_import = call.started == self._setup_at
            if node == attempts[0][STEP_NODE] and (is_import or call.started < up_at <= sent_at):
                what = "setup" if is_import or call.started < self._first_up_at else "a connection"
                wait = sent_at, "wait", what, NO_NODE, NO_CHAIN, sent_at - call.started
                call.steps.append([wait])
            if link and link.distance_s >= FAR_S and link.probed_at > up_at + SETTLED_AFTER_S:
                trip = call.ended, "note", "RoundTrip", node, NO_CHAIN, link.distance_s
                call.steps.append([trip])

    def ticked(self, due_at: float, now: float) -> None:
        """Record a client tick. A late tick means that the program stalled the client."""
        was_planned = due_at >= self._ticked_at  # an earlier time requests an immediate tick
        self._ticked_at = now
        if was_planned and now - due_at >= SLOW_S:
            stall = now, "note", "Stall", NO_NODE, NO_CHAIN, now - due_at
            self._stalls.append(stall)
            for call in self.pending.copy():  # their answers were read before this tick
                _add_stalls(call, [stall])

    def completed(self, operations: Sequence[BatchOperation], now: float) -> None:
        """Finish operations that have completed or were abandoned by their callers."""
        slow_after_s = self._slowest[0] if now < self._until else SLOW_S
        for each in operations:
            if each.origin is None:
                continue
            name, started, whole, span = each.origin
            each.origin = None
            is_notable = now - started > slow_after_s or self.on_call is not None
            if is_notable:
                _add_size(each, now)
            if whole is not None:
                whole.add_operation(each, name)
            elif name and (is_notable or each.error or span or each is operations[-1]):
                # The last one is needed, too: the program may ask for `last_chain`.
                keys = each.keys
                steps = [*each.steps]
                call = Call(
                    name, started, now, keys[0], len(keys), each.level, steps, each.chain, OK
                )
                if each.open:
                    call.outcome = CANCELLED
                    call.reason = CALLER_LEFT
                elif each.error is not None:
                    note_outcome(call, each.error)
                    call.is_refused = all(map(_is_refusal, each.outcomes))  # of every key
                self.end(call)
                if span is not None:
                    end_span(span, call)
                if each.error:
                    _mark_errors(each, call.chain)

    def end(self, call: Call, *, is_wanted: bool = False) -> None:
        """Record a finished call, and queue a report if it qualifies."""
        if call.ended >= self._until:
            self._begin_period(call.ended)
        slowest = self._slowest_waiting if call.name in WAITING_CALLS else self._slowest
        is_slow = call.ended - call.started > slowest[0]
        is_wanted = is_wanted or call.name == "clear"  # nodes see only ordinary deletes
        is_known = is_slow or is_wanted or call.outcome != OK or self.on_call is not None
        self._last, self._is_last_known = call, is_known
        if not is_known:
            return
        _add_stalls(call, self._stalls.copy())
        if is_slow:
            heapq.heapreplace(slowest, call.took_s)
        else:
            self._others += 1
        has_room = self._has_room(call, is_slow=is_slow)
        if not has_room and self.on_call is None:
            self.unreported += 1
            self._left_out += call.outcome != OK
            call.chain = call.chain or call.first_request  # an ID that nodes already know
        call.chain = call.chain or chain_of(self.session_id, next(self._numbers))
        if self.on_call is not None:
            self._add_link_steps(call)
            self.on_call(call)
        elif has_room:
            self.pending.append(call)
            if self.due_at == inf:
                self.due_at = call.ended + REPORT_AFTER_S
                self.on_due()

    def _has_room(self, call: Call, *, is_slow: bool) -> bool:
        """Whether to report a call. A failure is omitted only if another report will count it."""
        if call.outcome != OK and not self.pending:
            return True
        return (is_slow or self._others <= OTHERS_MAX) and len(self.pending) < 2 * OTHERS_MAX

    def take_reports(self, now: float, *, started_before: float) -> list[CallReport]:
        """Pop reports until a call started at or after `started_before`, and defer the rest."""
        reports = []
        while self.pending and self.pending[0].started < started_before:
            left_out = self._left_out
            self._left_out -= left_out  # not `= 0`: another thread may have added to it
            self._add_link_steps(self.pending[0])  # done late: round trips take time to measure
            reports.append(_report_of(self.pending.popleft(), now, left_out))
        self.put_off_reports(now)
        return reports

    def put_off_reports(self, now: float) -> None:
        """Schedule the next report if calls are still pending."""
        self.due_at = inf  # reset first, so that a call added by another thread is not missed
        if self.pending:
            self.due_at = now + REPORT_AFTER_S


def _report_of(call: Call, now: float, left_out: int) -> CallReport:
    """Build a call's report. It uses ages instead of times, because node clocks differ."""
    steps = [
        (float(now - at), kind, name, node, chain, wait_s)
        for at, kind, name, node, chain, wait_s in call.kept_steps()
    ]
    head = call.chain, call.name, call.key, call.key_count, call.level, call.outcome
    return CallReport(*head, call.took_s, now - call.ended, steps, call.reason, left_out)


def _mark_errors(operation: BatchOperation, chain: int) -> None:
    """Attach the call's trace ID to the operation's errors."""
    for outcome in operation.outcomes:
        if isinstance(outcome, ClusterError):
            outcome.with_chain(chain)


def _add_stalls(call: Call, stalls: Iterable[Step]) -> None:
    """Add the stalls that overlapped the call by at least `SLOW_S`."""
    for stall in stalls:
        until, *_, took_s = stall
        if min(until, call.ended) - max(until - took_s, call.started) >= SLOW_S:
            call.steps.append([stall])


def _add_size(operation: BatchOperation, now: float) -> None:
    """Add a `Size` note if the values sent and received total at least `LARGE_BYTES`."""
    size_bytes = sum(map(len, getattr(operation, "bodies", ())))
    for each in operation.outcomes:
        if type(each) is bytes:
            size_bytes += len(each)
    if size_bytes >= LARGE_BYTES:
        operation.steps += ([(now, "note", "Size", NO_NODE, size_bytes, NO_WAIT)],)


def note_outcome(call: Call, error: BaseException | None) -> None:
    """Set a call's outcome and reason from its error. None means success."""
    if error is None:
        call.outcome = OK
        return
    name = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", type(error).__name__).lower()
    call.outcome = name if isinstance(error, Exception) else CANCELLED
    call.reason = reason_for_trace(error)
    call.is_refused = _is_refusal(error)


def _is_refusal(outcome: object) -> bool:
    return isinstance(outcome, ClusterError) and outcome.executed is False
