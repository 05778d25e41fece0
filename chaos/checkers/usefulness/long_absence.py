"""Long absence: with one owner away and a steady load, memory levels off and calls succeed."""

from collections.abc import Sequence
from typing import Final

from chaos.checkers.phrases import moment
from chaos.checkers.usefulness.memory_samples import MemorySample
from chaos.history.result import FailedCall
from chaos.history.violation import LONG_ABSENCE, Violation

LEVEL_S: Final = 400.0
"""Seconds for which memory has to stay level. Owners purge in batches, up to 130 s apart."""

GROWTH_SHARE_MAX: Final = 1 / 3
"""Memory is level if its peak rises at no more than this part of its earlier pace."""


def check_memory(samples: Sequence[MemorySample]) -> list[Violation]:
    """Return a violation for each node whose memory has still grown in the last `LEVEL_S` seconds.

    Args:
        samples: of the nodes that stay, in order of time, from the start of the absence on. They
            span more than `LEVEL_S` seconds.
    """
    found = []
    for node in dict.fromkeys(each.node for each in samples):
        own = [each for each in samples if each.node == node]
        first, last = own[0], own[-1]
        middle_s = last.at_s - LEVEL_S
        assert middle_s > first.at_s, "the earlier pace is known"
        earlier_peak = max(_bytes_of(each) for each in own if each.at_s <= middle_s)
        peak = max(map(_bytes_of, own))
        pace = (earlier_peak - _bytes_of(first)) / (middle_s - first.at_s)
        if peak - earlier_peak > GROWTH_SHARE_MAX * pace * LEVEL_S:
            text = (
                f"the memory of {node} does not level off while an owner is away: its peak was "
                f"{_bytes_of(first):.0f} bytes at {moment(first.at_s)}, {earlier_peak:.0f} by "
                f"{moment(middle_s)}, and {peak:.0f} by {moment(last.at_s)}."
            )
            found.append(Violation(LONG_ABSENCE, text, at_s=last.at_s, nodes=(node,)))
    return found


def check_calls(away: str, since_s: float, failed: Sequence[FailedCall]) -> list[Violation]:
    """Return a violation for the first call that has failed while only this node was away."""
    return [
        Violation(
            LONG_ABSENCE,
            f"{each.at_s - since_s:.0f} s after {away} went away, {each.text}",
            at_s=each.at_s,
        )
        for each in failed[:1]
    ]


def _bytes_of(sample: MemorySample) -> float:
    """Return a measure that rises with values and with markers; some markers count twice."""
    return sample.held_bytes + sample.marker_bytes
