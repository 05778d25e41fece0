"""The client for programs on trio; `cluster.client.connect` is the function of this module."""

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
    """Connect to a cluster by the addresses of some of its nodes, for an `async with` block.

    The client finds the other nodes by itself. Whenever it has lost all others, it returns to the
    seeds and never gives up. At the end of the block all connections are closed, and calls that
    still wait fail. Errors are raised as the block is entered.

    Args:
        seeds: `host:port` of one or more nodes, or one URL with nodes, TLS and token, such as
            `hypercaches://TOKEN@n1:7946,n2:7946`. Without any, the URL is that of `HYPERCACHE_URL`.
        codec: `msgpack` or `json`, which is slower but readable on the wire.
        consistency: how many replicas of a key must answer, unless a call gives its own level.
        read_consistency: the same for `get`, `get_many`, `get_entry`, `exists` and `ttl`; None:
            as `consistency`. Reads at ONE cost least, and may miss recent writes of other clients.
        timeout: seconds for connecting, and for each call that gives no `timeout`.
        serializer: encodes values that are neither `bytes` nor `str`, in place of msgpack.
        required: whether a node must answer before the block begins. False: a program can start
            while the cluster is unreachable. The block begins as soon as a node has answered or all
            have failed to; calls raise `Unavailable` until one answers.
        token: identifies this client, for clusters with access control (docs/security.md). A
            function is called for each connection, so that the token can change. Over the network
            the token itself is sent only with TLS; otherwise the client proves that it knows it.
        near: caches values in this process's memory, and serves reads from there. A number is for
            how many seconds; `Near(...)` has more options. None: every read asks the nodes.
        tls: encrypts connections. Give the path of a PEM file with the certificate authorities of
            the nodes, or an `ssl.SSLContext`, which may also hold a certificate of this client.
            None: connections are not encrypted.
        direct: True: this client sends to the replicas of a key and counts their answers itself.
            False: a node does so for it. None: a node does so for the first 32 keys, for a while
            after a direct call had to fall back on one, and from 64 calls in flight if each node
            holds all keys.
        mutual_auth: whether each node has to prove that it knows the token, too. A node without
            access control cannot do so, and is refused.
        prefix: stands before every key of this client in the cluster. Callers neither give nor see
            it, and cannot reach other keys.
        transport: carries the bytes in place of TCP, for nodes with `--transport`
            (docs/plugins.md).
        environment: the clock, randomness and network to use, for simulations; None: the real ones.

    Raises:
        Unavailable: no node answered within `timeout`; the message gives the reason for each
            address.
        Unauthorized: the nodes require a token or certificate, and do not accept this client's.
        ConfigError: there is no seed, a seed is neither `host:port` nor a URL, the codec is
            unknown, or `token`, `tls`, `prefix` or `transport` cannot be used.
        InvalidValue: a level, `timeout` or `near` is not allowed.
        WrongContext: trio does not run here.
    """

    @asynccontextmanager
    async def connected() -> AsyncIterator[Cache]:
        # This module is imported on connecting, so that importing the client stays fast.
        from cluster.client.drivers.trio_block import opened, real_environment  # noqa: PLC0415

        if not trio.lowlevel.in_trio_task():
            raise elsewhere("this `connect`")
        settings = check_arguments(
            codec, consistency, timeout, serializer, near, prefix, read_consistency
        )
        addresses, access = locate(
            seeds, token=token, tls=tls, direct=direct, mutual_auth=mutual_auth
        )
        if access.tls is not None and environment is not None:
            raise ConfigError("tls: the network of the given environment has its own")
        identity = near_identity(settings.near, addresses, access)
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
