"""Checks of the arguments of `connect`, which are the same for all clients."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.client.entry import Consistency
from cluster.client.near.options import Near
from cluster.client.values import Serializer, ValueCodec, check_level, check_timeout
from cluster.errors import ConfigError
from cluster.net.addresses import parse_address

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver
    from cluster.client.near.near_cache import NearCache

TIMEOUT_S_DEFAULT: Final = 2.0


def check_arguments(
    seeds: tuple[str, ...],
    codec: str,
    consistency: Consistency,
    timeout_s: float,
    serializer: Serializer | None,
    near: Near | float | None,
) -> tuple[str, ...]:
    """Check the arguments of `connect`; returns the seeds without surrounding blanks.

    Raises:
        ConfigError: no seed is given, or one is not `host:port`; `codec` or `serializer` cannot be
            used; `near` is given with a consistency at which no read uses it.
        InvalidValue: `consistency`, `timeout_s` or `near` is not allowed.
    """
    check_level(consistency)
    check_timeout(timeout_s)
    if not seeds:
        raise ConfigError("connect needs the address of a node, like 127.0.0.1:7946")
    if codec not in ("msgpack", "json"):
        raise ConfigError(f"codec is msgpack or json, not {codec!r}")
    for seed in seeds:
        if not isinstance(seed, str):
            raise ConfigError(
                f"a seed is a text like '127.0.0.1:7946', not {seed!r:.80}: give each one as an "
                "argument of its own, connect(*seeds)"
            )
        try:
            parse_address(seed.strip())
        except ValueError:
            several = ", and each one as an argument of its own" if "," in seed else ""
            raise ConfigError(
                f"{seed!r:.80} is no address of a node: write host:port, as in "
                f"127.0.0.1:7946{several}"
            ) from None
    lacking = [name for name in ("dumps", "loads") if not hasattr(serializer, name)]
    if serializer is not None and lacking:
        raise ConfigError(
            f"a serializer has the methods dumps and loads; {serializer!r:.80} has no "
            f"{' and no '.join(lacking)}"
        )
    if near is not None:
        Near.of(near)
        if consistency not in (Consistency.QUORUM, Consistency.ALL):
            raise ConfigError(
                f"near keeps what is read at QUORUM or ALL; with consistency={consistency.name} it "
                "is of no use: leave one of the two, and give single calls another level"
            )
    return tuple(seed.strip() for seed in seeds)


def near_cache(
    near: Near | float | None,
    driver: "Driver",
    serializer: Serializer | None,
    now: Callable[[], float],
    *,
    rest_every: int,
    catch_up: Callable[[], None] | None = None,
) -> "NearCache | None":
    """Make the near cache of a client; None if `near` is None.

    For the other arguments see `NearCache`.
    """
    if near is None:
        return None
    from cluster.client.near.near_cache import NearCache  # noqa: PLC0415 - few programs need it

    decode = ValueCodec(serializer).decode
    return NearCache(Near.of(near), driver, decode, now, rest_every, catch_up)
