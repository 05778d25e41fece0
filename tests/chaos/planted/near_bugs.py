"""Known bugs of the near cache, planted like those of `bugs`.

Nodes send no invalidations meanwhile, since these would drop most outdated values before a client
reads them.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from unittest.mock import patch

import attrs

from cluster.client.machine.near_feed import Feed
from cluster.client.methods import watching
from cluster.client.methods.watching import KeyWatch
from cluster.client.near.near_cache import NearCache
from cluster.client.near.store import Asked, NearStore


def nodes_that_tell_nothing() -> AbstractContextManager[Any]:
    """Switch invalidations off. This is no bug: the guarantees do not depend on them."""
    return patch.object(Feed, "asks", lambda *_: ())


@contextmanager
def leases_that_begin_with_the_answer() -> Iterator[None]:
    """A lease begins when the answer arrives, however long the answer took."""
    original = NearCache._keep

    def keep(self: NearCache, store: Any, key: Any, record: Any, asked: Asked, *rest: Any) -> None:
        original(self, store, key, record, attrs.evolve(asked, at=self._now()), *rest)

    with patch.object(NearCache, "_keep", keep), nodes_that_tell_nothing():
        yield


@contextmanager
def answers_that_overtake_writes() -> Iterator[None]:
    """The near cache keeps the last answer that arrives, however old it is."""
    original = NearStore.keep

    def keep(self: NearStore, key: Any, record: Any, asked: Asked, **options: Any) -> None:
        self.end((key,))
        original(self, key, record, asked, **{**options, "is_newest": True})

    with patch.object(NearStore, "keep", keep), nodes_that_tell_nothing():
        yield


@contextmanager
def watches_that_trust_invalidations() -> Iterator[None]:
    """A watch reads again only when a node tells it to."""

    def plan(self: KeyWatch, **_: Any) -> None:
        self._due_at = float("inf")

    with patch.object(KeyWatch, "_plan", plan), nodes_that_tell_nothing():
        yield


def watches_that_go_back() -> AbstractContextManager[Any]:
    """As its tenth state, a watch shows its first value again."""
    original, shown = KeyWatch.__anext__, dict[KeyWatch, list[Any]]()

    async def step(self: KeyWatch) -> Any:
        states = shown.setdefault(self, [])
        states.append(await original(self))
        return next(filter(None, states)) if len(states) == 10 else states[-1]

    return patch.object(KeyWatch, "__anext__", step)


def watches_that_take_failure_for_absence() -> AbstractContextManager[Any]:
    """A watch shows None when a read has failed."""

    def single(outcomes: list[Any]) -> Any:
        return None if isinstance(outcomes[0], Exception) else outcomes[0]

    return patch.object(watching, "single", single)
