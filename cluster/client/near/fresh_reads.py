"""Keeps a briefly stale near cache hit from being stored as a lasting value.

Invariant: inside a `FreshReads` block, no near cache serves an entry unless the nodes have
confirmed it since the block began. Loaders and lock holders run in such a block.

Example: another host invalidates `tax_rate` and then `page`. The loader of `page` starts here and
reads `tax_rate`. The local entry is older than the loader, so the read goes to the nodes. Further
reads of that key are hits again, so a long block keeps the benefit of the near cache.
"""

from collections.abc import Hashable
from contextvars import ContextVar
from math import inf
from typing import Final

BLOCKS_MAX: Final = 64
"""The limit on open blocks per context. A framework may never end one, so the oldest is dropped."""

_blocks: Final = ContextVar[tuple["FreshReads", ...]]("fresh_reads", default=())

current_blocks: Final = _blocks.get


class FreshReads:
    """A block that covers all clients, in this context and in tasks that inherit it.

    Blocks may end in any order, and in another context.

    Args:
        label: lets `end_fresh_reads` find the block.
    """

    def __init__(self, label: Hashable = None) -> None:
        self.label: Final = label
        self.is_open = True
        self.first_read_at: Final[dict[object, float]] = {}
        """When each near cache was first read in the block. This stands in for the block's start
        time, because each cache has its own clock.
        """

    def __enter__(self) -> None:
        _blocks.set((*_open_blocks(), self)[-BLOCKS_MAX:])

    def __exit__(self, *_error: object) -> None:
        self.is_open = False
        _blocks.set(_open_blocks())


def begin_fresh_reads(label: Hashable) -> None:
    """Begin a `FreshReads` block where a `with` statement cannot be used."""
    FreshReads(label).__enter__()


def end_fresh_reads(label: Hashable) -> None:
    """End the latest block with this label in the current context, if there is one."""
    for block in reversed(_open_blocks()):
        if block.label == label:
            block.__exit__()
            return


def fresh_since(cache: object, now: float) -> float:
    """Return the time on a near cache's clock after which a hit must have been confirmed."""
    for block in reversed(current_blocks()):
        if block.is_open:
            return block.first_read_at.setdefault(cache, now)
    return -inf


def _open_blocks() -> tuple[FreshReads, ...]:
    return tuple(block for block in current_blocks() if block.is_open)
