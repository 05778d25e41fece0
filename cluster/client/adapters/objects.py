"""Stores objects of any type, for frameworks whose caches accept them.

Integers are stored like counters, so that `incr` works on them, and texts as they are. All other
objects are pickled, or encoded by the program's own serializer, and stored as bytes.
"""

import pickle
from typing import Any, Final

from cluster.client.values import AMOUNT_LIMIT, dumped
from cluster.plugins import Serializer


class Pickle:
    """A serializer for nearly every object.

    It is unsafe if others can write to the nodes: reading a pickled object can run any code.
    """

    def dumps(self, value: Any) -> bytes:
        """Encode a value."""
        return pickle.dumps(value, pickle.HIGHEST_PROTOCOL)

    def loads(self, data: bytes) -> Any:
        """Decode bytes that `dumps` returned, or an integer that was imported from Redis."""
        if data.removeprefix(b"-").isdigit():
            return int(data)
        return pickle.loads(data)  # noqa: S301 - see above


class Objects:
    """Converts objects to values that a cache stores, and back.

    Args:
        serializer: encodes all objects except integers of 64 bits and texts; None: pickle.
    """

    def __init__(self, serializer: Serializer | None = None) -> None:
        self._serializer: Final = serializer or Pickle()

    def stored(self, value: Any) -> int | str | bytes:
        """Return the value to store for an object; exceptions of the serializer are raised."""
        if type(value) is int and -AMOUNT_LIMIT <= value < AMOUNT_LIMIT:
            return value
        return value if type(value) is str else dumped(self._serializer, value)

    def loaded(self, stored: Any) -> Any:
        """Return the object for a stored value."""
        return self._serializer.loads(stored) if type(stored) is bytes else stored
