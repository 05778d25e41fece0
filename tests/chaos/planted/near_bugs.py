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
