"""Which nodes and clients belong to a cluster, and the time on which its members agree."""
