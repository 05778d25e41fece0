"""The invariants of a coordinator, which hold after each batch of messages has been flushed.

* A request counts exactly the parts that it is waiting for, and its rounds match its stage.
* Every unanswered client request is waiting for something, and no finished request is.
* No follow-up or gathered round is left over.
* Reserved memory, rounds kept for stragglers and held messages belong to work in progress.

Simulations and the explorer assert them. Real nodes do not: a check looks at every open request.
"""

from typing import Final

from cluster.core.replicator.common.request import PendingRequest, RequestStage
from cluster.core.replicator.replication.mixed_reads import MixedReadRound
from cluster.core.replicator.replication.quorum import ReadRound, RequestRound, Round, WriteRound
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.replicator.requests.components import CoordinatorParts

_READS: Final = (
    RequestStage.READING,
    RequestStage.READING_VALUES,
    RequestStage.READING_GAPS,
    RequestStage.CHECKING_GUESSES,
)
_WRITES: Final = (RequestStage.WRITING, RequestStage.ASKING_FIRST, RequestStage.FILLING)
_ASKING: Final = (RequestStage.ASKING_FIRST, RequestStage.READING_GAPS, RequestStage.FILLING)
_OF_THE_NODE: Final = (
    RequestStage.CHECKING_GUESSES,
    RequestStage.DELIVERING,
    RequestStage.MAINTAINING,
)
"""The stages of internal requests."""


def check_invariants(parts: CoordinatorParts, begun: int) -> None:
    """Assert the invariants of a coordinator that has `begun` client requests in progress."""
    assert not parts.agenda, "every follow-up is carried out"
    assert not parts.rounds.gathered, "every gathered round is started"
    rounds = parts.rounds.under_way()
    waits = _waits_for_rounds(rounds)
    steps = parts.key_queues.open_steps()
    assert len(steps) == len(parts.open_steps), "each open step is in the queue of its key, once"
    for step in steps:
        waits[step.request] = waits.get(step.request, 0) + 1
    _check_requests(waits, begun)
    checking = {request for request in waits if request.stage is RequestStage.CHECKING_GUESSES}
    assert parts.undecided.reading.keys() == checking, "each check of guesses has its round"
    parts.stragglers.check_invariants({round_.round_id for round_ in rounds})
    parts.backlog.check_invariants()
    parts.output.check_invariants()


def _waits_for_rounds(rounds: list[Round]) -> dict[PendingRequest, int]:
    """Count each request's open parts, and assert that their rounds match its stage."""
    waits: dict[PendingRequest, int] = {}
    for round_ in rounds:
        if not isinstance(round_, RequestRound):
            continue
        for part in round_.parts:
            if part.open:
                stage = part.request.stage
                assert _fits(round_, stage), f"{stage} waits for no such {type(round_).__name__}"
                waits[part.request] = waits.get(part.request, 0) + 1
    return waits


def _fits(round_: RequestRound, stage: RequestStage) -> bool:
    """Whether a request in this stage may wait for this round."""
    if isinstance(round_, ReadRound | MixedReadRound):
        return stage is RequestStage.ASKING_FIRST if round_.stamps_only else stage in _READS
    if not isinstance(round_, WriteRound):  # a `RoomRound`
        return stage in _WRITES or stage is RequestStage.PROPOSING
    match round_.kind:
        case WriteKind.GUESS | WriteKind.RECOUNT:
            return stage in _WRITES
        case WriteKind.FINAL:
            return stage in _WRITES or stage is RequestStage.WRITING_EXPIRIES
        case WriteKind.READ:
            return stage in _READS
        case WriteKind.COPY:  # a delivery, a stray write, or a record chosen by Paxos
            return stage in _WRITES or stage in (
                RequestStage.DELIVERING,
                RequestStage.MAINTAINING,
                RequestStage.WRITING_EXPIRIES,
            )


def _check_requests(waits: dict[PendingRequest, int], begun: int) -> None:
    """Assert that each open request will end exactly once, given its actual open parts."""
    for request, count in waits.items():
        stage = request.stage
        assert stage is not RequestStage.DONE, "a request that has ended waits for nothing"
        assert request.open_parts == count, "a request counts the parts that it waits for"
        asks_first = stage in _ASKING
        assert bool(request.unsent) == asks_first, "only a write that asks has unsent records"
    of_clients = [request for request in waits if request.stage not in _OF_THE_NODE]
    assert len(of_clients) == begun, "each request of a client waits for something, or is answered"
