"""Decides from the owners' answers whether a write is done, must wait, or needs a new stamp.

Invariant: at QUORUM, a write takes effect under only one stamp, and that stamp is *fresh*: higher
than the records of all operations that completed before the write began.

Example: n1 guesses stamp 10 from its clock and sends the record to three owners. If two answer
HELD, the write is DONE. If two already have stamp 20 and answer REFUSED, no reader can have
returned the guess, so the verdict is RESTAMP and n1 writes again above 20. With one HELD and one
REFUSED it must WAIT, because a reader may have found the guess at the first and third owners.

The rules in docs/protocol/quorum-rules.md give linearizability for three reasons:

* A completed operation leaves its record, or a newer one, at a quorum. Recovery and ring changes
  preserve this.
* Only fresh stamps are acknowledged or read. A final stamp is above everything that a quorum held.
  A guess needs half of the owners, who intersect every quorum, so one of them would have refused it
  if a higher record had been complete.
* A guess is read only if a majority held it, and restamped only if a majority never did. If an
  earlier boot or owner showed it to a reader, it has since been pulled and is below the horizon. A
  majority cannot hold it later either, because a quorum has newer records.

Order the writes by stamp, and place each read after the write that it returns. No operation then
precedes one that completed before it began. Coordinators and clients share `verdict`, which depends
on neither time nor reachability.
"""

from collections.abc import Sequence
from enum import Enum, auto

from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.tally import QuorumTally
from cluster.core.types import NodeId
from cluster.core.values import quorum


class WriteKind(Enum):
    """The kind of a record that is sent to owners."""

    GUESS = auto()
    """A write stamped without asking the owners. A completed write may have a higher stamp."""
    RECOUNT = auto()
    """A guess older than the ordinary record from which a chosen register was derived. It can no
    longer change the register, so the register counts like any other newer record.
    """
    FINAL = auto()
    """A write that keeps its stamp. A newer record at an owner is as good as an ack."""
    READ = auto()
    """The write-back of a record that may be a guess. A read is waiting to return it."""
    COPY = auto()
    """A copy of an existing record. Any newer record at an owner, even a register, is an ack."""

    __hash__ = object.__hash__  # faster than the pure-Python `Enum.__hash__`


class Said(Enum):
    """One owner's answer for one record."""

    HELD = auto()
    """The owner holds the record, or held it until a newer one arrived."""
    REFUSED = auto()
    """The owner has a newer record, and is sure that it never held this one."""
    UNSURE = auto()
    """The owner has a newer record, and may have forgotten that it held this one."""
    REGISTER = auto()
    """The owner holds a register or a promise for the key."""


class WriteVerdict(Enum):
    """The next step for one key."""

    DONE = auto()
    WAIT = auto()
    RESTAMP = auto()
    """No read has returned the guess or ever will, so rewrite it under a final stamp."""
    REREAD = auto()
    """The record may still be restamped, so the read must not return it. Reread the key."""
    REGISTER = auto()
    """Continue at level LINEARIZABLE."""


def verdict(
    kind: WriteKind,
    owners: Sequence[NodeId],
    need: int,
    joint: JointQuorum | None,
    answers: QuorumTally[Said],
) -> WriteVerdict:
    """Decide the next step for one record.

    Args:
        kind: the kind of write.
        owners: all owners of the key.
        need: how many of the current owners the level requires.
        joint: the level's joint quorum during a ring change, otherwise None.
        answers: the owners' answers so far.
    """
    assert all(node in owners for node in answers), "only the owners of a key decide about it"
    said = {node: answers[node].content for node in answers.counted(joint)}
    if kind not in (WriteKind.COPY, WriteKind.RECOUNT) and Said.REGISTER in said.values():
        return WriteVerdict.REGISTER
    current = owners if joint is None else joint.current
    majority = quorum(len(current))
    votes = [said[node] for node in current if answers.has_vote(node)]
    is_answered = answers.is_quorum(need, joint)
    if kind not in (WriteKind.GUESS, WriteKind.RECOUNT):
        # The record keeps its stamp, so enough answers of any kind complete it. Only a read needs
        # more, because a guess that no majority has held may still be restamped.
        if not is_answered:
            return WriteVerdict.WAIT
        is_doubtful = kind is WriteKind.READ and votes.count(Said.HELD) < majority
        return WriteVerdict.REREAD if is_doubtful else WriteVerdict.DONE
    # A guess is done once the owners that held it intersect every majority, because one of them
    # would have had any higher completed write. Weaker levels need only `need` owners.
    if is_answered and votes.count(Said.HELD) >= min(need, len(current) - majority + 1):
        return WriteVerdict.DONE
    # A guess is restamped only if a majority never held it, so that no read can return it.
    if votes.count(Said.REFUSED) < majority:
        return WriteVerdict.WAIT
    if joint is not None:  # the guess must also stay unreadable after the target owners take over
        with_newer = [
            node for node in joint.target if said.get(node) in (Said.REFUSED, Said.UNSURE)
        ]
        if len(with_newer) < quorum(len(joint.target)):
            return WriteVerdict.WAIT
    return WriteVerdict.RESTAMP
