"""Counts what each identity uses of a node: connections, requests in flight, and their bytes.

Anonymous clients share one count for each address. Connections above the limit are refused.
Requests above the limits wait: once an identity has as many requests or bytes in flight as it may,
the node stops reading those of its connections that have used their share, until there are fewer.
So a connection that does not read its answers cannot hold up others of the same identity. All HTTP
requests of an identity together have the share of one more connection.
"""

from collections.abc import Callable
from typing import Final

import attrs

from cluster.core.scheduling.fair_queue import FairAccount

REQUESTS: Final = 10_000
BYTES: Final = 64 << 20
"""Default limits of requests in flight and their bytes; the file of identities may set others."""

SPARED_PART: Final = 10
"""One part in this many of a node's client connections is kept from any single identity, so that
others can connect."""


@attrs.frozen(kw_only=True)
class Quota:
    """The most that one identity may use at each node.

    Attributes:
        connections: open connections; 0 stands for nine tenths of those that the node accepts.
        requests: requests in flight.
        request_bytes: bytes of requests in flight.
    """

    connections: int = 0
    requests: int = REQUESTS
    request_bytes: int = BYTES

    def connections_of(self, places: int) -> int:
        """Return the most connections at a node that accepts `places` clients."""
        return self.connections or places - places // SPARED_PART


DEFAULT_QUOTA: Final = Quota()
ALL_PLACES: Final = Quota(connections=1 << 62)
"""The limits without access control: very many clients may share one address."""


@attrs.define(eq=False)
class Usage:
    """What one identity uses now.

    Attributes:
        by_http: 1 while it sends HTTP requests, which share like one connection; else 0.
        account: on which its connections wait for their turns.
    """

    quota: Quota
    connections: int = 0
    by_http: int = 0
    requests: int = 0
    request_bytes: int = 0
    account: FairAccount = attrs.field(factory=FairAccount)


@attrs.define(eq=False)
class InFlight:
    """The unanswered requests of one connection, or all those of an identity by HTTP.

    Attributes:
        usage: what its identity uses.
        on_room: called after answers if there is room for more requests; None if not needed.
        is_behind: whether the client has large answers still to take.
    """

    usage: Usage
    requests: int = 0
    request_bytes: int = 0
    on_room: Callable[[], object] | None = None
    is_behind: bool = False

    @property
    def is_full(self) -> bool:
        """Whether the client has to take answers first, or has used its share of a full limit."""
        if self.is_behind:
            return True
        usage = self.usage
        quota = usage.quota
        if usage.requests < quota.requests and usage.request_bytes < quota.request_bytes:
            return False
        clients = max(1, usage.connections + usage.by_http)
        if usage.requests >= quota.requests and self.requests * clients >= quota.requests:
            return True
        are_bytes_full = usage.request_bytes >= quota.request_bytes
        return are_bytes_full and self.request_bytes * clients >= quota.request_bytes

    def begin(self, requests: int, size_bytes: int) -> None:
        """Count requests that have arrived and will be answered."""
        self.requests += requests
        self.request_bytes += size_bytes
        self.usage.requests += requests
        self.usage.request_bytes += size_bytes

    def answered(self, requests: int) -> None:
        """Remove answered requests from the count. All are taken to be of equal size."""
        usage, ended_bytes = self.usage, self.request_bytes
        if requests < self.requests:
            ended_bytes = ended_bytes * requests // self.requests
        else:
            requests = self.requests
        self.requests -= requests
        self.request_bytes -= ended_bytes
        usage.requests -= requests
        usage.request_bytes -= ended_bytes
        if self.on_room is not None and not self.is_full:
            self.on_room()

    def caught_up(self) -> None:
        """Note that the client has taken all large answers."""
        self.is_behind = False
        self.answered(0)  # calls `on_room` if there is room now

    def end(self) -> None:
        """Remove all requests from the count."""
        self.answered(self.requests)


class Usages:
    """What all identities and anonymous addresses use of a node, by name."""

    def __init__(self) -> None:
        self._by_name: Final[dict[str, Usage]] = {}

    def __len__(self) -> int:
        return len(self._by_name)

    def enter(self, name: str, quota: Quota, places: int) -> Usage | None:
        """Count one more connection; None if the limit of that name is reached."""
        usage = self._of(name, quota)
        if usage.connections >= quota.connections_of(places):
            return None
        usage.connections += 1
        return usage

    def leave(self, name: str) -> None:
        """Count one connection less."""
        usage = self._by_name[name]
        usage.connections -= 1
        self._forget_if_unused(name, usage)

    def renew(self, name: str, quota: Quota) -> None:
        """Change the limits of a name from now on."""
        usage = self._by_name.get(name)
        if usage is not None:
            usage.quota = quota

    def begin_http(self, name: str, quota: Quota) -> Usage:
        """Note that a name sends HTTP requests."""
        usage = self._of(name, quota)
        usage.by_http = 1
        return usage

    def end_http(self, name: str) -> None:
        """Note that a name has stopped sending HTTP requests."""
        usage = self._by_name[name]
        usage.by_http = 0
        self._forget_if_unused(name, usage)

    def _of(self, name: str, quota: Quota) -> Usage:
        """Return the usage of a name, a new one if need be, and set its quota."""
        usage = self._by_name.get(name)
        if usage is None:
            usage = self._by_name[name] = Usage(quota)
        usage.quota = quota
        return usage

    def _forget_if_unused(self, name: str, usage: Usage) -> None:
        if not usage.connections and not usage.by_http:
            del self._by_name[name]
