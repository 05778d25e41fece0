"""Tracks each identity's use of a node: connections, requests in flight, and their bytes.

Anonymous clients are counted per address. Connections over the limit are refused, but requests over
the limits get backpressure. Once an identity reaches its limit of requests or bytes in flight, the
node stops reading from those of its connections that have used their share, until usage drops. A
connection that does not read its replies thus cannot block others with the same identity. All of an
identity's HTTP requests together count as one more connection.
"""

from collections.abc import Callable
from typing import Final

import attrs

from cluster.core.scheduling.fair_queue import FairAccount

REQUESTS: Final = 10_000
BYTES: Final = 64 << 20
"""Default limits for requests in flight and their bytes. The identity file may override them."""

SPARED_PART: Final = 10
"""By default, one identity may use all but 1/`SPARED_PART` of a node's client connections, so that
others can still connect."""


@attrs.frozen(kw_only=True)
class Quota:
    """One identity's limits on each node.

    Attributes:
        connections: open connections; 0 means nine tenths of the node's connection limit.
        requests: requests in flight.
        request_bytes: total size of the requests in flight.
    """

    connections: int = 0
    requests: int = REQUESTS
    request_bytes: int = BYTES

    def connections_of(self, places: int) -> int:
        """Return this quota's connection limit on a node that accepts `places` clients."""
        return self.connections or places - places // SPARED_PART


DEFAULT_QUOTA: Final = Quota()
ALL_PLACES: Final = Quota(connections=1 << 62)
"""The quota without access control. It has no connection limit, as clients may share an address."""


@attrs.define(eq=False)
class Usage:
    """One identity's current usage.

    Attributes:
        by_http: 1 while it has HTTP requests, which count as one connection; otherwise 0.
        account: the fair queueing account for its connections.
    """

    quota: Quota
    connections: int = 0
    by_http: int = 0
    requests: int = 0
    request_bytes: int = 0
    account: FairAccount = attrs.field(factory=FairAccount)


@attrs.define(eq=False)
class InFlight:
    """The unanswered requests of one connection, or all of an identity's HTTP requests.

    Attributes:
        usage: the identity's total usage.
        on_room: optional callback, run after replies if there is room for more requests.
        is_behind: whether the client still has large replies to read.
    """

    usage: Usage
    requests: int = 0
    request_bytes: int = 0
    on_room: Callable[[], object] | None = None
    is_behind: bool = False

    @property
    def is_full(self) -> bool:
        """Whether the client must read its replies first, or has used its share of a full quota."""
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
        """Remove answered requests from the count, assuming that all have the same size."""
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
        """Note that the client has read all large replies."""
        self.is_behind = False
        self.answered(0)  # calls `on_room` if there is room now

    def end(self) -> None:
        """Remove all requests from the count."""
        self.answered(self.requests)


class Usages:
    """The usage of each identity and anonymous address on one node, by name."""

    def __init__(self) -> None:
        self._by_name: Final[dict[str, Usage]] = {}

    def __len__(self) -> int:
        return len(self._by_name)

    def enter(self, name: str, quota: Quota, places: int) -> Usage | None:
        """Count a new connection and return the usage, or None if the name is at its limit."""
        usage = self._of(name, quota)
        if usage.connections >= quota.connections_of(places):
            return None
        usage.connections += 1
        return usage

    def leave(self, name: str) -> None:
        """Stop counting a closed connection."""
        usage = self._by_name[name]
        usage.connections -= 1
        self._forget_if_unused(name, usage)

    def renew(self, name: str, quota: Quota) -> None:
        """Update a name's quota, if the name is in use."""
        usage = self._by_name.get(name)
        if usage is not None:
            usage.quota = quota

    def begin_http(self, name: str, quota: Quota) -> Usage:
        """Note that a name has started sending HTTP requests."""
        usage = self._of(name, quota)
        usage.by_http = 1
        return usage

    def end_http(self, name: str) -> None:
        """Note that a name has stopped sending HTTP requests."""
        usage = self._by_name[name]
        usage.by_http = 0
        self._forget_if_unused(name, usage)

    def _of(self, name: str, quota: Quota) -> Usage:
        """Return a name's usage, creating it if necessary, and update its quota."""
        usage = self._by_name.get(name)
        if usage is None:
            usage = self._by_name[name] = Usage(quota)
        usage.quota = quota
        return usage

    def _forget_if_unused(self, name: str, usage: Usage) -> None:
        if not usage.connections and not usage.by_http:
            del self._by_name[name]
