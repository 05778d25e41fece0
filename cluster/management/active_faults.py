"""The injected faults that are in force at a node, and how `status` reports them.

Faults of one subject may overlap, and the latest one is in force. For example, a lag of 100 ms for
a minute is followed by one of 500 ms for ten seconds. When the second ends, the first applies
again. The subject works normally only after the last fault has ended.

A fault of one node may keep it from answering, so the other nodes report it too, from a note.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import attrs

PART: Final = "#"
"""The ids `a` and `a#2` name parts of the fault `a`, which is reported once and ends as a whole."""
NOT_RESTARTED: Final = ("replicator", "failure_detector")
"""The actors whose crash ends the node's process."""
NOTE: Final = "note"
"""The kind of entry that only reports a fault of another node."""
NOTE_TIMEOUT_S: Final = 2.0
"""How long a fault waits for the other nodes to take its note. They may be down."""
RECENT_S: Final = 600.0
RECENT_MAX: Final = 16
"""How long faults that have ended are reported, and how many."""


@attrs.frozen(kw_only=True)
class ActiveFault:
    """One fault at one node. Times are in seconds on the node's monotonic clock.

    Attributes:
        kind: that of a network fault, or `freeze`, `squeeze`, `lag`, `skew` or `note`.
        subject: tells apart the things that faults of this kind change, such as actors.
        setting: the rule of a network fault, the milliseconds of a lag or skew, or a noted kind.
        text: a description for people.
        nodes: the nodes that it concerns.
        apply: puts it in force.
        undo: makes the subject work normally.
        began: when it was added.
        until: when it ends by itself.
        is_renewed: whether a scenario keeps postponing that.
    """

    kind: str
    subject: str
    setting: Any = None
    text: str
    nodes: tuple[str, ...]
    apply: Callable[[], object] = lambda: None
    undo: Callable[[], object] = lambda: None
    began: float
    until: float = math.inf
    is_renewed: bool = False

    def described(self) -> dict[str, Any]:
        """Return the fields that are reported both before and after its end."""
        kind = self.setting if self.kind == NOTE else self.kind
        return {"text": self.text, "kind": kind, "nodes": list(self.nodes)}


class ActiveFaults:
    """The faults of one node, in the order in which they were added."""

    def __init__(self) -> None:
        self.by_id: Final[dict[str, ActiveFault]] = {}
        self.on_end: Callable[[ActiveFault], None] = lambda _: None
        self.ended: Final = deque[tuple[ActiveFault, float]](maxlen=RECENT_MAX)
        """The latest faults that have ended, each with the time of its end."""

    def add(self, fault_id: str, fault: ActiveFault) -> None:
        """Put a fault in force. If that raises, nothing has changed."""
        fault.apply()
        self.by_id[fault_id] = fault

    def stop(self, fault_ids: Iterable[str]) -> int:
        """End those of these faults that are active, and return their number."""
        named = set(fault_ids)
        ended = [each for each in self.by_id if named & {each, each.partition(PART)[0]}]
        for fault in map(self.by_id.pop, ended):
            if others := self.of(fault.kind, fault.subject):
                self.by_id[others[-1]].apply()
            else:
                fault.undo()
            self.on_end(fault)
        return len(ended)

    def of(self, kind: str, subject: str) -> list[str]:
        """Return the ids of the faults of one subject."""
        return [at for at, x in self.by_id.items() if (x.kind, x.subject) == (kind, subject)]

    def renew(self, fault_ids: Iterable[str], until: float) -> None:
        """Change when these active faults end."""
        self.by_id.update({at: attrs.evolve(self.by_id[at], until=until) for at in fault_ids})

    def expire(self, now: float) -> float | None:
        """End the faults whose time is up, and return when the next one ends, if any does."""
        self.stop(at for at, each in self.by_id.items() if each.until <= now)
        return min((x.until for x in self.by_id.values() if x.until < math.inf), default=None)

    def report(self, now: float) -> list[dict[str, Any]]:
        """Return the field `faults` of `status`. `left_s` is None for a fault without an end."""
        return [
            {
                "id": fault_id.partition(PART)[0],
                **each.described(),
                "renewed": each.is_renewed,
                "age_s": round(now - each.began, 1),
                "left_s": None if each.until == math.inf else round(max(0, each.until - now), 1),
            }
            for fault_id, each in self.by_id.items()
            if PART not in fault_id or fault_id.partition(PART)[0] not in self.by_id
        ]

    def recent(self, now: float) -> list[dict[str, Any]]:
        """Return the field `recent_faults` of `status`."""
        rows = (
            each.described() | {"age_s": round(now - each.began, 1), "ago_s": round(now - at, 1)}
            for each, at in self.ended
        )
        return [row for row in rows if row["ago_s"] < RECENT_S]


def merged(statuses: Iterable[Mapping[str, Any] | None]) -> list[dict[str, Any]]:
    """Return one row for each fault in these `status` bodies, although several nodes report it."""
    rows = (row for status in statuses if status for row in status.get("faults", ()))
    return list({(row["id"], row["text"]): row for row in rows}.values())


def fault_text(row: Mapping[str, Any]) -> str:
    """Describe a reported fault, as in `cut n1 -> n2 (48 s left)`."""
    left = "until it is cleared" if row["left_s"] is None else f"{math.ceil(row['left_s'])} s left"
    return f"{row['text']} ({'renewed by a scenario' if row.get('renewed') else left})"
