"""Parses answers to control requests from nodes of any release."""

import base64
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any

from cluster.core.values import quorum
from cluster.errors import InvalidValue


def partitions_of(ring: Mapping[str, Any]) -> int:
    """Return the number of partitions in a `ring` answer, or 0 if there is no ring yet."""
    return sum(each["primaries"] for each in ring["nodes"])


def replicas_per_key(ring: Mapping[str, Any]) -> int:
    """Return how many nodes own each key, or 0 if there is no ring yet."""
    return sum(each["copies"] for each in ring["nodes"]) // max(1, partitions_of(ring))


def lacks_quorum(ring: Mapping[str, Any], answered: Collection[str]) -> bool:
    """Return whether a write at QUORUM may have reached none of the owners that have answered."""
    return sum(each["id"] not in answered for each in ring["nodes"]) >= quorum(
        replicas_per_key(ring)
    )


def bytes_of(shown: Any) -> bytes:
    """Decode bytes that a node has sent as a string or as `{"b64": ...}`.

    Raises:
        ValueError: the value has neither form.
    """
    if isinstance(shown, str):
        return shown.encode()
    if isinstance(shown, dict) and list(shown) == ["b64"] and isinstance(shown["b64"], str):
        return base64.b64decode(shown["b64"], validate=True)
    raise ValueError("neither a string nor an object with b64")


async def ask_any_release(ask_node: Callable[..., Awaitable[Any]], **arguments: int) -> Any:
    """Ask a control topic with these arguments, or without them if the node does not know them."""
    try:
        return await ask_node(**arguments)
    except InvalidValue:  # it runs release 0.11.0
        return await ask_node()
