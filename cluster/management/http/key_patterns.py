"""Applies the key patterns of HTTP requests. Nodes list keys only by their portable form."""

from base64 import b64encode
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import trio

from cluster.client.control.answers import bytes_of
from cluster.core.globs import matcher, mistake_in, portable
from cluster.errors import InvalidValue
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import text_or_b64
from cluster.management.control.record_topics import KEYS_AT_ONCE


def checked_pattern(pattern: bytes) -> bytes:
    """Return the pattern, or raise `InvalidValue` if it is ambiguous."""
    if mistake := mistake_in(pattern):
        raise InvalidValue(f"keys: {mistake}")
    return pattern


async def matching(keys: Sequence[bytes], pattern: bytes) -> list[bytes]:
    """Return the keys that match a pattern, without blocking other tasks."""
    matches = matcher(pattern)
    found: list[bytes] = []
    for at in range(0, len(keys), KEYS_AT_ONCE):
        found += filter(matches, keys[at : at + KEYS_AT_ONCE])
        await trio.lowlevel.checkpoint()
    return found


async def keys_of_node(
    given: Mapping[str, Any], ask: Callable[[Mapping[str, Any]], Awaitable[Any]]
) -> Any:
    """Return a page of one node's keys. `ask` answers the control topic `keys`."""
    if "rescue" in given:
        raise InvalidValue("keys: rescue is not available over HTTP; use hypercache export")
    pattern = checked_pattern(Arguments("keys", given).pattern())
    if (sent := portable(pattern)) == pattern:
        return await ask(given)
    others = {name: value for name, value in given.items() if name != "match"}
    page = await ask(others | {"match_b64": b64encode(sent).decode()})
    keys = await matching([*map(bytes_of, page["keys"])], pattern)
    return page | {"keys": [*map(text_or_b64, keys)]}
