"""Gives proposals their ballots: a successor ballot where that is allowed, else a new one.

A coordinator that is an owner remembers the ballot that it may propose next without a prepare
(`acceptor.successor`). So the second write of a key, and those that follow, take one round. That
ballot is used while it is at most `SUCCESSOR_MAX_MS` behind the clock.
"""

from typing import Final

from cluster.core.replicator.paxos.acceptor import STRIDE, drop_oldest
from cluster.core.replicator.paxos.ancestry import ancestry_after
from cluster.core.replicator.paxos.proposal import Proposal
from cluster.core.replicator.replication.context import CoordinatorContext
from cluster.core.storage.clock import (
    ballot,
    hlc_of,
)
from cluster.core.values import COUNTER_BITS, SUCCESSOR_MAX_MS, Stamp

SUCCESSORS_MAX: Final = 10_000
"""Keys that are remembered as writable without a prepare."""


class Ballots:
    """The ballots of one node. None is used for two records of a key."""

    def __init__(self, context: CoordinatorContext) -> None:
        self._context: Final = context
        self._written: Final[dict[bytes, tuple[Stamp, bytes]]] = {}
        """By key, ballot and ancestry of this node's last write, while its successor is unused."""

    def prepare(self, proposal: Proposal) -> None:
        """Turn a proposal into the prepare of a new ballot from the clock."""
        context = self._context
        context.counters.register_prepares += 1
        # The new ballot may be equal to the successor, which must not be used a second time.
        self._written.pop(proposal.key, None)
        reading = context.clock.reserve(context.wall_ms, STRIDE)
        proposal.prepare(ballot(reading, context.settings.boot))

    def try_successor(self, proposal: Proposal, held: bytes) -> bool:
        """Let a proposal skip the prepare, if this node has recently written the record `held`.

        Returns:
            Whether the proposal now has a record for the owners to accept.
        """
        context = self._context
        written = self._written.get(proposal.key)
        if written is None:
            return False
        last_ballot, last_ancestry = written
        if not held.startswith(last_ballot):
            return False  # the local copy has another record by now
        reading = hlc_of(held) + STRIDE
        behind_ms = context.wall_ms - (reading >> COUNTER_BITS)
        if behind_ms > SUCCESSOR_MAX_MS:
            return False
        successor = ballot(reading, context.settings.boot)
        ancestry = ancestry_after(last_ballot, last_ancestry)
        if not proposal.propose(successor, held, ancestry, context.wall_ms):
            return False
        del self._written[proposal.key]
        context.clock.advance_to(reading)
        context.counters.register_successors += 1
        return True

    def note_chosen(self, proposal: Proposal) -> None:
        """Remember the ballot of a chosen record: its acceptors have promised the successor."""
        self._written[proposal.key] = (proposal.ballot, proposal.ancestry)
        if len(self._written) > SUCCESSORS_MAX:
            drop_oldest(self._written)

    def ring_changed(self) -> None:
        """Forget all successor ballots, since promises of the previous ring no longer count."""
        self._written.clear()
