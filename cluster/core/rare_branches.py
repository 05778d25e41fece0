"""Coverage counters for the rare branches of the replication protocol.

A search proves nothing about a branch that it never reaches. Rare branches therefore call `reach`,
and the explorer and the swarm list the ones that a run missed. The counters are global to the
process, so they include stopped clients and nodes. They never affect behaviour.
"""

from collections import Counter
from enum import Enum, unique
from typing import Final


@unique
class Rare(Enum):
    """A rare branch. The value describes the situation in which it is taken."""

    ASKED_FIRST = "a write asks for the stamps of a quorum, since its owners are not healthy"
    ASKED_AFTER_REFUSAL = "a write asks first only because an owner has lately refused messages"
    GUESS_RESTAMPED = "a coordinator gives a refused guess a new stamp"
    GUESS_UNDECIDED = "a quorum has answered a guess without a decision, so its key is read"
    GUESS_OVERTAKEN = "an undecided guess is done, since a later write has replaced it"
    DONE_DESPITE_REFUSAL = "a record is done although an owner has refused it"
    FINAL_BEHIND = "an owner with a newer record acknowledges a final stamp"
    OWNER_REMEMBERS = "an owner acknowledges a guess that it held until a newer record came"
    OWNER_FORGOT = "an owner answers that it may have forgotten a guess"
    GUESS_RENEWED = "an owner acknowledges a guess whose value it has held with a new expiry"
    READ_AGAIN = "a read begins again instead of returning the record that it has written back"
    REGISTER_MET = "a record that was sent meets a register, and continues there"
    GUESS_RECOUNTED = "a register was made from a record above a guess, so its owners decide"
    REGISTER_MET_LATE = "a write at ONE meets a register after its answer"
    ACK_WITHOUT_VOTE = "a replica without a vote acknowledges a write"
    ACK_VOID = "an owner has restarted, so its answer to an open write no longer counts"
    SHARE_REFUSED = "an owner refuses its share of a mixed round, whose keys continue apart"
    WRITE_IN_NEW_RING = "the ring changes during a write, which begins again"
    CLIENT_RESTAMPED = "a client gives a refused guess a new stamp"
    CLIENT_HANDED_OVER = "a coordinator continues a write under the stamp of its client"


REACHED: Final = Counter[Rare]()
"""How often this process has reached each branch."""


def reach(branch: Rare) -> None:
    """Record that a branch was reached."""
    REACHED[branch] += 1
