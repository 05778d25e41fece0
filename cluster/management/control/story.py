"""The control topic `story`: the decisions that one node remembers."""

from collections.abc import Mapping
from typing import Any, Final

import attrs

from actors.calls import STALL, Episode
from actors.tracing import TraceLog
from cluster.services.vocabulary import Decision

RECENT_S: Final = 600.0
RECENT_MAX: Final = 16
"""How long `status` reports pauses and takeovers, and how many of each."""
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


def recent_events(trace: TraceLog) -> dict[str, list[dict[str, Any]]]:
    """Return the fields `pauses` and `takeovers` of `status`.

    A pause lists the databases that the node `led` when it began.
    """
    trace.kept.sift()
    now = trace.clock()
    changes = {Decision.LEADS_DATABASE.code: True, Decision.STOPS_LEADING_DATABASE.code: False}
    events = [x for x in trace.kept.story if x.code == STALL or x.code in changes]
    # The story may have dropped the start of a long term, but its end shows that the node led.
    leads = {x.subject: not changes[x.code] for x in reversed(events) if x.code in changes}
    pauses: list[dict[str, Any]] = []
    takeovers = []
    for each in sorted(events, key=lambda each: each.since_s):
        ago_s = round(now - each.until_s, 3)
        if each.code in changes:
            leads[each.subject] = changes[each.code]
            if changes[each.code] and ago_s < RECENT_S:
                takeovers.append({"database": each.subject, "ago_s": ago_s})
        elif ago_s < RECENT_S:
            seconds, led = round(each.until_s - each.since_s, 3), [*filter(leads.get, leads)]
            pauses.append({"seconds": seconds, "ago_s": ago_s, "led": led})
    pauses.sort(key=lambda each: each["seconds"])
    return {"pauses": pauses[-RECENT_MAX:], "takeovers": takeovers[-RECENT_MAX:]}


def story_episodes(body: Mapping[str, Any]) -> list[Episode]:
    """Return the episodes of such an answer, on the wall clock."""
    pairs = zip(body["episodes"], body["evidence"], strict=True)
    return [Episode(**x, evidence=[*why]).shifted(body["anchor_s"]) for x, why in pairs]
