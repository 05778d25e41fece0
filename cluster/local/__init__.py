"""Embedded nodes, which an application starts itself instead of using a separate server.

    with cluster.local.node() as node:                  # in a thread: for scripts and tests
        cache = connect(node.address)

    node = cluster.local.shared("/var/lib/shop/cache")  # one process for all workers of a machine
    cache = connect(node.url)

Names are imported on first use, so that users of a shared node do not load trio.
"""

lazy from cluster.local.in_thread import ClusterFault, ThreadCluster, ThreadNode, node, nodes
lazy from cluster.local.shared_node import SharedNode, shared

__all__ = ["ClusterFault", "SharedNode", "ThreadCluster", "ThreadNode", "node", "nodes", "shared"]
