"""Queries the owners for a page of keys concurrently, on trio; see `key_listing`."""

import math
from collections import deque
from collections.abc import Sequence
from typing import Final

import trio

from cluster.client.control.key_listing import AskOwner
from cluster.errors import ClusterError, Timeout

HEDGE_S: Final = 0.25
"""How long to wait for the first owners before also querying the rest."""
PATIENCE_S: Final = 1.0
"""The default time to wait for the remaining owners once enough have answered."""
HUNG_S: Final = 10.0
"""How long a timed-out owner counts as hung, and is not waited for. Scales with `patience_s`."""


class OwnerPoll:
    """A `Poll` that remembers slow owners between pages.

    Args:
        first: query this owner and as few others as possible. If None, query all owners, which also
            finds keys that only a minority has.
        patience_s: how long to wait for the remaining owners once enough have answered. It applies
            only if `first` is None.
    """

    def __init__(self, first: str | None = None, patience_s: float = PATIENCE_S) -> None:
        self._first: Final = first
        self._patience_s: Final = patience_s
        self._late: Final[dict[str, float]] = {}
        """When each owner last failed to answer in time."""

    async def __call__(
        self, owners: Sequence[str], spared: int, ask: AskOwner
    ) -> tuple[list[str], dict[str, ClusterError]]:
        """Return the owners that answered, and the errors of those that failed."""
        late = self._late
        asks_all = self._first is None
        # The preferred owner comes first, and those that were late most recently come last.
        left = deque(sorted(owners, key=lambda n: (n != self._first, late.get(n, -math.inf))))
        answers, errors, awaited = list[str](), dict[str, ClusterError](), set[str]()
        hung_s = HUNG_S * self._patience_s / PATIENCE_S
        hung = {n for n, at in late.items() if trio.current_time() < at + hung_s}

        # These closures form a reference cycle, so capturing `ask` would keep its keys in memory.
        def ask_next(count: int, ask: AskOwner) -> None:
            for _ in range(min(count, len(left))):
                owner = left.popleft()
                awaited.add(owner)
                nursery.start_soon(ask_one, owner, ask)

        async def ask_one(owner: str, ask: AskOwner) -> None:
            try:
                await ask(owner)
                answers.append(owner)
            except ClusterError as error:
                errors[owner] = error
                ask_next(1, ask)
            awaited.remove(owner)
            if len(answers) >= len(owners) - spared:
                wait_s = self._patience_s if asks_all and awaited - hung else 0.0
                scope = nursery.cancel_scope
                scope.deadline = min(scope.deadline, trio.current_time() + wait_s)

        async with trio.open_nursery() as nursery:
            ask_next(len(owners) if asks_all else len(owners) - spared, ask)
            if left:
                await trio.sleep(HEDGE_S)
                late.update(dict.fromkeys(awaited, trio.current_time()))
                ask_next(len(left), ask)
        newly_late = awaited - hung if asks_all else errors
        late.update(dict.fromkeys(newly_late, trio.current_time()))
        for owner in answers:
            late.pop(owner, None)
        return answers, errors | {owner: Timeout("no answer in time") for owner in sorted(awaited)}
