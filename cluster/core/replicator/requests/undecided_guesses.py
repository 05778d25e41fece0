"""Completes a write whose guessed stamp the owners can neither confirm nor rule out.

Invariant: such a write is acknowledged only after a read has found a record above everything that
the answering quorum held. That record cannot have been complete before the write began.

Example: n1 holds a guess with stamp 10, n2 refuses it because it has 20, and n3 has crashed. A
reader may have seen 10 at n1 and n3, so the write must not be restamped. Or 20 may have been
complete at n2 and n3, so it must not be acknowledged either. The coordinator reads the key at each
resend. Finding 20 proves nothing, but finding 30 completes the write: if the guess was read, it
already has a place in the order, and otherwise it takes the place just before 30.
"""

from collections.abc import Callable
from typing import Final

from cluster.core.owners.routes import Routes
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.request import GET, PendingRequest, RequestStage
from cluster.core.replicator.replication.quorum import WriteRound, locate
from cluster.core.replicator.replication.reads import ReadCoordinator
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.storage.clock import hlc_of, is_ballot, just_below
from cluster.core.types import Level

_ROOM: Final = (1 << 48) - 59
"""A prime smaller than the gap between the stamps of consecutive clock readings."""


class UndecidedGuesses:
    """Runs the reads that resolve one node's undecided guesses."""

    def __init__(
        self,
        time: BatchTime,
        routes: Routes,
        reads: ReadCoordinator,
        writes: WriteCoordinator,
        new_id: Callable[[], int],
    ) -> None:
        self._time: Final = time
        self._routes: Final = routes
        self._reads: Final = reads
        self._writes: Final = writes
        self._new_id: Final = new_id
        self.reading: Final[dict[PendingRequest, tuple[WriteRound, dict[int, int]]]] = {}
        """Each open read's write round, and the clock reading to exceed at each position."""

    def read(self, round_: WriteRound) -> None:
        """Read the keys whose guesses are still undecided after a quorum has answered."""
        readings = round_.undecided_readings()
        if not readings:
            return
        reach(Rare.GUESS_UNDECIDED)
        keys = [round_.keys[position] for position in readings]
        read = PendingRequest(
            op=GET,
            session_id=0,  # an internal request
            request_id=self._new_id(),
            level=Level.QUORUM,
            deadline=round_.deadline,
            started=self._time.now,
            keys=keys,
            stage=RequestStage.CHECKING_GUESSES,
        )
        self._reads.submit(read, self._routes.groups_of(keys))
        if read.open_parts:  # otherwise it failed immediately
            self.reading[read] = round_, readings

    def on_read(self, read: PendingRequest) -> None:
        """Complete the guesses that a read shows to be superseded."""
        read.stage = RequestStage.DONE
        round_, readings = self.reading.pop(read)
        overtaken = []
        for at, (position, reading) in enumerate(readings.items()):
            found = read.records[at]
            part, index = locate(round_, position)
            if found is None or read.has_failed(at) or is_ballot(found):
                continue
            # A changed expiry keeps its value's reading, so it does not supersede anything.
            if hlc_of(found) > reading and part.open and round_.is_open_at(position):
                reach(Rare.GUESS_OVERTAKEN)
                # Report the write with a stamp just below the newer record, so that the writer's
                # session accepts no record older than that one.
                part.request.restamp((index,), just_below(found, round_.records[position], _ROOM))
                overtaken.append(position)
        if overtaken:
            self._writes.release(round_, overtaken)
