"""The client for trio. Its `connect` is also exported as `cluster.client.connect`."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import trio

from cluster.client.drivers import host
from cluster.client.drivers.loops import Connecting, elsewhere
from cluster.client.entry import Consistency, Entry, Stamp
from cluster.client.methods.arguments import (
    TIMEOUT_S_DEFAULT,
    check_arguments,
    locate,
    near_cache,
    near_identity,
)
from cluster.client.methods.cache import Cache
from cluster.client.methods.lock import Lock
from cluster.client.near.options import Near
from cluster.client.values import ConsistencyOrName, Duration, Key
from cluster.errors import ConfigError
from cluster.plugins import Serializer, StreamTransport

if TYPE_CHECKING:
    import os
    import ssl

    from cluster.environment import Environment
    from cluster.wire.codec import CodecName
    from cluster.wire.credentials import Token

__all__ = ["Cache", "Consistency", "Entry", "Lock", "Near", "Stamp", "connect"]


def connect(
    *seeds: str,
    codec: "CodecName" = "msgpack",
    consistency: ConsistencyOrName = Consistency.QUORUM,
    read_consistency: ConsistencyOrName | None = None,
    timeout: Duration = TIMEOUT_S_DEFAULT,
    serializer: Serializer | None = None,
    required: bool = True,
    token: "Token" = None,
    near: Near | Duration | None = None,
    tls: "str | os.PathLike[str] | ssl.SSLContext | None" = None,
    direct: bool | None = None,
    mutual_auth: bool = False,
    prefix: Key = "",
    transport: StreamTransport | None = None,
    environment: "Environment | None" = None,
) -> Connecting[Cache]:
    """Connect to a cluster through its seed nodes, for use in an `async with` block.

    The client discovers the other nodes, and retries the seeds indefinitely if it loses them all.
    Connection errors are raised on entry. On exit, connections close and pending calls fail.

    Args:
        seeds: one or more `host:port` addresses, or a URL such as
            `hypercaches://TOKEN@n1:7946,n2:7946`. Defaults to `HYPERCACHE_URL`.
        codec: `msgpack` or `json`, which is slower but readable on the wire.
        consistency: the default consistency level.
        read_consistency: overrides it for `get`, `get_many`, `get_entry`, `exists` and `ttl`. ONE
            is cheapest, but may miss other clients' recent writes.
        timeout: the connection timeout and default call timeout, in seconds.
        serializer: encodes values that are neither `bytes` nor `str`, in place of msgpack.
        required: if False, enter the block even if every seed fails. Calls then raise `Unavailable`
            until a node responds.
        token: the access token (docs/security.md), or a function called for each connection to
            allow rotation. It crosses the network only over TLS; otherwise the client proves that
            it knows it. A client with a token refuses nodes that check none.
        near: serves reads from a cache in this process's memory. Pass a lifetime in seconds, or
            `Near(...)` for more options.
        tls: enables TLS. Pass the path of a PEM CA file, or an `ssl.SSLContext`, which can include
            a client certificate.
        direct: True contacts replicas directly where possible, and False uses a coordinator. None
            acts like True, except for the first 32 keys, briefly after a fallback, and with 64 or
            more calls in flight if every node holds all keys.
        mutual_auth: requires a token, and never sends an identity provider's token without TLS,
            even to a node on the same machine.
        prefix: transparently prepended to every key, confining the client to that namespace.
        transport: replaces TCP, for nodes that use `--transport` (docs/plugins.md).
        environment: replaces the real clock, randomness and network in simulations.

    Raises:
        Unavailable: no node answered within `timeout`; the message gives the reason for each
            address.
        Unauthorized: the nodes did not accept this client's token or certificate, or check none.
        ConfigError: the seeds are missing or malformed, or `codec`, `token`, `tls`, `prefix` or
            `transport` is invalid.
        InvalidValue: a level, `timeout` or `near` is invalid.
        WrongContext: trio is not running.
    """

    @asynccontextmanager
    async def connected() -> AsyncIterator[Cache]:
        # Imported late, so that importing the client stays fast.
        from cluster.client.drivers.trio_block import opened, real_environment  # noqa: PLC0415

        if not trio.lowlevel.in_trio_task():
            raise elsewhere("the trio client")
        settings = check_arguments(
            codec, consistency, timeout, serializer, near, prefix, read_consistency
        )
        addresses, access = locate(
            seeds, token=token, tls=tls, direct=direct, mutual_auth=mutual_auth
        )
        if access.tls is not None and environment is not None:
            raise ConfigError("tls: the network of the given environment has its own")
        identity = near_identity(
            settings.near, addresses, access, has_transport=transport is not None
        )
        network = environment
        transport_name = ""
        if transport is not None:
            _check_transport(transport, environment)
            network = real_environment(access.tls, transport)
            transport_name = type(transport).__name__
        # trio's own clock stops while the machine sleeps.
        now = host.now if environment is None else environment.now
        async with opened(
            addresses,
            codec,
            network,
            settings.timeout_s,
            access,
            required=required,
            transport_name=transport_name,
        ) as driver:
            cached_nearby = near_cache(settings, driver, now, identity, rest_every=1)
            try:
                yield Cache(driver, settings, cached_nearby)
            finally:
                if cached_nearby is not None:
                    cached_nearby.close()

    return Connecting(connected)


def _check_transport(transport: object, environment: "Environment | None") -> None:
    if environment is not None:
        raise ConfigError("transport: the network of the given environment has its own")
    if isinstance(transport, type) or not callable(getattr(transport, "dial", None)):
        raise ConfigError("transport: give an object with the method dial, as in MyTransport()")
