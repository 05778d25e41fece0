"""What redis-py and valkey-py need besides a socket: separate pools, and a server for Sentinel.

Features that the simulated Redis lacks are refused here, where the error can name them.
"""

from functools import partial
from typing import Any

from chaos.errors import NotPossible
from chaos.simulated.workers.boundary import Host, rules_of
from chaos.simulated.workers.escapes import REDIS_CLIENTS, REDIS_PORT
from chaos.simulated.workers.host_patches import SharedPatches, installed, intercept
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.redis.pools import separate_pools


@SharedPatches
def simulate_redis_py(patches: Patches) -> None:
    """Adapt the installed clients. Old releases lack some modules, which then need nothing."""
    replace = partial(intercept, patches)
    no_cluster = partial(_refuse, "Redis Cluster: use redis.Redis in this test")
    for name in filter(installed, REDIS_CLIENTS):
        separate_pools(patches, name)
        for way, wrap in ((name, _identity), (f"{name}.asyncio", _awaitable)):
            if sentinel := installed(f"{way}.sentinel"):
                replace(sentinel.Sentinel, "discover_master", partial(_find_master, wrap))
                replace(sentinel.Sentinel, "discover_slaves", partial(_find_replicas, wrap))
            if cluster := installed(f"{way}.cluster"):
                kind = getattr(cluster, f"{name.title()}Cluster")
                replace(kind, "__init__" if way == name else "initialize", no_cluster)
                replace(kind, "execute_command", no_cluster)
        if installed("redis.cache") and name == "redis":
            connection: Any = installed("redis.connection")
            caching = partial(_refuse, "client-side caching: create the client without a cache")
            replace(connection.CacheProxyConnection, "__init__", caching)


def _identity(value: object) -> object:
    return value


async def _awaitable(value: object) -> object:
    return value


def _find_master(wrap: Any, _: Host, _find: object, _sentinel: object, service_name: str) -> Any:
    return wrap((service_name, REDIS_PORT))


def _find_replicas(wrap: Any, *_: object, **__: object) -> Any:
    return wrap([])


def _refuse(what: str, host: Host, *_: object, **__: object) -> None:
    __tracebackhide__ = True
    raise rules_of(host).refuse(NotPossible(f"the simulated Redis does not support {what}"))
