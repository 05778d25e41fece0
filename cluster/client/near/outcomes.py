"""The near cache's sentinel results, and the types that it stores in decoded form."""

from typing import Final

MISSED: Final = object()
"""The key is not cached, so the nodes must be queried."""

ABSENT: Final = object()
"""The key is absent."""

KEPT_DECODED: Final = frozenset((bytes, str, int, float, bool, type(None)))
"""Immutable types, which are decoded only once. Other values are decoded for each caller, who may
modify them. So are strings that would take more memory than is accounted for: a single emoji makes
every character take four bytes.
"""
