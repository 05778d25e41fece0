"""Records the call reports of clients, up to a node-wide rate limit, and tracks their addresses."""

from collections import deque
from collections.abc import Iterable
from math import inf
from typing import Final

from actors import Context
from actors.calls import client_name
from cluster.core.messages.operations import CallReport, chain_of, client_of
from cluster.core.telemetry.calls import LOCK_HELD, OK, REASON_CHARS_MAX, STEPS_MAX, Call
from cluster.core.telemetry.client_failures import FailureKind, kind_of
from cluster.core.telemetry.incidents import Incident, IncidentKind
from cluster.errors import ProtocolError
from cluster.services.call_records import key_text, note_call
from cluster.services.decisions import DecisionSums, SumsDue
from cluster.services.node_context import NodeContext
from cluster.services.vocabulary import Decision

PER_SECOND_MAX: Final = 200
TEXT_MAX: Final = 64
KEY_MAX: Final = 1024
SECONDS_MAX: Final = 1e8
LEFT_OUT_MAX: Final = 1_000_000_000
LEFT_MAX: Final = 1_000
"""Number of disconnected clients whose addresses are remembered."""
_KINDS: Final = ("attempt", "answer", "wait")
_NOTES: Final = ("Stall", "Size", "RoundTrip")


class CallReports:
    """Records the call reports sent to one node. `sums` counts unrecorded failed calls."""

    def __init__(self, node: NodeContext, sums: DecisionSums) -> None:
        self._node: Final = node
        self._sums: Final = sums
        self._reports_left = 0
        self._second_ends_at = -inf
        self._dropped: Final = node.registry.counter(
            "hypercache_dist_call_reports_dropped_total",
            f"Client call reports dropped from traces for exceeding {PER_SECOND_MAX} per second.",
        ).labels()

    def take(
        self,
        ctx: Context[SumsDue],
        session_id: int,
        report: CallReport,
        arrived_at: float,
        client: str,
    ) -> None:
        """Record a call. Raises `ProtocolError` if the report contains an implausible time.

        Its times are relative to `arrived_at`, since the report may have been queued for long.
        """
        now = self._node.environment.now()
        left_out = min(report.left_out, LEFT_OUT_MAX)
        self._sums.add(ctx, Decision.CALLS_OMITTED, "", left_out)
        if now >= self._second_ends_at:
            self._reports_left = PER_SECOND_MAX
            self._second_ends_at = now + 1.0
        sent = min(now, arrived_at)
        steps = [
            (sent - _seconds(ago_s), kind, name[:TEXT_MAX], node[:TEXT_MAX], link, _seconds(took_s))
            for ago_s, kind, name, node, link, took_s in report.steps[:STEPS_MAX]
            if kind in _KINDS or (kind == "note" and name in _NOTES)  # later releases may have more
        ]
        ended = sent - _seconds(report.ago_s)
        chain = chain_of(session_id, report.chain)
        call = Call(
            report.name[:TEXT_MAX], ended - _seconds(report.took_s), ended, report.key[:KEY_MAX],
            report.key_count, report.level, [steps], chain, report.outcome[:TEXT_MAX],
            report.reason[:REASON_CHARS_MAX],
        )  # fmt: skip
        if call.outcome != OK:  # the calls that the client left out probably failed alike
            count = 1 + max(0, left_out)
            self._node.client_failures.add(kind_of(call), "front_door", call.reason, client, count)
        self._note_incident(call, client)
        if not self._reports_left:
            self._dropped.value += 1
            self._sums.add(ctx, Decision.CALLS_OMITTED, "", int(report.outcome != OK))
            return
        self._reports_left -= 1
        note_call(self._node, client_name(chain), call, now)

    def _note_incident(self, call: Call, client: str) -> None:
        """Record a `clear` or a timeout on a lock, which a node sees only as ordinary requests."""
        if call.name == "clear" and (call.outcome == OK or call.key_count > 0):
            self._node.incidents.add_flush("front_door", "a clear", client, max(0, call.key_count))
        elif call.name == "lock" and call.outcome != OK and kind_of(call) is FailureKind.CONTENTION:
            text = f"a caller gave up on a lock after {call.took_s:.1f} s"
            key = repr(key_text(call.key)) if call.key else ""
            holder = call.reason.partition(LOCK_HELD)[2].rpartition(";")[0]
            self._node.incidents.add(Incident(IncidentKind.LOCK_TIMEOUT, text, key, holder))


class ClientAddresses:
    """Client addresses for the slow request list, found by the session prefix of a trace ID."""

    def __init__(self) -> None:
        self._connected: Final[dict[int, tuple[int, str]]] = {}
        self._left: Final = deque[tuple[int, str]](maxlen=LEFT_MAX)

    def connected(self, connection: int, session_id: int, address: str) -> None:
        """Record a new connection."""
        self._connected[connection] = client_of(chain_of(session_id, request_id=0)), address

    def left(self, connection: int, *, has_asked: bool) -> None:
        """Remove a connection, but remember its address if it carried data requests."""
        client = self._connected.pop(connection)
        if has_asked:
            self._left.append(client)

    def of_chains(self, chains: Iterable[int]) -> dict[int, str]:
        """Return the latest known address for each of these calls."""
        known = dict([*self._left, *self._connected.values()])
        return {chain: known[client_of(chain)] for chain in chains if client_of(chain) in known}


def _seconds(given: float) -> float:
    if abs(given) > SECONDS_MAX:
        raise ProtocolError(f"CallReport: a time of {given:g} s")
    return max(0.0, given)
