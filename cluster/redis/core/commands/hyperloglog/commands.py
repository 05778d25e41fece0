"""PFADD, PFCOUNT and PFMERGE. PFCOUNT only reads: it neither uses nor stores a cached count."""

from collections.abc import Iterable, Sequence
from typing import Final

from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.hyperloglog.encoding import is_dense, sketch_in, text_of
from cluster.redis.core.commands.hyperloglog.sketch import EMPTY, estimate, union, with_elements
from cluster.redis.core.commands.interface import Value

SKETCH_MEMBERS: Final = 1_000
"""Reading and writing a sketch takes about as long as handling so many members."""


def pfadd(cell: Value, elements: Iterable[bytes]) -> Answer:
    """Add elements; answers whether the key has changed."""
    cell.handled += SKETCH_MEMBERS
    string = cell.string()
    before = EMPTY if string is None else sketch_in(string)
    after = with_elements(before, elements)
    if string is not None and after == before:
        return 0
    cell.put(text_of(after, may_be_sparse=string is None or not is_dense(string)))
    return 1


def pfcount(cell: Value, _: Sequence[bytes]) -> Answer:
    """Estimate the number of distinct elements of one key."""
    cell.handled += SKETCH_MEMBERS
    return count_of([cell.string()])


def count_of(strings: Iterable[bytes | None]) -> int:
    """Estimate the number of distinct elements in some values; None stands for an absent key."""
    sketch, _ = _union_of(strings)
    return estimate(sketch)


def merged(strings: Iterable[bytes | None]) -> bytes:
    """Return a value with the elements of some values; None stands for an absent key."""
    sketch, has_dense = _union_of(strings)
    return text_of(sketch, may_be_sparse=not has_dense)


def _union_of(strings: Iterable[bytes | None]) -> tuple[bytes, bool]:
    """The union of their sketches, and whether any of them is dense."""
    sketch = EMPTY
    has_dense = False
    for string in strings:
        if string is not None:
            sketch = sketch_in(string) if sketch is EMPTY else union(sketch, sketch_in(string))
            has_dense |= is_dense(string)
    return sketch, has_dense
