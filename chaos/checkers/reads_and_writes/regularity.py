"""Regular reads: a read that begins after a write has completed returns it or something newer.

The register has many writers, and the highest version wins. So let M be the highest version among
the writes that were acknowledged before the read began and that share an owner with it (see
`levels`). The read answers M or a higher version: that of a write that was under way, that was
acknowledged although it began later, or whose outcome is unknown. It finds the key absent only if M
is a delete, if a delete above M is possible, or if the value may have expired.

A touch that answers whether it found a value is such a read, too.

If the missed write is a delete, `resurrection` reports the same violation in clearer words.
"""

from chaos.checkers.key_history import KeyHistory
from chaos.checkers.levels import answers, weight_of_write
from chaos.checkers.phrases import answer_of, begun, done
from chaos.checkers.reads_and_writes.floors import Conflict, conflicts
from chaos.history.violation import REGULAR_READS, Violation


def check(history: KeyHistory) -> list[Violation]:
    """Return every read that missed a write which had completed before the read began."""
    met = conflicts(history, history.operations, weight_of_write, answers)
    return [_below(conflict) for conflict in met]


def _below(conflict: Conflict) -> Violation:
    read = conflict.operation
    write = conflict.floor.operation
    reason = (
        "neither that write nor a newer one was found" if read.found else "what it missed is newer"
    )
    text = f"{answer_of(read)}, {begun(read)} after {done(write)}; {reason}."
    return Violation.by(REGULAR_READS, text, read, conflict.operations)
