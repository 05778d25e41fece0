"""Turns recorded frames into flows for the report: sender, receiver and messages.

Frames are kept as bytes during a run. Only those that the report shows are decoded: the frames
around violations and at the end of the run.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from chaos.history.operations import History
from chaos.history.result import Flow
from chaos.history.violation import Violation
from chaos.simulated.cluster import Carried
from cluster.core.messages.operations import (
    ClientReply,
    ClientRequest,
    ReplicaRead,
    ReplicaReadReply,
    ReplicaWrite,
    ReplicaWriteReply,
    chain_of,
)
from cluster.core.messages.paxos import RegisterReply, RegisterRequest
from cluster.management.fault_marks import messages_in

FLOWS_MAX: Final = 6_000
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
) -> tuple[Flow, ...]:
    """Decode up to `FLOWS_MAX` frames from around the violations and the end of the run.

    Args:
        frames: all frames, in chronological order.
        violations: the violations, with the operations that contradict each other.
        history: the history of the same run.
        sessions: maps each client to the upper half of its trace ids.
    """
    if not frames:
        return ()
    windows = [_window(each, history) for each in violations]
    last_s, *_ = frames[-1]
    windows.append((last_s - TAIL_S, last_s))
    chosen = []
    for frame in frames:
        at_s, *_ = frame
        if any(from_s <= at_s <= until_s for from_s, until_s in windows):
            chosen.append(frame)
    reader = _Reader(sessions)
    return tuple(reader.flow(each) for each in chosen[:FLOWS_MAX])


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
        if session and isinstance(message, ClientRequest | ClientReply):
            return [chain_of(session, message.request_id)]
        return []
