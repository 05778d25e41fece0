"""Turns recorded frames into flows for the report: sender, receiver and messages.

Frames are kept as bytes during a run. Only those that the report shows are decoded: the frames
around violations, those of the last failed calls, and those at the end of the run.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from chaos.history.operations import History, Operation, OperationOutcome
from chaos.history.result import Flow
from chaos.history.violation import Violation
from chaos.simulated.cluster import Carried
from cluster.core.messages.operations import (
    ClientReply,
    ClientRequest,
    DirectRead,
    DirectWrite,
    ReplicaRead,
    ReplicaReadReply,
    ReplicaWrite,
    ReplicaWriteReply,
    chain_of,
    client_of,
)
from cluster.core.messages.paxos import RegisterReply, RegisterRequest
from cluster.wire.dissect import messages_in

FLOWS_MAX: Final = 6_000
FAILED_MAX: Final = 200
TAIL_S: Final = 1.0
"""Seconds at the end of the run whose frames are shown."""
AROUND_S: Final = 0.5
"""Seconds shown before the first and after the last operation of a violation."""
DAMAGED: Final = "damaged frame"


def flows_of(
    frames: Sequence[Carried],
    violations: Iterable[Violation],
    history: History,
    sessions: Mapping[str, int],
    own_calls: Sequence[Operation] = (),
) -> tuple[Flow, ...]:
    """Decode up to `FLOWS_MAX` frames near violations or the end, and as many of failed calls.

    Args:
        frames: all frames, in chronological order.
        violations: the violations, with the operations that contradict each other.
        history: the history of the same run.
        sessions: maps each client to the upper half of its trace ids.
        own_calls: the calls of the application.
    """
    if not frames:
        return ()
    windows = [_window(each, history) for each in violations]
    last_s, *_ = frames[-1]
    windows.append((last_s - TAIL_S, last_s))
    calls = [each for each in (*history.operations, *own_calls) if each.chain]
    failed = [each for each in calls if each.outcome is not OperationOutcome.OK][-FAILED_MAX:]
    chains = {each.chain for each in failed}
    near = set(sorted(_places(frames, windows))[:FLOWS_MAX])
    during = _places(frames, [(each.invoke_s, each.complete_s + AROUND_S) for each in failed])
    reader = _Reader({each.client: client_of(each.chain) for each in calls} | dict(sessions))
    flows = {at: reader.flow(frames[at]) for at in sorted(near | during)}
    of_failed = [at for at, flow in flows.items() if not chains.isdisjoint(flow.chains)]
    return tuple(flows[at] for at in sorted(near.union(of_failed[-FLOWS_MAX:])))


def _places(frames: Sequence[Carried], windows: Iterable[tuple[float, float]]) -> set[int]:
    """Return the indexes of the frames within these spans of time."""
    times = [at_s for at_s, *_ in frames]
    spans = (range(bisect_left(times, since), bisect_right(times, to)) for since, to in windows)
    return set[int]().union(*spans)


def _window(violation: Violation, history: History) -> tuple[float, float]:
    operations = violation.operations
    if violation.key and not operations:
        # The replicas differ. Show the last write, not the time at which they were compared.
        operations = tuple(each for each in history.of_key(violation.key) if each.is_write)[-1:]
    moments = [each.invoke_s for each in operations] + [each.complete_s for each in operations]
    moments = moments or [violation.at_s]
    return min(moments) - AROUND_S, max(moments) + AROUND_S


class _Reader:
    """Decodes frames, and links each message to the client requests that it serves."""

    def __init__(self, sessions: Mapping[str, int]) -> None:
        self._sessions = sessions
        self._rounds: dict[tuple[str, int], list[int]] = {}

    def flow(self, carried: Carried) -> Flow:
        """Decode one frame for display."""
        at_s, source, target, frame, lost = carried
        messages = messages_in(frame)
        types = [type(each).__name__ for each in messages] or [DAMAGED]
        chains = [chain for each in messages for chain in self._chains(each, source, target)]
        return Flow(
            at_s=at_s,
            source=source,
            target=target,
            types=tuple(types),
            size_bytes=len(frame),
            lost=lost,
            chains=tuple(dict.fromkeys(chains)),
        )

    def _chains(self, message: Any, source: str, target: str) -> list[int]:
        """Return the trace ids of the client requests that a message belongs to."""
        if isinstance(message, ReplicaWrite | ReplicaRead | RegisterRequest):
            self._rounds[source, message.round_id] = message.chains
            return message.chains
        if isinstance(message, ReplicaWriteReply | ReplicaReadReply | RegisterReply):
            return self._rounds.get((target, message.round_id), [])
        session = self._sessions.get(source, self._sessions.get(target, 0))
        if session and isinstance(message, DirectWrite | DirectRead):  # a replica reply follows
            self._rounds[source, message.request_id] = [chain_of(session, message.request_id)]
        if session and isinstance(message, ClientRequest | ClientReply | DirectWrite | DirectRead):
            return [chain_of(session, message.request_id)]
        return []
