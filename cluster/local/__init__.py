"""Embedded nodes, which an application starts itself instead of using a separate server.

    with cluster.local.node() as node:                  # in a thread: for scripts and tests
        cache = connect(node.address)

    node = cluster.local.shared("/var/lib/shop/cache")  # one process for all workers of a machine
    cache = connect(node.url)

Names are imported on first use, so that users of a shared node do not load trio.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from cluster.local.in_thread import ClusterFault, ThreadCluster, ThreadNode, node, nodes
    from cluster.local.shared_node import SharedNode, shared

__all__ = ["ClusterFault", "SharedNode", "ThreadCluster", "ThreadNode", "node", "nodes", "shared"]

_HOMES: Final = {
    "ClusterFault": "in_thread",
    "SharedNode": "shared_node",
    "ThreadCluster": "in_thread",
    "ThreadNode": "in_thread",
    "node": "in_thread",
    "nodes": "in_thread",
    "shared": "shared_node",
}


def __getattr__(name: str) -> Any:
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = globals()[name] = getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
