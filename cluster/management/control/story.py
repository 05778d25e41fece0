"""The control topic `story`: the decisions that one node remembers."""

from collections.abc import Mapping
from typing import Any, Final

import attrs

from actors.calls import Episode
from actors.tracing import TraceLog

_NO_EVIDENCE: Final = attrs.filters.exclude("evidence", "shares")


def story_body(trace: TraceLog) -> dict[str, Any]:
    """Return the answer to the topic `story`.

    `anchor_s` added to the times of the episodes is the wall clock. `dropped_until_s` is the wall
    clock up to which the node may have dropped episodes; None if it has all since its start.
    The `evidence` of each episode is in a separate list.
    `now_s` is the current time, and `clock` the `ClockCheck` by which all these were corrected.
    """
    trace.kept.sift()
    dropped_until = trace.kept.story.dropped_until
    return {
        "node": trace.node,
        "anchor_s": trace.anchor_s,
        "now_s": trace.anchor_s + trace.clock(),
        "clock": list(trace.clock_check),
        "dropped_until_s": None if dropped_until is None else trace.anchor_s + dropped_until,
        "episodes": [attrs.asdict(each, filter=_NO_EVIDENCE) for each in trace.kept.story],
        "evidence": [each.evidence for each in trace.kept.story],
    }


def story_episodes(body: Mapping[str, Any]) -> list[Episode]:
    """Return the episodes of such an answer, on the wall clock."""
    pairs = zip(body["episodes"], body["evidence"], strict=True)
    return [Episode(**x, evidence=[*why]).shifted(body["anchor_s"]) for x, why in pairs]
