"""Long absence: with one owner away and a steady load, memory levels off and calls succeed."""

from collections.abc import Sequence
from typing import Final

from chaos.checkers.phrases import moment
from chaos.history.memory_samples import MemorySample
from chaos.history.result import FailedCall
from chaos.history.violation import LONG_ABSENCE, Violation

UNPURGED_S: Final = 60.0
"""Seconds at the start in which nothing is purged, so that memory grows at the pace of the load."""

SPAN_S: Final = 150.0
"""The peaks of the last two such spans are compared. Owners purge in batches, up to 130 s apart."""

GROWTH_SHARE_MAX: Final = 0.1
"""Memory is level if its peak rises at no more than this part of the pace of the load."""


def check_memory(samples: Sequence[MemorySample]) -> list[Violation]:
    """Return a violation for each node whose memory still grows at the end.

    Args:
        samples: of the nodes that stay, in order of time, from the start of the load on. The last
            two spans have to come after the first purges, whose relief would hide a slow growth.
    """
    found = []
    for node in dict.fromkeys(each.node for each in samples):
        of_node = [each for each in samples if each.node == node]
        start_s = of_node[0].at_s
        end_s = of_node[-1].at_s
        assert end_s - start_s > UNPURGED_S + 2 * SPAN_S, "the spans follow the start"
        bytes_per_s = (
            _peak(of_node, start_s, start_s + UNPURGED_S) - _bytes_of(of_node[0])
        ) / UNPURGED_S
        earlier = _peak(of_node, end_s - 2 * SPAN_S, end_s - SPAN_S)
        later = _peak(of_node, end_s - SPAN_S, end_s)
        if later - earlier > GROWTH_SHARE_MAX * bytes_per_s * SPAN_S:
            text = (
                f"the memory of {node} does not level off while an owner is away: it was "
                f"{_bytes_of(of_node[0]):.0f} bytes at {moment(start_s)}, and has risen from "
                f"{earlier:.0f} to {later:.0f} in the {SPAN_S:g} s before {moment(end_s)}."
            )
            found.append(Violation(LONG_ABSENCE, text, at_s=end_s, nodes=(node,)))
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


def _peak(samples: Sequence[MemorySample], from_s: float, until_s: float) -> float:
    return max(_bytes_of(each) for each in samples if from_s <= each.at_s <= until_s)


def _bytes_of(sample: MemorySample) -> float:
    """Return a measure that rises with values and with markers; some markers count twice."""
    return sample.held_bytes + sample.marker_bytes
