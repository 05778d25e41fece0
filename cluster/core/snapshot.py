"""A core's description of its own state, for `hypercache actors` and the console.

A snapshot is immutable and bounded, and never contains keys or values. Names that end in `_s` are
seconds from or until the moment of the snapshot. `docs/reference/actor-state.md` explains them all.
"""

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final, Self

import attrs

from cluster.core.evidence import Field

ROWS_MAX: Final = 100

type Row = frozendict[str, Field]


def _frozen(row: Mapping[str, Field]) -> Row:
    return frozendict({k: round(v, 3) if isinstance(v, float) else v for k, v in row.items()})


@attrs.frozen
class StateTable:
    """The first `ROWS_MAX` of `total` rows."""

    rows: tuple[Row, ...]
    total: int

    @classmethod
    def of(cls, rows: Iterable[Mapping[str, Field]], total: int) -> Self:
        """Take the first rows, without consuming the others."""
        return cls(tuple(map(_frozen, islice(rows, ROWS_MAX))), total)


@attrs.frozen
class StateSnapshot:
    """Single facts and tables, by name."""

    facts: Row = attrs.field(default=frozendict(), converter=_frozen)
    tables: frozendict[str, StateTable] = frozendict()

    @classmethod
    def of(cls, facts: Mapping[str, Field], **tables: StateTable) -> Self:
        """Copy the facts, and name the tables."""
        return cls(facts, frozendict(tables))
