"""Names of nodes and clients in a scenario, and patterns for them.

A pattern also covers nodes and clients that join later: `n*` matches every node, `c*` every client,
and `*` both. Any other pattern must match an existing name.
"""

from collections.abc import Callable, Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Any, Final, TypeAlias

import attrs

from chaos.errors import NotPossible, UnknownName

Names: TypeAlias = str | Iterable[str]
"""A name, a pattern, or several of them."""

EVERYONE: Final = "*"
_OPEN_PATTERNS: Final = ("*", "n*", "c*")
"""Patterns that need not match anything yet."""


@attrs.frozen
class Selection:
    """The nodes and clients that a fault affects.

    Attributes:
        patterns: names and patterns.
        without: names that are excluded even if a pattern matches.
    """

    patterns: tuple[str, ...]
    without: frozenset[str] = frozenset()

    def matches(self, name: str) -> bool:
        """Whether the selection includes this name."""
        return name not in self.without and any(
            fnmatchcase(name, pattern) for pattern in self.patterns
        )

    def among(self, names: Iterable[str]) -> frozenset[str]:
        """Return the selected names."""
        return frozenset(name for name in names if self.matches(name))

    def __str__(self) -> str:
        if self.without:
            return "all but " + ",".join(sorted(self.without))
        return ",".join(self.patterns)


def select(
    names: Names, known: Sequence[str], on_unknown: Callable[[str], None] = lambda _: None
) -> Selection:
    """Validate names and patterns, and return them as a `Selection`.

    Args:
        names: the names as the scenario gave them.
        known: all nodes and clients.
        on_unknown: may raise a better error for a name that matches nothing.

    Raises:
        UnknownName: a name or pattern matches nothing, or `names` is empty.
    """
    patterns = _patterns(names)
    if not patterns:
        raise UnknownName("no name given: name a node, a client or a pattern like n*")
    for pattern in patterns:
        if pattern not in _OPEN_PATTERNS and not any(fnmatchcase(each, pattern) for each in known):
            on_unknown(pattern)
            there = ", ".join(known)
            raise UnknownName(f"unknown node or client {pattern!r}; choose from {there}")
    return Selection(patterns)


def needs_nodes(what: str) -> NotPossible:
    """Return the error for something that only a test with a cluster can do."""
    return NotPossible(
        f"{what} needs a cluster, and this test has no nodes: pass `nodes=3` to `chaos.test`, or "
        "set `NODES = 3` in a scenario file"
    )


class NoNodes(tuple[str, ...]):
    """An empty tuple that explains why it has no first node."""

    __slots__ = ()

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return self
        raise needs_nodes(f"world.nodes[{index}]")


def _patterns(names: Any) -> tuple[str, ...]:
    if isinstance(names, str):
        return (names,)
    given = list(names) if isinstance(names, Iterable) else [names]
    for each in given:
        if not isinstance(each, str):
            raise UnknownName(f"a name must be a string like 'n1', not {each!r:.80}")
    return tuple(sorted(given))
