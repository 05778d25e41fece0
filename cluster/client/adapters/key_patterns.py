"""Finds and deletes keys by a Redis pattern, for Django's `keys` and `delete_pattern`."""

from typing import Final

from cluster.client.adapters.framework_store import FrameworkStore
from cluster.client.drivers.background import result_of
from cluster.client.methods.listing import CHECKED_AT_ONCE
from cluster.core import globs
from cluster.core.globs import fixed_prefix, matcher, portable


def escaped(text: str) -> str:
    """Return a pattern that matches only this text."""
    return globs.escaped(text.encode()).decode()


class KeyPattern:
    """A pattern for whole keys. Unlike `Cache.keys`, it accepts every spelling that Redis does."""

    def __init__(self, pattern: str) -> None:
        encoded = pattern.encode()
        self._matches: Final = matcher(encoded)
        self._prefix: Final = fixed_prefix(encoded)
        self._filter: Final = portable(encoded)

    def find(self, store: FrameworkStore) -> list[str]:
        """Return the matching keys."""
        listed = store.client.keys(self._prefix, match=self._filter)
        return [key.decode() for key in listed if self._matches(key)]

    def delete(self, store: FrameworkStore) -> int:
        """Delete the matching keys, even those being loaded, and return how many had a value."""
        session = store.client._session  # noqa: SLF001 - same package
        count = 0

        async def delete_page(listed: list[bytes]) -> None:
            nonlocal count
            keys = [key.decode() for key in listed if self._matches(key)]
            try:
                for at in range(0, len(keys), CHECKED_AT_ONCE):
                    records = await session._read_values(keys[at : at + CHECKED_AT_ONCE], None)  # noqa: SLF001
                    count += len(records) - records.count(None)
            finally:  # a failure to count must not prevent the invalidation
                store.begin_call()
                store.delete_many(keys)

        result_of(session._clear(self._prefix, self._filter, None, delete_page))  # noqa: SLF001
        return count
