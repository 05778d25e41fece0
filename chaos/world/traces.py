"""Records what the nodes' traces lack: client calls, and the effects of injected faults.

Both become trace records only if the files of the run are kept, since decoding frames is slow.
"""

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

import attrs

from actors.tracing import Kind, TraceLog
from chaos.clients.redis.client import NOTHING_DONE
from chaos.history.operations import Action, History, OperationOutcome
from chaos.history.result import FailedCall, OwnCall, RunEvent
from cluster.core.telemetry.calls import OK, Call
from cluster.core.types import Level
from cluster.management.fault_marks import mark
from cluster.net.simulation.fault_rules import FaultTally, FrameHit
from cluster.services.call_records import trace_of_calls

KEPT: Final = 50_000
"""Maximum number of calls, and of affected frames, to keep. The oldest are dropped."""
FAILURES_SHOWN: Final = 3

_ACTIONS: Final = {
    **{each.value: each for each in Action},
    **dict.fromkeys(("get_entry", "exists", "ttl", "keys", "watch"), Action.GET),
    "clear": Action.DELETE,
    "decr": Action.INCR,
}
"""Maps a method name, without any `_many` suffix, to its action. Other methods count as a replace,
because they may both read and write.
"""
_REFUSING_REPLIES: Final = (*NOTHING_DONE, "WRONGTYPE", "READONLY", "NOPERM", "NOAUTH")
"""The codes of Redis errors after which a command has had no effect."""
_LEVELS: Final = {each.value: each.name for each in Level}


class RunTraces:
    """Collects client calls and the frames hit by faults, timed by trio's clock.

    Attributes:
        anchor_s: the offset of the wall clock from trio's clock.
        start_s: the start of the run.
        outcomes: the number of calls with each outcome.
        tallies: the frame counts of network faults, by event number.
        effects: the target (a node or actor) and a verb for non-network faults, by event number.
    """

    def __init__(self) -> None:
        self.anchor_s = self.start_s = 0.0
        self.outcomes: Final = Counter[str]()
        self.hits: Final = deque[FrameHit](maxlen=KEPT)
        self.tallies: Final[dict[int, FaultTally]] = {}
        self.effects: Final[dict[int, tuple[str, str]]] = {}
        self._calls: Final = deque[tuple[str, Call]](maxlen=KEPT)

    def called(self, client: str, call: Call) -> None:
        """Record a completed call."""
        self.outcomes[call.outcome] += 1
        self._calls.append((client, call))

    def counted(self, events: Sequence[RunEvent]) -> Iterator[RunEvent]:
        """Yield the events, adding to each network fault the number of frames that it has hit."""
        for number, event in enumerate(events):
            tally = self.tallies.get(number)
            yield event if tally is None else attrs.evolve(event, frames=tally.frames)

    def own_calls(self, history: History) -> Iterator[OwnCall]:
        """Yield the calls of clients that have no operations in `history`.

        Their numbers continue from the last operation in `history`.
        """
        recording = {each.client for each in history.operations}
        calls = [(client, call) for client, call in self._calls if client not in recording]
        calls.sort(key=lambda pair: pair[1].started)
        for number, (client, call) in enumerate(calls, len(history.operations) + 1):
            yield _own_call(number, client, call, self.start_s)

    def newest_keys(self, most: int) -> list[str]:
        """Return up to `most` distinct keys of the latest calls, using each call's first key."""
        keys = dict.fromkeys(call.key for _, call in reversed(self._calls) if call.key)
        return [key.decode(errors="backslashreplace") for key in islice(keys, most)]

    def last_failures(self) -> Iterator[FailedCall]:
        """Yield the last failed calls, preferring errors to cancellations at the end of the run."""
        failed = [(client, call) for client, call in self._calls if call.outcome != OK]
        errors = [(client, call) for client, call in failed if call.outcome != "cancelled"]
        for client, call in (errors or failed)[-FAILURES_SHOWN:]:
            key = call.key.decode(errors="backslashreplace")
            text = f"{client} {call.name} {key:.100}: {call.outcome} after {call.took_s:.3f} s"
            yield FailedCall(call.started - self.start_s, text, call.chain)

    def logs(self, events: Sequence[RunEvent], duration_s: float) -> Iterator[TraceLog]:
        """Yield a trace for each client that has made a call, and one for the faults, if any.

        Calls of redis-py are left out: they have no trace id, and no steps that explain them.
        """
        traced = [(client, call) for client, call in self._calls if call.chain]
        for client in dict(traced):
            calls = (call for name, call in traced if name == client)
            yield trace_of_calls(client, calls, self.anchor_s)
        # A mark pairs a time with a frame that a network fault hit, or with the event number of any
        # other kind of fault.
        marks: list[tuple[float, FrameHit | int]] = [(hit.at, hit) for hit in self.hits]
        marks += [(self.start_s + events[number].at_s, number) for number in self.effects]
        at = 0.0
        log = TraceLog(
            "faults", prefix=0, capacity=4 * KEPT, clock=lambda: at, anchor_s=self.anchor_s
        )
        for at, each in sorted(marks, key=lambda pair: pair[0]):  # noqa: B007 - the clock reads it
            if isinstance(each, FrameHit):
                mark(log, each)
                continue
            event = events[each]
            actor, verb = self.effects[each]
            end_s = duration_s if event.end_s is None else event.end_s
            took = end_s - event.at_s
            log.add(Kind.FAULT.value, actor, "", outcome=f"{verb}: {event.text}", took=took)
        if marks:
            yield log


def _own_call(number: int, client: str, call: Call, start_s: float) -> OwnCall:
    """Convert a completed call; `start_s` is the start of the run on trio's clock."""
    action = _ACTIONS.get(call.name.removesuffix("_many"), Action.REPLACE)
    may_stop_halfway = call.name.startswith(("eval", "fcall"))
    is_refused = call.is_refused or (call.outcome in _REFUSING_REPLIES and not may_stop_halfway)
    is_certain = action is Action.GET or is_refused
    failure = OperationOutcome.FAILED if is_certain else OperationOutcome.UNKNOWN
    return OwnCall(
        number=number,
        client=client,
        action=action,
        key=call.key.decode(errors="backslashreplace"),
        invoke_s=call.started - start_s,
        complete_s=call.ended - start_s,
        outcome=OperationOutcome.OK if call.outcome == OK else failure,
        level=_LEVELS.get(call.level, ""),
        error="" if call.outcome == OK else call.outcome,
        chain=call.chain,
        method=call.name,
        key_count=call.key_count,
    )
