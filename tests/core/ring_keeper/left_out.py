"""Rules of the ring consensus, left out one at a time.

Each is a context manager that patches the product for the length of a block. Without the rule, two
rings are decided for one epoch, or a restarted node uses an older ring than before.
"""

from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

import attrs

from cluster.core.ring_keeper import ring_consensus
from cluster.core.ring_keeper.ring_consensus import RingConsensus, Vote


def who_starts_reads_first() -> AbstractContextManager[Any]:
    """Let a node vote as soon as it has started, before it has read the votes of the others."""

    def read(self):
        self.has_read = self.confirmed = self.ring is not None

    return patch.object(RingConsensus, "_read", read)


def what_was_accepted_is_completed() -> AbstractContextManager[Any]:
    """Let a starting node that reads of an accepted ring continue with the ring before it."""
    original = RingConsensus._read

    def read(self):
        original(self)
        if self.has_read:
            self.confirmed, self.proposal = True, None

    return patch.object(RingConsensus, "_read", read)


def old_lives_count_no_more() -> AbstractContextManager[Any]:
    """Count votes from before a node's restart."""
    return patch.object(RingConsensus, "note_boot", lambda *_: None)


def promises_are_read_too() -> AbstractContextManager[Any]:
    """Let a starting node adopt what others have accepted, but not what they have promised."""
    original = RingConsensus._read

    def read(self):
        original(self)
        if self.has_read:
            self.vote = attrs.evolve(self.vote, promised=self.vote.ballot)

    return patch.object(RingConsensus, "_read", read)


def promises_bind() -> AbstractContextManager[Any]:
    """Let a node that has promised a higher ballot accept a lower one."""
    return patch.object(Vote, "accept", lambda _, ballot, ring: Vote(ballot, ballot, ring))


def the_latest_ring_is_proposed() -> AbstractContextManager[Any]:
    """Let a proposer propose its own ring, whatever others have accepted."""
    original = ring_consensus.latest
    return patch.object(
        ring_consensus, "latest", lambda votes: attrs.evolve(original(votes), ring=None, ballot=b"")
    )
