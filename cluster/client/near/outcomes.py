"""The answers of the near cache: for keys without a value, and those that it keeps decoded."""

from typing import Final

MISSED: Final = object()
"""The near cache does not know the key: ask the nodes."""

ABSENT: Final = object()
"""The key is absent."""

KEPT_DECODED: Final = frozenset((bytes, str, int, float, bool, type(None)))
"""Values of these types are decoded once. All others are decoded for each caller, which may change
its copy.

Texts that take more memory than is counted for them are also decoded for each caller: a single
emoji makes each letter take four bytes.
"""
