"""The message by which a client lets nodes renew its lock while its own threads cannot run."""

import attrs


@attrs.frozen(order=True)
class KeepLease:
    """Asks a node to keep a lease from expiring while this connection is open. There is no reply.

    Attributes:
        key: the lease's key.
        owner: how the lease's body begins while this client holds it.
        ttl_ms: the time to live of each renewal, or 0 to withdraw the request.
    """

    key: bytes
    owner: bytes
    ttl_ms: int
