"""The result of a run: plain data for the terminal, the report, and the command that repeats it.

Nothing here runs anything. A `Run` is created once a scenario has ended, however it ended.
"""

import enum
from collections import Counter
from typing import Any, Final

import attrs

from chaos.history.operations import History, Operation
from chaos.history.transactions import RecordedTransaction
from chaos.history.violation import LIVENESS, NO_CRASH, Violation


class Verdict(enum.StrEnum):
    """How a run ended."""

    HELD = "held"
    """Every property held."""
    VIOLATED = "violated"
    """A property was violated."""
    USAGE = "usage"
    """The scenario cannot be loaded, or asks for something that does not exist."""
    NOT_LIVE = "not live"
    """Something that must happen did not: a deadlock, or a cluster that does not recover."""
    CRASHED = "crashed"
    """A part of the product failed though no fault had stopped it."""
    FAILED = "failed"
    """An assertion of the scenario did not hold, or its code raised another error."""
    INTERRUPTED = "interrupted"
    """Ctrl-C or SIGTERM ended the run."""

    @property
    def exit_code(self) -> int:
        """The exit code of the process."""
        return _EXIT_CODES[self]


_EXIT_CODES: Final = {
    Verdict.HELD: 0,
    Verdict.VIOLATED: 1,
    Verdict.USAGE: 2,
    Verdict.NOT_LIVE: 3,
    Verdict.CRASHED: 5,
    Verdict.FAILED: 5,
    Verdict.INTERRUPTED: 130,
}


@attrs.frozen(kw_only=True)
class RunEvent:
    """A fault, a change of the cluster, or a phase of the run.

    Attributes:
        at_s: when it began, in seconds since the start of the run.
        end_s: when it ended; None: it has not ended, or has no duration.
        kind: `fault`, `node`, `ring` (a ring change) or `phase`.
        text: a description for people.
        subjects: the nodes and clients concerned.
        frames: how many a network fault has hit; None for other events.
    """

    at_s: float
    end_s: float | None = None
    kind: str
    text: str
    subjects: tuple[str, ...] = ()
    frames: int | None = None


@attrs.frozen(kw_only=True)
class FaultRow:
    """What one fault of a drill did to the calls that ended before the next fault began.

    Attributes:
        fault: its description.
        accepted: the calls that succeeded.
        failed: the calls that returned an error.
        lost: accepted writes and jobs that were missing later; None if that is unknown.
        repeated: jobs that were queued or taken more than once; None if that is unknown.
        longest_pause_s: the longest that a client waited for a success, including its retries.
    """

    fault: str
    accepted: int
    failed: int
    lost: int | None
    repeated: int | None
    longest_pause_s: float


@attrs.frozen
class FailedCall:
    """A call of a client that has raised: its start, a description, and its id in traces."""

    at_s: float
    text: str
    chain: int


@attrs.frozen(kw_only=True)
class Flow:
    """One frame on its way.

    Attributes:
        at_s: when it arrived or was lost.
        source: the host that sent it.
        target: the host that it was sent to.
        types: class names of its messages.
        size_bytes: size of the frame.
        lost: why it did not arrive; empty if it did.
        chains: trace ids of the client requests that it belongs to; see the trace.
    """

    at_s: float
    source: str
    target: str
    types: tuple[str, ...]
    size_bytes: int
    lost: str = ""
    chains: tuple[int, ...] = ()


@attrs.frozen(kw_only=True)
class OwnCall(Operation):
    """A call of the application under test; `key` is the first of its `key_count` keys.

    A report draws it. No checker judges it, since its values are unknown.
    """

    method: str
    key_count: int

    def as_json(self) -> dict[str, Any]:
        """Return the fields that are known of a call, as plain data."""
        names = ("client", "method", "key", "key_count", "invoke_s", "complete_s", "level", "error")
        return {name: getattr(self, name) for name in names} | {"chain": f"{self.chain:x}"}


@attrs.frozen(kw_only=True)
class Run:
    """One scenario, played once.

    Attributes:
        scenario: its name.
        seed: seeds everything random.
        nodes: number of nodes at the start.
        simulated: whether time, network and processes were simulated.
        verdict: how it ended.
        violations: the broken properties.
        error: why it ended early; empty if it did not.
        history: all operations of all clients.
        transactions: those of the clients of ordered databases.
        calls: the number of calls of Python clients for each outcome, in the history or not.
        own_calls: the newest calls of the clients that have no operations in the history.
        failed_calls: the last calls that have raised.
        events: faults, crashes, ring changes and phases, by their start.
        fault_rows: the result of a drill.
        ports: the nodes' ports for clients by name, each with whether the run has checked it.
        flows: the frames around the violations, and the last ones.
        members: (when, node, state) for every change of a node's state.
        counters: sums of the counters of all nodes, at the end.
        majority_crashes: how often a majority of some owners had crashed with their disks.
        duration_s: seconds of the run, virtual if simulated.
        digest: a hash of everything that happened; equal for equal seeds. Empty if not simulated.
        command: the command that repeats the run.
        trace_dir: folder with the trace files of the nodes (`*.trace`); empty if none were kept.
    """

    scenario: str
    seed: int
    nodes: int
    simulated: bool
    verdict: Verdict
    violations: tuple[Violation, ...] = ()
    error: str = ""
    history: History = attrs.field(factory=History)
    transactions: tuple[RecordedTransaction, ...] = ()
    calls: dict[str, int] = attrs.field(factory=dict)
    own_calls: tuple[OwnCall, ...] = ()
    failed_calls: tuple[FailedCall, ...] = ()
    events: tuple[RunEvent, ...] = ()
    fault_rows: tuple[FaultRow, ...] = ()
    ports: dict[str, bool] = attrs.field(factory=dict)
    flows: tuple[Flow, ...] = ()
    members: tuple[tuple[float, str, str], ...] = ()
    counters: dict[str, float] = attrs.field(factory=dict)
    majority_crashes: int = 0
    duration_s: float = 0.0
    digest: str = ""
    command: str = ""
    trace_dir: str = ""

    @property
    def outcomes(self) -> dict[str, int]:
        """The number of operations and transactions for each outcome."""
        outcomes = Counter(each.outcome.value for each in self.history.operations)
        return dict(outcomes + Counter(each.outcome.value for each in self.transactions))

    @property
    def faults(self) -> list[RunEvent]:
        """The events without the phases."""
        return [each for each in self.events if each.kind != "phase"]

    @property
    def trace_program(self) -> str:
        """The program that reads traces, called in the same way as that of `command`."""
        return "hypercache trace" if self.command.startswith("hypercache ") else "python -m actors"

    def as_json(self) -> dict[str, Any]:
        """Return everything as plain data, trace ids in hexadecimal as in `python -m actors`."""
        simple_fields: dict[str, Any] = {
            field.name: getattr(self, field.name)
            for field in attrs.fields(type(self))
            if field.name not in ("violations", "history", "events", "flows", "members")
        }
        return simple_fields | {
            "verdict": self.verdict.value,
            "exit_code": self.verdict.exit_code,
            "outcomes": self.outcomes,
            "violations": [_violation(each) for each in self.violations],
            "events": [attrs.asdict(each) for each in self.events],
            "fault_rows": [attrs.asdict(each) for each in self.fault_rows],
            "members": [list(each) for each in self.members],
            "history": [row | {"chain": f"{row['chain']:x}"} for row in self.history.as_json()],
            "transactions": [str(each) for each in self.transactions],
            "own_calls": [each.as_json() for each in self.own_calls],
            "failed_calls": [
                attrs.asdict(each) | {"chain": f"{each.chain:x}"} for each in self.failed_calls
            ],
            "flows": [
                attrs.asdict(each) | {"chains": [f"{chain:x}" for chain in each.chains]}
                for each in self.flows
            ],
        }


def verdict_of(violations: tuple[Violation, ...]) -> Verdict:
    """Return the gravest verdict that these violations amount to."""
    properties = {each.property for each in violations}
    if NO_CRASH in properties:
        return Verdict.CRASHED
    if properties - {LIVENESS}:
        return Verdict.VIOLATED
    return Verdict.NOT_LIVE if properties else Verdict.HELD


def _violation(violation: Violation) -> dict[str, Any]:
    return {
        "property": violation.property,
        "text": violation.text,
        "key": violation.key,
        "at_s": violation.at_s,
        "nodes": list(violation.nodes),
        "operations": [each.number for each in violation.operations],
        "chains": [f"{chain:x}" for chain in violation.chains],
        "timeline": violation.timeline(),
    }
