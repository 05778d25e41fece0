"""Determines what each event did to a key, and why a read missed.

A replica often cannot tell why it has no value: an eviction leaves the same marker as an expiry,
`clear` leaves ordinary tombstones, and both are purged later. So a miss takes its reason from the
event that wrote its stamp or, if the history has no gaps, from the last write before it.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

import attrs

from actors._key_log import KeyEffect

_MISSES: Final[dict[int, str]] = {
    KeyEffect.MISS: "",
    KeyEffect.MISS_DELETED: "deleted",
    KeyEffect.MISS_EXPIRED: "expired",
    KeyEffect.MISS_EXPIRED_OR_EVICTED: "expired or evicted",
}
_WRITES: Final[dict[int, str]] = {
    KeyEffect.STORED: "stored",
    KeyEffect.DELETED: "deleted",
    KeyEffect.EXPIRED: "expired",
    KeyEffect.EVICTED: "evicted",
    KeyEffect.FLUSHED: "flushed",
    KeyEffect.FLUSHED_PREFIX: "flushed",
    KeyEffect.UNCERTAIN: "",
}


class NodeAnswer(NamedTuple):
    """What one node recorded about an event."""

    stamp: str
    effect: int
    ttl_ms: int


@attrs.define
class KeyHistoryRow:
    """One event of one key. `outcomes` has the outcome at each node that recorded it."""

    at_s: float
    event: str
    chain: int
    by: str = ""
    stamp: str = ""
    outcomes: dict[str, str] = attrs.field(factory=dict)
    key: bytes = b""
    caller: str = ""
    result: str = ""
    reason: str = ""
    ttl_s: float | None = None
    end_s: float = 0.0
    answers: list[NodeAnswer] = attrs.field(factory=list)

    @property
    def is_write(self) -> bool:
        """Whether the event changed the key, or may have changed it."""
        return any(each.effect in _WRITES for each in self.answers)

    def conclude(self) -> None:
        """Derive the result from the nodes' answers. A read takes the answer of the majority."""
        if not self.answers:
            return
        if self.is_write:
            answer = max(self.answers, key=lambda each: (each.effect != KeyEffect.UNCERTAIN, each))
            self.result = _WRITES.get(answer.effect, "")
        else:
            votes = Counter((each.stamp, each.effect == KeyEffect.HIT) for each in self.answers)
            (((stamp, is_hit), count),) = votes.most_common(1)
            if 2 * count <= len(self.answers):
                self.result = "answers differ"
                return
            answer = next(
                each for each in self.answers
                if each.stamp == stamp and (each.effect == KeyEffect.HIT) == is_hit
            )  # fmt: skip
            self.stamp = stamp
            self.result = "hit" if is_hit else "miss"
            self.reason = _MISSES.get(answer.effect, "")
        self.ttl_s = answer.ttl_ms / 1000 or None


def explain_misses(rows: Sequence[KeyHistoryRow], *, is_complete: bool) -> None:
    """Refine the reason for each miss. `rows` must be one key's history, oldest first."""
    by_stamp = {row.stamp: row for row in rows if row.is_write and row.stamp}
    last_writes: list[KeyHistoryRow] = []  # any of these may have been the last to take effect
    for row in sorted(rows, key=lambda each: each.at_s if each.is_write else each.end_s):
        if row.is_write:
            last_writes = [*(each for each in last_writes if each.end_s > row.at_s), row]
        elif row.result == "miss" and (write := by_stamp.get(row.stamp)):
            if write.result not in {"stored", ""}:
                row.reason = write.result
            elif row.reason != "deleted":  # an eviction would have changed the stamp
                row.reason = "expired"
        elif row.result == "miss" and is_complete and not row.reason:
            reasons = {_why_gone(write, row.end_s) for write in last_writes}
            row.reason = reasons.pop() if len(reasons) == 1 else ""


def _why_gone(write: KeyHistoryRow, at_s: float) -> str:
    """Return why this write leaves the key without a value at `at_s`.

    The result is empty if the value should still exist, or if the write's effect is uncertain.
    """
    if write.result != "stored":
        return write.result
    return "expired" if write.ttl_s and write.at_s + write.ttl_s <= at_s else ""
