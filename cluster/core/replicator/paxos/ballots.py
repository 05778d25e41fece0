"""Assigns ballots to proposals: a successor ballot where possible, otherwise a new one.

A coordinator that is an owner remembers the ballot that it may propose next without a prepare
(`acceptor.successor`), so its consecutive writes to a key take one round each after the first. That
ballot is used only if it is at most `SUCCESSOR_MAX_MS` behind the clock.
"""

from typing import Final

from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.paxos.acceptor import STRIDE, drop_oldest
from cluster.core.replicator.paxos.ancestry import ancestry_after
from cluster.core.replicator.paxos.proposal import Proposal
from cluster.core.storage.clock import (
    HybridClock,
    ballot,
    hlc_of,
)
from cluster.core.types import COUNTER_BITS, SUCCESSOR_MAX_MS, Stamp

SUCCESSORS_MAX: Final = 10_000
"""Maximum number of keys whose successor ballot is remembered."""


class Ballots:
    """Allocates one node's ballots. No ballot is used for two records of the same key."""

    def __init__(
        self, settings: Settings, time: BatchTime, clock: HybridClock, counters: Counters
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._clock: Final = clock
        self._counters: Final = counters
        self._written: Final[dict[bytes, tuple[Stamp, bytes]]] = {}
        """The ballot and ancestry of this node's last write per key, if its successor is unused."""

    def prepare(self, proposal: Proposal) -> None:
        """Move a proposal to the prepare phase, with a new ballot from the clock."""
        self._counters.register_prepares += 1
        # The new ballot may equal the successor, which must not be used twice.
        self._written.pop(proposal.key, None)
        reading = self._clock.reserve(self._time.wall_ms, STRIDE)
        proposal.prepare(ballot(reading, self._settings.boot))

    def try_successor(self, proposal: Proposal, held: bytes) -> bool:
        """Skip a proposal's prepare if this node has recently written the record `held`.

        Returns:
            Whether the proposal now has a record for the owners to accept.
        """
        written = self._written.get(proposal.key)
        if written is None:
            return False
        last_ballot, last_ancestry = written
        if not held.startswith(last_ballot):
            return False  # the local replica has changed since
        reading = hlc_of(held) + STRIDE
        behind_ms = self._time.wall_ms - (reading >> COUNTER_BITS)
        if behind_ms > SUCCESSOR_MAX_MS:
            return False
        successor = ballot(reading, self._settings.boot)
        ancestry = ancestry_after(last_ballot, last_ancestry)
        if not proposal.propose(successor, held, ancestry, self._time.wall_ms):
            return False
        del self._written[proposal.key]
        self._clock.advance_to(reading)
        self._counters.register_successors += 1
        return True

    def note_chosen(self, proposal: Proposal) -> None:
        """Remember a chosen record's ballot, because its acceptors have promised the successor."""
        self._written[proposal.key] = (proposal.ballot, proposal.ancestry)
        if len(self._written) > SUCCESSORS_MAX:
            drop_oldest(self._written)

    def ring_changed(self) -> None:
        """Forget all successor ballots, because promises from the previous ring no longer count."""
        self._written.clear()
