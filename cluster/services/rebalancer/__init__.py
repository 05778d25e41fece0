"""The rebalancer: the actor that pulls missing replicas. Its logic is in `core.rebalancer`."""
