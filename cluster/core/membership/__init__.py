"""Which nodes and clients belong to a cluster, and failure detection: SWIM with Lifeguard."""
