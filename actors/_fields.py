"""The tuple form of a trace record, and its field indices. `TraceRecord` documents the fields."""

from typing import Final, NamedTuple, TypeAlias

Record: TypeAlias = (
    "tuple[int, float, str, str, int, int, int, int, str, int, float, float, str, int]"
)

SEQ: Final = 0
AT: Final = 1
KIND: Final = 2
ACTOR: Final = 3
INCARNATION: Final = 4
MESSAGE_ID: Final = 5
CAUSE_ID: Final = 6
CHAIN_ID: Final = 7
TYPE: Final = 8
QUEUE_LEN: Final = 9
WAITED: Final = 10
TOOK: Final = 11
OUTCOME: Final = 12
BYTES: Final = 13
WIDTH: Final = 14

HOP_KINDS: Final = frozenset({"read", "carry", "work", "lead"})
"""The record kinds that `_hops` writes. Views hide them by default."""
KEY_KIND: Final = "key"
"""The record kind that `_key_log` writes."""
HOLD_NOTES: Final = frozenset(
    {"Stall", "Silence", "Busy", "Watched", "Execution", "RoundTrip", "Retransmits", "Saturated"}
)
STUCK_S: Final = 0.1
"""A handler that takes this long is a hold, because its actor's other messages wait."""
CLOCK: Final = "Clock"
"""The type of a note that has a `ClockCheck` in its outcome and bytes."""
REASON: Final = "Reason"
"""The type of a note whose outcome says why its call or request failed."""
STORY_KINDS: Final = frozenset({"decision", "fault", "problem", "restart"})
STORY_STALL_S: Final = 0.5
"""Shorter stalls are omitted from the story, because they trigger no decision."""
STORY_GAP_S: Final = 5.0
"""A decision that repeats after a longer gap starts a new line in the story."""
_MASK: Final = (1 << 64) - 1
_GOLDEN: Final = 0x9E3779B97F4A7C15  # Fibonacci hashing (Knuth, TAOCP 3, 6.4)


class ClockCheck(NamedTuple):
    """The result of comparing a node's clock with those of other nodes.

    Attributes:
        state: `unchecked`, `agreed`, `disputed` (no majority) or `stepped` (the agreed time changed
            later). Empty if the system does not compare clocks.
        correction_ms: How much was added to the machine's clock to get the node's times.
    """

    state: str = "unchecked"
    correction_ms: int = 0


def sampled(chain: int, share: float) -> bool:
    """Whether a trace id is in the sample. The id 0 always is.

    All nodes with the same `share` sample the same ids.
    """
    return not chain or ((chain * _GOLDEN) & _MASK) < share * (1 << 64)


def is_end(record: Record) -> bool:
    """Whether a record marks the end of a call, or of a request at its coordinator."""
    if record[KIND] != "note":
        return record[KIND] == "call"
    return 0 != record[CAUSE_ID] == record[CHAIN_ID] and record[TYPE].islower()


def is_hold(record: Record) -> bool:
    """Whether a record describes a *hold*: a period that may have delayed unrelated calls."""
    if record[KIND] == "fault":
        return not record[CAUSE_ID] and (">" not in record[ACTOR] or "dropped" in record[OUTCOME])
    if record[KIND] in {"handle", "fail"}:
        return record[KIND] == "fail" or record[TOOK] >= STUCK_S
    return record[TYPE] in HOLD_NOTES and record[KIND] == "note"


def is_in_story(record: Record) -> bool:
    """Whether a record belongs in the story.

    Except for crashes, records with a trace id do not, because they are shown with their call.
    """
    if record[KIND] == "fail":
        return True
    if record[KIND] == "note":
        return record[TYPE] == "Stall" and record[TOOK] >= STORY_STALL_S and not record[CHAIN_ID]
    return record[KIND] in STORY_KINDS and not record[CHAIN_ID]


def subject_of(record: Record) -> int:
    """Return the id of the call, request or round that a record belongs to, or 0."""
    return record[CHAIN_ID] or record[CAUSE_ID]
