"""Spare memory: nothing is evicted or refused while all nodes are well below their limit."""

from collections.abc import Sequence
from typing import Final

from chaos.checkers.phrases import counted, moment
from chaos.history.memory_samples import MemorySample
from chaos.history.violation import SPARE_MEMORY, Violation

USED_SHARE_MAX: Final = 0.6
"""A node is well below its limit if it uses at most this part of it."""


def check(samples: Sequence[MemorySample], limit_bytes: int) -> list[Violation]:
    """Return a violation for the first eviction or refusal, unless a node was fuller by then.

    A watermark outlasts the need for room. So nothing is judged after any node was fuller once.

    Args:
        samples: of all nodes, in order of time. The load must be too slow to fill and empty a node
            between two of them.
        limit_bytes: `--memory-max` of the nodes.
    """
    loss = next((each for each in samples if each.evicted or each.refused), None)
    if loss is None:
        return []
    used_share = max(each.held_bytes for each in samples if each.at_s <= loss.at_s) / limit_bytes
    if used_share > USED_SHARE_MAX:
        return []
    text = (
        f"by {moment(loss.at_s)}, {loss.node} had evicted {counted(loss.evicted, 'record')} and "
        f"refused {counted(loss.refused, 'write')}, though no node had used more than "
        f"{used_share:.0%} of its limit."
    )
    return [Violation(SPARE_MEMORY, text, at_s=loss.at_s, nodes=(loss.node,))]
