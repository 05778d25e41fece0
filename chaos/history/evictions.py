"""The evictions of a run: they alone excuse a read that misses a written value.

Checkers treat an eviction as a delete that may have taken effect, and whose version is known
exactly. It excuses a later read that misses the value of a lower version, but not one that misses a
newer value, nor one that misses state (`chaos.checkers.state`). A read that still finds the older
value breaks no promise. Nodes are asked once a second, and remember their last 10,000 evictions.
What a node evicted in the last moments before a crash stays unknown. So before a scenario kills
nodes at their memory limit, it should wait until they have been asked.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from chaos.history.operations import Action, Operation, OperationOutcome


class Evictions:
    """The evictions of one run, as far as nodes have reported them."""

    def __init__(self) -> None:
        self.operations: Final[list[Operation]] = []
        self._last_taken: Final[dict[str, int]] = {}

    def after(self, node: str) -> int:
        """Return the number of the last known eviction in a node's current boot."""
        return self._last_taken.get(node, 0)

    def take(self, node: str, body: Mapping[str, Any], now_s: float, prefix: str = "") -> bool:
        """Record a node's answer to the topic `evictions`, and return whether it had new ones.

        Only keys with `prefix` count, and they are recorded without it.
        """
        rows = [each for each in body["evictions"] if str(each["key"]).startswith(prefix)]
        for each in rows:
            at_s = max(0.0, now_s - each["age_s"])
            self.operations.append(
                Operation(
                    number=0,
                    client=f"{node} evicts",
                    action=Action.DELETE,
                    key=str(each["key"]).removeprefix(prefix),
                    invoke_s=at_s,
                    complete_s=now_s,
                    outcome=OperationOutcome.UNKNOWN,
                    level="QUORUM",
                    stamp=each["stamp"],
                )
            )
        self._last_taken[node] = int(body["last"])
        return bool(rows)

    def ended(self, node: str) -> None:
        """Forget the last number of a node that has exited: its next boot counts from 1."""
        self._last_taken.pop(node, None)


def with_evictions(
    operations: Sequence[Operation], evictions: Iterable[Operation]
) -> Sequence[Operation]:
    """Merge operations and evictions, in order of invocation."""
    evicted = list(evictions)
    if not evicted:
        return operations
    return sorted([*operations, *evicted], key=lambda each: each.invoke_s)
