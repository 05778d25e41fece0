"""A broken promise: which one, how, and the few operations that show it.

`timeline` draws these operations for a terminal, one line each, on a common axis of time, with the
trace ids to look for in the trace.
"""

import builtins
from typing import Final

import attrs

from chaos.history.operations import WRITERS, Action, Operation, OperationOutcome
from chaos.history.transactions import RecordedTransaction

LINEARIZABLE: Final = "linearizable"
REGULAR_READS: Final = "regular reads"
READS_NEVER_GO_BACK: Final = "reads never go back"
SESSION_GUARANTEES: Final = "session guarantees"
CACHED_RESULTS: Final = "cached results"
"""A cached function returns its caller's data, and nothing that was invalidated before the call."""
NEAR_READS: Final = "near reads"
"""A value that a client serves from its own memory is no older than its lease and its session
allow."""
WATCHED_KEYS: Final = "watched keys"
STATE_IS_KEPT: Final = "state is kept"
"""No eviction removes a key that a call has written as state."""
DURABILITY: Final = "durability"
NO_RESURRECTION: Final = "no resurrection"
NO_INVENTED_VALUE: Final = "no invented value"
FAILED_NEVER_HAPPENS: Final = "failed never happens"
APPLIED_ONCE: Final = "applied once"
"""A write is read under one version, which is not above the one that its writer has got."""
FENCING: Final = "fencing"
"""Each write of a key at level LINEARIZABLE has a higher stamp than all earlier ones."""
EXCLUSION: Final = "exclusion"
"""The blocks of two holders of a lock do not run at the same time."""
RATE_LIMITS: Final = "rate limits"
"""A hit is allowed exactly if the count of its window is within the limit."""
FILLS_STAY_ORDINARY: Final = "fills stay ordinary"
WATCH: Final = "watch"
"""A transaction of a Redis client fails if its watched key was written."""
SERIALIZABLE: Final = "strictly serializable"
"""The transactions of an ordered database fit into one order that respects real time."""
QUEUES: Final = "queues"
"""Each element of a queue is popped once and in order, and wakes a pop that blocks."""
ROWS_REMOVED: Final = "rows removed"
"""No row of an ordered database stays that belongs to no key."""
KEYSPACE_EVENTS: Final = "keyspace events"
"""A subscriber hears the events of all commits in their order, or loses its connection."""
CHANNELS: Final = "channels"
"""A subscriber gets every message in order, or loses its connection."""
COUNTS: Final = "counts"
"""PFCOUNT and DBSIZE count all that is surely there, and nothing that is surely absent."""
REDIS_ANSWERS: Final = "Redis answers"
"""Each answer is one that Redis could give to the command, or an error that the manual lists."""
CONVERGENCE: Final = "convergence"
CONVERGENCE_AFTER_READS: Final = "convergence after reads"
OWNERS_ONLY: Final = "owners only"
"""Only the owners of a key hold a replica of it."""
PLANNED_SHARES: Final = "planned shares"
"""After ring changes, each node has the planned number of replicas, and the plan was fair."""
PLANNED_MOVES: Final = "planned moves"
"""Only the replicas that a plan named have moved."""
HINTS_DRAINED: Final = "hints drained"
BOUNDED_QUEUES: Final = "bounded queues"
IDLE_SILENCE: Final = "idle silence"
UNDISTURBED: Final = "undisturbed"
"""While no fault is injected, no operation fails or has an unknown outcome."""
SATURATION: Final = "saturation"
"""An overloaded cluster serves most of its capacity, takes no node for dead, and recovers."""
SPARE_MEMORY: Final = "spare memory"
"""Nothing is evicted or refused for memory while all nodes are well below their limit."""
POPULAR_KEYS: Final = "popular keys"
"""A full cache keeps the keys that are read all the time, while unread values can go."""
WEAKER_LEVELS: Final = "weaker levels"
"""A call at level ONE succeeds whenever the same call at QUORUM does."""
LOCK_LINES: Final = "lock lines"
"""The line behind a slow holder ends, if the other holders need the lock 70 % of the time."""
LONG_ABSENCE: Final = "long absence"
"""While an owner is away, memory levels off and calls succeed. The owner then returns by itself."""
LEVEL_MEMORY: Final = "level memory"
"""Beside a sick node, the healthy ones purge markers, and evict or refuse nothing that fits."""
HEALTHY_MAJORITY: Final = "healthy majority"
"""A call succeeds while a majority of the replicas of its key is healthy."""
NO_WORSE_THAN_DEAD: Final = "no worse than dead"
"""The cluster does all that it would do if the sick node were down and had lost its disk."""
WHOLE_AGAIN: Final = "whole again"
"""After an illness the cluster is whole by itself, or the diagnosis names the node to mend."""
FULL_DISK: Final = "full disk"
"""A full disk is like full memory: only writes that add data fail, with an error that names it."""
ALLOWANCES: Final = "allowances"
"""The files and the memory of a node stay within what the manual says to allow."""
CATCHING_UP: Final = "catching up"
"""An owner catches up at any fill level, if its link is faster than the writes."""
SAFE_TO_RESTART: Final = "safe to restart"
"""The others go on without a node that says it is safe to restart."""
NOTHING_SILENT: Final = "nothing silent"
"""`doctor` and the supplied alerts report lasting failures, and nothing in a healthy cluster."""
CACHES_GIVE_WAY: Final = "caches give way"
"""Only declared databases lose keys, each key whole, and all of them before anything is refused."""
LIVENESS: Final = "liveness"
NO_CRASH: Final = "no crash"

PROPERTIES: Final = (
    NO_INVENTED_VALUE,
    FAILED_NEVER_HAPPENS,
    APPLIED_ONCE,
    SPARE_MEMORY,
    STATE_IS_KEPT,
    DURABILITY,
    NO_RESURRECTION,
    REGULAR_READS,
    READS_NEVER_GO_BACK,
    SESSION_GUARANTEES,
    CACHED_RESULTS,
    NEAR_READS,
    WATCHED_KEYS,
    LINEARIZABLE,
    FENCING,
    EXCLUSION,
    RATE_LIMITS,
    FILLS_STAY_ORDINARY,
    WATCH,
    SERIALIZABLE,
    QUEUES,
    CHANNELS,
    KEYSPACE_EVENTS,
    COUNTS,
    REDIS_ANSWERS,
    CONVERGENCE,
    CONVERGENCE_AFTER_READS,
    OWNERS_ONLY,
    ROWS_REMOVED,
    PLANNED_SHARES,
    PLANNED_MOVES,
    UNDISTURBED,
    HINTS_DRAINED,
    BOUNDED_QUEUES,
    IDLE_SILENCE,
    SATURATION,
    POPULAR_KEYS,
    WEAKER_LEVELS,
    LOCK_LINES,
    LONG_ABSENCE,
    LEVEL_MEMORY,
    HEALTHY_MAJORITY,
    NO_WORSE_THAN_DEAD,
    WHOLE_AGAIN,
    FULL_DISK,
    ALLOWANCES,
    CATCHING_UP,
    SAFE_TO_RESTART,
    NOTHING_SILENT,
    CACHES_GIVE_WAY,
    LIVENESS,
    NO_CRASH,
)
"""Every name of a property, the most informative first."""

_BAR_WIDTH_MIN: Final = 8
_VALUE_CHARS: Final = 24
_ENDS: Final = {
    OperationOutcome.OK: "|",
    OperationOutcome.FAILED: "x",
    OperationOutcome.UNKNOWN: ">",
}


@attrs.frozen
class Violation:
    """A contradiction between what was promised and what was seen.

    Attributes:
        property: one of `PROPERTIES`.
        text: what contradicts what, in one or two sentences.
        key: the key concerned, if any.
        at_s: the moment to look at, in seconds since the start of the run.
        operations: the few that contradict each other, in order of invocation.
        transactions: the same for an ordered database.
        nodes: the nodes concerned, if any.
        undecided: whether the check only ran out of its budget. That is no pass.
    """

    property: str
    text: str
    key: str = ""
    at_s: float = 0.0
    operations: tuple[Operation, ...] = ()
    nodes: tuple[str, ...] = ()
    undecided: bool = False
    transactions: tuple[RecordedTransaction, ...] = attrs.field(default=(), eq=str)

    @classmethod
    def by(
        cls, property_: str, text: str, last: Operation, operations: tuple[Operation, ...]
    ) -> "Violation":
        """Create the violation that became visible when the operation `last` was answered."""
        return cls(property_, text, last.key, last.complete_s, operations)

    @builtins.property  # the plain name is a field here
    def chains(self) -> tuple[int, ...]:
        """The known trace ids of the operations and transactions, each once."""
        chains = [x.chain for x in self.operations] + [x.chain for x in self.transactions]
        return tuple(dict.fromkeys(chain for chain in chains if chain))

    def timeline(self, width: int = 72) -> str:
        """Draw the operations as text, one line each.

        Args:
            width: columns of a line; a line gets longer if the words leave too little room for a
                bar.

        Returns:
            A line with the two ends of the axis, then a line for each operation: client and action,
            a bar that ends in `|` (ok), `x` (failed) or `>` (unknown), and the trace id in
            hexadecimal. Without operations, a line for each transaction.
        """
        if not self.operations:
            return "\n".join(map(str, self.transactions))
        begin_s = min(operation.invoke_s for operation in self.operations)
        end_s = max(operation.complete_s for operation in self.operations)
        names = [_name(operation) for operation in self.operations]
        trace_ids = [f" chain {one.chain:x}" if one.chain else "" for one in self.operations]
        name_width = max(map(len, names))
        bar_width = max(width - name_width - 1 - max(map(len, trace_ids)), _BAR_WIDTH_MIN)
        begin = f"{begin_s:.3f} s"
        end = f"{end_s:.3f} s"
        lines = [f"{'':{name_width}} {begin}{end:>{max(bar_width - len(begin), len(end) + 1)}}"]
        span_s = (end_s - begin_s) or 1.0
        for operation, name, trace_id in zip(self.operations, names, trace_ids, strict=True):
            first_column = round((operation.invoke_s - begin_s) / span_s * (bar_width - 2))
            last_column = max(
                round((operation.complete_s - begin_s) / span_s * (bar_width - 1)), first_column + 1
            )
            drawn = (
                " " * first_column
                + "|"
                + "-" * (last_column - first_column - 1)
                + _ENDS[operation.outcome]
            )
            lines.append(f"{name:{name_width}} {drawn:{bar_width}}{trace_id}".rstrip())
        return "\n".join(lines)


def _name(operation: Operation) -> str:
    """Describe an operation in a few words: client, action, answer and outcome."""
    asked = ""
    answer = ""
    if operation.action in WRITERS:
        asked = f" {_short(operation.value)}"
    elif operation.action is Action.INCR:
        asked = f" by {operation.amount}"
    if operation.expected is not None:
        asked += f" for {_short(operation.expected)}"
    if operation.ttl_s is not None:
        asked += f" ttl {operation.ttl_s:g}"
    if operation.keep_ttl:
        asked += " keep ttl"
    if operation.action in (Action.GET, Action.INCR) and operation.outcome is OperationOutcome.OK:
        answer = " = " + ("absent" if operation.value is None else _short(operation.value))
    elif operation.found is not None or operation.existed is not None:
        answer = " = found" if operation.found or operation.existed else " = absent"
    elif operation.applied is False:
        answer = " = not met"
    level = "" if operation.level == "QUORUM" else f" {operation.level}"
    return (
        f"{operation.client} {operation.action.value}{asked}{answer}{level} "
        f"{operation.outcome.value}"
    )


def _short(value: str | None) -> str:
    text = str(value)
    return text if len(text) <= _VALUE_CHARS else text[: _VALUE_CHARS - 3] + "..."
