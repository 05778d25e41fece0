"""Stores objects of any type, for frameworks whose caches accept them.

Integers are stored as counters, so that `incr` works on them. By default, strings are stored
unchanged, and all other objects are pickled. A program's own serializer also encodes strings,
because it may encrypt or sign them.
"""

import pickle
from contextlib import suppress
from typing import Any, Final

from cluster.client.values import AMOUNT_LIMIT, dumped
from cluster.plugins import Serializer


class Pickle:
    """A serializer for almost any object.

    It is unsafe if untrusted clients can write to the nodes, since unpickling can run any code.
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
    """Converts objects to cache values and back.

    Args:
        serializer: encodes everything except 64-bit integers. Defaults to pickle.
    """

    def __init__(self, serializer: Serializer | None = None) -> None:
        self._serializer: Final = serializer or Pickle()
        self._is_default: Final = serializer is None

    def stored(self, value: Any) -> int | str | bytes:
        """Return the value to store for an object. Serializer exceptions propagate."""
        if type(value) is int and -AMOUNT_LIMIT <= value < AMOUNT_LIMIT:
            return value
        if type(value) is str and self._is_default:
            with suppress(UnicodeEncodeError):  # an unpaired surrogate needs the serializer
                value.encode()
                return value
        return dumped(self._serializer, value)

    def accepts(self, stored: Any) -> bool:
        """Return False for a value that has bypassed the program's serializer, and its checks."""
        return self._is_default or type(stored) in (int, bytes)

    def loaded(self, stored: Any) -> Any:
        """Return the object for a stored value."""
        return self._serializer.loads(stored) if type(stored) is bytes else stored
