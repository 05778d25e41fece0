"""A graph of which transaction has to come before which, and a short cycle in it.

"All of these before all of those" would take an edge for each pair. A junction between them takes
one for each transaction, so the graph stays as large as the history.
"""

from collections import deque
from typing import Final

STARTS_MAX: Final = 20
"""From how many transactions of the first cycle a shorter one is searched."""

Edge = tuple[int, int, str]
"""The earlier transaction, the later one, and the reason."""


class Precedence:
    """Transactions are numbers above 0, junctions below."""

    def __init__(self) -> None:
        self._later: Final[dict[int, dict[int, str]]] = {}
        self._junctions = 0

    def junction(self) -> int:
        """Return a new junction. A path through it has the reason of its first edge."""
        self._junctions -= 1
        return self._junctions

    def add(self, earlier: int, later: int, why: str = "") -> None:
        """Note that one comes before the other, unless they are the same."""
        if earlier != later:
            self._later.setdefault(earlier, {}).setdefault(later, why)
            self._later.setdefault(later, {})

    def cycle(self) -> list[Edge]:
        """Return a cycle that no shortcut makes shorter; empty if there is none."""
        earlier = self._unsortable()
        if not earlier:
            return []
        at = next(iter(earlier))
        walked: dict[int, None] = {}
        while at not in walked:
            walked[at] = None
            at = earlier[at]
        path = list(walked)
        starts = [each for each in path[path.index(at) :] if each > 0][:STARTS_MAX]
        shortest = min(map(self._shortest_through, starts), key=len)
        while True:
            others = (self._shortest_through(edge[0]) for edge in shortest[:STARTS_MAX])
            shorter = min(others, key=len)
            if len(shorter) == len(shortest):
                return shortest
            shortest = shorter

    def _unsortable(self) -> dict[int, int]:
        """Return the vertices that a topological sort leaves over, each with a predecessor.

        These lie in a cycle or behind one, and so does the predecessor.
        """
        in_degrees = dict.fromkeys(self._later, 0)
        for later in self._later.values():
            for vertex in later:
                in_degrees[vertex] += 1
        free = [vertex for vertex, count in in_degrees.items() if not count]
        while free:
            for vertex in self._later[free.pop()]:
                in_degrees[vertex] -= 1
                if not in_degrees[vertex]:
                    free.append(vertex)
        return {
            vertex: earlier
            for earlier, count in in_degrees.items()
            if count
            for vertex in self._later[earlier]
        }

    def _shortest_through(self, start: int) -> list[Edge]:
        """Search breadth first; junctions do not count."""
        reached: dict[int, tuple[int, str]] = {}
        queue = deque([start])
        while start not in reached:
            origin = queue.popleft()
            edges = list(self._later[origin].items())
            for each, why in edges:  # grows by the edges of junctions
                if each in reached:
                    continue
                reached[each] = origin, why
                if each > 0:
                    queue.append(each)
                else:
                    edges.extend((behind, why) for behind in self._later[each])
        cycle: list[Edge] = []
        at = start
        while not cycle or at != start:
            origin, why = reached[at]
            cycle.append((origin, at, why))
            at = origin
        return cycle[::-1]
