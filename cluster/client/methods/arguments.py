"""Validates the arguments of `connect` for all clients."""

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import attrs

from cluster.client.entry import Consistency
from cluster.client.near.options import Near
from cluster.client.values import (
    ConsistencyOrName,
    Duration,
    Key,
    ValueCodec,
    check_level,
    check_timeout,
    encode_prefix,
)
from cluster.errors import ConfigError, InvalidKey
from cluster.net.addresses import parse_address
from cluster.plugins import Serializer

if TYPE_CHECKING:
    import ssl

    from cluster.client.drivers.access import ClientAccess
    from cluster.client.drivers.base import Driver
    from cluster.client.near.near_cache import AnyNearCache
    from cluster.parsing.url import ClusterUrl
    from cluster.wire.credentials import Token

TIMEOUT_S_DEFAULT: Final = 2.0
PREFIX_BYTES_MAX: Final = 512
"""The maximum length of a client's key prefix, which is half the maximum key length."""
URL_VARIABLE: Final = "HYPERCACHE_URL"


def locate(
    seeds: tuple[str, ...],
    *,
    token: "Token",
    tls: "str | os.PathLike[str] | ssl.SSLContext | None",
    direct: bool | None,
    mutual_auth: bool,
) -> "tuple[tuple[str, ...], ClientAccess]":
    """Return the seed addresses and the access settings.

    The seeds are either addresses or a URL. If there are none, the URL is read from `URL_VARIABLE`.
    The `token` and `tls` arguments override the URL.

    Raises:
        ConfigError: there is no seed, or a seed, the token or `tls` is invalid.
    """
    from cluster.client.drivers.access import ClientAccess  # noqa: PLC0415 - on connecting

    for seed in seeds:
        if not isinstance(seed, str):
            raise ConfigError(
                f"a seed must be a string like '127.0.0.1:7946', not a {type(seed).__name__}: "
                "pass each one as a separate argument, connect(*seeds), or a local node's `url`"
            )
    text = ",".join(seeds)  # also rejoins a URL that a framework has split at its commas
    if seeds and "://" not in text and "@" not in text:
        addresses = tuple(_address(each.strip()) for each in text.split(","))
    else:
        url = _url(text)
        addresses = url.nodes
        token = url.token if token is None else token
        tls = _tls_of(url) if tls is None else tls
    return addresses, ClientAccess(token=token, tls=tls, direct=direct, mutual_auth=mutual_auth)


def _address(seed: str) -> str:
    try:
        parse_address(seed)
    except ValueError:
        raise ConfigError(
            f"{seed!r:.80} is not a node address: write host:port, as in 127.0.0.1:7946"
        ) from None
    return seed


def _url(given: str) -> "ClusterUrl":
    """Parse the given URL or, if it is empty, the one in the environment."""
    from cluster.parsing.url import cluster_url  # noqa: PLC0415 - others do without

    # Some env file loaders keep the quotes.
    text = given or os.environ.get(URL_VARIABLE, "").strip().strip("\"'")
    if not text:
        raise ConfigError(
            f"connect needs the address of a node, like 127.0.0.1:7946, or a URL in {URL_VARIABLE}"
        )
    try:
        return cluster_url(text)
    except ValueError as error:
        raise ConfigError(f"{'connect' if given else URL_VARIABLE}: {error}") from None


def _tls_of(url: "ClusterUrl") -> "str | ssl.SSLContext | None":
    """Return the `tls` argument that corresponds to a URL."""
    if not url.is_encrypted:
        return None
    if url.tls_ca and not url.tls_cert:
        return url.tls_ca  # a path, so that the file is reloaded when it changes
    from cluster.net.tls.files import TlsFiles, dialling_context  # noqa: PLC0415 - as above

    return dialling_context(TlsFiles(url.tls_cert, url.tls_key, url.tls_ca), "tls_ca")


@attrs.frozen
class CacheSettings:
    """The validated `connect` arguments that cache methods use."""

    consistency: Consistency
    timeout_s: float
    serializer: Serializer | None
    near: Near | None
    prefix: bytes
    read_consistency: Consistency


def check_arguments(
    codec: str,
    consistency: ConsistencyOrName,
    timeout: Duration,
    serializer: Serializer | None,
    near: Near | Duration | None,
    prefix: Key,
    read_consistency: ConsistencyOrName | None,
) -> CacheSettings:
    """Validate the `connect` arguments that `locate` does not handle.

    Raises:
        ConfigError: `codec`, `serializer` or `prefix` is invalid, or `near` is combined with a read
            consistency other than QUORUM or ALL.
        InvalidValue: a level, `timeout` or `near` is invalid.
    """
    level, timeout_s = check_level(consistency), check_timeout(timeout)
    read_level = level if read_consistency is None else check_level(read_consistency)
    if codec not in ("msgpack", "json"):
        raise ConfigError(f"codec must be msgpack or json, not {codec!r}")
    lacking = [name for name in ("dumps", "loads") if not hasattr(serializer, name)]
    if serializer is not None and lacking:
        raise ConfigError(
            f"a serializer must have the methods dumps and loads; {serializer!r:.80} has no "
            f"{' and no '.join(lacking)}"
        )
    near_options = None if near is None else Near.of(near)
    if near_options is not None and read_level not in (Consistency.QUORUM, Consistency.ALL):
        name = "consistency" if read_consistency is None else "read_consistency"
        raise ConfigError(
            f"near has no effect with {name}={read_level.name}, because it only caches reads at "
            f"QUORUM or ALL: remove one of the two options, and set the level on individual calls"
        )
    try:
        encoded_prefix = encode_prefix(prefix)
    except InvalidKey as error:
        raise ConfigError(str(error)) from None
    if len(encoded_prefix) > PREFIX_BYTES_MAX:
        raise ConfigError(
            f"a prefix is too long: {len(encoded_prefix):,} bytes (maximum {PREFIX_BYTES_MAX})"
        )
    return CacheSettings(level, timeout_s, serializer, near_options, encoded_prefix, read_level)


def near_identity(
    near: Near | None,
    seeds: tuple[str, ...],
    access: "ClientAccess",
    *,
    has_transport: bool = False,
) -> bytes:
    """Return the identity that clients need to share a near cache, or b"" if it is not shared.

    Raises:
        ConfigError: the credentials or transports cannot be compared, and the cache has no name.
    """
    if near is None or not near.shared:
        return b""
    is_opaque = access.is_opaque or has_transport  # a transport decides what an address means
    if is_opaque and near.shared is True:
        raise ConfigError(
            'near: with a token function, a TLS context or a transport, use Near(shared="name"), '
            "and give the same name only to clients of one cluster with the same permissions"
        )
    token = None if callable(access.token) else access.token
    return repr((near.shared, sorted(set(seeds)), access.is_opaque, token)).encode()


def near_cache(
    settings: CacheSettings,
    driver: "Driver",
    now: Callable[[], float],
    identity: bytes,
    *,
    rest_every: int,
    catch_up: Callable[[], None] | None = None,
) -> "AnyNearCache | None":
    """Create a client's near cache, or return None if it has none.

    See `NearCache` for the arguments.
    """
    if settings.near is None:
        return None
    from cluster.client.near.near_cache import NearCache  # noqa: PLC0415 - few programs need it

    decode = ValueCodec(settings.serializer).decode
    if settings.near.shared:
        from cluster.client.near import shared_cache  # noqa: PLC0415 - as above

        return shared_cache.SharedCache(settings.near, driver, decode, now, rest_every, identity)
    return NearCache(settings.near, driver, decode, now, rest_every, catch_up)
