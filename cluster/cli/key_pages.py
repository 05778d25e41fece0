"""Lists all keys of a running cluster, page by page.

Every node lists its own keys in the same order: partition by partition, then by key. So all owners
are asked for the page after one cursor, and the next page begins at the lowest cursor that they
return. Memory is needed for one page, whatever the cluster holds.

An owner may lack the latest writes. So a page needs answers from so many owners that every key is
in at least one of them.
"""

import math
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final

import attrs
import trio

from cluster.cli.asking import bytes_argument
from cluster.client.control.ring_answer import copies_per_key
from cluster.errors import ClusterError, Forbidden, Unauthorized, Unavailable
from cluster.gateway.bodies import bytes_of

KEYS_PAGE: Final = 1000
"""Keys that each node lists for one page."""


@attrs.frozen
class ListedPage:
    """Some keys, of which nodes may list some again on the next page.

    Attributes:
        keys: in no particular order.
        after: where the next page begins; None: this is the last one.
        partitions: in the ring.
        left: partitions after this page.
    """

    keys: list[bytes]
    after: str | None
    partitions: int
    left: int


class KeyPages:
    """Asks the nodes for their keys.

    Args:
        control: asks a node a control question, as `Cache.control`.
        prefix: of the wanted keys.

    Attributes:
        silent: nodes that have not answered, with the reason. They are asked again if too many are;
            otherwise the others have all their keys.
    """

    def __init__(self, control: Callable[..., Awaitable[Any]], prefix: bytes = b"") -> None:
        self._control: Final = control
        self._wanted: Final[Mapping[str, str | int]] = {
            **bytes_argument("prefix", prefix),
            "limit": KEYS_PAGE,
        }
        self._ring: Mapping[str, Any] | None = None
        self.silent: Final = dict[str, str]()

    async def at(self, cursor: str) -> ListedPage:
        """Return the page that begins at a cursor; empty: the first one.

        Raises:
            Unavailable: so many owners are silent that they may be the only ones to have a key.
        """
        ring = self._ring or await self._control("ring")
        while True:
            bodies, newest = await self._ask(ring, cursor)
            if newest["epoch"] <= ring["epoch"]:
                break
            ring = newest  # other nodes may own the keys now
        self._ring = ring
        keys = dict.fromkeys(bytes_of(key) for body in bodies for key in body["keys"])
        after = min((body["cursor"] for body in bodies), key=_order)
        partitions = sum(each["primaries"] for each in ring["nodes"])
        left = 0 if after is None else partitions - _order(after)[1]
        return ListedPage(list(keys), after, partitions, left)

    async def _ask(self, ring: Mapping[str, Any], cursor: str) -> tuple[list[Any], Any]:
        """Ask all owners for their keys, and at the same time any node for the newest ring."""
        owners = {each["id"] for each in ring["nodes"]}
        if not owners:
            raise Unavailable("no ring yet; hypercache status says what the nodes wait for")
        found: dict[str | None, Any] = {}
        errors: dict[str | None, ClusterError] = {}

        async def ask(node: str | None, topic: str, **arguments: str | int) -> None:
            try:
                found[node] = await self._control(topic, node=node, **arguments)
            except ClusterError as error:
                errors[node] = error

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask, None, "ring")
            for name in sorted(owners - self.silent.keys()):
                nursery.start_soon(partial(ask, name, "keys", cursor=cursor, **self._wanted))
        for node, error in errors.items():
            if node is None or isinstance(error, Unauthorized | Forbidden):
                raise error
            self.silent[node] = f"silent: {error}"
        newest = found.pop(None)
        missing = sorted(owners - found.keys())
        if len(missing) > (copies_per_key(ring) - 1) // 2:
            names = [f"{name} is {self.silent.pop(name)}" for name in missing]
            raise Unavailable(f"too few nodes can list their keys: {'; '.join(names)}")
        return list(found.values()), newest


def _order(cursor: str | None) -> tuple[float, int, bytes]:
    """Return a sort key for a cursor, so that cursors of the same listing can be compared.

    A cursor names the prefix that is being listed, if there are several, the partition and the key.
    """
    if cursor is None:
        return math.inf, 0, b""
    turn, _, position = cursor.rpartition("/")
    partition, _, key = position.partition(".")
    return int(turn or "0"), int(partition, 16), bytes.fromhex(key)
